//! Planted bugs: each makes a node misbehave in one way, to test whether the scenarios detect it.
//!
//! [`crate::model::Bug`] lists the bugs. The code that a bug changes calls the functions in this
//! module. A node has at most one bug, which its [`NodeSpec`] names. Without the feature
//! `planted-bugs`, [`planted`] is a constant `false`, so the compiler removes all bugs.
//!
//! Some bugs affect only a part of the events, for example every third Fetch response. A counter
//! for the whole node selects these events, not a random number.

pub mod records;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;

use crate::model::{Bug, GroupId, NodeId, NodeSpec};

#[cfg(not(feature = "planted-bugs"))]
use disabled::has_quota;
#[cfg(not(feature = "planted-bugs"))]
pub use disabled::{plant, planted};
#[cfg(feature = "planted-bugs")]
use enabled::has_quota;
#[cfg(feature = "planted-bugs")]
pub use enabled::{plant, planted};

#[cfg(not(feature = "planted-bugs"))]
mod disabled {
    use super::{Bug, NodeSpec};

    /// Does nothing: this build has no planted bugs.
    pub const fn plant(_: &NodeSpec) {}

    /// Always false: this build has no planted bugs.
    pub const fn planted(_: Bug) -> bool {
        false
    }

    /// Always false: only builds with planted bugs check for a `quota` file here.
    pub const fn has_quota() -> bool {
        false
    }
}

#[cfg(feature = "planted-bugs")]
mod enabled {
    use std::path::PathBuf;
    use std::sync::OnceLock;

    use super::{Bug, NodeSpec};

    static PLANTED: OnceLock<Bug> = OnceLock::new();
    static QUOTA: OnceLock<PathBuf> = OnceLock::new();

    /// Activates the bug that the spec names, until the process exits.
    pub fn plant(spec: &NodeSpec) {
        if let Some(bug) = spec.settings.bug() {
            tracing::warn!(?bug, "this node runs with a planted bug");
            PLANTED.get_or_init(|| bug);
            QUOTA.get_or_init(|| spec.data_dir.join("quota"));
        }
    }

    /// Whether a `quota` file limits the size of this node's data directory. The bug
    /// `ack-when-full` is active only then.
    pub fn has_quota() -> bool {
        QUOTA.get().is_some_and(|quota| quota.exists())
    }

    /// Whether this node runs with `bug`.
    pub fn planted(bug: Bug) -> bool {
        PLANTED.get() == Some(&bug)
    }
}

pub struct TriggerCounter(AtomicU64);

impl TriggerCounter {
    pub const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// Counts one event. Returns true for every `nth` event.
    pub fn is_nth(&self, nth: u64) -> bool {
        self.crosses(1, nth)
    }

    /// Counts `more` events. Returns true if the total reaches or passes a multiple of `nth`.
    fn crosses(&self, more: u64, nth: u64) -> bool {
        let before = self.0.fetch_add(more, Ordering::Relaxed);
        before / nth != (before + more) / nth
    }
}

/// Bug `ack-at-append`: whether a leader acks a batch as soon as it is proposed.
pub fn acks_at_append() -> bool {
    planted(Bug::AckAtAppend)
}

/// Bug `ack-as-follower`: whether a replica that accepts no appends acks a batch and drops it.
pub fn acks_as_follower() -> bool {
    planted(Bug::AckAsFollower)
}

/// Bug `ack-before-sync`: whether an append stays in memory until the node's next urgent write,
/// such as a vote. Every thousandth append is written at once, so that memory stays bounded.
pub fn leaves_in_memory() -> bool {
    static APPENDS: TriggerCounter = TriggerCounter::new();
    planted(Bug::AckBeforeSync) && !APPENDS.is_nth(1000)
}

