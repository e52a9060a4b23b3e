//! Writes the compose file that turns the brokers and the registry into forwarders, and switches off the other replaced
//! services.
//!
//! A forwarder keeps the name and the networks of its service, so the other services need no change.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;

use chronik_model::defaults::{FORWARDER_CHECK, FORWARDER_IMAGE, FORWARDER_LABEL};
use chronik_model::{ContainerAddresses, DOCKER_HOST, HostPort};
use serde_json::{Value, json};

use super::compose::Replacement;
use super::role::{ClassifiedService, Role};
use super::service::{ComposeService, NetworkAttachment};

const HEADER: &str = "\
# Replaces the brokers with small forwarders to the cluster of chronik.toml, and switches off what only they needed.
# Give it as the last -f of `docker compose`, version 2.26 or later.
services:
";
/// A forwarder joins this network if none of its own leads to the host.
const HOST_NETWORK: &str = "chronik-host";

impl Replacement<'_> {
    /// JSON's values are valid in YAML.
    pub(super) fn override_text(&self, dialed: &ContainerAddresses, mount: &Path) -> String {
        let replaced = self.replaced.iter().map(|server| {
            if self.is_forwarder(server) {
                let lines = forwarder(server.service, &self.aliases(server, dialed), mount);
                entry(server.service, " !override", &lines)
            } else {
                entry(
                    server.service,
                    "",
                    &["profiles: !override [replaced-by-chronik]".into()],
                )
            }
        });
        let repaired = self
            .remaining
            .iter()
            .map(|client| entry(client.service, "", &self.reference_removals(client.service)));
        let needs_network = self.forwarders().any(|server| server.is_internal);
        let network = needs_network.then(|| format!("networks:\n  {HOST_NETWORK}: {{}}\n"));
        [HEADER.to_owned()]
            .into_iter()
            .chain(replaced)
            .chain(repaired)
            .chain(network)
            .collect()
    }

    fn is_forwarder(&self, server: &ClassifiedService<'_>) -> bool {
        matches!(server.role, Role::Broker | Role::Registry) && self.has_container_clients()
    }

    /// Whether a container may dial the brokers: a service that remains, or one of another file in a shared network.
    pub(super) fn has_container_clients(&self) -> bool {
        !self.remaining.is_empty()
            || self
                .replaced
                .iter()
                .any(|server| server.service.has_shared_network)
    }

    /// The brokers come first.
    fn forwarders(&self) -> impl Iterator<Item = &ComposeService> {
        self.replaced
            .iter()
            .filter(|server| self.is_forwarder(server))
            .map(|server| server.service)
    }

    /// The first forwarder also gets the advertised names that belong to no service.
    fn aliases(
        &self,
        server: &ClassifiedService<'_>,
        dialed: &ContainerAddresses,
    ) -> BTreeSet<String> {
        let service = server.service;
        let is_first = self
            .forwarders()
            .next()
            .is_some_and(|first| first.name == service.name);
        let unowned = dialed
            .all()
            .map(|address| &address.host)
            .filter(|host| is_first && self.forwarders().all(|other| !other.hosts.contains(*host)));
        service
            .hosts
            .iter()
            .chain(unowned)
            .filter(|host| HostPort::is_host(host) && host.parse::<Ipv4Addr>().is_err())
            .filter(|host| ![&service.name, "localhost", DOCKER_HOST].contains(&host.as_str()))
            .cloned()
            .collect()
    }

    /// The lines that remove the references of `service` to what no longer exists.
    fn reference_removals(&self, service: &ComposeService) -> Vec<String> {
        let is_replaced = |name: &str| {
            self.replaced
                .iter()
                .any(|server| server.service.name == name)
        };
        let is_off =
            |name: &str| is_replaced(name) && self.forwarders().all(|server| server.name != name);
        // Compose derives dependencies from these keys.
        let shared_network = service
            .network_mode
            .strip_prefix("service:")
            .filter(|name| is_off(name));
        let linked = service
            .links
            .iter()
            .chain(&service.volumes_from)
            .map(|link| linked_service(link));
        let dropped: BTreeSet<_> = (service.depends_on.iter().map(String::as_str))
            .chain(linked)
            .chain(shared_network)
            .filter(|name| is_off(name))
            .collect();
        let mut lines = self.dependency_lines(service, &dropped);
        lines.extend(list_without("links", &service.links, is_off));
        lines.extend(list_without(
            "volumes_from",
            &service.volumes_from,
            is_replaced,
        ));
        lines.extend(shared_network.map(|_| "network_mode: !reset null".into()));
        lines
    }

    /// A service that has waited for a job with topics must still start the broker's forwarder.
    fn dependency_lines(&self, service: &ComposeService, dropped: &BTreeSet<&str>) -> Vec<String> {
        if dropped.is_empty() {
            return Vec::new();
        }
        // Compose before 2.29.7 rejects `!reset` for an entry of a list.
        let removed = dropped.iter().map(|name| {
            format!(
                "  {}: {{condition: service_started, required: false}}",
                key(name)
            )
        });
        let added = (self.forwarders().next())
            .filter(|broker| {
                broker.profiles.is_empty() && !service.depends_on.contains(&broker.name)
            })
            .map(|broker| format!("  {}: {{condition: service_healthy}}", key(&broker.name)));
        ["depends_on:".to_owned()]
            .into_iter()
            .chain(removed)
            .chain(added)
            .collect()
    }
}

