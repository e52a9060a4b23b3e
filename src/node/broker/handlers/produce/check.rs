//! Checks a batch before it is appended to a topic, with pure functions.

use bytes::{Bytes, BytesMut};
use chronik_model::configs::TopicConfigs;
use chronik_protocol::records::{
    BatchHeader, Compression, RecordError, RecordsSummary, TimestampType, filter, recompress,
    records, set_append_time, set_max_timestamp, validate_for_append, validate_records,
};
use kafka_protocol::ResponseError;

/// The first version whose clients support zstd (KIP-110).
const ZSTD: i16 = 7;
/// The most invalid records of a batch that a response names. A small compressed batch can have a million.
const MAX_NAMED_RECORDS: usize = 1000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RejectedBatch {
    pub code: ResponseError,
    /// Details, if the error code does not say enough.
    pub message: Option<String>,
    /// The indexes of the invalid records, from 0 (KIP-467).
    pub records: Vec<i32>,
}

impl From<ResponseError> for RejectedBatch {
    fn from(code: ResponseError) -> Self {
        Self {
            code,
            message: None,
            records: Vec::new(),
        }
    }
}

impl From<RecordError> for RejectedBatch {
    fn from(error: RecordError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

impl RejectedBatch {
    fn new(code: ResponseError, message: impl Into<String>) -> Self {
        Self {
            code,
            message: Some(message.into()),
            records: Vec::new(),
        }
    }
}

/// Checks the batches of one produce request.
#[derive(Debug, Clone, Copy)]
pub(super) struct BatchValidator {
    pub version: i16,
    /// Whether the request has a transactional id.
    pub transactional: bool,
    pub now_ms: i64,
}

impl BatchValidator {
    /// Validates a batch from a Produce request, and returns it with the topic's compression and timestamp type
    /// applied. Fails if the batch is corrupt, too large or not allowed in this request. Also fails if a record breaks
    /// the topic's rules for keys or timestamps.
    pub(super) fn check(
        &self,
        batch: Bytes,
        topic: TopicConfigs<'_>,
    ) -> Result<Bytes, RejectedBatch> {
        let header = validate_for_append(&batch, topic.max_message_bytes())?;
        self.check_client(&header)?;
        let summary = validate_records(&batch)?;
        if topic.is_compacted() {
            check_keys(&batch)?;
        }
        let batch = compressed(batch, &header, topic)?;
        if topic.is_log_append_time() {
            return Ok(self.with_append_time(&batch));
        }
        self.check_time(&batch, summary, topic)?;
        Ok(with_max_timestamp(batch, &header, summary.max_timestamp))
    }

    fn check_client(&self, header: &BatchHeader) -> Result<(), RejectedBatch> {
        if header.is_transactional() && !self.transactional {
            let message = "a transactional batch needs a transactional id";
            return Err(RejectedBatch::new(
                ResponseError::TransactionalIdAuthorizationFailed,
                message,
            ));
        }
        if header.base_offset != 0 {
            return Err(RecordError::Invalid("the base offset is not 0").into());
        }
        if header.timestamp_type() == TimestampType::LogAppendTime {
            let message = "a producer may not set the timestamp type to LogAppendTime";
            return Err(RejectedBatch::new(ResponseError::InvalidTimestamp, message));
        }
        if self.version < ZSTD && header.compression()? == Compression::Zstd {
            let message = "zstd needs Produce version 7 or later";
            return Err(RejectedBatch::new(
                ResponseError::UnsupportedCompressionType,
                message,
            ));
        }
        Ok(())
    }

    fn with_append_time(&self, batch: &[u8]) -> Bytes {
        let mut copy = BytesMut::from(batch);
        set_append_time(&mut copy, self.now_ms);
        copy.freeze()
    }

    fn check_time(
        &self,
        batch: &Bytes,
        summary: RecordsSummary,
        topic: TopicConfigs<'_>,
    ) -> Result<(), RejectedBatch> {
        let before = topic.timestamp_before_max_ms();
        let after = topic.timestamp_after_max_ms();
        let ahead = summary.max_timestamp.saturating_sub(self.now_ms);
        let behind = self.now_ms.saturating_sub(summary.min_timestamp);
        let message = if ahead > after {
            format!("a timestamp is {ahead} ms ahead; the limit is {after} ms")
        } else if behind > before {
            format!("a timestamp is {behind} ms old; the limit is {before} ms")
        } else {
            return Ok(());
        };
        let allowed = self.now_ms.saturating_sub(before)..=self.now_ms.saturating_add(after);
        let wrong = (0..)
            .zip(records(batch)?)
            .filter(|(_, record)| record.timestamp != -1 && !allowed.contains(&record.timestamp));
        Err(RejectedBatch {
            records: wrong
                .map(|(index, _)| index)
                .take(MAX_NAMED_RECORDS)
                .collect(),
            ..RejectedBatch::new(ResponseError::InvalidTimestamp, message)
        })
    }
}

/// The batch with the compression that the topic requires.
fn compressed(
    batch: Bytes,
    header: &BatchHeader,
    topic: TopicConfigs<'_>,
) -> Result<Bytes, RecordError> {
    let codec = match topic.compression_type() {
        "uncompressed" => Compression::None,
        "gzip" => Compression::Gzip,
        "snappy" => Compression::Snappy,
        "lz4" => Compression::Lz4,
        "zstd" => Compression::Zstd,
        _ => return Ok(batch),
    };
    if header.compression()? == codec {
        return Ok(batch);
    }
    let batch = recompress(&batch, codec)?;
    let max = topic.max_message_bytes();
    if batch.len() > max {
        let size = batch.len();
        return Err(RecordError::TooLarge { size, max });
    }
    Ok(batch)
}

/// The batch with the largest timestamp of its records in the header. Some clients do not set it.
fn with_max_timestamp(batch: Bytes, header: &BatchHeader, max: i64) -> Bytes {
    if header.max_timestamp == max {
        return batch;
    }
    let mut copy = BytesMut::from(&batch[..]);
    set_max_timestamp(&mut copy, max);
    copy.freeze()
}

fn check_keys(batch: &Bytes) -> Result<(), RejectedBatch> {
    let mut index = 0;
    let mut without_key = Vec::new();
    filter(batch, |record| {
        if record.key.is_none() && without_key.len() < MAX_NAMED_RECORDS {
            without_key.push(index);
        }
        index += 1;
        true
    })?;
    if without_key.is_empty() {
        return Ok(());
    }
    let message = "a compacted topic accepts only records with a key";
    Err(RejectedBatch {
        records: without_key,
        ..RejectedBatch::new(ResponseError::InvalidRecord, message)
    })
}
