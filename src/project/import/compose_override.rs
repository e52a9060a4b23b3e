//! Writes the compose file that switches off the replaced services, and maps their names to the host.

use std::collections::BTreeSet;

use chronik_model::{ContainerAddresses, HostPort};
use serde_json::json;

use super::compose::Replacement;
use super::compose_file::published;
use super::role::Role;
use super::service::ComposeService;

const HEADER: &str = "\
# Switches off the services that chronik.toml replaces, and maps their names to the host.
# Give it as the last -f of `docker compose`, version 2.24.4 or later.
services:
";

impl Replacement<'_> {
    /// JSON's strings and lists are valid in YAML.
    pub(super) fn override_text(&self, dialed: &ContainerAddresses) -> String {
        let hosts = self
            .replaced
            .iter()
            .filter(|server| matches!(server.role, Role::Broker | Role::Registry))
            .flat_map(|server| &server.service.hosts)
            .chain(dialed.all().map(|address| &address.host))
            .filter(|host| HostPort::is_host(host) && *host != "localhost")
            .cloned()
            .collect();
        let off = self.replaced.iter().map(|server| {
            entry(
                server.service,
                &["profiles: !override [replaced-by-chronik]".into()],
            )
        });
        let repaired = self.remaining.iter().map(|client| {
            let mut lines = self.repairs(client.service, &hosts);
            lines.extend(ports_on_loopback(client.service, dialed));
            entry(client.service, &lines)
        });
        [HEADER.to_owned()]
            .into_iter()
            .chain(off)
            .chain(repaired)
            .collect()
    }

    fn repairs(&self, service: &ComposeService, hosts: &BTreeSet<String>) -> Vec<String> {
        let is_replaced = |name: &&str| {
            self.replaced
                .iter()
                .any(|server| server.service.name == *name)
        };
        let mut lines = Vec::new();
        // Compose derives dependencies from these keys.
        let shared_network = service
            .network_mode
            .strip_prefix("service:")
            .filter(is_replaced);
        let linked = service
            .links
            .iter()
            .chain(&service.volumes_from)
            .map(|link| linked_service(link));
        let dropped: BTreeSet<_> = service
            .depends_on
            .iter()
            .map(String::as_str)
            .chain(linked)
            .chain(shared_network)
            .filter(is_replaced)
            .collect();
        if !dropped.is_empty() {
            lines.push("depends_on:".to_owned());
        }
        lines.extend(
            dropped
                .iter()
                .map(|name| format!("  {}: !reset null", key(name))),
        );
        for (name, entries) in [
            ("links", &service.links),
            ("volumes_from", &service.volumes_from),
        ] {
            let kept: Vec<_> = entries
                .iter()
                .filter(|entry| !is_replaced(&linked_service(entry)))
                .collect();
            if kept.len() < entries.len() {
                lines.push(format!("{name}: !override {}", json!(kept)));
            }
        }
        if shared_network.is_some() {
            lines.push("network_mode: !reset null".into());
        }
        let added: Vec<_> = hosts
            .difference(&service.extra_hosts)
            .filter(|host| !service.hosts.contains(*host))
            .map(|host| format!("{host}:host-gateway"))
            .collect();
        // Docker refuses host entries for a container in the network of another.
        if !added.is_empty() && (shared_network.is_some() || !service.network_mode.contains(':')) {
            lines.push(format!("extra_hosts: {}", json!(added)));
        }
        lines
    }
}

/// Docker publishes a port on all addresses, so it would also take the port on the bridge. `None` without such a port.
fn ports_on_loopback(service: &ComposeService, dialed: &ContainerAddresses) -> Option<String> {
    let is_needed = |port: &u16| dialed.all().any(|address| address.port == *port);
    service.ports.keys().find(|port| is_needed(port))?;
    let mut entries = Vec::new();
    for entry in &service.port_entries {
        let ports = published(entry);
        if ports.keys().any(is_needed) {
            entries.extend(
                ports
                    .iter()
                    .map(|(on_host, inside)| json!(format!("127.0.0.1:{on_host}:{inside}"))),
            );
        } else {
            entries.push(entry.clone());
        }
    }
    Some(format!("ports: !override {}", json!(entries)))
}

fn linked_service(link: &str) -> &str {
    link.split_once(':').map_or(link, |(name, _alias)| name)
}

fn entry(service: &ComposeService, lines: &[String]) -> String {
    if lines.is_empty() {
        return String::new();
    }
    format!("  {}:\n    {}\n", key(&service.name), lines.join("\n    "))
}

fn key(name: &str) -> String {
    let is_plain = HostPort::is_host(name) && name.starts_with(char::is_alphabetic);
    if is_plain {
        name.to_owned()
    } else {
        json!(name).to_string()
    }
}
