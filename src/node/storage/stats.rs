//! Storage counters for `/metrics`.

use std::time::Duration;

/// Upper bounds of the sync latency buckets in microseconds. The last bucket has no bound.
pub(crate) const SYNC_BOUNDS_US: [u64; 11] = [
    100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 51_200, 204_800, 819_200,
];

/// Counters since the storage was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StorageStats {
    /// Number of write-ahead log syncs per latency bucket, not cumulative.
    pub syncs: [u64; SYNC_BOUNDS_US.len() + 1],
    /// Total duration of all syncs in microseconds.
    pub sync_us: u64,
    pub wal_bytes: u64,
    /// Records written to the write-ahead log.
    pub records: u64,
    /// Batches written to the write-ahead log.
    pub batches: u64,
    pub checkpoints: u64,
    /// Incomplete batches at the end of the write-ahead log, dropped when it was opened.
    pub torn_tails: u64,
}

impl StorageStats {
    /// Adds one disk sync to the latency histogram and the total sync time.
    pub(crate) fn add_sync(&mut self, duration: Duration) {
        let us = duration.as_micros() as u64;
        let bucket = SYNC_BOUNDS_US.partition_point(|bound| *bound < us);
        self.syncs[bucket] += 1;
        self.sync_us += us;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_fsync_is_counted_in_the_histogram_bucket_for_its_duration() {
        let mut stats = StorageStats::default();
        stats.add_sync(Duration::from_micros(150));
        stats.add_sync(Duration::from_secs(5));
        assert_eq!(stats.syncs[1], 1);
        assert_eq!(stats.syncs[SYNC_BOUNDS_US.len()], 1);
        assert_eq!(stats.sync_us, 5_000_150);
    }
}
