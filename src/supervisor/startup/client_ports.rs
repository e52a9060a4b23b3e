//! Reserves the ports of the relays for clients, on this machine and in its containers.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use chronik_model::defaults::{FIRST_FORWARDED_PORT, PORT_STRIDE, WILDCARD_PORT_OFFSET};
use chronik_model::security::{ListenerSecurity, NamedListener, SecurityOptions, SecurityProtocol};
use chronik_model::{ClientListener, ClusterSpec, PortPlan, Service};
use chronik_ports::{BindError, PortLease};

use crate::api::LaunchRequest;
use crate::state_dir::forwarder_dir::ForwarderDir;

/// The distance from a node's Raft port to the first port after those of its services.
const SPARE_PORT_OFFSET: u16 = Service::Registry as u16 + 1 - Service::Raft as u16;

/// Gives `spec` the listeners of the request and of `security`, and returns notices for the user. Fails if a port is taken,
/// or an address is not local.
pub(super) fn reserve(
    spec: &mut ClusterSpec,
    request: &LaunchRequest,
    security: &SecurityOptions,
    lease: &mut PortLease,
) -> Result<Vec<String>, BindError> {
    let mut notices = Vec::new();
    reserve_named(spec, security, lease)?;
    if request.containers.is_empty() && !spec.containers.is_empty() {
        notices.push("the cluster no longer listens for containers".into());
    }
    spec.containers.clone_from(&request.containers);
    notices.extend(lock_forwarder(&mut spec.containers, lease));
    for listener in &mut spec.containers {
        notices.extend(drop_occupied_addresses(listener, &spec.ports));
        let own = listener
            .dialed
            .kafka
            .first()
            .and_then(|address| security.container_ports.get(&address.port));
        listener.security = own.unwrap_or(&security.main).clone();
    }
    let mut taken = reserve_dialed_ports(spec, lease)?;
    for index in 0..spec.containers.len() {
        let registry = spec.registry_addresses(&spec.containers[index]);
        let listener = &mut spec.containers[index];
        if listener.forwarder.is_some() {
            listener.dialed.schema_registry = registry;
        } else {
            reserve_direct(listener, &mut taken, lease)?;
        }
    }
    reserve_behind_forwarder(&mut spec.containers, lease)?;
    notices.extend(spec.containers.iter().map(describe));
    notices.extend(spec.listeners.iter().map(|(name, listener)| {
        format!(
            "the listener {name} has {} on {}",
            listener.security.protocol(),
            listener.loopback_bootstrap()
        )
    }));
    spec.client_links = request
        .client_links
        .then(|| client_links(spec, request, &security.main, lease))
        .transpose()?;
    Ok(notices)
}

/// Reserves the ports of the further listeners on this machine.
fn reserve_named(
    spec: &mut ClusterSpec,
    security: &SecurityOptions,
    lease: &mut PortLease,
) -> Result<(), BindError> {
    let stored = std::mem::take(&mut spec.listeners);
    // The fixed ports come first, so that no other port can take their place.
    let fixed_ports = reserve_fixed_ports(security, spec.node_count(), lease)?;
    let is_free = |port: &u16| !fixed_ports.contains(port) && !spec.ports.contains(*port);
    for (name, named) in &security.listeners {
        let before = stored.get(name);
        let mut listener = loopback_listener(spec, &named.security);
        if spec.node_count() > 1 {
            let fixed = fixed_bootstrap_port(named, spec.node_count());
            let previous = before.and_then(|old| old.bootstrap_port);
            listener.bootstrap_port = Some(choose_port(fixed, previous.filter(is_free), lease)?);
        }
        for position in 0..spec.node_count() {
            let fixed = fixed_node_port(named, position, spec.node_count());
            let previous = before.and_then(|old| old.ports.get(position).copied());
            let port = choose_port(fixed, previous.filter(is_free), lease)?;
            listener.ports.push(port);
        }
        spec.listeners.insert(name.clone(), listener);
    }
    Ok(())
}

/// Reserves the ports that the user has given to the further listeners, and returns them.
fn reserve_fixed_ports(
    security: &SecurityOptions,
    nodes: usize,
    lease: &mut PortLease,
) -> Result<BTreeSet<u16>, BindError> {
    let ports: BTreeSet<u16> = security
        .listeners
        .values()
        .flat_map(|named| named.ports.iter().take(nodes))
        .copied()
        .collect();
    for port in &ports {
        lease.reserve_relay(Ipv4Addr::LOCALHOST, *port)?;
    }
    Ok(ports)
}

