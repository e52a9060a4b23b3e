//! The notices that a start prints about a cluster which works, but may surprise its user.

use chronik_model::ClusterSpec;

/// The notice for the ports that an engine cannot bind to loopback.
pub(super) fn open_ports(spec: &ClusterSpec) -> Option<String> {
    let file = spec
        .engine
        .file()
        .filter(|file| !file.open_ports.is_empty())?;
    let services = file
        .open_ports
        .iter()
        .map(|service| {
            let service = *service.get_ref();
            let ports: Vec<String> = spec
                .ports
                .nodes
                .iter()
                .filter_map(|ports| ports.of(service))
                .map(|port| port.to_string())
                .collect();
            format!("{} ({service})", ports.join(", "))
        })
        .collect::<Vec<_>>()
        .join(" and ");
    Some(format!(
        "{} listens on all addresses, so other machines can reach the ports {services}",
        file.name
    ))
}

/// The notice for a cluster of two nodes.
pub(super) fn loss_of_one(nodes: usize) -> Option<String> {
    let text = "a cluster of two nodes cannot be used while one of them is down; three nodes can";
    (nodes == 2).then(|| text.to_owned())
}
