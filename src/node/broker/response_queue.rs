//! The queue of responses of a connection. One system call writes as many as possible.

use std::collections::VecDeque;
use std::io::{self, IoSlice};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::limits::MemoryPermit;

/// Maximum number of buffers per write. A higher number does not make writes cheaper.
const SLICES: usize = 32;

#[derive(Debug)]
pub(super) struct EncodedResponse {
    /// The unsent parts of the frame, which begins with its length prefix.
    parts: VecDeque<Bytes>,
    /// Memory reserved for the response; released when it is completely written.
    memory: Option<MemoryPermit>,
}

impl EncodedResponse {
    /// Wraps the parts of a frame, including its length prefix. `memory` is the memory reserved for the response, if any,
    /// and is released once the frame is sent.
    pub(super) fn new(parts: Vec<Bytes>, memory: Option<MemoryPermit>) -> Self {
        Self {
            parts: parts.into(),
            memory,
        }
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }
}

/// Unsent responses, in order.
#[derive(Debug, Default)]
pub(super) struct ResponseQueue {
    responses: VecDeque<EncodedResponse>,
    bytes: usize,
    /// Whether TLS may still buffer a part of the last response.
    needs_flush: bool,
}

impl ResponseQueue {
    pub(super) fn push(&mut self, response: EncodedResponse) {
        assert!(
            response.unsent_bytes() > 0,
            "a response has at least a length prefix"
        );
        self.bytes += response.unsent_bytes();
        self.responses.push_back(response);
    }

    /// The number of queued bytes that have not been sent yet.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.responses.is_empty() && !self.needs_flush
    }

    /// The memory that is reserved for the unsent responses.
    pub(super) fn memory_permits(&self) -> impl Iterator<Item = &MemoryPermit> {
        self.responses
            .iter()
            .filter_map(|response| response.memory.as_ref())
    }

    /// Sends queued responses with a single write to `writer`; bytes that it does not accept stay queued. Canceling the
    /// future neither loses nor repeats data. Fails if the connection is broken.
    pub(super) async fn write_to(
        &mut self,
        writer: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        if !self.responses.is_empty() {
            self.write_some(writer).await?;
            self.needs_flush = true;
        }
        if self.responses.is_empty() {
            writer.flush().await?;
            self.needs_flush = false;
        }
        Ok(())
    }

    async fn write_some(&mut self, writer: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let slices: Vec<_> = self
            .responses
            .iter()
            .flat_map(|response| &response.parts)
            .take(SLICES)
            .map(|part| IoSlice::new(part))
            .collect();
        let written = writer.write_vectored(&slices).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        self.advance(written);
        Ok(())
    }

    fn advance(&mut self, mut written: usize) {
        self.bytes -= written;
        while let Some(first) = self.responses.front_mut() {
            while let Some(part) = first.parts.front_mut() {
                if written < part.len() {
                    part.advance(written);
                    return;
                }
                written -= part.len();
                first.parts.pop_front();
            }
            self.responses.pop_front();
        }
        assert!(written == 0, "no more is written than there was");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(bytes: impl Into<Bytes>) -> EncodedResponse {
        EncodedResponse::new(vec![bytes.into(), Bytes::new()], None)
    }

    #[test]
    fn a_partial_socket_write_resumes_at_the_first_unsent_byte() {
        let mut queue = ResponseQueue::default();
        for bytes in [b"abc".as_slice(), b"de", b"f"] {
            queue.push(response(bytes));
        }
        queue.advance(1);
        assert_eq!(queue.unsent_bytes(), 5);
        queue.advance(4);
        assert_eq!(queue.responses.len(), 1);
        assert_eq!(queue.responses[0].parts[0], b"f".as_slice());
        queue.advance(1);
        assert!(queue.is_empty());
    }

    #[tokio::test]
    async fn responses_are_written_in_the_order_in_which_they_were_queued() {
        let mut queue = ResponseQueue::default();
        let mut expected = Vec::new();
        for number in 0..100u8 {
            queue.push(response(vec![number; usize::from(number) + 1]));
            expected.extend(vec![number; usize::from(number) + 1]);
        }
        let mut written = Vec::new();
        while !queue.is_empty() {
            queue.write_to(&mut written).await.unwrap();
        }
        assert_eq!(written, expected);
    }
}
