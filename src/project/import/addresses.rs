//! Takes over the addresses that containers dial, and names those that nothing will serve.

use std::net::Ipv4Addr;

use chronik_model::{DOCKER_HOST, HostPort};
use chronik_ports::RegistryPort;

use super::compose::Replacement;
use super::listener::{Listener, client_listeners};
use super::role::{ClassifiedService, Role};
use super::setup::ImportedSetup;

const OTHER_API: &str = "only Kafka and the Schema Registry are served";

impl Replacement<'_> {
    pub(super) fn add_addresses(&self, setup: &mut ImportedSetup) {
        for server in self
            .replaced
            .iter()
            .filter(|service| matches!(service.role, Role::Broker | Role::Registry))
        {
            let listeners = if server.role == Role::Broker {
                client_listeners(&server.properties)
            } else {
                Vec::new()
            };
            add_advertised(server, &listeners, setup);
            for client in &self.remaining {
                add_dialed(client, server, &listeners, setup);
            }
            note_published_ports(server, &listeners, setup);
        }
        let dialed = &mut setup.dialed;
        let is_taken =
            |registry: &mut HostPort| dialed.kafka.iter().any(|kafka| kafka.port == registry.port);
        for address in dialed.schema_registry.extract_if(.., is_taken) {
            setup
                .not_supported
                .add(&address.to_string(), "a broker has the same port");
        }
        for client in &self.remaining {
            self.note_network(client, setup);
        }
    }

    fn note_network(&self, client: &ClassifiedService<'_>, setup: &mut ImportedSetup) {
        let service = client.service;
        let is_mapped = |address: &&HostPort| {
            address.host != DOCKER_HOST && service.extra_hosts.contains(&address.host)
        };
        for address in setup.dialed.all().filter(is_mapped) {
            setup.not_supported.add(
                &format!("{address} for {}", service.label()),
                "its extra_hosts hides the forwarder",
            );
        }
        // A proxy keeps its name, and its upstream port is served.
        let Some(broker) = self
            .replaced
            .iter()
            .find(|server| server.role == Role::Broker)
        else {
            return;
        };
        for address in
            setup.dialed.kafka.iter_mut().filter(|address| {
                client.role == Role::Client && service.hosts.contains(&address.host)
            })
        {
            setup.not_supported.add(
                &address.to_string(),
                "clients bypass this proxy after their first request",
            );
            address.host.clone_from(&broker.service.name);
        }
    }
}

/// An image may have its addresses built in, so these are served even if no service names them.
fn add_advertised(
    server: &ClassifiedService<'_>,
    listeners: &[Listener<'_>],
    setup: &mut ImportedSetup,
) {
    let own = |port| HostPort {
        host: server.service.name.clone(),
        port,
    };
    // The first address is the one that `env` prints, beside the variables of the main listener.
    let mut usable: Vec<_> = listeners.iter().collect();
    usable.sort_by_key(|listener| listener.security != setup.security.main);
    let is_on_host = |listener: &Listener<'_>| listener.is_local() || listener.host == DOCKER_HOST;
    let through_host: Vec<_> = usable
        .iter()
        .filter(|listener| {
            listener.host == DOCKER_HOST && server.service.ports.contains_key(&listener.port)
        })
        .copied()
        .collect();
    if usable.iter().any(|listener| !is_on_host(listener)) {
        usable.retain(|listener| !is_on_host(listener));
    }
    for listener in usable {
        let is_name = !is_on_host(listener)
            && HostPort::is_host(listener.host)
            && listener.host.parse::<Ipv4Addr>().is_err();
        let address = if is_name {
            HostPort {
                host: listener.host.into(),
                port: listener.port,
            }
        } else {
            own(listener.bound_port)
        };
        add_kafka_address(address, listener, setup);
    }
    for listener in through_host {
        let address = HostPort {
            host: DOCKER_HOST.into(),
            port: listener.port,
        };
        add_kafka_address(address, listener, setup);
    }
    if let Some(port) = server.registry_ports.first() {
        add_once(&mut setup.dialed.schema_registry, own(*port));
    }
}

fn add_dialed(
    client: &ClassifiedService<'_>,
    server: &ClassifiedService<'_>,
    listeners: &[Listener<'_>],
    setup: &mut ImportedSetup,
) {
    let shares_network =
        client.service.network_mode.strip_prefix("service:") == Some(&server.service.name);
    for address in &client.dialed {
        let label = format!("{address} for {}", client.service.label());
        let is_remote_ip = address
            .host
            .parse::<Ipv4Addr>()
            .is_ok_and(|ip| !ip.is_loopback() && !ip.is_unspecified());
        if is_remote_ip
            && !server.service.hosts.contains(&address.host)
            && listeners
                .iter()
                .any(|listener| listener.port == address.port)
        {
            setup
                .not_supported
                .add(&label, "that IP address does not lead to the forwarder");
        }
        let mut address = address.clone();
        let is_served = listeners
            .iter()
            .any(|listener| listener.bound_port == address.port);
        if shares_network
            && is_served
            && ["localhost", "127.0.0.1"].contains(&address.host.as_str())
        {
            address.host.clone_from(&server.service.name);
        }
        let port = match server.service.ports.get(&address.port) {
            Some(inside) if address.host == DOCKER_HOST => *inside,
            _ if server.service.hosts.contains(&address.host) => address.port,
            _ => continue,
        };
        match listeners
            .iter()
            .find(|listener| listener.bound_port == port)
        {
            Some(listener) => add_kafka_address(address, listener, setup),
            None if server.registry_ports.contains(&port) => {
                add_once(&mut setup.dialed.schema_registry, address);
            }
            None => setup.not_supported.add(&label, OTHER_API),
        }
    }
}

fn note_published_ports(
    server: &ClassifiedService<'_>,
    listeners: &[Listener<'_>],
    setup: &mut ImportedSetup,
) {
    for (on_host, inside) in &server.service.ports {
        let label = format!("localhost:{on_host}");
        if setup.host_ports().contains(on_host)
            || setup.listener_ports().any(|port| port == *on_host)
            || setup.registry == RegistryPort::Fixed(*on_host)
        {
            continue;
        }
        match listeners
            .iter()
            .find(|listener| listener.bound_port == *inside)
        {
            Some(listener) if listener.host == DOCKER_HOST => {}
            Some(_) => setup
                .not_supported
                .add(&label, "a node has one port for the host"),
            None if server.registry_ports.contains(inside) => setup
                .not_supported
                .add(&label, "the registry has one port for the host"),
            None => setup.not_supported.add(&label, OTHER_API),
        }
    }
}

fn add_kafka_address(address: HostPort, listener: &Listener<'_>, setup: &mut ImportedSetup) {
    setup.security.add_container_port(address.port, listener);
    add_once(&mut setup.dialed.kafka, address);
}

fn add_once(addresses: &mut Vec<HostPort>, address: HostPort) {
    if !addresses.contains(&address) {
        addresses.push(address);
    }
}
