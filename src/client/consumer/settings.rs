//! Which records a consumer reads.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Isolation;
use crate::BrokerAddress;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// At the log start offset.
    Earliest,
    /// After the last record.
    Latest,
    /// At this offset, in each partition.
    Offset(i64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// Stop at the offset that was the high watermark when the consumer was opened.
    Now,
    Never,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Partitions {
    All,
    One(u32),
    /// These partitions, each from its offset. A partition without an offset begins at
    /// [`ConsumerSettings::start`].
    From(BTreeMap<u32, Option<i64>>),
}

impl Partitions {
    pub(super) fn has(&self, partition: u32) -> bool {
        match self {
            Self::All => true,
            Self::One(only) => *only == partition,
            Self::From(offsets) => offsets.contains_key(&partition),
        }
    }

    /// The start offset that is set for this partition, if any.
    pub(super) fn offset(&self, partition: u32) -> Option<i64> {
        match self {
            Self::From(offsets) => offsets.get(&partition).copied().flatten(),
            Self::All | Self::One(_) => None,
        }
    }
}

#[derive(Debug, Clone)]
pub struct ConsumerSettings {
    pub bootstrap: Vec<BrokerAddress>,
    pub topic: String,
    pub partitions: Partitions,
    pub start: Start,
    pub end: End,
    pub isolation: Isolation,
    /// How long the lookup of start and end offsets is retried; zero means one attempt.
    pub place_within: Duration,
    /// Reading fails if a partition has had no successful fetch for this long.
    pub give_up_after: Duration,
}
