//! The log start offset.
//!
//! Retention moves it by whole segments. Clients move it to any offset (DeleteRecords), even into a
//! batch: the partition then has an entry with the new log start, and each replica calls
//! [`GroupLog::raise_log_start`] when it applies the entry. The records before the log start stay
//! in their segment until retention purges it.

use bytes::Bytes;

use super::GroupLog;
use super::group::VisibleLog;

/// Begins the data of an entry that moves the log start. The data is shorter than any record batch.
const TAG: [u8; 4] = *b"from";

/// Encodes the data of a Raft entry that moves the log start offset to `offset`.
pub fn encode_log_start(offset: i64) -> Bytes {
    Bytes::from([&TAG[..], &offset.to_be_bytes()].concat())
}

/// Decodes the new log start offset from the data of a Raft entry that moves it. Returns `None` for any other data.
pub fn decode_log_start(data: &[u8]) -> Option<i64> {
    let offset = data.strip_prefix(&TAG)?;
    offset.try_into().ok().map(i64::from_be_bytes)
}

impl GroupLog {
    pub fn log_start(&self) -> i64 {
        self.inner.lock().log_start()
    }

    /// Raises the log start offset to `offset`. Does nothing if it is already that high. The new value is not written
    /// to disk, so the caller must set it again after a restart.
    pub fn raise_log_start(&self, offset: i64) {
        let mut visible = self.inner.lock();
        visible.deleted_before = visible.deleted_before.max(offset);
    }
}

impl VisibleLog {
    pub fn log_start(&self) -> i64 {
        self.view.first_offset().max(self.deleted_before)
    }
}
