//! The results of the application: records, committed offsets, and the ids in stores.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::raw_json::for_each_part;
use chronik_model::rule::Side;
use chronik_protocol::records::{
    BatchHeader, Marker, Record, RecordError, TransactionResult, records,
};
use chronik_registry::client::Decoder;
use chronik_supervisor::traffic::{DeletedLog, Partition, digest};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Topics {
    /// The partitions of each topic that a check needs.
    pub logs: BTreeMap<Partition, PartitionLog>,
    /// The offsets that the coordinators have, by group.
    pub committed: BTreeMap<String, BTreeMap<Partition, i64>>,
    /// The contents of each side that is a store.
    pub listings: BTreeMap<Side, Listing>,
    /// Set if the topics did not become quiet: rules ignore the inputs from these offsets on.
    pub input_ends: BTreeMap<Partition, i64>,
    /// The offsets of the records that `crash-test` has repeated or made unreadable. They need no output.
    pub bad_inputs: BTreeMap<Partition, BTreeSet<i64>>,
    /// Whether one of those is unreadable. Its output may have any id, or none.
    pub has_unreadable_input: bool,
    /// The offsets of inputs that no rule counts, because `crash-test` has deleted them unread, has used them to guess
    /// the rule or to choose the ids, or has started over.
    #[serde(default)]
    pub ignored_inputs: BTreeMap<Partition, Vec<Range<i64>>>,
    /// The end of each log when `crash-test` last saw an output for every input. An earlier record without an id cannot be
    /// the output of a later input. For example, a service may send transaction markers to its dead-letter topic.
    #[serde(default)]
    pub settled_ends: BTreeMap<Partition, i64>,
    /// The time of that check. The inputs that a later check misses or finds twice were fed after it.
    #[serde(default)]
    pub settled_at: Duration,
    /// The inputs of rules whose id is that of several events, such as "created" and "paid". Only the last event counts.
    #[serde(default)]
    pub shared_ids: BTreeSet<Side>,
    #[serde(default)]
    pub input_relation: InputRelation,
}

