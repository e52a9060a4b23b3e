//! Recovers replicas that may have lost entries, as in Viewstamped Replication.
//!
//! A replica whose disk was lost or damaged may have acknowledged entries and granted votes that it
//! no longer knows of. So it neither votes nor acknowledges entries until every other voter has
//! reported its term and where its log ends, including entries that are not synced yet. If an entry
//! that the replica acknowledged is committed, now or later, one of these logs contains it.
//!
//! After that the replica acknowledges entries again. Until its own log reaches the furthest of the
//! reported ends, it votes only for candidates whose logs reach that end.
//!
//! A new cluster recovers in the same way: if no voter has any entries, nothing was lost.

mod loss;
#[cfg(test)]
mod model;
mod pending;
mod reports;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chronik_model::{BootId, GroupId, NodeId, defaults};
use chronik_platform::host::{self, HashMap, HashSet};
use futures::future::join_all;
use pending::PendingRecovery;
use reports::{RecoveringReplica, RecoveryTarget, ReplicaReport};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Cluster;
use super::requests::ReportReplicas;
use crate::identity::StoredIndex;
use crate::link::PeerTable;
use crate::metadata::MetadataImage;
use crate::pacing::{Backlog, pause_after_scan};
use crate::raft::{RaftGroup, RecoveryState, ReplicaNodes};
use crate::retry::Retry;
use crate::storage::LogPosition;

/// Timeout of a request for a peer's reports, in addition to [`defaults::TIME_PER_PARTITION`] for each report. After a
/// failure, this node asks again in its next pass over the replicas.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before a recovering replica asks the other voters again. A voter that did not respond may
/// have started in the meantime.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// That pause grows by this time for each group, so that reports about thousands of groups leave time for other work.
const PAUSE_PER_REPORT: Duration = Duration::from_millis(1);
/// A pass visits all groups. With more than this many, it must not run for each replica of a new topic, so passes are
/// at least [`MIN_PASS_INTERVAL`] apart.
const MANY_GROUPS: usize = 100;
const MIN_PASS_INTERVAL: Duration = Duration::from_millis(50);
/// The file [`ACCEPT_LOSS`] counts for this long after its last change. `repair` writes it every second while it runs.
const ACCEPTED_FOR: Duration = Duration::from_secs(10);
/// If a replica has not recovered after this time and no leader can restore it, the group is
/// reported as stuck. This is much longer than an election, which takes milliseconds.
const STUCK_AFTER: Duration = Duration::from_secs(1);
/// A partition goes on this many terms later for each loss of records, because its last terms may have been known
/// to the lost disks only. Clients notice the truncation only with a new leader epoch (KIP-320).
const TERMS_PER_LOSS: u64 = 100_000;
/// This file in the data directory means that the user accepts the loss of records.
const ACCEPT_LOSS: &str = "accept-loss";

/// The Raft groups that have no leader and whose replica on this node may have lost entries. The value lists the voters
/// that must report the ends of their logs before the replica can recover.
pub(crate) type StuckGroups = BTreeMap<GroupId, Vec<NodeId>>;

/// A node's reports about the groups that it was asked for.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeReplicas {
    boot: BootId,
    groups: BTreeMap<GroupId, GroupReport>,
}

#[derive(Debug, Serialize, Deserialize)]
struct GroupReport {
    /// `None` if the node has no replica of the group.
    replica: Option<ReplicaReport>,
    announced_term: u64,
    /// The offset after the replica's last record.
    log_end: i64,
    /// The number of the partition's losses in the node's metadata.
    losses: u64,
}

/// The offset after the last record of the log that wins an election.
fn best_log_end(group: &RaftGroup, answers: &[NodeReplicas]) -> i64 {
    let others = answers.iter().filter_map(|answer| {
        let report = answer.groups.get(&group.id())?;
        let replica = report.replica.as_ref()?;
        let is_member = group.nodes().members.contains(&replica.member);
        is_member.then_some((replica.last, report.log_end))
    });
    let own: (Option<LogPosition>, i64) = (group.log().state().last, group.log().log_end());
    others.fold(own, Ord::max).1
}

/// Whether a replica can campaign, and the majorities that it needs still exist.
fn may_be_elected(group: &RaftGroup) -> bool {
    let members = &group.nodes().members;
    let exists = |voters: &Vec<_>| {
        voters
            .iter()
            .filter(|voter| members.contains(voter))
            .count()
            > voters.len() / 2
    };
    group.can_campaign() && group.voter_sets().iter().all(exists)
}

/// Whether a replica has a vote, but no entries. Raft does not initialize such a group, so if all replicas have lost their
/// entries, one must force the voters.
fn has_only_a_vote(group: &RaftGroup) -> bool {
    let state = group.log().state();
    state.last.is_none() && state.vote.is_some_and(|vote| vote.term > 0)
}

