//! Decides whether this node is ready, and reports the progress of its start to the parent process.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_model::configs::DynamicConfigs;
use chronik_model::setup::AWAITED_SETUP;
use chronik_model::{GroupId, NodeId, NodeReport};
use tokio::sync::watch;
use tokio::time::Instant;

use super::metadata_contact::{catch_up_with_metadata, set_metadata_outdated};
use super::setup::is_set_up;
use super::{Cluster, StuckGroups};
use crate::metadata::MetadataImage;
use crate::raft::{RecoveryState, ReplicaNodes};
use crate::report::report;

/// Pause between the readiness checks of a node that is not ready yet. A change of peers, leaders
/// or metadata ends the pause early. One of the checks is a ReadIndex, which is repeated until it
/// succeeds.
const READ_INDEX_RETRY: Duration = Duration::from_millis(20);
/// Before a node reports that it is ready, it waits up to this long until the partitions have
/// leaders. Elections take milliseconds, but a busy machine with a thousand partitions needs
/// seconds.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(10);
/// The node waits longer, as long as a further partition gets a leader within this time.
const NEXT_LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// The Kafka port opens after this part of that wait, because the node may already lead other
/// partitions, whose clients need it.
const PORT_TIMEOUT: Duration = Duration::from_millis(200);

/// The response of `/health/ready`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Readiness {
    Ready,
    /// The node serves only the setup of the project, and is ready when that setup is complete.
    AwaitingSetup,
    /// The text completes "waiting for ...".
    NotReady(String),
    /// The metadata group cannot elect a leader: this node lost entries, and other nodes do not
    /// respond or lost entries too. The text completes "waiting for ...".
    LostEntries(String),
}

impl Readiness {
    /// Why the node is not ready; `None` if it is ready.
    pub(crate) fn reason(&self) -> Option<&str> {
        match self {
            Self::Ready => None,
            Self::AwaitingSetup => Some(AWAITED_SETUP),
            Self::NotReady(reason) | Self::LostEntries(reason) => Some(reason),
        }
    }

    /// Whether the node has current metadata, and its wait for the leaders of partitions is over.
    fn has_joined(&self) -> bool {
        matches!(self, Self::Ready | Self::AwaitingSetup)
    }
}

/// A partition without a leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaderlessPartition {
    /// For example `orders/0`.
    pub name: String,
    /// Number of voters that are up. The partition can elect a leader only if more than half of its
    /// voters are up. During a move, these are the voters from before it.
    pub running: usize,
    pub voters: usize,
}

/// The wait of a starting node for the leaders of partitions.
struct LeaderWait {
    since: Instant,
    deadline: Instant,
    /// The number of partitions that the node had to wait for at the last scan.
    awaited: usize,
    fewest_awaited: usize,
    /// A partition for which the node had to wait at the last scan. No scan is needed until that changes.
    blocker: Option<GroupId>,
}

impl LeaderWait {
    fn new() -> Self {
        let since = Instant::now();
        Self {
            since,
            deadline: since + LEADERS_TIMEOUT,
            awaited: 0,
            fewest_awaited: usize::MAX,
            blocker: None,
        }
    }

    fn note_awaited(&mut self, count: usize) {
        self.awaited = count;
        if count < self.fewest_awaited {
            self.fewest_awaited = count;
            self.deadline = self.deadline.max(Instant::now() + NEXT_LEADER_TIMEOUT);
        }
    }
}

/// Lets the broker open the Kafka port once the node is ready, or waits only for leaders of partitions.
pub(crate) struct KafkaPortGate {
    /// Tells the broker to open the Kafka port.
    pub open: watch::Sender<bool>,
    /// Set to true by the broker when the Kafka port is open.
    pub opened: watch::Receiver<bool>,
}

