//! Compaction of a partition: of the older records, only the last one of each key stays.
//!
//! The leader decides how far compaction goes, and writes this plan into the log. Every replica then
//! runs a [pass](pass) on its own copy, so that all of them keep the same records. These invariants
//! make that safe:
//!
//! - The leader plans only offsets below its last stable offset. So when a replica applies the plan,
//!   it has applied all records before them and knows how their transactions ended.
//! - What a pass keeps depends only on the plan and on the records, not on earlier passes. So a
//!   replica may skip plans, or run a pass again after a crash.
//! - A tombstone is removed only after an earlier pass has removed the older records of its key on
//!   the same replica, and `delete.retention.ms` after it was planned.
//!
//! The entry with a plan also seals the segment that it is in, because only sealed segments are
//! compacted. The leader writes one when a segment is old or large enough, even without a new plan.

mod newest_offsets;
mod pass;
mod thread;

use std::sync::Arc;
use std::time::Duration;

use chronik_model::configs::TopicConfigs;
pub(crate) use thread::CompactionThread;
use thread::{CompactionJob, JobState};
use tokio::time::Instant;

use super::applier::SharedProducers;
use crate::now_ms;
use crate::raft::RaftGroup;
use crate::retry::Retry;
use crate::storage::{CompactionPlan, DirtyLog, SpaceLevel, is_out_of_space};

/// Entries stay for this long after they were compacted. A follower that was restarted in between
/// needs only the entries that it lacks, and not all compacted segments.
const KEEP_ENTRIES: Duration = Duration::from_secs(15);
/// Pause after a pass has failed. If it lacked disk space, the pause ends as soon as there is enough.
const RETRY_AFTER: Duration = Duration::from_secs(15);

/// Plans and runs the compaction of one replica.
pub(super) struct Compaction {
    group: Arc<RaftGroup>,
    producers: SharedProducers,
    thread: CompactionThread,
    running: Option<Arc<JobState>>,
    /// The first offset of the segment that is not sealed yet, and when it was first seen.
    unsealed: Option<(i64, i64)>,
    /// The first offset that is not compacted yet, and when its record was first seen.
    dirty: Option<(i64, i64)>,
    /// Compacted entries that are still kept: those before this offset, since then.
    kept: Option<(i64, Instant)>,
    failed: Option<FailedPass>,
    retry: Retry,
}

struct FailedPass {
    at: Instant,
    lacked_space: bool,
}

impl FailedPass {
    fn may_retry(&self, space: SpaceLevel) -> bool {
        self.at.elapsed() >= RETRY_AFTER || (self.lacked_space && space == SpaceLevel::Enough)
    }
}

impl Compaction {
    /// Creates the log compaction state for this node's replica of a partition. `group` is the partition's Raft group,
    /// and `producers` is its producer and transaction state. The compaction work runs on `thread`.
    pub(super) fn new(
        group: Arc<RaftGroup>,
        producers: SharedProducers,
        thread: CompactionThread,
    ) -> Self {
        Self {
            group,
            producers,
            thread,
            running: None,
            unsealed: None,
            dirty: None,
            kept: None,
            failed: None,
            retry: Retry::default(),
        }
    }

    /// Starts any log compaction work that is due; call it every second. The leader proposes through Raft how far to
    /// compact, and each replica then compacts its own log.
    ///
    /// `term` is the current Raft term if this replica leads and accepts appends, and `None` otherwise.
    pub(super) fn tick(
        &mut self,
        configs: &TopicConfigs<'_>,
        term: Option<u64>,
        last_stable_offset: i64,
    ) {
        self.release_entries();
        if self.is_running() {
            return;
        }
        if pass::is_due(self.group.log()) {
            return self.start_pass(configs.segment_bytes());
        }
        self.retry.end();
        let Some(term) = term else {
            self.unsealed = None;
            self.dirty = None;
            return;
        };
        if let Some(plan) = self.next_plan(configs, last_stable_offset) {
            self.group.propose_in_task(plan.encode(), term);
        }
    }

