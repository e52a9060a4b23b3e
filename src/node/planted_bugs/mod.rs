//! Planted bugs: each makes a node misbehave in one way, to test whether the scenarios detect it.
//!
//! [`chronik_model::Bug`] lists the bugs. The code that a bug changes calls the functions in this
//! module. A node has at most one bug, which its [`NodeSpec`] names. Without the feature
//! `planted-bugs`, [`planted`] is a constant `false`, so the compiler removes all bugs.
//!
//! Some bugs affect only a part of the events, for example every third Fetch response. A counter
//! for the whole node selects these events, not a random number.

pub(crate) mod records;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use chronik_model::{Bug, GroupId, NodeId, NodeSpec};
use chronik_platform::host::ProcessLocal;
#[cfg(not(feature = "planted-bugs"))]
use disabled::has_quota;
#[cfg(not(feature = "planted-bugs"))]
pub(crate) use disabled::{plant, planted};
#[cfg(feature = "planted-bugs")]
use enabled::has_quota;
#[cfg(feature = "planted-bugs")]
pub(crate) use enabled::{plant, planted};
use kafka_protocol::ResponseError;
use tokio::time::Instant;

#[cfg(not(feature = "planted-bugs"))]
mod disabled {
    use super::{Bug, NodeSpec};

    /// Does nothing, because this build excludes the planted bugs that test the scenario checker.
    pub(crate) const fn plant(_: &NodeSpec) {}

    /// Always returns false, because this build excludes the planted bugs that test the scenario checker.
    pub(crate) const fn planted(_: Bug) -> bool {
        false
    }

    /// A stub that always returns false. Only a planted bug needs to know whether the node has a disk quota, and this
    /// build has no planted bugs.
    pub(crate) const fn has_quota() -> bool {
        false
    }
}

#[cfg(feature = "planted-bugs")]
mod enabled {
    use std::path::PathBuf;
    use std::sync::OnceLock;

    use super::{Bug, NodeSpec, ProcessLocal};

    static PLANTED: ProcessLocal<OnceLock<Bug>> = ProcessLocal::new(OnceLock::default);
    static QUOTA: ProcessLocal<OnceLock<PathBuf>> = ProcessLocal::new(OnceLock::default);

    /// Enables the planted bug that the node's settings name, if any. The bug stays enabled until the process
    /// exits.
    pub(crate) fn plant(spec: &NodeSpec) {
        if let Some(bug) = spec.settings.bug() {
            tracing::warn!(?bug, "this node runs with a planted bug");
            PLANTED.get_or_init(|| bug);
            QUOTA.get_or_init(|| spec.data_dir.join("quota"));
        }
    }

    /// Whether a `quota` file limits the size of this node's data directory. The planted bug `ack-when-full` takes
    /// effect only on such a node.
    pub(super) fn has_quota() -> bool {
        QUOTA.get().is_some_and(|quota| quota.exists())
    }

    /// Whether the planted bug `bug` is enabled on this node. Such bugs test that the scenarios detect real
    /// failures.
    pub(crate) fn planted(bug: Bug) -> bool {
        PLANTED.get() == Some(&bug)
    }
}

/// Lets a planted bug take effect at every nth event.
#[derive(Default)]
pub(crate) struct TriggerCounter(AtomicU64);

impl TriggerCounter {
    /// Counts one event. Returns true once every `period` events.
    pub(crate) fn count_event(&self, period: u64) -> bool {
        self.crosses(1, period)
    }

    /// Counts `more` events. Returns true if the total reaches or passes a multiple of `nth`.
    fn crosses(&self, more: u64, nth: u64) -> bool {
        let before = self.0.fetch_add(more, Ordering::Relaxed);
        before / nth != (before + more) / nth
    }
}

/// Whether the planted bug `ack-at-append` is enabled. It makes a leader ack a batch when it is proposed to Raft,
/// before it is committed.
pub(crate) fn acks_at_append() -> bool {
    planted(Bug::AckAtAppend)
}

/// Whether the planted bug `ack-as-follower` is enabled. It makes a follower ack a produced batch without
/// storing it, when it should reject the batch.
pub(crate) fn acks_as_follower() -> bool {
    planted(Bug::AckAsFollower)
}

