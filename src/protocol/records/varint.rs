//! The variable-length integers in records: zigzag, little-endian groups of seven bits.
//!
//! Readers take a value from the front of a slice. They reject a value that has too many bits or no
//! end.

use bytes::{BufMut, BytesMut};

use super::RecordError;

/// Reads a zigzag varint from the front of `bytes`. Fails if it is truncated or exceeds 32 bits.
pub(super) fn take_i32(bytes: &mut &[u8]) -> Result<i32, RecordError> {
    let before = bytes.len();
    let raw = u32::try_from(take_raw(bytes)?).ok();
    // Java's reader fails after five bytes, also if the others are padding.
    let raw = raw
        .filter(|_| before - bytes.len() <= 5)
        .ok_or(RecordError::Invalid("a varint with more than 32 bits"))?;
    Ok((raw >> 1) as i32 ^ -((raw & 1) as i32))
}

/// Reads a zigzag varint from the front of `bytes`. Fails if it is truncated or too long.
pub(super) fn take_i64(bytes: &mut &[u8]) -> Result<i64, RecordError> {
    let raw = take_raw(bytes)?;
    Ok((raw >> 1) as i64 ^ -((raw & 1) as i64))
}

fn take_raw(bytes: &mut &[u8]) -> Result<u64, RecordError> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let Some((&byte, rest)) = bytes.split_first() else {
            return Err(RecordError::Invalid("a varint without an end"));
        };
        *bytes = rest;
        let bits = u64::from(byte & 0x7f);
        if bits << shift >> shift != bits {
            return Err(RecordError::Invalid("a varint with more than 64 bits"));
        }
        value |= bits << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(RecordError::Invalid("a varint with more than 64 bits"))
}

/// Appends `value` as a zigzag varint. 32-bit and 64-bit fields have the same encoding.
pub(super) fn put(out: &mut BytesMut, value: i64) {
    let mut raw = ((value << 1) ^ (value >> 63)) as u64;
    while raw >= 0x80 {
        out.put_u8(raw as u8 | 0x80);
        raw >>= 7;
    }
    out.put_u8(raw as u8);
}

/// Number of bytes that [`put`] writes.
pub(super) fn size(value: i64) -> usize {
    let raw = ((value << 1) ^ (value >> 63)) as u64;
    raw.bit_width().div_ceil(7).max(1) as usize
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn varints_match_the_golden_bytes() {
        for (value, bytes) in [
            (0, vec![0]),
            (-1, vec![1]),
            (1, vec![2]),
            (300, vec![216, 4]),
            (i64::from(i32::MIN), vec![255, 255, 255, 255, 15]),
            (
                i64::MIN,
                vec![255, 255, 255, 255, 255, 255, 255, 255, 255, 1],
            ),
        ] {
            let mut out = BytesMut::new();
            put(&mut out, value);
            assert_eq!(out, bytes, "{value}");
            assert_eq!(take_i64(&mut &bytes[..]), Ok(value));
        }
    }

    #[test]
    fn overlong_and_truncated_varints_are_rejected() {
        assert!(take_i64(&mut &[0x80; 11][..]).is_err());
        assert!(take_i64(&mut &[0x80; 3][..]).is_err());
        assert!(take_i64(&mut &[255, 255, 255, 255, 255, 255, 255, 255, 255, 2][..]).is_err());
        assert!(take_i32(&mut &[255, 255, 255, 255, 16][..]).is_err());
        assert!(take_i32(&mut &[][..]).is_err());
    }

    proptest! {
        #[test]
        fn varint_encoding_round_trips(value: i64, small: i32) {
            let mut out = BytesMut::new();
            put(&mut out, value);
            prop_assert_eq!(out.len(), size(value));
            put(&mut out, i64::from(small));
            let mut bytes = &out[..];
            prop_assert_eq!(take_i64(&mut bytes), Ok(value));
            prop_assert_eq!(take_i32(&mut bytes), Ok(small));
            prop_assert!(bytes.is_empty());
        }
    }
}
