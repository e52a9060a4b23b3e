//! Reads the frames of one direction of a connection.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use chronik_client::tls::Stream;
use chronik_model::defaults::MAX_FRAME_BYTES;
use futures::StreamExt;
use tokio::io::ReadHalf;
use tokio::time::{Instant, sleep_until};
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};

use super::{ClientConnection, LENGTH, QUEUE};

/// The most delayed bytes in each direction: five requests of the size that producers allow by default.
const DELAYED_BYTES: usize = 5 << 20;

/// After a larger frame the read buffer is freed, so that an idle client does not keep it.
const KEPT_BUFFER_BYTES: usize = 64 << 10;

/// Reads frames. It goes on reading while a frame is delayed, so that delays do not add up.
pub(super) struct FrameReader<'a> {
    frames: FramedRead<ReadHalf<Stream<'a>>, LengthDelimitedCodec>,
    pub arrived: VecDeque<(Instant, Bytes)>,
    is_open: bool,
}

impl<'a> FrameReader<'a> {
    pub(super) fn new(socket: ReadHalf<Stream<'a>>) -> Self {
        let frames = LengthDelimitedCodec::builder()
            .max_frame_length(MAX_FRAME_BYTES)
            .length_adjustment(LENGTH as isize)
            .num_skip(0)
            .new_read(socket);
        Self {
            frames,
            arrived: VecDeque::new(),
            is_open: true,
        }
    }

    /// Reads the next Kafka frame and queues it with its arrival time. Marks the reader as closed at the end of the
    /// stream or on an error.
    pub(super) async fn read(&mut self) {
        let Some(Ok(frame)) = self.frames.next().await else {
            self.is_open = false;
            return;
        };
        if frame.len() > KEPT_BUFFER_BYTES && self.frames.read_buffer().is_empty() {
            *self.frames.read_buffer_mut() = BytesMut::new();
        }
        self.arrived.push_back((Instant::now(), frame.freeze()));
    }

    fn has_room(&self) -> bool {
        let bytes: usize = self.arrived.iter().map(|(_, frame)| frame.len()).sum();
        self.arrived.len() < QUEUE && bytes < DELAYED_BYTES
    }

    /// Reads unless a frame is waiting. Returns when the first one arrived; `None` at the end.
    async fn first(&mut self) -> Option<Instant> {
        if self.arrived.is_empty() && self.is_open {
            self.read().await;
        }
        self.arrived.front().map(|(at, _)| *at)
    }

    /// Returns the next Kafka frame. If a delay fault is active on `connection`, first waits until the delay has
    /// passed. Returns `None` at the end of the stream or after a read error.
    pub(super) async fn next(&mut self, connection: &ClientConnection) -> Option<Bytes> {
        let arrived = self.first().await?;
        let mut faults = connection.route.faults.subscribe();
        while arrived.elapsed() < connection.delay() {
            let has_room = self.is_open && self.has_room();
            tokio::select! {
                () = sleep_until(arrived + connection.delay()) => {}
                _ = faults.changed() => {}
                () = self.read(), if has_room => {}
            }
        }
        self.arrived.pop_front().map(|(_, frame)| frame)
    }

    /// Returns whether the connection stays open until the future `wait` completes. Keeps reading in the meantime, to
    /// notice if the peer closes the connection.
    pub(super) async fn stays_open_during(&mut self, wait: impl Future<Output = ()>) -> bool {
        tokio::select! {
            biased;
            () = wait => true,
            () = self.read_to_end() => false,
        }
    }

    /// Never completes if the queue fills up.
    async fn read_to_end(&mut self) {
        while self.is_open {
            if !self.has_room() {
                std::future::pending::<()>().await;
            }
            self.read().await;
        }
    }

    /// Waits until the other side has closed the connection and no frame is left to process. If there is such a frame,
    /// this future never completes, so use it as a branch of `select!`.
    pub(super) async fn closed(&mut self) {
        if self.first().await.is_some() {
            std::future::pending::<()>().await;
        }
    }
}
