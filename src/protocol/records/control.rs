//! Control batches that end a transaction (KIP-98). Consumers skip their only record.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{BatchBuilder, BatchHeader, RecordError, records};

/// The version of a marker's key and value.
const VERSION: i16 = 0;
/// Markers have no sequence number.
const NO_SEQUENCE: i32 = -1;

/// How a transaction ended. The numbers are the types of control records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TransactionResult {
    Abort = 0,
    Commit = 1,
}

impl From<bool> for TransactionResult {
    fn from(commits: bool) -> Self {
        if commits { Self::Commit } else { Self::Abort }
    }
}

/// Ends a producer's transaction on one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The leader epoch of the coordinator's partition. It fences earlier coordinators.
    pub coordinator_epoch: i32,
    pub result: TransactionResult,
    /// The offset at which the coordinator has stored the result. It grows with each transaction of a
    /// producer, so a repeated marker cannot end the next transaction. `None` in markers of admin
    /// tools.
    pub outcome: Option<i64>,
}

impl Marker {
    /// The coordinator epoch of an outcome from a log that has lost later records. The producer may have
    /// begun other transactions since, so such a marker only counts where that outcome is still missing.
    pub const RESTORED: i32 = -1;

    /// Builds the control batch that commits or aborts a transaction in a partition's log. `timestamp` is in ms.
    pub fn build(&self, timestamp: i64) -> Bytes {
        let mut key = BytesMut::with_capacity(4);
        key.put_i16(VERSION);
        key.put_i16(self.result as i16);
        let mut value = BytesMut::with_capacity(14);
        value.put_i16(VERSION);
        value.put_i32(self.coordinator_epoch);
        // Kafka's value ends here. Its clients do not read further.
        if let Some(outcome) = self.outcome {
            value.put_i64(outcome);
        }
        let mut batch = BatchBuilder::new()
            .producer(self.producer_id, self.producer_epoch, NO_SEQUENCE)
            .transactional()
            .control();
        batch.push(timestamp, Some(&key), Some(&value), &[]);
        batch.build()
    }

    /// Reads the marker in a complete batch; `None` if the batch ends no transaction. Fails if the batch is
    /// malformed or the marker is incomplete.
    pub fn parse(batch: &Bytes) -> Result<Option<Self>, RecordError> {
        let header = BatchHeader::parse(batch)?;
        if !header.is_control() || !header.is_transactional() {
            return Ok(None);
        }
        let record = records(batch)?.into_iter().next();
        let fields = record.and_then(|record| Some((record.key?, record.value?)));
        let (mut key, mut value) = fields.ok_or(INCOMPLETE)?;
        let result = match (key.try_get_i16(), key.try_get_i16()) {
            (Ok(_), Ok(0)) => TransactionResult::Abort,
            (Ok(_), Ok(1)) => TransactionResult::Commit,
            (Ok(_), Ok(_)) => return Ok(None),
            _ => return Err(INCOMPLETE),
        };
        value.try_get_i16().map_err(|_| INCOMPLETE)?;
        Ok(Some(Self {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            coordinator_epoch: value.try_get_i32().map_err(|_| INCOMPLETE)?,
            result,
            outcome: value.try_get_i64().ok(),
        }))
    }
}

const INCOMPLETE: RecordError = RecordError::Invalid("an incomplete transaction marker");

#[cfg(test)]
mod tests {
    use super::*;

    const MARKER: Marker = Marker {
        producer_id: 9,
        producer_epoch: 2,
        coordinator_epoch: 5,
        result: TransactionResult::Commit,
        outcome: None,
    };

    #[test]
    fn transaction_marker_encoding_round_trips() {
        for (result, outcome) in [
            (TransactionResult::Abort, None),
            (TransactionResult::Commit, Some(7)),
        ] {
            let marker = Marker {
                result,
                outcome,
                ..MARKER
            };
            let batch = marker.build(77);
            let header = super::super::verify(&batch).unwrap();
            assert!(header.is_control() && header.is_transactional());
            assert_eq!((header.base_sequence, header.max_timestamp), (-1, 77));
            assert_eq!(Marker::parse(&batch), Ok(Some(marker)));
        }
    }

    #[test]
    fn a_transaction_marker_matches_kafkas_encoding() {
        let batch = MARKER.build(0);
        // Length, attributes, two deltas; key: version 0, type 1; value: version 0, epoch 5.
        let record = [32, 0, 0, 0, 8, 0, 0, 0, 1, 12, 0, 0, 0, 0, 0, 5, 0];
        assert_eq!(&batch[super::super::HEADER_LEN..], record);
    }

    #[test]
    fn data_batches_and_malformed_control_batches_do_not_parse_as_transaction_markers() {
        let mut data = BatchBuilder::new().producer(9, 0, 0).transactional();
        data.push(0, Some(&[0, 0, 0, 1]), Some(&[0; 6]), &[]);
        assert_eq!(Marker::parse(&data.build()), Ok(None));
        let mut short = BatchBuilder::new().transactional().control();
        short.push(0, Some(&[0, 0, 0]), Some(&[0; 6]), &[]);
        assert_eq!(Marker::parse(&short.build()), Err(INCOMPLETE));
        let mut unknown = BatchBuilder::new().transactional().control();
        unknown.push(0, Some(&[0, 0, 0, 2]), None, &[]);
        assert_eq!(Marker::parse(&unknown.build()), Err(INCOMPLETE));
    }
}
