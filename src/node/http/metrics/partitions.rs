//! Metrics of the replicas on this node: term, role, offsets and lag.

use chronik_model::PartitionStatus;

use super::families::{Labels, MetricFamilies};
use super::node::ROLES;
use crate::cluster::Cluster;
use crate::partition::Partition;

/// A gauge: its name, its help text and the function that returns its value.
type PartitionGauge = (&'static str, &'static str, fn(&PartitionStatus) -> i64);

const GAUGES: [PartitionGauge; 5] = [
    (
        "chronik_partition_term",
        "Leader epoch (Raft term) of the partition.",
        |p| p.term as i64,
    ),
    (
        "chronik_partition_log_start_offset",
        "First offset that this replica still has.",
        |p| p.log_start,
    ),
    (
        "chronik_partition_log_end_offset",
        "Next offset that this replica will write.",
        |p| p.log_end,
    ),
    (
        "chronik_partition_high_watermark",
        "Offset below which records are committed, as this replica knows it.",
        |p| p.high_watermark,
    ),
    (
        "chronik_partition_in_sync_replicas",
        "Number of in-sync replicas, as this node knows it.",
        |p| p.isr.len() as i64,
    ),
];

/// Adds the gauges of each partition replica on this node, including its role and its lag.
pub(super) fn add(
    families: &mut MetricFamilies,
    cluster: &Cluster,
    partitions: &[PartitionStatus],
) {
    for (name, help, value) in GAUGES {
        let samples = partitions.iter().map(|status| {
            (
                labels(&status.topic, status.partition),
                value(status) as f64,
            )
        });
        families.add_all(name, help, samples);
    }
    let roles = partitions.iter().flat_map(|partition| {
        ROLES.map(|(role, name)| {
            let [topic, index] = labels(&partition.topic, partition.partition);
            let labels = [topic, index, ("role", name.to_owned())];
            (labels, f64::from(role == partition.role))
        })
    });
    let help = "1 for this replica's role.";
    families.add_all("chronik_partition_role", help, roles);
    let hosted = cluster.local_replicas();
    let lags = hosted.iter().filter_map(|partition| {
        let labels = labels(partition.topic(), partition.group().partition);
        Some((labels, lag(cluster, partition)? as f64))
    });
    let help = "Records that this replica is behind its leader's log end. The leader sends its \
                log end every second. Absent without a leader.";
    families.add_all("chronik_partition_lag_records", help, lags);
}

fn labels(topic: &str, partition: u32) -> Labels<2> {
    [
        ("topic", topic.to_owned()),
        ("partition", partition.to_string()),
    ]
}

/// Replica lag in records; 0 on the leader. Also 0 if a follower is already ahead of the log end
/// that its leader sent last.
fn lag(cluster: &Cluster, partition: &Partition) -> Option<i64> {
    let group = partition.group();
    let leader = cluster.leadership(group).leader?;
    if leader == cluster.spec().node {
        return Some(0);
    }
    let info = cluster.leaders().get(group)?;
    Some((info.log_end - partition.offsets().log_end).max(0))
}