/// Runs the background task that recovers this node's replicas after a lost or damaged disk, until shutdown.
///
/// Such a replica may have lost entries that it had acked. The task asks the other Raft voters where their logs end, so
/// that the replica can safely vote again.
pub(crate) async fn run_recovery(
    cluster: Cluster,
    disk_loss: StoredIndex,
    stuck: watch::Sender<StuckGroups>,
) {
    let mut peers = cluster.context.peers.clone();
    let mut groups = cluster.groups.watch();
    let mut ticks = cluster.context.partition_ticks.subscribe();
    let mut recoverer = Recoverer {
        accept_loss: cluster.spec.data_dir.join(ACCEPT_LOSS),
        cluster,
        disk_loss,
        stuck,
        since: HashMap::default(),
        without_candidate: HashMap::default(),
        backlog: Backlog::default(),
        recorded: HashMap::default(),
        retry: Retry::default(),
    };
    // A node finds lost entries when it starts, so an earlier permission was for another loss. The file is usually absent.
    let permission = recoverer.accept_loss.clone();
    drop(host::thread::spawn_blocking(|| std::fs::remove_file(permission)).await);
    loop {
        let table = peers.borrow_and_update().clone();
        groups.mark_unchanged();
        let began = Instant::now();
        let open = recoverer.open_groups();
        let scan_pause = pause_after_scan(began.elapsed());
        let pause = recoverer.pass(&open, &table).await;
        if groups.borrow().len() > MANY_GROUPS {
            tokio::time::sleep(MIN_PASS_INTERVAL.max(scan_pause)).await;
        }
        let is_idle = recoverer.cluster.links.is_idle() && pause == defaults::TICK_EVERY;
        let alive = tokio::select! {
            changed = peers.changed() => changed.is_ok(),
            changed = groups.changed() => changed.is_ok(),
            changed = ticks.changed(), if is_idle => changed.is_ok(),
            () = tokio::time::sleep(pause), if !is_idle => true,
        };
        if !alive {
            return;
        }
    }
}

/// Returns the last failure.
fn log_failures(results: Vec<(GroupId, io::Result<()>)>) -> Option<(GroupId, io::Error)> {
    let mut last = None;
    for (id, result) in results {
        if let Err(error) = result {
            tracing::warn!(partition = %id, %error, "the replica cannot recover yet");
            last = Some((id, error));
        }
    }
    last
}

struct Recoverer {
    cluster: Cluster,
    /// See [`super::ReplicaHost::disk_loss`].
    disk_loss: StoredIndex,
    stuck: watch::Sender<StuckGroups>,
    accept_loss: PathBuf,
    /// For each replica that has not recovered, when a pass first failed to recover it. If no
    /// leader can restore it, it counts as stuck [`STUCK_AFTER`] later.
    since: HashMap<GroupId, Instant>,
    /// The partitions that have no leader and in which this node cannot be elected, with the time from which
    /// it asks whether another member can.
    without_candidate: HashMap<GroupId, Instant>,
    backlog: Backlog,
    /// The offset of each loss that is in the metadata, while its replica has not recovered.
    recorded: HashMap<GroupId, i64>,
    retry: Retry,
}

impl Recoverer {
    /// Tries to recover the replicas of the `open` groups. Returns the pause until the next pass.
    async fn pass(&mut self, open: &[Arc<RaftGroup>], peers: &PeerTable) -> Duration {
        let open_ids: HashSet<GroupId> = open.iter().map(|group| group.id()).collect();
        self.since.retain(|id, _| open_ids.contains(id));
        if open.is_empty() {
            self.retry.end();
            self.stuck.send_replace(BTreeMap::new());
            self.initialize_metadata(peers).await;
            return defaults::TICK_EVERY;
        }
        let accepts = AcceptLoss::read(&self.accept_loss);
        let image = self.newest_metadata().await;
        let reports = self.ask(open, peers).await;
        let mut results = Vec::new();
        let mut pending = Vec::new();
        let mut stuck = BTreeMap::new();
        for group in open {
            let id = group.id();
            let nodes = group.nodes();
            let replica = self.combine(group, &nodes, &reports);
            let newest = image.as_ref().and_then(|image| image.partition(id));
            let knows_members = id.is_metadata()
                || newest.is_some_and(|newest| ReplicaNodes::from(newest) == *nodes);
            match (
                self.conclusion(group, &replica, accepts),
                replica.term_to_force_voters(),
            ) {
                (Some(target), _) if knows_members => pending.push(PendingRecovery {
                    group: Arc::clone(group),
                    target,
                    log_end: best_log_end(group, &reports),
                }),
                (None, Some(term)) if knows_members => {
                    tracing::warn!(partition = %id, "no replica can be elected; making all replicas voters, and continuing with this node's copy of the log");
                    results.push((id, group.force_voters(term, replica.own.last).await));
                }
                (None, None) if self.is_stuck(id, &replica) => {
                    stuck.insert(id, replica.voters_without_report());
                }
                _ => {}
            }
        }
        results.extend(self.recover_all(pending).await);
        let recovered = results.iter().any(|(_, result)| result.is_ok());
        let failure = log_failures(results);
        self.retry.record_attempt("recover the replica", failure);
        self.stuck.send_replace(stuck);
        self.initialize_metadata(peers).await;
        let needs_reports = |group: &Arc<RaftGroup>| group.recovery_state().needs_log_ends();
        match (recovered, open.iter().any(needs_reports)) {
            // A replica has recovered. Ask the peers again at once, because this makes leaders
            // resend the entries that the replica rejected before.
            (true, _) => Duration::ZERO,
            (false, true) => RETRY_PAUSE + PAUSE_PER_REPORT * open.len() as u32,
            (false, false) => defaults::TICK_EVERY,
        }
    }

