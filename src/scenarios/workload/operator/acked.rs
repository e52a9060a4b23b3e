//! The acked records of a partition that may lose records on purpose, and their comparison with a replica.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chronik_protocol::records::Record;
use chronik_supervisor::wait::{Unmet, unmet};

use super::{RETENTION_MS, Removal};

/// What a replica has returned.
#[derive(Debug, Default)]
pub(super) struct ReplicaLog {
    /// The first offset that was read: the log start of the leader.
    pub start: i64,
    /// The log start of the replica itself.
    pub own_start: i64,
    pub records: BTreeMap<i64, Record>,
    /// The end of the read, in ms since the Unix epoch.
    pub read_at: i64,
}

#[derive(Debug, Default)]
pub(super) struct AckedRecords {
    pub records: BTreeMap<i64, Record>,
    /// The keys of tombstones without an ack. They may have removed any record of their key.
    pub unacked_tombstone_keys: BTreeSet<Option<Bytes>>,
    /// The highest offset in a DeleteRecords request.
    pub requested_start: i64,
    /// The highest offset in a DeleteRecords request that has succeeded.
    pub acked_start: i64,
}

impl AckedRecords {
    /// The offset after the last acked record; 0 if no record was acked.
    pub(super) fn end(&self) -> i64 {
        self.records
            .last_key_value()
            .map_or(0, |(offset, _)| offset + 1)
    }

    /// Checks that a replica's log holds the acked records. `allowed_removal` says which records may be missing, for
    /// example because of retention or compaction. Returns how many were removed that way. Fails if any other record is
    /// missing, or if a record is duplicated or changed.
    pub(super) fn check(&self, log: &ReplicaLog, allowed_removal: Removal) -> Result<usize, Unmet> {
        let mut values = BTreeSet::new();
        if let Some(copy) = log
            .records
            .values()
            .find(|record| record.value.is_some() && !values.insert(&record.value))
        {
            return Err(unmet!(
                "offset {} repeats a record that was sent once",
                copy.offset
            ));
        }
        let mut removed = 0;
        for (offset, acked) in &self.records {
            match log.records.get(offset) {
                Some(found) if found == acked => {}
                Some(_) => {
                    return Err(unmet!(
                        "offset {offset} has another record than the acked one"
                    ));
                }
                None if self.may_lack(acked, log, allowed_removal) => {
                    removed += usize::from(!(log.own_start..log.start).contains(offset));
                }
                None => return Err(unmet!("the acked record at offset {offset} is lost")),
            }
        }
        Ok(removed)
    }

    fn may_lack(&self, acked: &Record, log: &ReplicaLog, removal: Removal) -> bool {
        let is_before_start = acked.offset < log.start;
        match removal {
            Removal::Retention => is_before_start && acked.timestamp + RETENTION_MS <= log.read_at,
            Removal::DeleteRecords => is_before_start && acked.offset < self.requested_start,
            Removal::DeleteTopic => false,
            Removal::Compaction => {
                let is_same = |(_, other): (&i64, &Record)| other.key == acked.key;
                let has_older = log.records.range(..acked.offset).any(is_same);
                let is_replaced = [&self.records, &log.records]
                    .iter()
                    .any(|records| records.range(acked.offset + 1..).any(is_same));
                // A tombstone must outlast the older records of its key.
                is_replaced
                    || (acked.value.is_none() && !has_older)
                    || self.unacked_tombstone_keys.contains(&acked.key)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Acks a value of `a`, one of `b`, a tombstone of `a` and another value of `b`, at time 0.
    fn acked() -> AckedRecords {
        let records = (0..).zip([
            ("a", Some("1")),
            ("b", Some("2")),
            ("a", None),
            ("b", Some("3")),
        ]);
        let record = |(offset, (key, value)): (i64, (&'static str, Option<&'static str>))| {
            let key = Some(key.into());
            let value = value.map(Bytes::from);
            (
                offset,
                Record {
                    offset,
                    timestamp: 0,
                    key,
                    value,
                    headers: Vec::new(),
                },
            )
        };
        AckedRecords {
            records: records.map(record).collect(),
            ..AckedRecords::default()
        }
    }

    fn log(start: i64, offsets: &[i64]) -> ReplicaLog {
        let mut records = acked().records;
        records.retain(|offset, _| offsets.contains(offset));
        ReplicaLog {
            start,
            own_start: start,
            records,
            read_at: 0,
        }
    }

    #[test]
    fn the_compaction_check_fails_if_the_latest_record_of_a_key_is_missing() {
        let check = |offsets| acked().check(&log(0, offsets), Removal::Compaction).ok();
        assert_eq!((check(&[2, 3]), check(&[3])), (Some(2), Some(3)));
        assert_eq!((check(&[1, 2]), check(&[0, 3])), (None, None));
    }

    #[test]
    fn the_retention_check_fails_if_a_record_is_deleted_too_early() {
        let check = |log, read_at| {
            acked()
                .check(&ReplicaLog { read_at, ..log }, Removal::Retention)
                .ok()
        };
        assert_eq!(check(log(2, &[2, 3]), RETENTION_MS), Some(2));
        assert_eq!(check(log(2, &[2, 3]), RETENTION_MS - 1), None);
        assert_eq!(check(log(0, &[0, 2, 3]), RETENTION_MS), None);
    }

    #[test]
    fn the_log_check_fails_if_delete_records_removed_more_than_requested() {
        let acked = AckedRecords {
            requested_start: 1,
            ..acked()
        };
        assert_eq!(
            acked
                .check(&log(1, &[1, 2, 3]), Removal::DeleteRecords)
                .unwrap(),
            1
        );
        assert!(
            acked
                .check(&log(2, &[2, 3]), Removal::DeleteRecords)
                .is_err()
        );
    }

    #[test]
    fn the_log_check_fails_if_an_acked_record_is_read_back_with_a_different_value() {
        let mut log = log(0, &[0, 1, 2, 3]);
        assert_eq!(acked().check(&log, Removal::DeleteTopic).unwrap(), 0);
        log.records.get_mut(&1).unwrap().value = None;
        assert!(acked().check(&log, Removal::DeleteTopic).is_err());
    }

    #[test]
    fn the_check_fails_if_a_replica_has_a_record_twice() {
        let mut log = log(0, &[0, 1, 2, 3]);
        log.records.insert(4, log.records[&0].clone());
        assert!(acked().check(&log, Removal::DeleteTopic).is_err());
    }
}
