//! The last offset of each key in a range of the log.

use std::hash::BuildHasher;

use chronik_platform::host::{HashMap, HashState};
use chronik_protocol::records::KeyedRecord;

/// With more keys, a pass compacts the log in several rounds. The map needs 26 MB for this number.
const MAX_KEYS: usize = 900_000;

/// Stores two hashes of 64 bits instead of each key, as Kafka stores one of 128 bits. Their seeds are
/// random, so a client cannot choose keys that collide.
#[derive(Default)]
pub(super) struct NewestOffsets {
    offsets: HashMap<(u64, u64), i64>,
    seeds: (HashState, HashState),
}

impl NewestOffsets {
    /// Stores the record's offset as the newest one of its key.
    pub(super) fn insert(&mut self, record: KeyedRecord<'_>) {
        if let Some(key) = record.key {
            let key = self.hash(key);
            self.offsets.insert(key, record.offset);
        }
    }

    /// Whether this map holds at least [`MAX_KEYS`] record keys. The limit bounds memory use: compaction leaves the
    /// remaining records for another round.
    pub(super) fn is_full(&self) -> bool {
        self.offsets.len() >= MAX_KEYS
    }

    /// Whether `record` is the newest known record with its key. False for a record without a key, because compaction
    /// removes such records.
    pub(super) fn is_newest(&self, record: KeyedRecord<'_>) -> bool {
        let Some(key) = record.key else {
            return false;
        };
        let newest = self.offsets.get(&self.hash(key));
        newest.is_none_or(|newest| *newest <= record.offset)
    }

    fn hash(&self, key: &[u8]) -> (u64, u64) {
        (self.seeds.0.hash_one(key), self.seeds.1.hash_one(key))
    }
}