    /// The groups whose replica is incomplete, or that may have no member that can be elected.
    fn open_groups(&mut self) -> Vec<Arc<RaftGroup>> {
        let now = Instant::now();
        let before = std::mem::take(&mut self.without_candidate);
        let has_backlog = self.backlog.explains_wait(before.len(), now);
        let mut groups = self.cluster.groups.all();
        groups.retain(|group| {
            let id = group.id();
            if (id.is_metadata() && !has_only_a_vote(group))
                || may_be_elected(group)
                || self.cluster.leadership(id).leader.is_some()
            {
                return group.recovery_state() != RecoveryState::Complete;
            }
            // A new partition has no candidate either, until its initializer has written the first entry.
            let is_complete = group.recovery_state() == RecoveryState::Complete;
            let due = if is_complete {
                before.get(&id).copied().unwrap_or(now + STUCK_AFTER)
            } else {
                now
            };
            self.without_candidate.insert(id, due);
            !is_complete || (due <= now && !has_backlog)
        });
        groups
    }

    /// Metadata that a majority has confirmed. It names every node that may have entries of a partition; the
    /// front of a damaged log may name nodes that have left long ago.
    async fn newest_metadata(&self) -> Option<Arc<MetadataImage>> {
        let metadata = self.cluster.groups.get(GroupId::METADATA)?;
        let is_newest = metadata.recovery_state() == RecoveryState::Complete
            && self.cluster.read_barrier().await.is_ok();
        is_newest.then(|| self.cluster.image())
    }

    fn combine(
        &self,
        group: &RaftGroup,
        nodes: &ReplicaNodes,
        answers: &[NodeReplicas],
    ) -> RecoveringReplica {
        let answers = answers
            .iter()
            .filter_map(|answer| answer.groups.get(&group.id()));
        let reports = answers
            .clone()
            .filter_map(|answer| answer.replica.clone())
            .filter(|report| nodes.members.contains(&report.member));
        let terms = answers
            .map(|answer| answer.announced_term)
            .chain([self.term_of_last_loss(group.id())]);
        RecoveringReplica {
            own: ReplicaReport::of(group),
            others: nodes
                .all()
                .filter(|node| *node != group.node_id())
                .collect(),
            are_changing: nodes.are_changing,
            reports: reports
                .map(|report| (report.member.node(), report))
                .collect(),
            announced_term: terms.fold(self.cluster.leaders().term(group.id()), u64::max),
        }
    }

    fn term_of_last_loss(&self, id: GroupId) -> u64 {
        self.cluster.image().loss(id).count * TERMS_PER_LOSS
    }

    fn conclusion(
        &self,
        group: &RaftGroup,
        replica: &RecoveringReplica,
        accepts: AcceptLoss,
    ) -> Option<RecoveryTarget> {
        // The only voter continues with the entries that it has left. Without any of the metadata, it would lose all topics.
        let loses_all_topics = |target: &RecoveryTarget| {
            let own = &replica.own;
            group.id().is_metadata()
                && target.may_lose_records
                && own.recovery == RecoveryState::Damaged
                && own.last.is_none()
        };
        let conclusion = replica
            .recovery_target()
            .filter(|target| replica.own.recovery.needs_log_ends() && !loses_all_topics(target));
        match accepts {
            AcceptLoss::Loss if conclusion.is_none() && self.is_blocked(group.id(), replica) => {
                // Each recorded loss raises the term, so a repetition would interrupt the election.
                let is_known = |best: &RecoveryTarget| matches!(replica.own.recovery, RecoveryState::CatchesUp { to } if Some(to) <= best.end);
                replica
                    .best_recovery_target()
                    .filter(|best| !is_known(best))
            }
            _ => conclusion,
        }
    }

