//! Metrics of the node: build, readiness, metadata group, peers and elections.

use chronik_model::{GroupId, LinkStatus, NodeStatus, ReplicaRole};

use super::families::MetricFamilies;
use crate::http::StatusSources;
use crate::raft::RecoveryState;

pub(super) const ROLES: [(ReplicaRole, &str); 3] = [
    (ReplicaRole::Leader, "leader"),
    (ReplicaRole::Follower, "follower"),
    (ReplicaRole::Repairing, "repairing"),
];

/// Adds the node-wide metrics: build, readiness, metadata group, peers and elections.
pub(super) fn add(families: &mut MetricFamilies, sources: &StatusSources, status: &NodeStatus) {
    add_build(families);
    add_metadata_role(families, sources, status);
    add_peers(families, &status.links);
    let elections = &sources.events.elections;
    for (name, help, value) in [
        (
            "chronik_ready",
            "1 when the node is ready.",
            u64::from(status.ready),
        ),
        (
            "chronik_metadata_term",
            "Raft term of the metadata log.",
            status.metadata.term,
        ),
        (
            "chronik_metadata_applied_index",
            "Last metadata index applied here.",
            status.metadata.applied,
        ),
        (
            "chronik_topics",
            "Topics of the cluster.",
            status.metadata.topics as u64,
        ),
        (
            "chronik_leader_changes_total",
            "Leader changes of this node's partitions and of the metadata log, including the first leader of each.",
            elections.leader_count(),
        ),
        (
            "chronik_candidacies_total",
            "Elections that this node started. Leadership transfers do not count.",
            elections.elections_started(),
        ),
        (
            "chronik_elections_won_total",
            "Elections that this node won, including leadership transfers.",
            elections.elections_won(),
        ),
    ] {
        families.add(name, help, value as f64);
    }
}

fn add_build(families: &mut MetricFamilies) {
    let labels = [
        ("version", env!("CARGO_PKG_VERSION")),
        ("os", std::env::consts::OS),
        ("arch", std::env::consts::ARCH),
    ];
    let labels = labels.map(|(name, value)| (name, value.to_owned()));
    let help = "Always 1; the labels describe this build.";
    families.add_all("chronik_build_info", help, [(labels, 1.0)]);
}

fn add_metadata_role(families: &mut MetricFamilies, sources: &StatusSources, status: &NodeStatus) {
    let group = sources.cluster.groups().get(GroupId::METADATA);
    let own = if group.is_some_and(|group| group.recovery_state() != RecoveryState::Complete) {
        ReplicaRole::Repairing
    } else if status.metadata.leader == Some(status.node) {
        ReplicaRole::Leader
    } else {
        ReplicaRole::Follower
    };
    let roles = ROLES.map(|(role, name)| ([("role", name.to_owned())], f64::from(role == own)));
    let help = "1 for this node's role as a replica of the metadata log.";
    families.add_all("chronik_metadata_role", help, roles);
}

fn add_peers(families: &mut MetricFamilies, links: &[LinkStatus]) {
    let label = |link: &LinkStatus| [("peer", link.peer.0.to_string())];
    let linked = links
        .iter()
        .map(|link| (label(link), f64::from(link.linked)));
    let help = "1 when the peer is connected.";
    families.add_all("chronik_peer_linked", help, linked);
    let alive = links
        .iter()
        .map(|link| (label(link), f64::from(link.alive)));
    let help = "1 when the peer is up, 0 when it is down.";
    families.add_all("chronik_peer_alive", help, alive);
}