/// Whether the planted bug `ack-before-sync` should keep the next log append in memory instead of writing it to disk.
/// Always false without that bug. With it, true for 999 of every 1,000 calls; the occasional write bounds memory use.
pub(crate) fn skips_disk_write() -> bool {
    static APPENDS: ProcessLocal<TriggerCounter> = ProcessLocal::new(TriggerCounter::default);
    planted(Bug::AckBeforeSync) && !APPENDS.count_event(1000)
}

static LEAVING: ProcessLocal<AtomicBool> = ProcessLocal::new(AtomicBool::default);
/// Number of batches that were acked and dropped.
static DROPPED: ProcessLocal<AtomicU64> = ProcessLocal::new(AtomicU64::default);

/// Gives the planted bug `ack-while-leaving` time to take effect, by delaying the leadership transfers after SIGTERM.
/// With that bug, a stopping node acks batches without storing them.
///
/// Waits for 20 such acks, but at most two seconds. Returns at once if the bug is not enabled.
pub(crate) async fn delay_leader_transfer() {
    const ENOUGH: u64 = 20;
    if planted(Bug::AckWhileLeaving) {
        LEAVING.store(true, Ordering::Relaxed);
        for _ in 0..100 {
            tokio::time::sleep(Duration::from_millis(20)).await;
            if DROPPED.load(Ordering::Relaxed) >= ENOUGH {
                break;
            }
        }
    }
}

/// Whether a planted bug makes the leader ack a new batch without storing it.
///
/// Three bugs do this: `ack-while-leaving` during shutdown, `ack-without-majority` if at most half of the replicas are
/// in sync, and `ack-when-full` while a disk quota is set.
pub(crate) fn acks_without_storing(isr_count: usize, replica_count: usize) -> bool {
    let is_leaving = planted(Bug::AckWhileLeaving) && LEAVING.load(Ordering::Relaxed);
    let is_alone = planted(Bug::AckWithoutMajority) && isr_count <= replica_count / 2;
    let is_full = planted(Bug::AckWhenFull) && has_quota();
    let drops = is_leaving || is_alone || is_full;
    DROPPED.fetch_add(u64::from(drops), Ordering::Relaxed);
    drops
}

/// Whether the leader may have an unlimited number of uncommitted Raft entries. True only with the planted bugs
/// `ack-at-append`, `ack-without-majority` and `index-ahead-of-log`. These bugs show only if the leader gets ahead of
/// its followers, which a limit could prevent.
pub(crate) fn allows_unlimited_uncommitted() -> bool {
    acks_at_append() || appends_without_majority()
}

/// Delays applying the Raft entry `data` until its records are three seconds old, if the planted bug
/// `serve-before-own-commit` is enabled. A follower then has stale state when it becomes the leader.
///
/// A restarted node is not delayed, so that it can catch up.
pub(crate) async fn delay_apply(data: &[u8]) {
    const AGE: Duration = Duration::from_secs(3);
    if planted(Bug::ServeBeforeOwnCommit)
        && !is_restarted()
        && let Some(age) = records::age(data)
    {
        tokio::time::sleep(AGE.saturating_sub(age)).await;
    }
}

/// Whether the leader of `group` must reject records because of the planted bug `late-leader`, which simulates a slow
/// failover. With that bug enabled, this is true for two seconds from the first call in each `term`. Term 1 is exempt,
/// so that topic creation is not delayed.
pub(crate) fn is_leader_delayed(group: GroupId, term: u64) -> bool {
    planted(Bug::LateLeader) && is_newly_elected(group, term)
}

/// Whether the Raft group `group` has just failed over to the leader of `term`. Planted bugs use this to act right
/// after a failover. True for two seconds from the first call with these arguments. Always false in term 1, whose
/// election is not a failover.
pub(crate) fn is_newly_elected(group: GroupId, term: u64) -> bool {
    const LATE: Duration = Duration::from_secs(2);
    static ELECTED: ProcessLocal<Mutex<BTreeMap<(GroupId, u64), Instant>>> =
        ProcessLocal::new(Mutex::default);
    let mut elected = ELECTED.lock().unwrap_or_else(PoisonError::into_inner);
    let since = elected.entry((group, term)).or_insert_with(Instant::now);
    term > 1 && since.elapsed() < LATE
}

