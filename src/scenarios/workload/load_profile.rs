//! The sets of clients that a scenario can start on a topic.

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
    /// Whether the producers send at [`Self::rate`], instead of adding a few records to another load.
    pub(super) fn has_main_producers(self) -> bool {
        !matches!(self, Self::LongTimeout | Self::NewProducers)
    }

    /// The records a second for each partition, of all producers together.
    pub(super) fn rate(self, nodes: usize, record_bytes: usize) -> f64 {
        let full = super::pace::max_produce_rate(record_bytes);
        // All replicas share one machine, so more nodes get fewer records.
        let reduced = full.min(750.0 / nodes.max(3) as f64);
        match self {
            Self::ReducedLoad => reduced,
            // Each of these records is written once more, and larger, by a transaction.
            Self::ReducedIdempotent => reduced / 2.0,
            Self::GroupOnly => full.min(20.0),
            _ => full,
        }
    }
}
