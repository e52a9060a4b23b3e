//! Replaces each name and port that a compose project shares with the machine, except the mounts.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use serde_json::{Map, Value, json};

use super::items;
use super::needed_services::is_forwarder;
use super::user_commands::published_port;

/// These keys claim something that exists once, or make other programs treat the container as one of the user's. For
/// example, Traefik sends requests to each container with its labels.
const DROPPED_KEYS: [&str; 7] = [
    "container_name",
    "develop",
    "external_links",
    "labels",
    "logging",
    "mac_address",
    "scale",
];
const FORWARDER_NETWORK: &str = "chronik-forwarders";

pub(super) struct PrivateCopy<'a> {
    /// The name of the private project.
    pub name: &'a str,
    /// The published ports that stay as they are, because the user's commands dial them.
    pub kept_ports: BTreeSet<u16>,
    /// The services whose images the test builds.
    pub built: &'a BTreeSet<String>,
    /// The user's own project.
    pub original: &'a Value,
}

impl PrivateCopy<'_> {
    pub(super) fn apply(&self, content: &mut Value) {
        content["name"] = self.name.into();
        let mut used_networks = BTreeSet::new();
        for (name, service) in content["services"].as_object_mut().into_iter().flatten() {
            join_private_networks(service);
            used_networks.extend(
                service["networks"]
                    .as_object()
                    .into_iter()
                    .flat_map(Map::keys)
                    .cloned(),
            );
            self.choose_image(name, service);
            self.publish_ports(service);
            drop_keys(service);
        }
        let network = |key: String| {
            let name = format!("{}_{key}", self.name);
            let keys =
                json!({"name": name, "internal": content["networks"][&key]["internal"] == true});
            (key, keys)
        };
        content["networks"] = used_networks.into_iter().map(network).collect();
    }

    /// A build gets a tag of the private project, so that the user's own image stays as it is.
    fn choose_image(&self, name: &str, service: &mut Value) {
        if is_forwarder(service) {
            return;
        }
        let image = image_of(name, self.original);
        let builder = self
            .built
            .iter()
            .find(|other| image_of(other, self.original) == image);
        service["image"] = match builder {
            Some(builder) => format!("{}-{}", self.name, builder.to_lowercase()).into(),
            None => image.into(),
        };
        if builder.is_some() || service["build"].is_object() {
            service["pull_policy"] = "never".into();
        }
        if builder.is_some_and(|builder| builder == name) {
            remove(&mut service["build"], &["tags", "cache_to"]);
        } else {
            remove(service, &["build"]);
        }
    }

    fn publish_ports(&self, service: &mut Value) {
        let entries = service.get_mut("ports").and_then(Value::as_array_mut);
        for entry in entries.into_iter().flatten() {
            entry["host_ip"] = Ipv4Addr::LOCALHOST.to_string().into();
            if published_port(entry).is_none_or(|port| !self.kept_ports.contains(&port)) {
                remove(entry, &["published"]);
            }
        }
    }
}

/// Makes each network internal. The forwarders also join a new network, through which they reach this machine.
pub(super) fn make_networks_internal(content: &mut Value) {
    let networks = content["networks"].as_object_mut().into_iter();
    for network in networks.flat_map(Map::values_mut) {
        network["internal"] = true.into();
    }
    let project = content["name"].as_str().unwrap_or_default();
    content["networks"][FORWARDER_NETWORK] =
        json!({"name": format!("{project}_{FORWARDER_NETWORK}")});
    let services = content["services"].as_object_mut().into_iter();
    for service in services.flat_map(Map::values_mut) {
        if is_forwarder(service) {
            service["networks"][FORWARDER_NETWORK] = json!({});
        }
    }
}

/// The image that Compose uses for a service of the user's project.
pub(super) fn image_of(service: &str, original: &Value) -> String {
    let project = original["name"].as_str().unwrap_or_default();
    match original["services"][service]["image"].as_str() {
        Some(image) => image.to_owned(),
        None => format!("{project}-{service}"),
    }
}

/// Drops fixed addresses, and keeps a fixed container name as an alias.
fn join_private_networks(service: &mut Value) {
    if service["network_mode"] == "bridge" {
        // The user's own containers are in that network.
        remove(service, &["network_mode"]);
        service["networks"] = json!({"default": null});
    }
    let container_name = service.get("container_name").cloned();
    let networks = service.get_mut("networks").and_then(Value::as_object_mut);
    for attachment in networks.into_iter().flat_map(Map::values_mut) {
        let aliases: Value = items(&attachment["aliases"])
            .chain(&container_name)
            .cloned()
            .collect();
        *attachment = json!({ "aliases": aliases });
    }
}

fn drop_keys(service: &mut Value) {
    if !is_forwarder(service) {
        remove(service, &DROPPED_KEYS);
    }
    if let Some(deploy) = service.get_mut("deploy") {
        remove(deploy, &["replicas"]);
    }
}

fn remove(object: &mut Value, keys: &[&str]) {
    if let Some(object) = object.as_object_mut() {
        object.retain(|key, _| !keys.contains(&key.as_str()));
    }
}

#[cfg(test)]
mod tests {
    use chronik_model::defaults::FORWARDER_LABEL;

    use super::*;

    fn private_copy(built: &[&str]) -> Value {
        let original = json!({
            "name": "shop",
            "services": {
                "app": {"build": {"context": "/src", "tags": ["shop:1"]}, "networks": {"back": null}},
                "db": {
                    "image": "postgres",
                    "container_name": "shop-db",
                    "ports": [{"target": 5432, "published": "5432"}],
                    "networks": {"back": {"ipv4_address": "10.5.0.2", "aliases": ["store"]}},
                },
            },
            "networks": {"back": {"name": "shared", "external": true}, "unused": {"name": "other"}},
        });
        let copy = PrivateCopy {
            name: "test",
            kept_ports: BTreeSet::new(),
            built: &built.iter().map(ToString::to_string).collect(),
            original: &original,
        };
        let mut content = original.clone();
        copy.apply(&mut content);
        content
    }

    #[test]
    fn names_ports_and_networks_are_private() {
        let content = private_copy(&[]);
        let database = json!({
            "image": "postgres",
            "ports": [{"target": 5432, "host_ip": "127.0.0.1"}],
            "networks": {"back": {"aliases": ["store", "shop-db"]}},
        });
        assert_eq!(content["services"]["db"], database);
        assert_eq!(
            content["networks"],
            json!({"back": {"name": "test_back", "internal": false}})
        );
    }

    #[test]
    fn only_a_forwarder_keeps_a_route_out_of_internal_networks() {
        let mut content = private_copy(&[]);
        content["services"]["kafka"] =
            json!({"labels": {FORWARDER_LABEL: ""}, "networks": {"back": {}}});
        make_networks_internal(&mut content);
        let has_route = |name: &str| {
            let networks = content["services"][name]["networks"].as_object().unwrap();
            let mut keys = networks.keys();
            keys.any(|key| content["networks"][key]["internal"] != true)
        };
        assert_eq!(["app", "db", "kafka"].map(has_route), [false, false, true]);
    }

    #[test]
    fn an_image_of_the_user_is_used_but_never_replaced() {
        let existing = &private_copy(&[])["services"]["app"];
        assert_eq!(
            (&existing["image"], existing.get("build")),
            (&json!("shop-app"), None)
        );
        let built = &private_copy(&["app"])["services"]["app"];
        assert_eq!(
            (&built["image"], &built["build"]),
            (&json!("test-app"), &json!({"context": "/src"}))
        );
    }
}
