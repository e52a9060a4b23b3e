//! The listeners that a broker has for clients.

use std::collections::BTreeMap;

use chronik_model::defaults;
use chronik_model::security::{ListenerSecurity, Mechanism, SecurityProtocol};

use super::setup::BrokerProperties;

const REGISTRY_PORT: u16 = 8081;

#[derive(Debug, Clone)]
pub(super) struct Listener<'a> {
    pub name: &'a str,
    /// As advertised; it may be empty.
    pub host: &'a str,
    /// As advertised.
    pub port: u16,
    /// The port in the broker's container.
    pub bound_port: u16,
    pub security: ListenerSecurity,
}

impl Listener<'_> {
    /// Whether only clients on the host can follow the advertised address.
    pub(super) fn is_local(&self) -> bool {
        ["localhost", "127.0.0.1"].contains(&self.host)
    }
}

/// Parses a list of `[NAME://]HOST:PORT`, and skips invalid entries.
fn parse_listeners(list: &str) -> impl Iterator<Item = Listener<'_>> {
    list.split(',').map(str::trim).filter_map(|entry| {
        let (name, address) = entry.split_once("://").unwrap_or(("", entry));
        let (host, port) = address.rsplit_once(':')?;
        let port = port
            .trim_end_matches('/')
            .parse()
            .ok()
            .filter(|port| *port != 0)?;
        Some(Listener {
            name,
            host,
            port,
            bound_port: port,
            security: ListenerSecurity::default(),
        })
    })
}

/// Returns at least one listener.
pub(super) fn client_listeners(properties: &BrokerProperties) -> Vec<Listener<'_>> {
    let get = |key| properties.get(key).map_or("", String::as_str);
    let list = |key| get(key).split(',').map(str::trim);
    let mut all: Vec<_> = parse_listeners(get("advertised.listeners")).collect();
    for bound in parse_listeners(get("listeners")) {
        match all
            .iter_mut()
            .find(|listener| listener.name.eq_ignore_ascii_case(bound.name))
        {
            Some(listener) => listener.bound_port = bound.port,
            None => all.push(bound),
        }
    }
    all.retain(|listener| {
        listener.name != "CONTROLLER"
            && !list("controller.listener.names")
                .any(|name| !name.is_empty() && name == listener.name)
    });
    let protocols: BTreeMap<_, _> = list("listener.security.protocol.map")
        .filter_map(|pair| pair.split_once(':'))
        .collect();
    for listener in &mut all {
        let protocol = protocols
            .get(listener.name)
            .unwrap_or(&listener.name)
            .trim();
        let protocol = SecurityProtocol::named(protocol).unwrap_or_default();
        listener.security = security_of(listener.name, protocol, properties);
    }
    if all.is_empty() {
        let bound_port = get("port").parse().unwrap_or(defaults::PORT_BASE);
        let port = get("advertised.port").parse().unwrap_or(bound_port);
        all.push(Listener {
            name: "",
            host: get("advertised.host.name"),
            port,
            bound_port,
            security: ListenerSecurity::default(),
        });
    }
    all
}

/// A listener whose SASL mechanisms are all unsupported, or set in an unknown way, gets all that are supported.
fn security_of(
    name: &str,
    protocol: SecurityProtocol,
    properties: &BrokerProperties,
) -> ListenerSecurity {
    // In a variable of an image, an underscore in the name cannot be told from a dot.
    let own_prefix = format!("listener.name.{}.", name.to_lowercase().replace('_', "."));
    let get = |key: &str| {
        let own = properties
            .iter()
            .find(|(known, _)| known.replace('_', ".").strip_prefix(&own_prefix) == Some(key));
        own.map(|(_, value)| value).or(properties.get(key))
    };
    let enabled = get("sasl.enabled.mechanisms")
        .map_or("", String::as_str)
        .to_uppercase();
    let mut mechanisms: Vec<_> = enabled
        .split([',', ';'])
        .filter_map(|word| Mechanism::named(word.trim()))
        .collect();
    mechanisms.sort_unstable();
    if mechanisms.is_empty() {
        mechanisms = Mechanism::ALL.into();
    }
    mechanisms.retain(|_| protocol.has_sasl());
    let client_auth = get("ssl.client.auth").or(get("tls.client.auth"));
    ListenerSecurity {
        mechanisms,
        tls: protocol.has_tls(),
        // Kafka ignores the setting for a listener with SASL.
        client_certificates: protocol == SecurityProtocol::Ssl
            && client_auth.is_some_and(|value| value == "required"),
    }
}

/// The ports in a list of the Schema Registry's listeners, or else its default port.
pub(super) fn registry_ports_in(list: &str) -> Vec<u16> {
    let ports: Vec<_> = parse_listeners(list)
        .map(|listener| listener.port)
        .collect();
    if ports.is_empty() {
        vec![REGISTRY_PORT]
    } else {
        ports
    }
}