/// As on the main listener, the first port of a list that is shorter than the cluster is the bootstrap port.
fn fixed_bootstrap_port(named: &NamedListener, nodes: usize) -> Option<u16> {
    let is_short = named.ports.len() < nodes;
    named.ports.first().copied().filter(|_| is_short)
}

fn fixed_node_port(named: &NamedListener, position: usize, nodes: usize) -> Option<u16> {
    if position == 0 && fixed_bootstrap_port(named, nodes).is_some() {
        return None;
    }
    named.ports.get(position).copied()
}

/// Returns the `fixed` port, which is already reserved. Without one, this reserves the `previous` port if it can, because
/// running clients remember it. Otherwise the kernel chooses.
fn choose_port(
    fixed: Option<u16>,
    previous: Option<u16>,
    lease: &mut PortLease,
) -> Result<u16, BindError> {
    if let Some(port) = fixed {
        return Ok(port);
    }
    lease
        .reserve_relay(Ipv4Addr::LOCALHOST, previous.unwrap_or(0))
        .or_else(|_taken| lease.reserve_relay(Ipv4Addr::LOCALHOST, 0))
}

fn loopback_listener(spec: &ClusterSpec, security: &ListenerSecurity) -> ClientListener {
    ClientListener {
        host: spec.node_settings().advertised_host().to_owned(),
        security: security.clone(),
        ..ClientListener::new(Ipv4Addr::LOCALHOST)
    }
}

/// The ports that a new cluster with this many nodes must leave to its further listeners.
pub(super) fn needed_on_loopback(request: &LaunchRequest, nodes: usize) -> Vec<u16> {
    let dialed = request
        .containers
        .iter()
        .filter(|listener| listener.forwarder.is_none() && includes_loopback(listener.address))
        .flat_map(|listener| listener.dialed.all())
        .map(|address| address.port);
    let of_nodes = request
        .published_bases()
        .flat_map(|base| published_node_ports(base, nodes));
    let named = request
        .features
        .security
        .iter()
        .flat_map(|security| security.listeners.values());
    let of_named = named.flat_map(|listener| listener.ports.iter().copied());
    dialed.chain(of_nodes).chain(of_named).collect()
}