/// Whether the planted bug `waiting-fetch-keeps-memory` is active, which makes a fetch reserve memory while it waits
/// for records. So that the scenario can still finish, the bug ends eight seconds after the first call, or when the
/// node restarts.
pub(crate) fn waits_with_memory() -> bool {
    const LASTS: Duration = Duration::from_secs(8);
    static FIRST_WAIT: ProcessLocal<Instant> = ProcessLocal::new(Instant::now);
    planted(Bug::WaitingFetchKeepsMemory) && !is_restarted() && FIRST_WAIT.elapsed() < LASTS
}

/// Whether the planted bug `coordinator-with-old-metadata` is enabled. With it, a group coordinator does not confirm
/// that its cluster metadata is current.
pub(crate) fn trusts_old_metadata() -> bool {
    planted(Bug::CoordinatorWithOldMetadata)
}

/// Whether the planted bug `old-acls-applied` is enabled. With it, a node does not confirm that its ACLs are current.
pub(crate) fn applies_old_acls() -> bool {
    planted(Bug::OldAclsApplied)
}

/// Returns the result of a heartbeat unchanged, unless the planted bug `fenced-member-accepted` is enabled. That bug
/// turns `FencedInstanceId` into success.
pub(crate) fn heartbeat_result(result: Result<(), ResponseError>) -> Result<(), ResponseError> {
    match result {
        Err(ResponseError::FencedInstanceId) if planted(Bug::FencedMemberAccepted) => Ok(()),
        other => other,
    }
}

/// Whether the deliberately planted bug `deposed-leader-lists-offsets` is active. With it, a leader answers ListOffsets
/// without confirming its leadership with a majority.
pub(crate) fn trusts_own_leadership() -> bool {
    planted(Bug::DeposedLeaderListsOffsets)
}

/// Returns how long replicas wait to campaign after their leader fails. This is normally `configured_delay`, but 24
/// hours if the planted bug `passive-followers` is enabled.
pub(crate) fn election_delay(configured_delay: Duration) -> Duration {
    if planted(Bug::PassiveFollowers) {
        return Duration::from_hours(24);
    }
    configured_delay
}

/// Whether the planted bug `no-id-after-restart` makes this node reject InitProducerId. The bug takes effect once the
/// node has restarted.
pub(crate) fn withholds_producer_ids() -> bool {
    planted(Bug::NoIdAfterRestart) && is_restarted()
}

/// With the bug `unknown-id-after-restart`, leaders reject the producer ids from this one on.
pub(crate) const FIRST_UNKNOWN_ID: i64 = 1 << 60;

/// Returns the id to give to a new producer, normally `allocated_id`. On a restarted node, the planted bugs
/// `id-repeats-after-restart` and `unknown-id-after-restart` return a wrong id instead.
pub(crate) fn producer_id(allocated_id: i64) -> i64 {
    if planted(Bug::IdRepeatsAfterRestart) && is_restarted() {
        0
    } else if planted(Bug::UnknownIdAfterRestart) && is_restarted() {
        FIRST_UNKNOWN_ID + allocated_id
    } else {
        allocated_id
    }
}

/// Returns the offset that OffsetFetch reports for a partition without a committed offset, normally -1. With the
/// planted bug `new-group-has-offsets`, a restarted node returns 0.
pub(crate) fn reported_missing_offset() -> i64 {
    if planted(Bug::NewGroupHasOffsets) && is_restarted() {
        return 0;
    }
    -1
}

/// Returns the leader epoch that OffsetFetch reports with a committed offset. This is normally `epoch`. It is 1000 if
/// the planted bug `offset-has-future-epoch` is enabled.
pub(crate) fn committed_epoch(epoch: i32) -> i32 {
    if planted(Bug::OffsetHasFutureEpoch) {
        1000
    } else {
        epoch
    }
}

/// Whether a consumer group with `member_count` members rejects a new one. True only if the planted bug
/// `group-takes-no-new-member` is active and the group has at least two members.
pub(crate) fn is_group_full(member_count: usize) -> bool {
    planted(Bug::GroupTakesNoNewMember) && member_count >= 2
}

/// Whether the planted bug `assign-before-release` is enabled.
pub(crate) fn assigns_before_release() -> bool {
    planted(Bug::AssignBeforeRelease)
}

/// Whether Heartbeat responses should hide an ongoing rebalance. True only if the planted bug
/// `heartbeat-hides-rebalance` is enabled and the group has at least 3 members.
pub(crate) fn hides_rebalance(member_count: usize) -> bool {
    planted(Bug::HeartbeatHidesRebalance) && member_count >= 3
}