    /// Polls the current compaction pass, and returns whether it is still queued or running. If the pass has failed,
    /// schedules a retry.
    pub(super) fn is_running(&mut self) -> bool {
        match self.running.as_ref().map(|job| job.result()) {
            None => return false,
            Some(None) => return true,
            Some(Some(Ok(()))) => (self.failed, self.retry) = (None, Retry::default()),
            Some(Some(Err(why))) => {
                self.failed = Some(FailedPass {
                    at: Instant::now(),
                    lacked_space: is_out_of_space(why),
                });
                self.retry
                    .record_failure("compact the log", self.group.id(), why);
            }
        }
        self.running = None;
        false
    }

    fn start_pass(&mut self, segment_bytes: u64) {
        let space = self.group.log().space();
        let may_start = self
            .failed
            .as_ref()
            .is_none_or(|failed| failed.may_retry(space));
        if !may_start || self.group.log().is_being_copied() {
            return;
        }
        let log = self.group.log().clone();
        let job = CompactionJob::new(log, Arc::clone(&self.producers), segment_bytes);
        self.running = self.thread.start_job(job);
    }

    fn release_entries(&mut self) {
        let log = self.group.log();
        let (offset, since) = *self
            .kept
            .get_or_insert_with(|| (log.compacted_upto().0, Instant::now()));
        if since.elapsed() >= KEEP_ENTRIES || log.space() != SpaceLevel::Enough {
            log.release_compacted(offset);
            self.kept = None;
        }
    }

    /// The plan for the next entry; `None` if no entry is needed now.
    fn next_plan(&mut self, configs: &TopicConfigs<'_>, stable: i64) -> Option<CompactionPlan> {
        let now = now_ms();
        let log = self.group.log();
        let plan = log.compaction_plan();
        let newest = match configs.min_compaction_lag_ms() {
            0 => i64::MAX,
            lag => now.saturating_sub(lag),
        };
        let found = log.compactable_part(newest, stable);
        let oldest = log.compacted_upto().0;
        let is_dirty = configs.runs_compaction() && found.log_end > oldest;
        let dirty_for = age(&mut self.dirty, is_dirty.then_some(oldest), now);
        let unsealed = found.unsealed.map(|(offset, _)| offset);
        let unsealed_for = age(&mut self.unsealed, unsealed, now);
        let max_lag = configs.max_compaction_lag_ms();
        // A plan also seals a segment, so without this condition each plan would soon cause the next.
        let is_worth_a_pass = found.all_dirty_bytes() >= log.segment_bytes(configs.segment_bytes())
            || dirty_for >= configs.segment_ms();
        if configs.runs_compaction()
            && found.upto > plan.upto
            && (dirty_for >= max_lag || is_worth_a_pass && is_dirty_enough(&found, configs))
        {
            return Some(advance(
                plan,
                found.upto,
                now,
                configs.delete_retention_ms(),
            ));
        }
        let is_large = |(_, bytes)| bytes >= configs.segment_bytes();
        let max_age = if configs.runs_compaction() {
            configs.segment_ms().min(max_lag)
        } else {
            configs.segment_ms()
        };
        let is_full = found.unsealed.is_some_and(is_large);
        (is_full || (unsealed.is_some() && unsealed_for >= max_age)).then_some(plan)
    }
}

/// How long `now` has been the value of a field that also has the time of its last change.
fn age(field: &mut Option<(i64, i64)>, now: Option<i64>, time: i64) -> i64 {
    if field.map(|(value, _)| value) != now {
        *field = now.map(|value| (value, time));
    }
    field.map_or(0, |(_, since)| time - since)
}

fn is_dirty_enough(found: &DirtyLog, configs: &TopicConfigs<'_>) -> bool {
    let all = found.bytes + found.compacted_bytes;
    found.bytes as f64 / all.max(1) as f64 > configs.min_cleanable_dirty_ratio()
}

/// Plans compaction up to a later offset. Tombstones are removed when `delete_retention_ms` have
/// passed since a plan covered them, so that consumers have this time to see them.
fn advance(plan: CompactionPlan, upto: i64, now: i64, delete_retention_ms: i64) -> CompactionPlan {
    let is_pending = plan.next_tombstones_upto > plan.tombstones_upto;
    if is_pending && now.saturating_sub(plan.since) < delete_retention_ms {
        return CompactionPlan { upto, ..plan };
    }
    CompactionPlan {
        upto,
        tombstones_upto: plan.next_tombstones_upto,
        next_tombstones_upto: upto,
        since: now,
    }
}

#[cfg(test)]
mod tests;