/// What `crash-test` has found out about a service with several inputs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum InputRelation {
    #[default]
    Unknown,
    /// The output of a rule also gets the ids of an input that has no rule, or whose rule names that output in another way.
    MergedWithUnknownInput,
    /// A rule finds no output for an id that only other inputs have, so equal ids hide no loss.
    NotMerged,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Listing {
    pub ids: Vec<String>,
    /// When the list was first seen with these ids.
    pub changed_at: Duration,
    /// The ids that the store had before the test. They do not count as outputs.
    #[serde(default)]
    pub old_ids: Vec<String>,
    /// The ids that an earlier list had, each with the time at which it was first missing.
    #[serde(default)]
    pub vanished: BTreeMap<String, Duration>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PartitionLog {
    /// The sides of rules that mean this topic.
    pub sides: Vec<Side>,
    /// Sorted by offset, without markers.
    pub batches: Vec<StoredBatch>,
    /// The offset up to which the log was read.
    pub end: i64,
    /// False if retention, compaction or a deletion has removed records before they were read.
    pub is_complete: bool,
    /// Retention, compaction or DeleteRecords may have removed records below this offset.
    #[serde(default)]
    pub removed_below: i64,
    /// The end of the last batch that lacks records, or that follows a gap.
    #[serde(skip)]
    pub gaps_below: i64,
    /// By producer id: the indexes of the batches of its open transaction.
    open: BTreeMap<i64, Vec<usize>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StoredBatch {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub state: BatchState,
    pub digests: Vec<u64>,
    /// Empty if no rule means this topic.
    pub records: Vec<StoredRecord>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchState {
    /// Also the state of a batch without a transaction.
    Committed,
    Open,
    Aborted,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StoredRecord {
    pub offset: i64,
    pub key: Option<String>,
    pub is_tombstone: bool,
    /// Its id for each of the log's sides.
    pub ids: Vec<Option<String>>,
}

impl Topics {
    /// Keeps the ids that a store has at the time `now` of the recording.
    pub(crate) fn update_listing(&mut self, store: &Side, ids: Vec<String>, now: Duration) {
        let listing = self.listings.entry(store.clone()).or_default();
        let present: HashSet<&String> = ids.iter().collect();
        let gone: Vec<_> = listing
            .ids
            .iter()
            .filter(|id| !present.contains(id))
            .collect();
        if listing.ids.len() != ids.len() || !gone.is_empty() {
            listing.changed_at = now;
        }
        listing.vanished.retain(|id, _| !present.contains(id));
        listing
            .vanished
            .extend(gone.into_iter().map(|id| (id.clone(), now)));
        listing.ids = ids;
    }

    /// Whether rules count the input at this offset.
    pub(crate) fn counts(&self, partition: &Partition, offset: i64) -> bool {
        let is_bad = self
            .bad_inputs
            .get(partition)
            .is_some_and(|bad| bad.contains(&offset));
        let mut ignored = self.ignored_inputs.get(partition).into_iter().flatten();
        !is_bad && !ignored.any(|range| range.contains(&offset))
    }
}

impl Listing {
    /// The ids without one copy of each old id, with their line numbers.
    pub(crate) fn new_ids(&self) -> impl Iterator<Item = (i64, &String)> {
        let mut old = HashMap::<&String, usize>::new();
        for id in &self.old_ids {
            *old.entry(id).or_default() += 1;
        }
        (1..)
            .zip(&self.ids)
            .filter(move |(_, id)| match old.get_mut(id) {
                Some(copies) if *copies > 0 => {
                    *copies -= 1;
                    false
                }
                _ => true,
            })
    }
}

impl StoredBatch {
    /// Returns the base offset plus the number of records. This is the offset after the batch, unless compaction has
    /// removed some of its records.
    pub fn end(&self) -> i64 {
        self.offset.saturating_add(self.digests.len() as i64)
    }
}

impl PartitionLog {
    /// Creates an empty in-memory copy of a partition's log, for checking `--expect` rules. A rule such as `orders ->
    /// invoices` has an input side and an output side; `sides` yields every side that refers to this partition's topic.
    pub fn new(sides: impl Iterator<Item = Side>) -> Self {
        Self {
            sides: sides.collect(),
            batches: Vec::new(),
            end: 0,
            is_complete: true,
            removed_below: 0,
            gaps_below: 0,
            open: BTreeMap::new(),
        }
    }

    /// Fails if a batch cannot be decoded. The topic's configs are gone, so each gap counts as compacted.
    pub(crate) fn of_deleted(copy: &DeletedLog) -> Result<Self, RecordError> {
        let start = copy.offsets.start;
        let mut log = Self {
            end: start,
            is_complete: start == 0 && !copy.has_later_writes,
            ..Self::new(std::iter::empty())
        };
        for batch in &copy.batches {
            log.add_batch("", batch, &Decoder::default())?;
        }
        log.removed_below = start.max(log.gaps_below);
        Ok(log)
    }

    /// Adds the next fetched batch to this copy of the partition's log. Fails if the batch cannot be decoded.
    ///
    /// Fetch the batches with `read_uncommitted`: with `read_committed`, an open transaction would hide later committed
    /// ones.
    pub fn add_batch(
        &mut self,
        topic: &str,
        batch: &Bytes,
        decoder: &Decoder,
    ) -> Result<(), RecordError> {
        let header = BatchHeader::parse(batch)?;
        if let Some(marker) = Marker::parse(batch)? {
            for index in self.open.remove(&marker.producer_id).unwrap_or_default() {
                self.batches[index].state = match marker.result {
                    TransactionResult::Commit => BatchState::Committed,
                    TransactionResult::Abort => BatchState::Aborted,
                };
            }
        } else if !header.is_control() {
            let mut stored = self.summarize_batch(topic, &records(batch)?, decoder);
            stored.offset = header.base_offset;
            stored.timestamp_ms = header.base_timestamp;
            if header.is_transactional() {
                stored.state = BatchState::Open;
                self.open
                    .entry(header.producer_id)
                    .or_default()
                    .push(self.batches.len());
            }
            self.batches.push(stored);
        }
        let end = header.last_offset() + 1;
        if self.end + i64::from(header.count) != end {
            self.is_complete = false;
            self.gaps_below = end;
        }
        self.end = end;
        Ok(())
    }

    /// Summarizes `records` as a committed batch that starts at this log's end offset. Does not append the batch.
    pub(crate) fn summarize_batch(
        &self,
        topic: &str,
        records: &[Record],
        decoder: &Decoder,
    ) -> StoredBatch {
        let stored = records
            .iter()
            .filter(|_| !self.sides.is_empty())
            .map(|record| decoder.decode(record))
            .map(|record| StoredRecord {
                offset: record.offset,
                key: record.key.as_deref().map(key_text),
                is_tombstone: record.value.is_none(),
                ids: self
                    .sides
                    .iter()
                    .map(|side| id_of(side, topic, &record))
                    .collect(),
            });
        StoredBatch {
            offset: self.end,
            timestamp_ms: 0,
            state: BatchState::Committed,
            digests: records.iter().map(digest).collect(),
            records: stored.collect(),
        }
    }

    /// The batch with the record at `offset`. Below [`Self::removed_below`] it may not be found.
    pub fn batch_at(&self, offset: i64) -> Option<&StoredBatch> {
        let begun = &self.batches[..self.batches.partition_point(|batch| batch.offset <= offset)];
        begun.last().filter(|batch| offset < batch.end())
    }

    /// The digest of the record at `offset`. It is not reliable in a batch from which compaction has removed records.
    pub(crate) fn digest_at(&self, offset: i64) -> Option<u64> {
        let batch = self.batch_at(offset)?;
        batch.digests.get((offset - batch.offset) as usize).copied()
    }

    /// The partition's batches, without those of open or aborted transactions.
    pub fn committed(&self) -> impl Iterator<Item = &StoredBatch> {
        self.batches
            .iter()
            .filter(|batch| batch.state == BatchState::Committed)
    }

    /// The last stable offset: a consumer with `read_committed` gets no record from here on.
    pub fn last_stable_offset(&self) -> i64 {
        self.batches
            .iter()
            .find(|batch| batch.state == BatchState::Open)
            .map_or(self.end, |batch| batch.offset)
    }
}

/// Returns the id by which input and output records are matched. The id is the record's key, or a JSON field of its
/// value if `side` names one for `topic`. Returns `None` if that key or field is missing or null.
///
/// Ids are compared as text, so the number 7 equals the string "7".
pub(crate) fn id_of(side: &Side, topic: &str, record: &Record) -> Option<String> {
    let Some(path) = side.field(topic) else {
        return record.key.as_deref().map(key_text);
    };
    let mut json = std::str::from_utf8(record.value.as_ref()?).ok()?;
    for field in path.split('.') {
        json = member(json, field)?.get();
    }
    serde_json::from_str(json).unwrap_or_else(|_| Some(without_fraction(json)))
}

/// Some libraries, such as Gson, write each number as a double. This turns `7.0` and `1.7E8` into integers again.
fn without_fraction(json: &str) -> String {
    match json.parse::<f64>() {
        Ok(number) if json.contains(['.', 'e', 'E']) && number.fract() == 0.0 => {
            format!("{number:.0}")
        }
        _ => json.to_owned(),
    }
}

/// The field of a JSON object with this name, or the element of an array with this index.
pub(crate) fn member<'a>(json: &'a str, name: &str) -> Option<&'a RawValue> {
    let wanted_index = name.parse::<usize>().ok();
    let mut index = 0;
    let mut found = None;
    let search = for_each_part(json, |part| {
        let is_wanted = match part.name {
            Some(quoted) => {
                serde_json::from_str::<String>(quoted.get()).is_ok_and(|own| own == name)
            }
            None => wanted_index == Some(index),
        };
        if is_wanted {
            found = Some(part.value);
        }
        index += 1;
    });
    search.ok().and(found)
}

/// Converts a record key to text. A key that is not UTF-8 gets escapes such as `\xff`, so that different binary keys
/// stay different.
fn key_text(key: &[u8]) -> String {
    std::str::from_utf8(key).map_or_else(|_| key.escape_ascii().to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_that_is_written_as_a_double_equals_the_integer() {
        for (json, id) in [
            ("7.0", "7"),
            ("1.76715203E8", "176715203"),
            ("19.5", "19.5"),
            ("9007199254740993", "9007199254740993"),
        ] {
            assert_eq!(without_fraction(json), id);
        }
    }
}