/// Whether the planted bug `rebalance-never-ends` makes a stable consumer group of this size falsely report a
/// rebalance.
pub(crate) fn invents_rebalance(members: usize) -> bool {
    planted(Bug::RebalanceNeverEnds) && members >= 3
}

/// Whether the deliberately planted bug `brokers-vanish` empties the broker list of a Metadata response. If enabled, it
/// does so while any node is down.
pub(crate) fn hides_brokers(spec: &NodeSpec, live_node_count: usize) -> bool {
    planted(Bug::BrokersVanish) && live_node_count <= spec.peers.len()
}

/// Returns the broker port to report in a Metadata response, normally `port`. `topic_count` is the number of topics
/// that the request names.
///
/// Two planted bugs change the result to `port + 1`: `wrong-port-after-restart` on a restarted node, and
/// `wrong-port-by-name` if `topic_count` is above 0.
pub(crate) fn reported_port(port: i32, topic_count: usize) -> i32 {
    let after_restart = planted(Bug::WrongPortAfterRestart) && is_restarted();
    port + i32::from(after_restart || planted(Bug::WrongPortByName) && topic_count > 0)
}

/// Whether this node's group coordinators must reject all requests to simulate a bug. True after a restart if the test
/// bug `coordinator-stays-dead` is enabled.
pub(crate) fn is_coordinator_dead() -> bool {
    planted(Bug::CoordinatorStaysDead) && is_restarted()
}

/// Delays acks by 100 ms if the planted bug `dedupe-lost-on-failover` is enabled. Killing the leader during the delay
/// makes producers resend committed batches, which exposes the bug. The delay is longer than a commit takes, but too
/// short for a request to time out.
///
/// A leader calls this before it applies committed entries that it proposed.
pub(crate) async fn maybe_delay_acks() {
    if planted(Bug::DedupeLostOnFailover) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Returns the retention size in bytes to enforce: normally `limit`, but 0 if the planted bug `retention-too-early`
/// is enabled.
pub(crate) fn kept_bytes(limit: i64) -> i64 {
    if planted(Bug::RetentionTooEarly) {
        0
    } else {
        limit
    }
}

/// Returns the offset up to which consumers may read: normally `high_watermark`. With the deliberately planted bug
/// `fetch-past-high-watermark`, returns `log_end`.
pub(crate) fn readable_end(high_watermark: i64, log_end: i64) -> i64 {
    if planted(Bug::FetchPastHighWatermark) {
        log_end
    } else {
        high_watermark
    }
}

/// Whether the planted bug `ack-without-majority` lets a leader keep appending when it cannot reach a majority. Clients
/// then see records that no other replica has.
pub(crate) fn appends_without_majority() -> bool {
    planted(Bug::AckWithoutMajority)
}

/// Returns the high watermark to put in a fetch response. If the planted bug `high-watermark-regresses` is active,
/// every 50th call lowers the value by up to 10.
pub(crate) fn reported_high_watermark(high_watermark: i64) -> i64 {
    static RESPONSES: ProcessLocal<TriggerCounter> = ProcessLocal::new(TriggerCounter::default);
    if planted(Bug::HighWatermarkRegresses) && RESPONSES.count_event(50) {
        return (high_watermark - 10).max(0);
    }
    high_watermark
}

/// Returns `offset` unchanged, unless the planted bug `group-offset-rewinds` is enabled, which lowers it by up to 10.
/// The group coordinator applies this to the committed offsets that it loads.
pub(crate) fn loaded_offset(offset: i64) -> i64 {
    if planted(Bug::GroupOffsetRewinds) {
        return (offset - 10).max(0);
    }
    offset
}

/// Returns the start offset to store on disk for an open transaction. This is normally `first_offset` unchanged. With
/// the planted bug `open-transaction-forgotten` it is `None`, which means that no transaction is open.
pub(crate) fn stored_transaction_start(first_offset: Option<i64>) -> Option<i64> {
    first_offset.filter(|_| !planted(Bug::OpenTransactionForgotten))
}

/// Normally returns `first_offset`, the first offset of the oldest open transaction, unchanged. If the planted bug
/// `last-stable-offset-ignored` is enabled, returns `None`, as if no transaction were open.
pub(crate) fn first_unstable_offset(first_offset: Option<i64>) -> Option<i64> {
    first_offset.filter(|_| !planted(Bug::LastStableOffsetIgnored))
}

/// Whether the planted bug `fenced-producer-accepted` is enabled. It makes the broker accept a producer with an old
/// epoch.
pub(crate) fn accepts_old_epochs() -> bool {
    planted(Bug::FencedProducerAccepted)
}

/// The last index of the metadata log when this process started; 0 on a node's first start.
static HISTORY: ProcessLocal<AtomicU64> = ProcessLocal::new(AtomicU64::default);

/// Records the last index of the metadata log at process start (`None` if the log is empty). Planted bugs use it to
/// tell whether the node has restarted.
pub(crate) fn record_startup_index(last_index: Option<u64>) {
    HISTORY.store(last_index.unwrap_or(0), Ordering::Relaxed);
}

/// Whether this node has run before, judged by whether its metadata log already went beyond its first entry when the
/// process started.
pub(crate) fn is_restarted() -> bool {
    HISTORY.load(Ordering::Relaxed) > 0
}

/// Whether the planted bug `topic-lost-on-restart` makes this node skip a topic creation. `index` is the creation's
/// index in the metadata log. The bug affects only topics that were created before the node restarted.
pub(crate) fn skips_topic_creation(index: u64) -> bool {
    planted(Bug::TopicLostOnRestart) && index <= HISTORY.load(Ordering::Relaxed)
}

/// Returns the leader epoch to write into record batches. This is `epoch`, unless the deliberately planted bug
/// `epoch-stays` fixes it at 1.
pub(crate) fn stamped_epoch(epoch: i32) -> i32 {
    if planted(Bug::EpochStays) { 1 } else { epoch }
}

/// Returns the replicas to list for a partition in a Metadata response, normally all of `replicas`. The planted bug
/// `metadata-disagrees` makes the cluster's last node omit the last replica. `spec` identifies this node.
pub(crate) fn reported_replicas<'a>(spec: &NodeSpec, replicas: &'a [NodeId]) -> &'a [NodeId] {
    match replicas {
        [rest @ .., _] if planted(Bug::MetadataDisagrees) && is_last(spec) => rest,
        all => all,
    }
}

