//! Converts Raft entries to their stored form, and assigns their offsets.

use std::io;

use bytes::Bytes;

use super::batches::{self, PatchedPayload};
use super::compacted::CompactionPlan;
use super::group::VisibleLog;
use super::record::{EntryKind, StoredEntry};
use super::{LogEntry, LogKind, Payload, ProducerClock, decode_log_start, rejected};

impl VisibleLog {
    /// Checks that the entries continue the log, and sets the offsets of their batches. Changes
    /// nothing in the log.
    pub(super) fn prepare(&self, entries: Vec<LogEntry>) -> io::Result<Vec<StoredEntry>> {
        let mut last = self.view.last;
        let mut next_offset = self.view.next_offset;
        let mut prepared = Vec::with_capacity(entries.len());
        for entry in entries {
            let at = entry.at;
            let fits = last.is_none_or(|last| at.index == last.index + 1 && at.term >= last.term);
            if !fits {
                let what = format!("{}: entry {at:?} does not follow {last:?}", self.id);
                return Err(rejected(what));
            }
            let entry = self.prepare_one(entry, next_offset)?;
            last = Some(at);
            next_offset += i64::from(entry.records);
            prepared.push(entry);
        }
        Ok(prepared)
    }

    fn prepare_one(&self, entry: LogEntry, next_offset: i64) -> io::Result<StoredEntry> {
        let opaque = |payload: Bytes| PatchedPayload {
            payload,
            records: 0,
            max_timestamp: -1,
        };
        let (kind, patched) = match entry.payload {
            Payload::Blank => (EntryKind::Blank, opaque(Bytes::new())),
            Payload::Membership(bytes) => (EntryKind::Membership, opaque(bytes)),
            Payload::Data(bytes) if self.view.kind == Some(LogKind::Opaque) => {
                (EntryKind::Data, opaque(bytes))
            }
            Payload::Data(bytes)
                if decode_log_start(&bytes).is_some()
                    || ProducerClock::decode(&bytes).is_some() =>
            {
                (EntryKind::Control, opaque(bytes))
            }
            Payload::Data(bytes) if CompactionPlan::decode(&bytes).is_some() => {
                (EntryKind::Seal, opaque(bytes))
            }
            Payload::Data(bytes) => {
                let patched = batches::patch_entry(bytes, self.id, entry.at, next_offset);
                (EntryKind::Data, patched?)
            }
        };
        if u32::try_from(patched.payload.len()).is_err() {
            let what = format!("{}: entry {} is too large", self.id, entry.at.index);
            return Err(rejected(what));
        }
        Ok(StoredEntry {
            at: entry.at,
            kind,
            base_offset: next_offset,
            records: patched.records,
            max_timestamp: patched.max_timestamp,
            crc: crc32c::crc32c(&patched.payload),
            payload: patched.payload,
            opens: None,
        })
    }
}
