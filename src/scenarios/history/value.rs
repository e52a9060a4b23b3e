//! Encodes and parses the values that scenarios send. Each value is unique and identifies itself.
//!
//! ```text
//! magic 4 | crc32c 4 | run 8 | topic 4 | partition 4 | producer 4 | length 4 | value 8 | padding
//! ```
//!
//! The diagram shows the length of each field in bytes. All integers are big-endian. The checksum
//! covers all fields after it. The padding is pseudorandom, so that it does not compress. Its seed
//! is derived from the numbers of the run and the value.

use super::{ClientId, UnexpectedKind, ValueId};

/// The first bytes of every value.
const MAGIC: [u8; 4] = *b"ChV1";
/// Offset of the first byte that the checksum covers.
const COVERED: usize = 8;
/// The length of a value without padding.
pub const MIN_VALUE_LEN: usize = 40;

/// The fields of a value that identify it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValueHeader {
    /// The run's number, as in the history's header.
    pub run: u64,
    /// [`topic_hash`] of the topic that the value was sent to.
    pub topic: u32,
    /// The partition that the value was sent to.
    pub partition: u32,
    pub producer: ClientId,
    pub value: ValueId,
}

/// The result of parsing a record's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParsedValue {
    /// An intact value of this run.
    Own(ValueHeader),
    /// Any other value, with a hash of its bytes.
    Unexpected(UnexpectedKind, u64),
}

/// Returns the CRC-32C of a topic name. Each test record carries this hash in its value to identify its topic.
pub fn topic_hash(name: &str) -> u32 {
    crc32c::crc32c(name.as_bytes())
}

/// Builds the value of a test record from `header`, a checksum and padding. The result is `len` bytes long, but at
/// least [`MIN_VALUE_LEN`].
pub fn encode_value(header: &ValueHeader, len: usize) -> Vec<u8> {
    let len = len.max(MIN_VALUE_LEN);
    let mut bytes = Vec::with_capacity(len);
    bytes.extend(MAGIC);
    bytes.extend([0; 4]);
    bytes.extend(header.run.to_be_bytes());
    bytes.extend(header.topic.to_be_bytes());
    bytes.extend(header.partition.to_be_bytes());
    bytes.extend(header.producer.0.to_be_bytes());
    bytes.extend((len as u32).to_be_bytes());
    bytes.extend(header.value.0.to_be_bytes());
    assert!(
        bytes.len() == MIN_VALUE_LEN,
        "the fields before the padding have a fixed length"
    );
    pad(&mut bytes, len, header.run ^ header.value.0);
    let crc = crc32c::crc32c(&bytes[COVERED..]);
    bytes[4..COVERED].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Parses a record's value. Returns `Unexpected` if it is corrupt or was not written by the run with the id `run_id`.
pub fn parse_value(bytes: &[u8], run_id: u64) -> ParsedValue {
    let unexpected = |kind| ParsedValue::Unexpected(kind, hash(bytes));
    if bytes.len() < MIN_VALUE_LEN || bytes[..4] != MAGIC {
        return unexpected(UnexpectedKind::Foreign);
    }
    let length = u32::from_be_bytes(four(bytes, 28));
    let crc = u32::from_be_bytes(four(bytes, 4));
    if length as usize != bytes.len() || crc != crc32c::crc32c(&bytes[COVERED..]) {
        return unexpected(UnexpectedKind::Corrupt);
    }
    let header = ValueHeader {
        run: u64::from_be_bytes(eight(bytes, 8)),
        topic: u32::from_be_bytes(four(bytes, 16)),
        partition: u32::from_be_bytes(four(bytes, 20)),
        producer: ClientId(u32::from_be_bytes(four(bytes, 24))),
        value: ValueId(u64::from_be_bytes(eight(bytes, 32))),
    };
    if header.run == run_id {
        ParsedValue::Own(header)
    } else {
        unexpected(UnexpectedKind::Foreign)
    }
}

fn four(bytes: &[u8], at: usize) -> [u8; 4] {
    bytes[at..at + 4].try_into().expect("four bytes")
}

fn eight(bytes: &[u8], at: usize) -> [u8; 8] {
    bytes[at..at + 8].try_into().expect("eight bytes")
}

/// Combines two 32-bit checksums, which is fast and good enough to distinguish two records.
fn hash(bytes: &[u8]) -> u64 {
    let plain = crc32c::crc32c(bytes);
    let shifted = crc32c::crc32c_append(plain ^ bytes.len() as u32 ^ 0x9e37_79b9, bytes);
    u64::from(plain) << 32 | u64::from(shifted)
}

/// Pads the value to `len` bytes with the output of the generator xorshift64*.
fn pad(bytes: &mut Vec<u8>, len: usize, seed: u64) {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    while bytes.len() < len {
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        let word = state.wrapping_mul(0x2545_f491_4f6c_dd1d).to_be_bytes();
        let wanted = (len - bytes.len()).min(word.len());
        bytes.extend(&word[..wanted]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> ValueHeader {
        ValueHeader {
            run: 7,
            topic: topic_hash("orders"),
            partition: 2,
            producer: ClientId(4),
            value: ValueId::of(9, 1000),
        }
    }

    #[test]
    fn the_metadata_embedded_in_a_generated_record_value_is_parsed_back_unchanged() {
        for len in [0, 40, 41, 512, 10_000] {
            let bytes = encode_value(&header(), len);
            assert_eq!(bytes.len(), len.max(MIN_VALUE_LEN));
            assert_eq!(parse_value(&bytes, 7), ParsedValue::Own(header()));
        }
    }

    #[test]
    fn the_record_value_parser_detects_any_single_flipped_bit() {
        let sound = encode_value(&header(), 64);
        for bit in 0..sound.len() * 8 {
            let mut bytes = sound.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(
                matches!(parse_value(&bytes, 7), ParsedValue::Unexpected(..)),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn the_parser_distinguishes_truncated_record_values_from_values_not_written_by_this_run() {
        let bytes = encode_value(&header(), 64);
        let kind = |bytes: &[u8], run| match parse_value(bytes, run) {
            ParsedValue::Unexpected(kind, _) => Some(kind),
            ParsedValue::Own(_) => None,
        };
        assert_eq!(kind(&bytes[..63], 7), Some(UnexpectedKind::Corrupt));
        assert_eq!(kind(&bytes, 8), Some(UnexpectedKind::Foreign));
        assert_eq!(kind(b"hello", 7), Some(UnexpectedKind::Foreign));
        assert_eq!(kind(b"", 7), Some(UnexpectedKind::Foreign));
    }

    #[test]
    fn different_record_values_of_unknown_format_get_different_hashes() {
        assert_ne!(parse_value(b"a", 7), parse_value(b"b", 7));
        assert_eq!(parse_value(b"a", 7), parse_value(b"a", 7));
    }
}
