//! Plans and passes on the log of one replica, without Raft.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use chronik_model::{GroupId, SyncMode, TopicId};
use chronik_protocol::records::{self, BatchBuilder, BatchHeader, Marker, TransactionResult};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::partition::PartitionApplier;
use crate::raft::Applier;
use crate::storage::{GroupLog, LogEntry, LogKind, LogPosition, Payload, Storage, StorageOptions};

const NOW: i64 = 1_000_000;

#[test]
fn compaction_keeps_tombstones_until_delete_retention_ms_has_passed() {
    let plan = advance(CompactionPlan::default(), 10, NOW, 500);
    assert_eq!((plan.tombstones_upto, plan.next_tombstones_upto), (0, 10));
    let early = advance(plan, 20, NOW + 499, 500);
    assert_eq!(early, CompactionPlan { upto: 20, ..plan });
    let later = advance(early, 30, NOW + 500, 500);
    let expected = CompactionPlan {
        upto: 30,
        tombstones_upto: 10,
        next_tombstones_upto: 30,
        since: NOW + 500,
    };
    assert_eq!(later, expected);
}

#[test]
fn the_compaction_lag_timer_restarts_when_the_oldest_uncompacted_offset_changes() {
    let mut field = None;
    assert_eq!(age(&mut field, Some(5), 100), 0);
    assert_eq!(age(&mut field, Some(5), 130), 30);
    assert_eq!(age(&mut field, Some(6), 150), 0);
    assert_eq!(age(&mut field, None, 170), 0);
    assert_eq!(age(&mut field, Some(6), 190), 0);
}

#[test]
fn a_pass_that_lacked_space_is_repeated_as_soon_as_space_returns() {
    let mut failed = FailedPass {
        at: Instant::now(),
        lacked_space: true,
    };
    assert!(!failed.may_retry(SpaceLevel::Low));
    assert!(failed.may_retry(SpaceLevel::Enough));

    failed.lacked_space = false;
    assert!(!failed.may_retry(SpaceLevel::Enough));
    failed.at -= RETRY_AFTER;
    assert!(failed.may_retry(SpaceLevel::Low));
}

/// The log of one replica, and the state machine that applies its entries.
struct Replica {
    log: GroupLog,
    machine: PartitionApplier,
    producers: SharedProducers,
    next: u64,
}

impl Replica {
    fn open(directory: &Path) -> (Storage, Self) {
        let options = StorageOptions {
            sync: SyncMode::Os,
            wal_bytes: 64 << 10,
            segment_bytes: 4096,
            voter_check: None,
        };
        let (storage, damage) = Storage::open(directory, options).unwrap();
        assert_eq!(damage, []);
        let group = GroupId::partition(TopicId(uuid::Uuid::from_u128(7)), 0);
        let log = storage.open_log(group, LogKind::Records).unwrap();
        let (machine, applied) = PartitionApplier::new(log.clone());
        let mut replica = Self {
            log,
            machine,
            producers: applied.producers,
            next: 0,
        };
        replica.apply();
        (storage, replica)
    }

    /// Applies the entries that were not applied yet.
    fn apply(&mut self) {
        for entry in self
            .log
            .reader()
            .entries(self.next..u64::MAX, usize::MAX)
            .unwrap()
        {
            if let Payload::Data(data) = entry.payload {
                self.machine.data(entry.at, &data);
            }
            self.next = entry.at.index + 1;
        }
    }

    fn append(&mut self, data: Bytes) {
        let at = LogPosition {
            term: 1,
            index: self.next,
        };
        let payload = Payload::Data(data);
        let entry = LogEntry { at, payload };
        self.log.append(vec![entry], Box::new(drop)).unwrap();
        self.apply();
    }

    /// Seals the segment, and compacts the log up to its end.
    fn compact(&mut self, delete_retention_ms: i64) {
        self.plan(delete_retention_ms);
        pass::run(&self.log, &self.producers, u64::MAX).unwrap();
        assert!(!pass::is_due(&self.log));
    }

