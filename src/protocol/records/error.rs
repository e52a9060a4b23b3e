//! Errors in record batches, and the Kafka error codes for them.

use kafka_protocol::ResponseError;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("the batch needs {need} bytes, but only {have} are there")]
    Truncated { need: usize, have: usize },
    #[error("invalid batch length {0}")]
    BadLength(i32),
    #[error("message format {0} is not supported, only format 2")]
    UnsupportedMagic(i8),
    #[error("checksum mismatch: header {stored:#010x}, computed {computed:#010x}")]
    Crc { stored: u32, computed: u32 },
    #[error("the batch has {size} bytes, more than {max}")]
    TooLarge { size: usize, max: usize },
    #[error("unknown compression codec {0}")]
    UnsupportedCompression(u8),
    #[error(
        "the records have more than {} bytes when they are decompressed",
        super::MAX_DECOMPRESSED
    )]
    ExpandsTooMuch,
    #[error("cannot decompress the records: {0}")]
    Decompression(String),
    /// The batch's fields or records contradict each other.
    #[error("invalid batch: {0}")]
    Invalid(&'static str),
}

impl RecordError {
    /// The error code that a broker returns.
    pub fn code(&self) -> ResponseError {
        match self {
            Self::BadLength(_) | Self::Crc { .. } | Self::Decompression(_) => {
                ResponseError::CorruptMessage
            }
            Self::UnsupportedMagic(magic) if !(0..=1).contains(magic) => {
                ResponseError::CorruptMessage
            }
            Self::TooLarge { .. } | Self::ExpandsTooMuch => ResponseError::MessageTooLarge,
            Self::UnsupportedCompression(_) => ResponseError::UnsupportedCompressionType,
            // As in Kafka. Clients do not resend the batch.
            Self::Truncated { .. } | Self::UnsupportedMagic(_) | Self::Invalid(_) => {
                ResponseError::InvalidRecord
            }
        }
    }
}
