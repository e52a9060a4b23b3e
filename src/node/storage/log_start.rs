//! The log start offset.
//!
//! Retention moves it by whole segments. Clients move it to any offset (DeleteRecords), even into a
//! batch: the partition then has an entry with the new log start, and each replica calls
//! [`GroupLog::raise_log_start`] when it applies the entry. The records before the log start stay
//! in their segment until retention purges it. An entry that deletes all records seals its segment, so
//! that retention can purge that one too.

use bytes::Bytes;

use super::GroupLog;
use super::group::VisibleLog;
use super::record::{EntryKind, StoredEntry};

/// Begins the data of an entry that moves the log start. The data is shorter than any record batch.
const TAG: [u8; 4] = *b"from";
/// A segment below this fraction of the full size (64 KiB by default) is not worth the snapshot that a purge needs.
const SMALL_SEGMENT_DIVISOR: u64 = 1024;

/// Encodes the data of a Raft entry that moves the log start offset to `offset`.
pub(crate) fn encode_log_start(offset: i64) -> Bytes {
    Bytes::from([&TAG[..], &offset.to_be_bytes()].concat())
}

/// Decodes the new log start offset from the data of a Raft entry that moves it. Returns `None` for any other data.
pub(crate) fn decode_log_start(data: &[u8]) -> Option<i64> {
    let offset = data.strip_prefix(&TAG)?;
    offset.try_into().ok().map(i64::from_be_bytes)
}

impl GroupLog {
    pub(crate) fn log_start(&self) -> i64 {
        self.inner.lock().log_start()
    }

    /// Raises the log start offset to `offset`. Does nothing if it is already that high. The new value is not written
    /// to disk, so the caller must set it again after a restart.
    pub(crate) fn raise_log_start(&self, offset: i64) {
        let mut visible = self.inner.lock();
        visible.deleted_before = visible.deleted_before.max(offset);
    }
}

impl VisibleLog {
    /// Whether `entry` moves the log start to the end of the log, and the open segment is worth removing.
    pub(crate) fn empties_open_segment(&self, entry: &StoredEntry, segment_bytes: u64) -> bool {
        let open_bytes = self.view.segments.last().map_or(0, |open| open.bytes);
        entry.kind == EntryKind::Control
            && decode_log_start(&entry.payload) == Some(entry.base_offset)
            && open_bytes >= segment_bytes / SMALL_SEGMENT_DIVISOR
    }

    pub(crate) fn log_start(&self) -> i64 {
        self.view.first_offset().max(self.deleted_before)
    }
}