    fn plan(&mut self, delete_retention_ms: i64) {
        let plan = self.log.compaction_plan();
        let upto = self.log.log_end();
        let plan = advance(plan, upto, NOW, delete_retention_ms);
        self.append(plan.encode());
    }

    fn batches(&self) -> Vec<Bytes> {
        let mut next = self.log.log_start();
        let end = self.log.log_end();
        let mut found = Vec::new();
        while next < end {
            let read = self.log.read_batches(next, end, 1000).unwrap();
            let read = records::split(read).unwrap();
            let last = BatchHeader::parse(read.last().unwrap()).unwrap();
            next = last.last_offset() + 1;
            found.extend(read);
        }
        found
    }

    /// Offset, key and value of all records.
    fn records(&self) -> Vec<(i64, String, Option<String>)> {
        let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        self.batches()
            .into_iter()
            .filter(|batch| !BatchHeader::parse(batch).unwrap().is_control())
            .flat_map(|batch| records::records(&batch).unwrap())
            .map(|one| (one.offset, text(one.key.unwrap()), one.value.map(text)))
            .collect()
    }
}

fn batch(builder: BatchBuilder, records: &[(&str, Option<&str>)]) -> Bytes {
    let mut builder = builder;
    for (key, value) in records {
        let value = value.map(str::as_bytes);
        builder.push(NOW, Some(key.as_bytes()), value, &[]);
    }
    builder.build()
}

fn plain(records: &[(&str, Option<&str>)]) -> Bytes {
    batch(BatchBuilder::new(), records)
}

fn marker(producer_id: i64, result: TransactionResult) -> Bytes {
    let marker = Marker {
        producer_id,
        producer_epoch: 0,
        coordinator_epoch: 0,
        result,
        outcome: None,
    };
    marker.build(NOW)
}

fn found(records: &[(i64, &str, Option<&str>)]) -> Vec<(i64, String, Option<String>)> {
    let owned = |(offset, key, value): &(i64, &str, Option<&str>)| {
        (*offset, (*key).to_owned(), value.map(str::to_owned))
    };
    records.iter().map(owned).collect()
}

#[test]
fn compaction_keeps_only_the_last_record_of_each_key() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, mut replica) = Replica::open(dir.path());
    replica.append(plain(&[
        ("a", Some("1")),
        ("b", Some("1")),
        ("a", Some("2")),
    ]));
    replica.append(plain(&[("b", Some("2"))]));
    replica.append(plain(&[("c", None), ("a", Some("3"))]));
    replica.compact(i64::MAX);
    let expected = found(&[(3, "b", Some("2")), (4, "c", None), (5, "a", Some("3"))]);
    assert_eq!(replica.records(), expected);
    replica.append(plain(&[("a", Some("4"))]));
    assert_eq!((replica.log.log_start(), replica.log.log_end()), (0, 7));
    storage.close().unwrap();
    drop((storage, replica));
    let (_storage, mut replica) = Replica::open(dir.path());
    let newest = found(&[(6, "a", Some("4"))]);
    assert_eq!(replica.records(), [&expected[..], &newest[..]].concat());
    replica.compact(0);
    assert_eq!(replica.records(), [&expected[..1], &newest[..]].concat());
}

#[test]
fn compaction_removes_a_tombstone_one_pass_later_than_the_records_it_deletes() {
    let dir = tempfile::tempdir().unwrap();
    let (_storage, mut replica) = Replica::open(dir.path());
    replica.append(plain(&[("a", Some("1")), ("b", Some("1"))]));
    replica.append(plain(&[("a", None)]));
    replica.compact(0);
    let with_tombstone = found(&[(1, "b", Some("1")), (2, "a", None)]);
    assert_eq!(replica.records(), with_tombstone);
    replica.compact(0);
    assert_eq!(replica.records(), with_tombstone[..1]);
    let last = replica.batches().pop().unwrap();
    let last = BatchHeader::parse(&last).unwrap();
    assert_eq!(
        (last.last_offset(), last.count),
        (2, 0),
        "the end is visible"
    );
    replica.append(plain(&[("c", Some("1"))]));
    replica.compact(0);
    assert_eq!(replica.batches().len(), 2);
}

