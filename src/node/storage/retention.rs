//! Finds the segments that retention may remove.

use std::io;

use super::group::VisibleLog;
use super::record::LogChange;
use super::view::{LogView, Segment};
use super::{GroupLog, LogPosition};

/// A negative limit does not apply.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetentionLimits {
    pub now_ms: i64,
    pub retention_ms: i64,
    pub retention_bytes: i64,
}

impl RetentionLimits {
    /// Whether a segment is too old, or not needed to keep `retention_bytes`. `later` is the size of
    /// all later segments.
    fn exceeded_by(&self, log: &VisibleLog, segment: &Segment, later: u64) -> bool {
        self.is_expired(log, segment)
            || u64::try_from(self.retention_bytes).is_ok_and(|limit| later >= limit)
    }

    fn is_expired(&self, log: &VisibleLog, segment: &Segment) -> bool {
        let newest = match segment.max_timestamp {
            _ if segment.base_offset == segment.end_offset => Some(i64::MIN),
            ..0 => log.first_seen.get(&segment.end_offset).copied(),
            timestamp => Some(timestamp),
        };
        let is_old = |newest: i64| newest.saturating_add(self.retention_ms) < self.now_ms;
        self.retention_ms >= 0 && newest.is_some_and(is_old)
    }
}

fn bytes<'a>(segments: impl Iterator<Item = &'a Segment>) -> u64 {
    segments.map(|segment| segment.bytes).sum()
}

/// The segments with entries that are not purged.
fn kept(view: &LogView) -> impl Iterator<Item = &Segment> + Clone {
    let purged = view.purged.map(|purged| purged.index);
    (view.segments.iter()).filter(move |segment| Some(segment.last.index) > purged)
}

/// Those of them that have no compacted copy.
fn uncompacted(view: &LogView) -> impl Iterator<Item = &Segment> {
    kept(view).filter(|segment| segment.end_offset > view.compacted_end())
}

impl GroupLog {
    /// Assigns a timestamp to each segment whose records have none, so that retention can expire it. Such a segment
    /// gets `now_ms` (Unix time) if it is new or has grown since the last call.
    pub(crate) fn assign_missing_timestamps(&self, now_ms: i64) {
        let visible = &mut *self.inner.lock();
        let ends = visible
            .view
            .compacted
            .iter()
            .chain(kept(&visible.view))
            .filter(|segment| segment.max_timestamp < 0)
            .map(|segment| segment.end_offset);
        let seen = |end| (end, visible.first_seen.get(&end).copied().unwrap_or(now_ms));
        visible.first_seen = ends.map(seen).collect();
    }

    /// Checks whether retention should delete every record, because all have expired or `limits.retention_bytes` is 0.
    /// If so, returns the log end offset, for use as the new log start offset. Returns `None` if any record must be
    /// kept, or the log is empty.
    pub(crate) fn expired_end(&self, limits: RetentionLimits) -> Option<i64> {
        let visible = self.inner.lock();
        let mut end = visible.log_start();
        for segment in visible
            .view
            .compacted
            .iter()
            .chain(uncompacted(&visible.view))
        {
            if segment.end_offset > end
                && limits.retention_bytes != 0
                && !limits.is_expired(&visible, segment)
            {
                return None;
            }
            end = end.max(segment.end_offset);
        }
        (end > visible.log_start()).then_some(end)
    }

    /// Returns the position up to which retention may delete the log, or `None` if nothing may be deleted. Segments are
    /// deleted oldest first, if they exceed the age or size in `limits` or are no longer needed.
    ///
    /// The position is always the end of a closed segment, and has a snapshot that replaces the deleted entries. It is
    /// never past `commit_index`.
    pub(crate) fn retention_point(
        &self,
        limits: RetentionLimits,
        commit_index: u64,
    ) -> Option<LogPosition> {
        let visible = self.inner.lock();
        let view = &visible.view;
        let unneeded_before = visible.deleted_before.max(visible.released_before);
        let mut later = bytes(uncompacted(view));
        // Older records are removed first, and compacted records are older.
        let has_limits = view
            .compacted
            .last()
            .is_none_or(|last| limits.exceeded_by(&visible, last, later));
        let mut seals = Vec::new();
        for segment in kept(view) {
            if segment.end_offset > view.compacted_end() {
                later -= segment.bytes;
            }
            let is_sealed =
                view.ends_sealed_segment(segment.last.index, self.storage.shared().segment_bytes);
            let is_unneeded = unneeded_before > 0 && segment.end_offset <= unneeded_before;
            let exceeds =
                is_unneeded || (has_limits && limits.exceeded_by(&visible, segment, later));
            if !exceeds || !is_sealed || segment.last.index > commit_index {
                break;
            }
            seals.push(segment.last);
        }
        drop(visible);
        seals
            .into_iter()
            .rev()
            .find(|seal| self.inner.snapshots.has(*seal))
    }

    /// Returns the position up to which a log without records may be purged: its second newest snapshot. So a follower that
    /// lags a little gets entries instead of a snapshot, and the log survives the damage of its newest snapshot.
    pub(crate) fn purge_point(&self) -> Option<LogPosition> {
        let ends: Vec<LogPosition> = kept(&self.inner.lock().view)
            .map(|segment| segment.last)
            .collect();
        ends.into_iter()
            .rev()
            .filter(|end| self.inner.snapshots.has(*end))
            .nth(1)
    }

    /// Applies retention to the compacted segments of this log, oldest first. A segment is removed if it exceeds
    /// `limits`, or if a DeleteRecords request has deleted all its records. Fails if the log was removed or the storage
    /// has stopped.
    pub(crate) fn expire_compacted(&self, limits: RetentionLimits) -> io::Result<()> {
        let visible = self.lock()?;
        let view = &visible.view;
        let deleted_before = visible.deleted_before;
        let mut later = bytes(view.compacted.iter()) + bytes(uncompacted(view));
        let exceeds = |segment: &&Segment| {
            later -= segment.bytes;
            segment.end_offset <= deleted_before || limits.exceeded_by(&visible, segment, later)
        };
        let last = view.compacted.iter().take_while(exceeds).last();
        let log_start = last.map(|last| last.end_offset);
        match log_start.filter(|log_start| view.can_trim_compacted(*log_start)) {
            Some(log_start) => {
                let tombstones_upto = view.tombstones_upto;
                let change = LogChange::TrimCompacted {
                    log_start,
                    tombstones_upto,
                };
                self.change_compacted(visible, change)
            }
            None => Ok(()),
        }
    }

    /// Allows retention to delete the original Raft entries before `offset` that have already been compacted. The
    /// originals are kept until this call, so that a lagging follower can catch up from them instead of copying all
    /// compacted segments.
    pub(crate) fn release_compacted(&self, offset: i64) {
        let mut visible = self.inner.lock();
        visible.released_before = visible.view.compacted_end().min(offset);
    }
}
