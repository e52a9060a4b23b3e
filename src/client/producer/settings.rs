//! Settings of a producer.

use std::time::Duration;

use crate::BrokerAddress;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// All in-sync replicas.
    All,
    /// The leader only.
    One,
}

/// Whether batches have sequence numbers, so that a broker detects duplicates (KIP-98).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Idempotence {
    /// Requires [`Acks::All`].
    On,
    /// A retry can duplicate records.
    Off,
}

#[derive(Debug, Clone)]
pub struct ProducerSettings {
    /// At least one address.
    pub bootstrap: Vec<BrokerAddress>,
    /// The topic must exist.
    pub topic: String,
    pub acks: Acks,
    pub idempotence: Idempotence,
    /// Timeout for the response to one attempt. After a timeout the connection is closed.
    pub attempt_timeout: Duration,
    /// A batch older than this is not retried after a failure; zero sends each batch once.
    pub give_up_after: Duration,
    /// Pause between a failure and the lookup of the leader, and between two lookups.
    pub retry_pause: Duration,
    /// Maximum bytes of a batch; must be below the broker's `message.max.bytes`.
    pub max_batch: usize,
    /// Maximum bytes of unacked records. Above it, [`super::Producer::push`] returns an error.
    pub max_unacked: usize,
}

impl ProducerSettings {
    /// Returns the default settings for producing to `topic`: an idempotent producer with `acks=all` that retries for
    /// up to one minute.
    pub fn new(bootstrap: Vec<BrokerAddress>, topic: impl Into<String>) -> Self {
        Self {
            bootstrap,
            topic: topic.into(),
            acks: Acks::All,
            idempotence: Idempotence::On,
            attempt_timeout: Duration::from_secs(2),
            give_up_after: Duration::from_mins(1),
            retry_pause: Duration::from_millis(5),
            max_batch: 1_000_000,
            max_unacked: 64 << 20,
        }
    }
}
