//! Splits a byte stream into frames: a 4-byte length, then the frame.
//!
//! The buffer grows as bytes arrive, so a length prefix alone allocates no more than the client has sent before.
//! A frame is a slice of the buffer, without a copy.

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Bytes of a length prefix.
const PREFIX: usize = 4;
/// Minimum growth of the buffer. Half of the frames that clients send are no larger than this.
const FIRST_READ: usize = 8 << 10;
/// For a larger frame, the buffer first grows by up to this much, then doubles as bytes arrive.
const LARGE_READ: usize = 64 << 10;

/// A length prefix above the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a frame of {declared} bytes exceeds the limit of {limit}{}", self.guess())]
pub(super) struct FrameTooLarge {
    declared: u32,
    limit: usize,
}

impl FrameTooLarge {
    fn guess(&self) -> &'static str {
        match self.declared.to_be_bytes() {
            [0x16, 0x03, ..] => " (this looks like TLS; the port expects Kafka without TLS)",
            [b'G', b'E', b'T', b' '] | [b'P', b'O', b'S', b'T'] | [b'H', b'E', b'A', b'D'] => {
                " (this looks like HTTP; the port expects Kafka)"
            }
            _ => "",
        }
    }
}

/// Received bytes that are not processed yet.
#[derive(Debug)]
pub(super) struct FrameBuffer {
    buffer: BytesMut,
    limit: usize,
    /// The size of the largest frame that has arrived completely.
    largest: usize,
}

impl FrameBuffer {
    /// An empty buffer that accepts frames of at most `limit` bytes.
    pub(super) fn new(limit: usize) -> Self {
        Self {
            buffer: BytesMut::new(),
            limit,
            largest: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// The size of the next frame in bytes, without its length prefix. `None` until the prefix has arrived. Fails if
    /// the size exceeds this buffer's maximum frame size.
    pub(super) fn frame_size(&self) -> Result<Option<usize>, FrameTooLarge> {
        let Some(prefix) = self.buffer.first_chunk::<PREFIX>() else {
            return Ok(None);
        };
        let declared = u32::from_be_bytes(*prefix);
        match usize::try_from(declared) {
            Ok(size) if size <= self.limit => Ok(Some(size)),
            _ => Err(FrameTooLarge {
                declared,
                limit: self.limit,
            }),
        }
    }

    /// The first four bytes of the next frame: its API key and version. `None` until they have arrived.
    pub(super) fn head(&self) -> Option<&[u8; 4]> {
        self.buffer.get(PREFIX..)?.first_chunk()
    }

    /// Returns the next frame without removing it; `None` until all of it has arrived. `size` comes from
    /// [`Self::frame_size`].
    pub(super) fn peek(&self, size: usize) -> Option<&[u8]> {
        self.buffer.get(PREFIX..PREFIX + size)
    }

    /// Removes the next frame from the buffer and returns its body. `size` is the body's length in bytes, which
    /// excludes the length prefix. Panics unless the whole frame is buffered.
    pub(super) fn take(&mut self, size: usize) -> Bytes {
        self.largest = self.largest.max(size);
        self.buffer.advance(PREFIX);
        let frame = self.buffer.split_to(size).freeze();
        if size > LARGE_READ && self.buffer.is_empty() {
            // The empty rest would keep the frame's memory for as long as the client is idle.
            self.buffer = BytesMut::new();
        }
        frame
    }

    /// Reads from `reader` into the buffer and returns the number of bytes, 0 at the end of the stream. Canceling the
    /// read loses no data. Fails if the connection is broken.
    pub(super) async fn fill(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
    ) -> std::io::Result<usize> {
        self.make_room();
        match reader.read_buf(&mut self.buffer).await {
            // Many clients close their socket without the last message of TLS.
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => Ok(0),
            read => read,
        }
    }

    /// If the buffer is full, doubles it, but not far beyond the end of the current frame. Each step copies the buffer,
    /// so a client that has sent large frames before gets the room at once.
    fn make_room(&mut self) {
        if self.buffer.len() < self.buffer.capacity() {
            return;
        }
        let room = match self.frame_size() {
            Ok(Some(size)) => {
                let missing = (PREFIX + size).saturating_sub(self.buffer.len());
                let step = self.buffer.len().max(self.largest).max(LARGE_READ);
                missing.min(step).max(FIRST_READ)
            }
            _ => FIRST_READ,
        };
        self.buffer.reserve(room);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn frames(mut input: &[u8], limit: usize) -> Result<Vec<Bytes>, FrameTooLarge> {
        let mut buffer = FrameBuffer::new(limit);
        let mut frames = Vec::new();
        loop {
            while let Some(size) = buffer.frame_size()? {
                if buffer.peek(size).is_none() {
                    break;
                }
                frames.push(buffer.take(size));
            }
            if buffer.fill(&mut input).await.unwrap() == 0 {
                return Ok(frames);
            }
        }
    }

    fn framed(bodies: &[&[u8]]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for body in bodies {
            bytes.extend((body.len() as u32).to_be_bytes());
            bytes.extend(*body);
        }
        bytes
    }

    #[tokio::test]
    async fn the_frame_buffer_splits_a_byte_stream_into_the_frames_that_were_sent() {
        let large = vec![7; 300_000];
        let input = framed(&[b"one", b"", &large, b"two"]);
        let found = frames(&input, 1 << 20).await.unwrap();
        assert_eq!(found, [b"one".as_slice(), b"", &large, b"two"]);
    }

    #[tokio::test]
    async fn reading_a_stream_that_ends_mid_frame_returns_only_the_complete_frames() {
        let input = framed(&[b"one", b"two"]);
        let found = frames(&input[..input.len() - 1], 100).await.unwrap();
        assert_eq!(found, [b"one".as_slice()]);
    }

    #[tokio::test]
    async fn a_large_length_prefix_alone_does_not_grow_the_frame_buffer() {
        let mut buffer = FrameBuffer::new(100 << 20);
        let mut input: &[u8] = &(100u32 << 20).to_be_bytes();
        buffer.fill(&mut input).await.unwrap();
        assert!(buffer.buffer.capacity() <= FIRST_READ);
        let some = vec![0; 3 * FIRST_READ];
        let mut input = &some[..];
        while buffer.fill(&mut input).await.unwrap() > 0 {}
        assert!(buffer.buffer.capacity() <= 2 * LARGE_READ);
    }

    #[tokio::test]
    async fn the_buffer_grows_in_one_step_for_the_second_large_frame() {
        let large = vec![7; 1 << 20];
        let mut buffer = FrameBuffer::new(large.len());
        let mut reads = [0, 0];
        for count in &mut reads {
            let mut input = &framed(&[&large])[..];
            while buffer.peek(large.len()).is_none() {
                buffer.fill(&mut input).await.unwrap();
                *count += 1;
            }
            assert_eq!(buffer.take(large.len()), large);
        }
        assert!(reads[0] > 2 && reads[1] == 2, "{reads:?}");
    }

    #[tokio::test]
    async fn tls_or_http_traffic_on_the_kafka_port_causes_an_error_that_names_the_protocol() {
        let tls = frames(&[0x16, 0x03, 0x01, 0x02], 65536).await.unwrap_err();
        assert!(tls.to_string().contains("TLS"), "{tls}");
        let http = frames(b"GET / HTTP/1.1\r\n", 65536).await.unwrap_err();
        assert!(http.to_string().contains("HTTP"), "{http}");
        let negative = frames(&(-1i32).to_be_bytes(), 100 << 20).await.unwrap_err();
        assert!(negative.to_string().contains("4294967295"), "{negative}");
    }
}