fn is_last(spec: &NodeSpec) -> bool {
    spec.peers.iter().all(|peer| peer.id < spec.node)
}

/// Predicts the base offsets of a leader's entries in flight, assuming that all of them get
/// committed. Leaders with a bug that acks before the commit put these offsets into the response.
///
/// Stores nothing without the feature `planted-bugs`.
#[derive(Default)]
pub(crate) struct OffsetPredictor {
    bases: VecDeque<i64>,
    next: i64,
}

impl OffsetPredictor {
    const IS_NEEDED: bool = cfg!(feature = "planted-bugs");

    /// Predicts the base offset of a newly proposed Raft entry, so that a planted bug can ack the entry before it is
    /// committed. `log_end` is the log end offset before the proposal, and `record_count` is the entry's record count.
    pub(crate) fn predict(&mut self, log_end: i64, record_count: i64) -> i64 {
        let base = self.predict_dropped(log_end, record_count);
        if Self::IS_NEEDED {
            self.bases.push_back(base);
        }
        base
    }

    /// Invents a base offset for a batch that a planted bug acks but never writes. The result is `log_end` or the
    /// offset after the previously predicted batch, whichever is higher.
    pub(crate) fn predict_dropped(&mut self, log_end: i64, record_count: i64) -> i64 {
        let base = self.next.max(log_end);
        self.next = base + record_count;
        base
    }

    /// Removes and returns the base offset that [`Self::predict`] predicted for the oldest pending Raft entry. Call
    /// this when that entry commits or fails. Returns `None` if no prediction is stored.
    pub(crate) fn pop_prediction(&mut self) -> Option<i64> {
        self.bases.pop_front()
    }

    /// Forgets earlier predictions, so that the next predicted base offset is the log end. Only planted bugs predict
    /// offsets, in order to ack records before they are committed.
    pub(crate) fn reset(&mut self) {
        self.next = 0;
    }

    /// Returns the predicted base offset of each uncommitted log entry, oldest first. Only planted bugs need
    /// these offsets, so the result is empty in a normal build.
    pub(crate) fn base_offsets(&self) -> impl Iterator<Item = i64> {
        self.bases.iter().copied()
    }
}
