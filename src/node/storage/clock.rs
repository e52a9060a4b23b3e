//! Entries with the leader's time, by which producers expire.

use bytes::{Buf, Bytes};

/// Begins the data of a clock entry. The data is shorter than any record batch.
const TAG: [u8; 4] = *b"time";

/// The content of a clock entry. It includes the setting, so that a replay with other settings expires the same producers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProducerClock {
    /// In ms since the Unix epoch.
    pub now_ms: i64,
    /// The leader's `producer.id.expiration.ms`.
    pub expiration_ms: i64,
}

impl ProducerClock {
    /// The payload of a log entry.
    pub(crate) fn encode(self) -> Bytes {
        Bytes::from(
            [
                &TAG[..],
                &self.now_ms.to_be_bytes(),
                &self.expiration_ms.to_be_bytes(),
            ]
            .concat(),
        )
    }

    /// `None` for the payload of any other entry.
    pub(crate) fn decode(data: &[u8]) -> Option<Self> {
        let mut fields = data.strip_prefix(&TAG)?;
        let clock = Self {
            now_ms: fields.try_get_i64().ok()?,
            expiration_ms: fields.try_get_i64().ok()?,
        };
        fields.is_empty().then_some(clock)
    }
}
