//! The sets of clients that a scenario can start on a topic.

use std::time::Duration;

use chronik_platform::IS_DEV_BUILD;

/// With a batch for each record, a lasting load on the `dev` build would saturate two cores, and groups would miss their
/// time limits.
const DEV_LINGER: Duration = Duration::from_millis(40);

/// The clients that put load on a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoadProfile {
    /// Idempotent and plain producers, consumers and a consumer group at the full rate, until the
    /// load is stopped. Also a producer for each replica, which sends only to that replica.
    FullLoad,
    /// The clients of [`Self::FullLoad`] at no more than 250 records a second for each partition of three nodes,
    /// for long scenarios.
    ReducedLoad,
    /// Idempotent producers only, at the full rate, until the load is stopped.
    Idempotent,
    /// The producers of [`Self::Idempotent`] at the rate of [`Self::ReducedLoad`].
    ReducedIdempotent,
    /// An idempotent producer and a consumer group, with just enough records that members commit at each heartbeat.
    GroupOnly,
    /// Idempotent producers and consumers, for this number of records in total.
    Exactly(u64),
    /// Plain producers with a timeout that is longer than any fault, so that they receive the
    /// response of a leader after its pause.
    LongTimeout,
    /// For each broker, an idempotent producer with an id from that broker. They send few records, beside
    /// another load.
    NewProducers,
}

impl LoadProfile {
    /// The shortest time between two batches of a producer. A load of a fixed size never lingers, so that in each build
    /// some producers have several batches in flight, and some fetches return several batches.
    pub(super) fn linger(self) -> Duration {
        if IS_DEV_BUILD && !matches!(self, Self::Exactly(_)) {
            DEV_LINGER
        } else {
            Duration::ZERO
        }
    }

    /// Whether the producers send at [`Self::rate`], instead of adding a few records to another load.
    pub(super) fn has_main_producers(self) -> bool {
        !matches!(self, Self::LongTimeout | Self::NewProducers)
    }

    /// The records a second for each partition, of all producers together.
    pub(super) fn rate(self, nodes: usize, record_bytes: usize) -> f64 {
        let full = super::pace::max_produce_rate(record_bytes);
        // `chaos` runs several reduced loads at once, and with large records each would be a full one.
        let most = if IS_DEV_BUILD { full / 2.0 } else { full };
        // All replicas share one machine, so more nodes get fewer records.
        let reduced = most.min(750.0 / nodes.max(3) as f64);
        match self {
            Self::ReducedLoad => reduced,
            // Each of these records is written once more, and larger, by a transaction.
            Self::ReducedIdempotent => reduced / 2.0,
            Self::GroupOnly => full.min(20.0),
            _ => full,
        }
    }
}