static LEAVING: AtomicBool = AtomicBool::new(false);
/// Number of batches that were acked and dropped.
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Bug `ack-while-leaving`: delays the leadership transfers after SIGTERM until 20 batches have been acked and dropped,
/// for two seconds at most.
pub async fn delay_leader_transfer() {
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

/// Bugs `ack-while-leaving`, `ack-without-majority` and `ack-when-full`: whether a leader acks a
/// new batch and drops it.
pub fn drops_what_it_acks(isr: usize, replicas: usize) -> bool {
    let is_leaving = planted(Bug::AckWhileLeaving) && LEAVING.load(Ordering::Relaxed);
    let is_alone = planted(Bug::AckWithoutMajority) && isr <= replicas / 2;
    let is_full = planted(Bug::AckWhenFull) && has_quota();
    let drops = is_leaving || is_alone || is_full;
    DROPPED.fetch_add(u64::from(drops), Ordering::Relaxed);
    drops
}

/// Bugs `ack-at-append`, `ack-without-majority` and `index-ahead-of-log`: whether the number of entries in flight is
/// unlimited. A limit could hide these bugs, because the followers might already have every entry in flight.
pub fn takes_without_bound() -> bool {
    acks_at_append() || leads_alone()
}

/// Bug `serve-before-own-commit`: a follower applies an entry only when its records are three
/// seconds old. If the follower becomes the leader, its state is still stale after the election,
/// even on a busy machine. A restarted node does not delay entries, so that it catches up.
pub async fn before_apply(data: &[u8]) {
    const AGE: Duration = Duration::from_secs(3);
    if planted(Bug::ServeBeforeOwnCommit)
        && !is_restarted()
        && let Some(age) = records::age(data)
    {
        tokio::time::sleep(AGE.saturating_sub(age)).await;
    }
}

/// Bug `late-leader`: whether a new leader still rejects records. The first leader of a partition
/// accepts them at once, so that the bug does not delay the creation of topics.
pub fn is_late(group: GroupId, term: u64) -> bool {
    planted(Bug::LateLeader) && is_newly_elected(group, term)
}

/// True for two seconds after the first call with this `group` and `term`. Always false in the group's first term.
pub fn is_newly_elected(group: GroupId, term: u64) -> bool {
    const LATE: Duration = Duration::from_secs(2);
    static ELECTED: Mutex<BTreeMap<(GroupId, u64), Instant>> = Mutex::new(BTreeMap::new());
    let mut elected = ELECTED.lock().unwrap_or_else(PoisonError::into_inner);
    let since = elected.entry((group, term)).or_insert_with(Instant::now);
    term > 1 && since.elapsed() < LATE
}

/// Bug `waiting-fetch-keeps-memory`: whether a fetch reserves memory while it waits for records. The bug ends after
/// eight seconds or a restart, so that the rest of the scenario does not time out.
pub fn waits_with_memory() -> bool {
    const LASTS: Duration = Duration::from_secs(8);
    static FIRST_WAIT: LazyLock<Instant> = LazyLock::new(Instant::now);
    planted(Bug::WaitingFetchKeepsMemory) && !is_restarted() && FIRST_WAIT.elapsed() < LASTS
}

/// Bug `coordinator-with-old-metadata`: whether a group coordinator skips its read barrier.
pub fn trusts_old_metadata() -> bool {
    planted(Bug::CoordinatorWithOldMetadata)
}

/// Bug `fenced-member-accepted`: turns a heartbeat's `FencedInstanceId` into success. Keeps other errors.
pub fn heartbeat_result(result: Result<(), ResponseError>) -> Result<(), ResponseError> {
    match result {
        Err(ResponseError::FencedInstanceId) if planted(Bug::FencedMemberAccepted) => Ok(()),
        other => other,
    }
}

/// Bug `deposed-leader-lists-offsets`: whether a leader skips the confirmation by a majority.
pub fn trusts_own_leadership() -> bool {
    planted(Bug::DeposedLeaderListsOffsets)
}

/// Bug `passive-followers`: how long replicas wait to campaign after their leader fails. That is `configured`, or 24
/// hours with the bug.
pub fn election_delay(configured: Duration) -> Duration {
    if planted(Bug::PassiveFollowers) {
        return Duration::from_hours(24);
    }
    configured
}

/// Bug `no-id-after-restart`: whether InitProducerId is rejected.
pub fn withholds_producer_ids() -> bool {
    planted(Bug::NoIdAfterRestart) && is_restarted()
}

/// With the bug `unknown-id-after-restart`, leaders reject the producer ids from this one on.
pub const FIRST_UNKNOWN_ID: i64 = 1 << 60;

/// Bugs `id-repeats-after-restart` and `unknown-id-after-restart`: the id that a new producer gets. Without these bugs,
/// that is `allocated`.
pub fn producer_id(allocated: i64) -> i64 {
    if planted(Bug::IdRepeatsAfterRestart) && is_restarted() {
        0
    } else if planted(Bug::UnknownIdAfterRestart) && is_restarted() {
        FIRST_UNKNOWN_ID + allocated
    } else {
        allocated
    }
}

/// Bug `new-group-has-offsets`: what OffsetFetch returns for a partition without a committed offset. That is -1, or 0
/// with the bug on a restarted node.
pub fn no_offset() -> i64 {
    if planted(Bug::NewGroupHasOffsets) && is_restarted() {
        return 0;
    }
    -1
}

/// Bug `offset-has-future-epoch`: the leader epoch that OffsetFetch returns with a committed offset. That is `epoch`,
/// or 1000 with the bug.
pub fn committed_epoch(epoch: i32) -> i32 {
    if planted(Bug::OffsetHasFutureEpoch) {
        1000
    } else {
        epoch
    }
}

/// Bug `group-takes-no-new-member`: whether a group with this number of members rejects another one.
pub fn is_group_full(members: usize) -> bool {
    planted(Bug::GroupTakesNoNewMember) && members >= 2
}

/// Bug `heartbeat-hides-rebalance`: whether Heartbeat omits the rebalance of a group with this number of members.
pub fn hides_rebalance(members: usize) -> bool {
    planted(Bug::HeartbeatHidesRebalance) && members >= 3
}

/// Bug `rebalance-never-ends`: whether a stable group with this number of members reports a rebalance.
pub fn invents_rebalance(members: usize) -> bool {
    planted(Bug::RebalanceNeverEnds) && members >= 3
}

/// Bug `brokers-vanish`: whether a metadata response lists no brokers. With the bug, true while any node is down.
/// `live` is the number of nodes that are up.
pub fn hides_brokers(spec: &NodeSpec, live: usize) -> bool {
    planted(Bug::BrokersVanish) && live <= spec.peers.len()
}

/// The broker port in a metadata response: normally `port`. It is one too high on a restarted node with the bug
/// `wrong-port-after-restart`, and for a request that names topics with the bug `wrong-port-by-name`.
pub fn reported_port(port: i32, named_topics: usize) -> i32 {
    let after_restart = planted(Bug::WrongPortAfterRestart) && is_restarted();
    port + i32::from(after_restart || planted(Bug::WrongPortByName) && named_topics > 0)
}

/// Bug `coordinator-stays-dead`: whether the group coordinators reject all requests.
pub fn is_coordinator_dead() -> bool {
    planted(Bug::CoordinatorStaysDead) && is_restarted()
}

/// Bug `dedupe-lost-on-failover`: delays applying the entries that this node proposed. If the node
/// is killed during the delay, committed batches have no response yet, and their producers send
/// them again. The delay is longer than a commit takes on a busy machine, so that some batch is
/// waiting at any moment.
///
/// Entries that openraft applies together are delayed once. A request waits for two delays at most,
/// so it does not time out.
pub async fn before_own_apply() {
    if planted(Bug::DedupeLostOnFailover) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Bug `retention-too-early`: the retention limit in bytes, which the bug sets to 0.
pub fn kept_bytes(limit: i64) -> i64 {
    if planted(Bug::RetentionTooEarly) {
        0
    } else {
        limit
    }
}

/// Bug `fetch-past-high-watermark`: the offset up to which consumers may read. That is `high_watermark`, or `log_end`
/// with the bug.
pub fn readable(high_watermark: i64, log_end: i64) -> i64 {
    if planted(Bug::FetchPastHighWatermark) {
        log_end
    } else {
        high_watermark
    }
}

/// Bugs `index-ahead-of-log` and `index-behind`: the offset up to which records are indexed. Without these bugs, that
/// is `last_stable`.
pub fn searchable(last_stable: i64, log_end: i64) -> i64 {
    const MISSING: i64 = 10;
    if planted(Bug::IndexAheadOfLog) {
        log_end
    } else if planted(Bug::IndexBehind) {
        (last_stable - MISSING).max(0)
    } else {
        last_stable
    }
}

/// Bugs `index-ahead-of-log` and `ack-without-majority`: whether a leader that cannot reach a
/// majority stays leader and appends. Clients then see records that no other replica has.
pub fn leads_alone() -> bool {
    planted(Bug::IndexAheadOfLog) || planted(Bug::AckWithoutMajority)
}

/// Bug `split-dropped`: whether a part of the search index (a split) is lost after it was built.
pub fn loses_split() -> bool {
    static SPLITS: TriggerCounter = TriggerCounter::new();
    planted(Bug::SplitDropped) && SPLITS.is_nth(3)
}

/// Bug `high-watermark-regresses`: the high watermark in a fetch response. With the bug, every 50th call lowers it by
/// up to 10.
pub fn reported_high_watermark(high_watermark: i64) -> i64 {
    static RESPONSES: TriggerCounter = TriggerCounter::new();
    if planted(Bug::HighWatermarkRegresses) && RESPONSES.is_nth(50) {
        return (high_watermark - 10).max(0);
    }
    high_watermark
}

/// Bug `group-offset-rewinds`: a committed consumer offset that the group coordinator loads. That is `offset`, or up to
/// 10 less with the bug.
pub fn loaded_offset(offset: i64) -> i64 {
    if planted(Bug::GroupOffsetRewinds) {
        return (offset - 10).max(0);
    }
    offset
}

/// Returns `first_offset`, the start of an open transaction, to be stored with a segment. Returns `None` instead with
/// the bug `open-transaction-forgotten`.
pub fn stored_transaction(first_offset: Option<i64>) -> Option<i64> {
    first_offset.filter(|_| !planted(Bug::OpenTransactionForgotten))
}

/// Returns `first_offset`, the start of the oldest open transaction. Returns `None` instead with the bug
/// `last-stable-offset-ignored`.
pub fn first_unstable(first_offset: Option<i64>) -> Option<i64> {
    first_offset.filter(|_| !planted(Bug::LastStableOffsetIgnored))
}

/// Bug `fenced-producer-accepted`: whether a producer with an old epoch is accepted.
pub fn accepts_old_epochs() -> bool {
    planted(Bug::FencedProducerAccepted)
}

/// The last index of the metadata log when this process started; 0 on a node's first start.
static HISTORY: AtomicU64 = AtomicU64::new(0);

/// Stores the last index that the metadata log had when this process started.
pub fn found_metadata(last: Option<u64>) {
    HISTORY.store(last.unwrap_or(0), Ordering::Relaxed);
}

/// Whether the metadata log had entries beyond index 0 when this process started, so the node has run before.
pub fn is_restarted() -> bool {
    HISTORY.load(Ordering::Relaxed) > 0
}

/// Bug `topic-lost-on-restart`: whether the creation of a topic at this metadata index is skipped.
pub fn forgets_topic(index: u64) -> bool {
    planted(Bug::TopicLostOnRestart) && index <= HISTORY.load(Ordering::Relaxed)
}

/// Bug `epoch-stays`: the leader epoch that is written into the batches of an entry. That is `epoch`, or 1 with the
/// bug.
pub fn stamped_epoch(epoch: i32) -> i32 {
    if planted(Bug::EpochStays) { 1 } else { epoch }
}

/// Bug `metadata-disagrees`: the replicas of a partition in a metadata response. With the bug, one node omits the last
/// replica.
pub fn reported_replicas<'a>(spec: &NodeSpec, replicas: &'a [NodeId]) -> &'a [NodeId] {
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
pub struct OffsetPredictor {
    bases: VecDeque<i64>,
    next: i64,
}

impl OffsetPredictor {
    const IS_NEEDED: bool = cfg!(feature = "planted-bugs");

    /// Returns the predicted base offset of an entry with `records` records that was just proposed.
    /// `log_end` is the log end before the proposal.
    pub fn predict(&mut self, log_end: i64, records: i64) -> i64 {
        let base = self.predict_dropped(log_end, records);
        if Self::IS_NEEDED {
            self.bases.push_back(base);
        }
        base
    }

    /// Returns the base offset to report for `records` records that a bug acks and drops instead of
    /// proposing them.
    pub fn predict_dropped(&mut self, log_end: i64, records: i64) -> i64 {
        let base = self.next.max(log_end);
        self.next = base + records;
        base
    }

    /// Removes the oldest entry, which was committed or has failed, and returns its predicted base
    /// offset. `None` if no prediction is stored.
    pub fn complete(&mut self) -> Option<i64> {
        self.bases.pop_front()
    }

    /// Resets the prediction: the next entry begins at the log end.
    pub fn reset(&mut self) {
        self.next = 0;
    }

    /// Base offsets of the entries in flight, oldest first.
    pub fn bases(&self) -> impl Iterator<Item = i64> {
        self.bases.iter().copied()
    }
}
