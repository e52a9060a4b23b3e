//! Reserves the ports of the relays for clients, on this machine and in its containers.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use chronik_model::defaults::WILDCARD_PORT_OFFSET;
use chronik_model::{ClientListener, ClusterSpec, NodePorts, PortPlan, Service};
use chronik_ports::{BindError, PortLease};

use crate::api::LaunchRequest;

/// The distance from a node's Raft port to the first port after those of its services.
const SPARE_PORT_OFFSET: u16 = Service::Registry as u16 + 1 - Service::Raft as u16;

/// Gives `spec` the listeners of the request, and returns notices for the user. Fails if a port is taken, or an address
/// is not local.
pub(super) fn reserve(
    spec: &mut ClusterSpec,
    request: &LaunchRequest,
    lease: &mut PortLease,
) -> Result<Vec<String>, BindError> {
    let mut notices = Vec::new();
    let previous = std::mem::replace(&mut spec.containers, request.containers.clone());
    let registry_ports = spec.container_registry_ports();
    if let Some(listener) = &mut spec.containers {
        notices.extend(drop_occupied_addresses(listener, &spec.ports));
        listener.bootstrap_port = spec
            .ports
            .forwarded_port()
            .map(|port| usual_port(listener.address, port))
            .filter(|port| {
                !is_occupied(listener.address, *port, &spec.ports) && !registry_ports.contains(port)
            });
        let fixed = &listener.bootstrap_ports() | &registry_ports;
        for port in fixed
            .iter()
            .filter(|port| !is_occupied(listener.address, **port, &spec.ports))
        {
            lease.reserve_relay(listener.address, *port)?;
        }
        let ports = spec
            .ports
            .nodes
            .iter()
            .map(|node| reserve_for_node(lease, listener.address, node, &fixed));
        listener.ports = ports.collect::<Result<_, _>>()?;
        notices.push(format!("containers connect to {}", listener.bootstrap()));
    } else if previous.is_some() {
        notices.push("the cluster no longer listens for containers".into());
    }
    spec.client_links = request
        .client_links
        .then(|| client_links(spec, request, lease))
        .transpose()?;
    Ok(notices)
}

fn client_links(
    spec: &mut ClusterSpec,
    request: &LaunchRequest,
    lease: &mut PortLease,
) -> Result<ClientListener, BindError> {
    let mut relays = ClientListener::new(Ipv4Addr::LOCALHOST);
    relays.can_be_bypassed = request.direct_clients;
    relays.bootstrap_port = spec.ports.forwarded_port();
    for node in &mut spec.ports.nodes {
        let mut port = lease.reserve_relay(relays.address, 0)?;
        if relays.can_be_bypassed {
            // A client with a fixed address must still reach a relay, so the relays take the ports of the plan.
            std::mem::swap(&mut port, &mut node.kafka);
        }
        relays.ports.push(port);
    }
    Ok(relays)
}

/// Docker Desktop forwards containers to loopback, where a port cannot advertise one host to them and another to local
/// clients. Returns a notice for each such address.
fn drop_occupied_addresses(listener: &mut ClientListener, plan: &PortPlan) -> Vec<String> {
    let ip = listener.address;
    let occupied = listener
        .dialed
        .kafka
        .extract_if(.., |address| is_occupied(ip, address.port, plan));
    occupied
        .map(|address| format!("containers cannot use {address}, because that port of {ip} serves the clients on this machine (`ports` in chronik.toml)"))
        .collect()
}

fn is_occupied(ip: Ipv4Addr, port: u16, plan: &PortPlan) -> bool {
    (ip == Ipv4Addr::LOCALHOST || ip.is_unspecified()) && plan.contains(port)
}

/// The port on `ip` that corresponds to this port on loopback.
fn usual_port(ip: Ipv4Addr, loopback_port: u16) -> u16 {
    if ip.is_unspecified() {
        loopback_port + WILDCARD_PORT_OFFSET
    } else {
        loopback_port
    }
}

/// A node gets the same port at each start if it can, because running containers remember it.
fn reserve_for_node(
    lease: &mut PortLease,
    ip: Ipv4Addr,
    node: &NodePorts,
    fixed: &BTreeSet<u16>,
) -> Result<u16, BindError> {
    let usual = usual_port(ip, node.kafka);
    if !fixed.contains(&usual) && !is_occupied(ip, usual, lease.plan()) {
        return lease.reserve_relay(ip, usual);
    }
    let spare = Some(node.raft + SPARE_PORT_OFFSET).filter(|port| !fixed.contains(port));
    lease
        .reserve_relay(ip, spare.unwrap_or(0))
        .or_else(|_taken| lease.reserve_relay(ip, 0))
}