fn client_links(
    spec: &mut ClusterSpec,
    request: &LaunchRequest,
    security: &ListenerSecurity,
    lease: &mut PortLease,
) -> Result<ClientListener, BindError> {
    let mut relays = loopback_listener(spec, security);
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

/// The ports of a compose network lead to one cluster at a time, so they are leased like those of this machine. If that
/// fails, this removes the listeners behind the forwarder, and returns a notice.
fn lock_forwarder(listeners: &mut Vec<ClientListener>, lease: &mut PortLease) -> Option<String> {
    let first = listeners
        .iter()
        .find(|listener| listener.forwarder.is_some())?;
    match ForwarderDir::new(&first.forwarder.as_ref()?.directory).lock() {
        Ok(file) => {
            lease.hold_lock(file);
            None
        }
        Err(error) => {
            let notice = format!(
                "{} does not lead to this cluster, because {error}",
                first.bootstrap()
            );
            listeners.retain(|listener| listener.forwarder.is_none());
            Some(notice)
        }
    }
}

/// Docker Desktop forwards containers to loopback, where a port cannot advertise one host to them and another to local
/// clients. Returns a notice for each such address.
fn drop_occupied_addresses(listener: &mut ClientListener, plan: &PortPlan) -> Vec<String> {
    let is_on_loopback = listener.forwarder.is_none() && listener.address == Ipv4Addr::LOCALHOST;
    listener
        .dialed
        .kafka
        .extract_if(.., |address| is_on_loopback && plan.contains(address.port))
        .map(|address| format!("containers cannot use {address}, because that port of 127.0.0.1 serves the clients on this machine (`ports` in chronik.toml)"))
        .collect()
}

/// Reserves the ports that containers are configured with. Returns all ports that are now in use on their address.
fn reserve_dialed_ports(
    spec: &ClusterSpec,
    lease: &mut PortLease,
) -> Result<BTreeSet<u16>, BindError> {
    let mut taken = BTreeSet::new();
    let direct = spec
        .containers
        .iter()
        .filter(|listener| listener.forwarder.is_none());
    for listener in direct {
        let ip = listener.address;
        if includes_loopback(ip) {
            taken.extend(spec.ports.all().map(|planned| planned.port));
        }
        for port in listener.bootstrap_ports() {
            taken.insert(lease.reserve_relay(ip, port)?);
        }
        let registry = spec.container_registry_sockets();
        for port in registry.iter().map(SocketAddr::port) {
            if taken.insert(port) {
                lease.reserve_relay(ip, port)?;
            }
        }
    }
    Ok(taken)
}

/// A node gets the same port at each start if it can, because running containers remember it.
fn reserve_direct(
    listener: &mut ClientListener,
    taken: &mut BTreeSet<u16>,
    lease: &mut PortLease,
) -> Result<(), BindError> {
    let plan = lease.plan().clone();
    let ip = listener.address;
    let offset = if ip.is_unspecified() {
        WILDCARD_PORT_OFFSET
    } else {
        0
    };
    let usual_ports: Vec<_> = match listener.published_base() {
        Some(base) if plan.nodes.len() == 1 => {
            listener.ports = vec![base];
            return Ok(());
        }
        Some(base) => published_node_ports(base, plan.nodes.len()).collect(),
        None => plan.nodes.iter().map(|node| node.kafka + offset).collect(),
    };
    let mut reserve = |usual: u16, spare: u16| {
        if taken.insert(usual) {
            return lease.reserve_relay(ip, usual);
        }
        let spare = if taken.insert(spare) { spare } else { 0 };
        lease
            .reserve_relay(ip, spare)
            .or_else(|_taken| lease.reserve_relay(ip, 0))
    };
    listener.bootstrap_port = plan
        .forwarded_port()
        .filter(|_| listener.dialed.kafka.is_empty())
        .map(|port| reserve(port + offset, plan.page + 1))
        .transpose()?;
    listener.ports = (plan.nodes.iter().zip(usual_ports))
        .map(|(node, usual)| reserve(usual, node.raft + SPARE_PORT_OFFSET))
        .collect::<Result<_, _>>()?;
    Ok(())
}

/// The kernel chooses all ports on this machine, so they cannot clash. The ports in the compose network are always the same.
///
/// Each security protocol has its own listener, and all of them share one gateway.
fn reserve_behind_forwarder(
    listeners: &mut [ClientListener],
    lease: &mut PortLease,
) -> Result<(), BindError> {
    let nodes = lease.plan().nodes.len();
    let dialed: BTreeSet<u16> = listeners
        .iter()
        .filter(|listener| listener.forwarder.is_some())
        .flat_map(|listener| listener.dialed.all())
        .map(|address| address.port)
        .collect();
    let mut free_ports = (FIRST_FORWARDED_PORT..).filter(|port| !dialed.contains(port));
    let mut gateway_port = None;
    for listener in listeners {
        let Some(forwarder) = &mut listener.forwarder else {
            continue;
        };
        let port = match gateway_port {
            Some(port) => port,
            None => *gateway_port.insert(lease.reserve_relay(*forwarder.gateway.ip(), 0)?),
        };
        forwarder.gateway.set_port(port);
        forwarder.node_ports = free_ports.by_ref().take(nodes).collect();
        listener.bootstrap_port = Some(lease.reserve_relay(listener.address, 0)?);
        listener.ports = (0..nodes)
            .map(|_| lease.reserve_relay(listener.address, 0))
            .collect::<Result<_, _>>()?;
    }
    Ok(())
}

/// A port beyond the highest one becomes 0, for which the kernel chooses one.
fn published_node_ports(base: u16, nodes: usize) -> impl Iterator<Item = u16> {
    (1..)
        .take(nodes)
        .map(move |id| base.checked_add(id * PORT_STRIDE).unwrap_or(0))
}

fn includes_loopback(ip: Ipv4Addr) -> bool {
    ip == Ipv4Addr::LOCALHOST || ip.is_unspecified()
}

fn describe(listener: &ClientListener) -> String {
    let bootstrap = match listener.security.protocol() {
        SecurityProtocol::Plaintext => listener.bootstrap(),
        protocol => format!("{} with {protocol}", listener.bootstrap()),
    };
    if !listener.address.is_unspecified() {
        return format!("containers connect to {bootstrap}");
    }
    if listener.bootstrap_ports().is_empty() {
        return format!("clients connect to {bootstrap}");
    }
    let ports: Vec<_> = listener.ports.iter().map(u16::to_string).collect();
    format!(
        "clients connect to {bootstrap}, and then to the ports {}",
        ports.join(", ")
    )
}