/// Publishes in `ready` whether this node is ready for clients, and if not, why. Also reports startup progress to the
/// supervisor. Runs until shutdown.
///
/// Opens the Kafka `port` when the node first becomes ready. If the node is only waiting for some partitions to elect
/// leaders, the port opens after `PORT_TIMEOUT`, so that clients can use the other partitions.
pub(crate) async fn run_readiness(
    cluster: Cluster,
    stuck: watch::Receiver<StuckGroups>,
    mut port: KafkaPortGate,
    ready: watch::Sender<Readiness>,
) {
    let mut peers = cluster.context.peers.clone();
    let mut leaders = cluster.watch_leaders();
    let mut image = cluster.watch_image();
    let mut is_current = cluster.context.is_metadata_current.subscribe();
    let mut leader_wait = None;
    let mut had_joined = false;
    let mut last_report = LastReport::default();
    loop {
        last_report.update(&cluster);
        if !cluster.reaches_node_majority() {
            set_metadata_outdated(&cluster);
        }
        if !cluster.is_metadata_current() && waits_for(&cluster, &stuck.borrow()).is_none() {
            catch_up_with_metadata(&cluster).await;
            last_report.update(&cluster);
        }
        let caught_up = *is_current.borrow_and_update();
        let awaited = waits_for(&cluster, &stuck.borrow());
        let now = match awaited {
            Some(reason) => {
                leader_wait = None;
                reason
            }
            None if !caught_up => Readiness::NotReady(waits_for_metadata(&cluster)),
            None if ready.borrow().has_joined() => waits_for_setup(&cluster),
            None => {
                let wait = leader_wait.get_or_insert_with(LeaderWait::new);
                if wait.since.elapsed() >= PORT_TIMEOUT {
                    port.open.send_replace(true);
                }
                match waits_for_leaders(&cluster, wait) {
                    Readiness::Ready => waits_for_setup(&cluster),
                    waiting => waiting,
                }
            }
        };
        if now.has_joined() && !had_joined {
            had_joined = true;
            port.open.send_replace(true);
            // An error means that the node exits, for example because the port cannot be bound.
            if port.opened.wait_for(|opened| *opened).await.is_err() {
                return;
            }
            report(&NodeReport::Serving);
        }
        publish(&ready, now);
        let again = tokio::time::sleep(READ_INDEX_RETRY);
        let alive = tokio::select! {
            changed = peers.changed() => changed.is_ok(),
            changed = leaders.changed() => changed.is_ok(),
            changed = image.changed() => changed.is_ok(),
            changed = is_current.changed() => changed.is_ok(),
            () = again, if !caught_up || !ready.borrow().has_joined() => true,
        };
        if !alive {
            return;
        }
    }
}

fn publish(ready: &watch::Sender<Readiness>, now: Readiness) {
    if *ready.borrow() == now {
        return;
    }
    report(&match now.reason() {
        None => NodeReport::Ready,
        Some(_) if now == Readiness::AwaitingSetup => NodeReport::AwaitingSetup,
        Some(reason) => NodeReport::NotReady {
            reason: reason.to_owned(),
            lost_entries: matches!(now, Readiness::LostEntries(_)),
        },
    });
    ready.send_replace(now);
}

#[derive(Default)]
struct LastReport {
    linked: Option<Vec<NodeId>>,
    leader: Option<(Option<NodeId>, i32)>,
    applied: u64,
    dynamic_configs: BTreeMap<String, String>,
}

impl LastReport {
    /// Reports the links, the controller, the dynamic configs and the applied index to the parent process, each
    /// only if it has changed.
    fn update(&mut self, cluster: &Cluster) {
        let linked = cluster.connected_peers();
        if self.linked.as_ref() != Some(&linked) {
            let peers = linked.clone();
            report(&NodeReport::Linked { peers });
            self.linked = Some(linked);
        }
        let metadata = cluster.leadership(GroupId::METADATA);
        if self.leader != Some((metadata.leader, metadata.epoch)) {
            let term = u64::try_from(metadata.epoch).unwrap_or(0);
            let leader = metadata.leader;
            report(&NodeReport::MetadataLeader { leader, term });
            self.leader = Some((leader, metadata.epoch));
        }
        let image = cluster.image();
        if image.applied > self.applied {
            self.update_dynamic_configs(image.dynamic_configs(cluster.spec.node));
            report(&NodeReport::Applied {
                index: image.applied,
            });
            self.applied = image.applied;
        }
    }

    fn update_dynamic_configs(&mut self, dynamic: DynamicConfigs<'_>) {
        // A config of this broker replaces the one for all brokers.
        let configs: BTreeMap<_, _> = dynamic
            .all
            .into_iter()
            .chain(dynamic.broker)
            .flat_map(Clone::clone)
            .collect();
        if configs != self.dynamic_configs {
            self.dynamic_configs.clone_from(&configs);
            report(&NodeReport::DynamicConfigs { configs });
        }
    }
}

/// The nodes or the controller that this node waits for. `None` once it reaches a majority
/// of the nodes and knows a controller.
///
/// A peer counts as reached only if pings arrive in both directions: an open connection may
/// carry no data, or data in one direction only.
fn waits_for(cluster: &Cluster, stuck: &StuckGroups) -> Option<Readiness> {
    let me = cluster.spec.node;
    let linked = cluster.connected_peers();
    let table = cluster.context.peers.borrow().clone();
    let peers = cluster.spec.peers.iter().map(|peer| peer.id);
    let is_missing = |id: &NodeId| !linked.contains(id) || !table.reaches(me, *id);
    let missing: Vec<NodeId> = peers.filter(is_missing).collect();
    let all = cluster.spec.peers.len();
    let reached = all - missing.len();
    if reached + 1 < cluster.spec.majority() {
        let missing = names(&missing);
        let reason = format!("{missing} ({reached}/{all} peers reached)");
        return Some(Readiness::NotReady(reason));
    }
    if cluster.controller().is_some() {
        return None;
    }
    Some(match stuck.get(&GroupId::METADATA) {
        Some(voters) if voters.is_empty() => Readiness::LostEntries(
            "a node that has the metadata entries that this node lost".to_owned(),
        ),
        Some(voters) => Readiness::LostEntries(format!(
            "the metadata log of {}: this node lost entries",
            names(voters)
        )),
        None => Readiness::NotReady("a controller".to_owned()),
    })
}