#[test]
fn compaction_keeps_a_marker_until_all_records_of_its_transaction_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (_storage, mut replica) = Replica::open(dir.path());
    let of = |id| BatchBuilder::new().producer(id, 0, 0).transactional();
    replica.append(plain(&[("a", Some("before")), ("b", Some("before"))]));
    replica.append(batch(of(1), &[("a", Some("committed"))]));
    replica.append(batch(of(2), &[("b", Some("aborted"))]));
    replica.append(marker(2, TransactionResult::Abort));
    replica.append(marker(1, TransactionResult::Commit));
    let aborted = |replica: &Replica| {
        let producers = replica.producers.read().unwrap();
        producers.aborted_between(0, i64::MAX).len()
    };
    replica.compact(0);
    let kept = found(&[(1, "b", Some("before")), (2, "a", Some("committed"))]);
    assert_eq!(replica.records(), kept);
    assert_eq!((replica.batches().len(), aborted(&replica)), (4, 1));
    replica.append(plain(&[("c", Some("later"))]));
    replica.compact(0);
    let count = replica.batches().len();
    assert_eq!(
        (count, aborted(&replica)),
        (4, 0),
        "the abort marker is gone"
    );
    replica.append(plain(&[("a", Some("later"))]));
    replica.compact(0);
    assert_eq!(replica.batches().len(), 3, "the other marker is gone, too");
}

/// A replica that runs every pass, one that is restarted between its passes, and one that runs only
/// the last pass.
#[test]
fn replicas_converge_after_compacting_at_different_times() {
    for seed in 0..30 {
        let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let mut replicas = dirs.each_ref().map(|dir| Some(Replica::open(dir.path())));
        let mut rng = StdRng::seed_from_u64(seed);
        let mut newest = BTreeMap::new();
        for step in 0..400 {
            let is_last = step == 399;
            let plan = is_last || rng.random_range(0..20) == 0;
            let key = format!("key {}", rng.random_range(0..30));
            let value = (rng.random_range(0..5) > 0).then(|| format!("value {step}"));
            let producer = rng.random_range(0..4);
            let result = match rng.random_range(0..2) {
                0 => TransactionResult::Abort,
                _ => TransactionResult::Commit,
            };
            for (n, place) in replicas.iter_mut().enumerate() {
                let replica = &mut place.as_mut().unwrap().1;
                if plan {
                    replica.plan(0);
                    if n < 2 || is_last {
                        pass::run(&replica.log, &replica.producers, u64::MAX).unwrap();
                    }
                } else if producer > 0 {
                    let transactional = BatchBuilder::new().producer(producer, 0, -1);
                    let records = [(&*key, value.as_deref())];
                    replica.append(batch(transactional.transactional(), &records));
                    replica.append(marker(producer, result));
                } else {
                    replica.append(plain(&[(&key, value.as_deref()), ("always", Some("x"))]));
                }
                if n == 1 && plan {
                    let (storage, replica) = place.take().unwrap();
                    storage.close().unwrap();
                    drop((storage, replica));
                    *place = Some(Replica::open(dirs[n].path()));
                }
            }
            if !plan && (producer == 0 || result == TransactionResult::Commit) {
                newest.insert(key, value);
            }
        }
        let replicas = replicas.map(|replica| replica.unwrap().1);
        let kept = replicas[0].records();
        let mut live = newest.into_iter().filter(|(_, value)| value.is_some());
        let is_kept = |(key, value): (String, Option<String>)| {
            kept.iter().any(|(_, k, v)| (k, v) == (&key, &value))
        };
        assert!(live.all(is_kept), "seed {seed}");
        for other in &replicas[1..] {
            assert_eq!(other.batches(), replicas[0].batches(), "seed {seed}");
        }
    }
}
