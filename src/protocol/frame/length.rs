//! The length field at the start of a frame.

use bytes::{BufMut, Bytes, BytesMut};

use super::FrameError;

const LENGTH_LEN: usize = 4;
/// Buffer size that is enough for most messages without records.
pub(super) const SMALL: usize = 256;
/// Buffer size that is enough for one partition of a Produce request or a Fetch response, without
/// its records.
pub(super) const PARTITION: usize = 96;

/// Starts a Kafka frame. The returned buffer holds a 4-byte placeholder for the frame's length, and has room for
/// `capacity` more bytes.
pub(super) fn start_frame(capacity: usize) -> BytesMut {
    let mut frame = BytesMut::with_capacity(LENGTH_LEN + capacity);
    frame.put_i32(0);
    frame
}

/// Finishes a frame that [`start_frame`] started: fills in its length prefix and returns the bytes to send. Fails if the
/// length does not fit an `i32`.
pub(super) fn close(mut frame: BytesMut) -> Result<Bytes, FrameError> {
    let length = i32::try_from(frame.len() - LENGTH_LEN)
        .map_err(|error| FrameError::Encode(Box::new(error)))?;
    frame[..LENGTH_LEN].copy_from_slice(&length.to_be_bytes());
    Ok(frame.freeze())
}