    /// Whether a replica has lost entries that no leader can restore. A leader that has outlived the disks of a
    /// majority cannot: they may have had the entries of a later one.
    fn is_blocked(&self, id: GroupId, replica: &RecoveringReplica) -> bool {
        let has_no_leader = self.cluster.leadership(id).leader.is_none();
        let are_too_many_lost = replica.own.recovery.needs_log_ends()
            && replica.reports.len() == replica.others.len()
            && replica.recovery_target().is_none();
        replica.own.recovery != RecoveryState::Complete && (has_no_leader || are_too_many_lost)
    }

    /// Whether a replica has been blocked for [`STUCK_AFTER`].
    fn is_stuck(&mut self, id: GroupId, replica: &RecoveringReplica) -> bool {
        if !self.is_blocked(id, replica) {
            self.since.remove(&id);
            return false;
        }
        let since = *self.since.entry(id).or_insert_with(Instant::now);
        since.elapsed() >= STUCK_AFTER && replica.group_had_entries()
    }

    /// Asks every peer about `groups`. Peers that lead one of them also send its entries again.
    ///
    /// A report counts only if the peer's process was already running when this pass began. A
    /// leader that has restarted since then may have lost entries that it had committed but not
    /// synced.
    async fn ask(&self, groups: &[Arc<RaftGroup>], peers: &PeerTable) -> Vec<NodeReplicas> {
        let call = ReportReplicas(groups.iter().map(|group| group.id()).collect());
        let timeout = REPORT_TIMEOUT + defaults::TIME_PER_PARTITION * groups.len() as u32;
        let reports = self.cluster.spec.peers.iter().map(async |peer| {
            let reports = self.cluster.links.ask(peer.id, &call, timeout).await.ok()?;
            let before = peers.peers.get(&peer.id).and_then(|peer| peer.boot);
            (before == Some(reports.boot)).then_some(reports)
        });
        join_all(reports).await.into_iter().flatten().collect()
    }

    /// First start of a cluster: the first node initializes the metadata group once every node
    /// receives the pings of every other node. So no topic can be created before all nodes are
    /// connected.
    async fn initialize_metadata(&self, peers: &PeerTable) {
        let nodes = self.cluster.spec.node_ids();
        let Some(metadata) = self.cluster.groups.get(GroupId::METADATA) else {
            return;
        };
        let first = nodes.first() == Some(&self.cluster.spec.node);
        let is_new = metadata.recovery_state() == RecoveryState::Complete
            && metadata.log().state().last.is_none();
        let linked = peers.peers.values().all(|peer| {
            peer.linked && peer.alive && nodes.iter().all(|node| peer.receives_from.contains(node))
        });
        if first && is_new && linked {
            metadata.initialize().await;
        }
    }
}

/// Whether the user has accepted the loss of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AcceptLoss {
    Nothing,
    /// Replicas may recover without the records that no voter has any more.
    Loss,
}

impl AcceptLoss {
    /// `path` is the node's file [`ACCEPT_LOSS`], which need not exist.
    fn read(path: &Path) -> Self {
        let written = std::fs::metadata(path).and_then(|file| file.modified());
        match written.map(|at| host::wall_clock().duration_since(at)) {
            Ok(Ok(age)) if age < ACCEPTED_FOR => Self::Loss,
            _ => Self::Nothing,
        }
    }
}

/// Answers the peer `from`, which is recovering its replicas of the Raft groups `ids`. Returns this node's state
/// for each group, such as its log end. Where this node is the leader, it also starts resending the log to the
/// peer.
pub(crate) async fn answer_recovery(
    cluster: &Cluster,
    from: NodeId,
    ids: Vec<GroupId>,
) -> NodeReplicas {
    let mut reports = BTreeMap::new();
    for id in ids {
        let group = cluster.groups.get(id);
        if let Some(group) = group.as_ref().filter(|group| group.status().leads) {
            group.resend_lost_entries(from).await;
        }
        let report = GroupReport {
            replica: group.as_deref().map(ReplicaReport::of),
            announced_term: cluster.leaders().term(id),
            log_end: group.map_or(0, |group| group.log().log_end()),
            losses: cluster.image().loss(id).count,
        };
        reports.insert(id, report);
    }
    NodeReplicas {
        boot: cluster.boot(),
        groups: reports,
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn the_permission_to_lose_records_ends_if_it_is_not_renewed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(ACCEPT_LOSS);
        assert_eq!(AcceptLoss::read(&path), AcceptLoss::Nothing);
        let file = std::fs::File::create(&path).unwrap();
        assert_eq!(AcceptLoss::read(&path), AcceptLoss::Loss);
        file.set_modified(SystemTime::now() - ACCEPTED_FOR).unwrap();
        assert_eq!(AcceptLoss::read(&path), AcceptLoss::Nothing);
    }
}