fn waits_for_setup(cluster: &Cluster) -> Readiness {
    if is_set_up(cluster) {
        Readiness::Ready
    } else {
        Readiness::AwaitingSetup
    }
}

/// Why this node does not have the leader's metadata yet.
fn waits_for_metadata(cluster: &Cluster) -> String {
    let mut down = cluster.spec.node_ids();
    let live = cluster.live_nodes();
    down.retain(|node| !live.contains(node));
    let metadata = cluster.groups.get(GroupId::METADATA);
    if metadata.is_some_and(|group| group.recovery_state().needs_log_ends()) && !down.is_empty() {
        return format!(
            "{}: a node that lost entries needs a report from every other node",
            names(&down)
        );
    }
    String::from("metadata entries that the leader has committed")
}

/// Returns `Ready` once each partition that can elect a leader has one, and this node has all its replicas. After the
/// deadline of `wait`, it returns `Ready` anyway, and reports a notice.
fn waits_for_leaders(cluster: &Cluster, wait: &mut LeaderWait) -> Readiness {
    let image = cluster.image();
    let live = cluster.live_nodes();
    let is_awaited = |id: &GroupId| {
        without_leader(cluster, &image, *id, &live)
            .is_some_and(|partition| partition.running > partition.voters / 2)
            || awaits_replica(cluster, *id, &live)
    };
    if !wait.blocker.as_ref().is_some_and(is_awaited) || Instant::now() >= wait.deadline {
        let awaited: Vec<GroupId> = partition_ids(&image).filter(is_awaited).collect();
        wait.note_awaited(awaited.len());
        wait.blocker = awaited.first().copied();
    }
    let Some(blocker) = wait.blocker else {
        return Readiness::Ready;
    };
    let partition = image.name_of(blocker);
    let total = match wait.awaited {
        1 => String::new(),
        count => format!(" ({count} partitions are not ready)"),
    };
    let lacks_replica = awaits_replica(cluster, blocker, &live);
    if Instant::now() < wait.deadline {
        let awaited = if lacks_replica {
            "its replica"
        } else {
            "a leader"
        };
        return Readiness::NotReady(format!("{awaited} of {partition}{total}"));
    }
    let text = if lacks_replica {
        format!("its replica of {partition} is not complete yet{total}")
    } else {
        format!("{partition} has no leader, although most of its voters run{total}")
    };
    report(&NodeReport::Notice { text });
    Readiness::Ready
}

/// Whether this node's replica is not started yet, or is being restored after a loss. Without that replica, the
/// partition would not survive the failure of another node.
fn awaits_replica(cluster: &Cluster, id: GroupId, live: &[NodeId]) -> bool {
    cluster.leadership(id).leader.is_some()
        && cluster
            .groups
            .get(id)
            .is_none_or(|group| group.recovery_state() != RecoveryState::Complete)
        && cluster.image().partition(id).is_some_and(|partition| {
            let nodes: Vec<NodeId> = ReplicaNodes::from(partition).all().collect();
            nodes.contains(&cluster.spec.node) && nodes.iter().all(|node| live.contains(node))
        })
}

/// The partitions that have no leader, as far as this node knows.
pub(crate) fn leaderless_partitions(cluster: &Cluster) -> Vec<LeaderlessPartition> {
    let image = cluster.image();
    let live = cluster.live_nodes();
    partition_ids(&image)
        .filter_map(|id| without_leader(cluster, &image, id, &live))
        .collect()
}

/// `None` if the partition has a leader, or does not exist.
fn without_leader(
    cluster: &Cluster,
    image: &MetadataImage,
    id: GroupId,
    live: &[NodeId],
) -> Option<LeaderlessPartition> {
    if cluster.leadership(id).leader.is_some() {
        return None;
    }
    let assignment = image.partition(id)?.original_assignment();
    Some(LeaderlessPartition {
        name: image.name_of(id),
        running: assignment
            .nodes()
            .filter(|node| live.contains(node))
            .count(),
        voters: assignment.nodes().count(),
    })
}

fn partition_ids(image: &MetadataImage) -> impl Iterator<Item = GroupId> {
    image
        .topics
        .values()
        .flat_map(|topic| (0..topic.partitions.len() as u32).map(|index| topic.group(index)))
}

fn names(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    names.join(", ")
}
