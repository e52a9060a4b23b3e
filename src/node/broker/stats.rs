//! Request and connection counters of the broker, as plain atomics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_protocol::api::SUPPORTED_APIS;

const BUCKETS: usize = 14;

#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub(crate) fn subtract(&self, amount: u64) {
        self.0.fetch_sub(amount, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
pub(crate) struct ApiStats {
    /// Requests with a response, and finished requests with acks=0.
    pub requests: Counter,
    /// Total time from the last byte of a request to its response, in microseconds.
    pub micros: Counter,
    /// Requests per latency bucket. The upper bounds are [`BrokerStats::LATENCY_BOUNDS`]; the last
    /// bucket counts all slower requests.
    pub buckets: [Counter; BUCKETS + 1],
}

impl ApiStats {
    /// Counts one request and its latency.
    pub(crate) fn record(&self, latency: Duration) {
        let bucket = BrokerStats::LATENCY_BOUNDS.partition_point(|bound| *bound < latency);
        self.requests.add(1);
        self.micros.add(latency.as_micros() as u64);
        self.buckets[bucket].add(1);
    }
}

/// In the order of [`SUPPORTED_APIS`].
#[derive(Debug)]
pub(crate) struct StatsByApi(pub [ApiStats; SUPPORTED_APIS.len()]);

impl Default for StatsByApi {
    fn default() -> Self {
        // Arrays of more than 32 elements have no `Default`.
        Self(std::array::from_fn(|_| ApiStats::default()))
    }
}

/// Counters of this node's broker since its start.
#[derive(Debug, Default)]
pub(crate) struct BrokerStats {
    pub apis: StatsByApi,
    /// Open connections.
    pub connections: Counter,
    pub accepted: Counter,
    /// Connections refused because of the connection limit.
    pub refused: Counter,
    /// Connections closed because of an invalid request or a missed deadline.
    pub faulty: Counter,
    pub bytes_in: Counter,
    pub bytes_out: Counter,
    pub produced_bytes: Counter,
    pub produced_batches: Counter,
    pub fetched_bytes: Counter,
}

impl BrokerStats {
    /// Upper bounds of the latency buckets. One more bucket counts slower requests.
    pub(crate) const LATENCY_BOUNDS: [Duration; BUCKETS] = [
        Duration::from_micros(100),
        Duration::from_micros(250),
        Duration::from_micros(500),
        Duration::from_millis(1),
        Duration::from_micros(2_500),
        Duration::from_millis(5),
        Duration::from_millis(10),
        Duration::from_millis(25),
        Duration::from_millis(50),
        Duration::from_millis(100),
        Duration::from_millis(250),
        Duration::from_millis(500),
        Duration::from_secs(1),
        Duration::from_millis(2_500),
    ];

    /// The request statistics of the API with this key; `None` if the broker does not serve it.
    pub(crate) fn api(&self, key: i16) -> Option<&ApiStats> {
        let row = SUPPORTED_APIS
            .iter()
            .position(|served| served.key as i16 == key)?;
        self.apis.0.get(row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_stats_count_each_latency_in_the_matching_histogram_bucket() {
        let stats = BrokerStats::default();
        let api = stats.api(3).unwrap();
        api.record(Duration::from_micros(100));
        api.record(Duration::from_micros(101));
        api.record(Duration::from_secs(9));
        assert_eq!(api.requests.get(), 3);
        assert_eq!(api.buckets[0].get(), 1);
        assert_eq!(api.buckets[1].get(), 1);
        assert_eq!(api.buckets[BUCKETS].get(), 1);
        assert!(stats.api(4).is_none());
    }
}