fn forwarder(service: &ComposeService, aliases: &BTreeSet<String>, mount: &Path) -> Vec<String> {
    let source = json!(mount.to_string_lossy().replace('$', "$$"));
    let mut lines = vec![
        format!("image: {FORWARDER_IMAGE}"),
        format!("labels: [{FORWARDER_LABEL}]"),
        format!("extra_hosts: [\"{DOCKER_HOST}:host-gateway\"]"),
        "entrypoint: [sh, /chronik/forward.sh, serve]".to_owned(),
        format!(
            "healthcheck: {{test: [CMD, {}], interval: 2s, retries: 30}}",
            FORWARDER_CHECK.join(", ")
        ),
        format!(
            "volumes: [{{type: bind, source: {source}, target: /chronik, bind: {{create_host_path: false, selinux: z}}}}]"
        ),
    ];
    if !service.profiles.is_empty() {
        lines.push(format!("profiles: {}", json!(service.profiles)));
    }
    if service.network_mode == "bridge" {
        lines.push("network_mode: bridge".into());
    } else {
        lines.push(format!("networks: {}", json!(networks(service, aliases))));
    }
    lines
}

fn networks(service: &ComposeService, aliases: &BTreeSet<String>) -> BTreeMap<String, Value> {
    let default = BTreeMap::from([("default".to_owned(), NetworkAttachment::default())]);
    let own = if service.networks.is_empty() {
        &default
    } else {
        &service.networks
    };
    let attachments = own.iter().map(|(name, attachment)| {
        let mut keys = json!({ "aliases": aliases });
        if let Some(address) = &attachment.ipv4_address {
            keys["ipv4_address"] = json!(address);
        }
        (name.clone(), keys)
    });
    attachments
        .chain(
            service
                .is_internal
                .then(|| (HOST_NETWORK.to_owned(), json!({}))),
        )
        .collect()
}

/// The line that replaces the list `name`; `None` if no entry names a dropped service.
fn list_without(
    name: &str,
    entries: &BTreeSet<String>,
    is_dropped: impl Fn(&str) -> bool,
) -> Option<String> {
    let kept: Vec<_> = entries
        .iter()
        .filter(|entry| !is_dropped(linked_service(entry)))
        .collect();
    (kept.len() < entries.len()).then(|| format!("{name}: !override {}", json!(kept)))
}

fn linked_service(link: &str) -> &str {
    link.split_once(':').map_or(link, |(name, _alias)| name)
}

fn entry(service: &ComposeService, tag: &str, lines: &[String]) -> String {
    if lines.is_empty() {
        return String::new();
    }
    format!(
        "  {}:{tag}\n    {}\n",
        key(&service.name),
        lines.join("\n    ")
    )
}

fn key(name: &str) -> String {
    let is_plain = HostPort::is_host(name) && name.starts_with(char::is_alphabetic);
    if is_plain {
        name.to_owned()
    } else {
        json!(name).to_string()
    }
}
