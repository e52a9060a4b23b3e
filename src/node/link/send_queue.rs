//! The bounded send queue of a stream: frames go in one by one and come out in batches.
//!
//! No timer delays a frame to fill a batch. Whenever the transport can send, all waiting frames
//! form the next batch. So frames are combined only while the transport is busy. If a frame does not
//! fit into the queue, the sender gets an error at once.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use tokio_stream::Stream;

use super::frame;
use super::generated::{Batch, Frame};

/// Limit for the bytes that wait for one stream. An empty queue also accepts a larger frame.
const QUEUE_BYTES: usize = 32 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SendError {
    Closed,
    /// The peer reads more slowly than this node writes.
    Full,
}

/// The writing end; clones share the queue.
#[derive(Clone, Default)]
pub(super) struct SendQueue {
    queue: Arc<Mutex<Queue>>,
}

/// The reading end, used as the body of an HTTP/2 stream.
pub(super) struct FrameBatchStream {
    queue: Arc<Mutex<Queue>>,
}

#[derive(Default)]
struct Queue {
    frames: VecDeque<Frame>,
    bytes: usize,
    closed: bool,
    reader: Option<Waker>,
}

impl SendQueue {
    /// Returns an empty queue, and the stream that yields its frames in batches.
    pub(super) fn new() -> (Self, FrameBatchStream) {
        let sender = Self::default();
        let queue = Arc::clone(&sender.queue);
        (sender, FrameBatchStream { queue })
    }

    /// Queues a frame for sending. Fails if the queue is closed or full. An empty queue accepts a frame of any size.
    pub(super) fn push(&self, frame: Frame) -> Result<(), SendError> {
        let weight = frame::size_with_overhead(&frame);
        let mut queue = lock(&self.queue);
        if queue.closed {
            return Err(SendError::Closed);
        }
        if !queue.frames.is_empty() && queue.bytes + weight > QUEUE_BYTES {
            return Err(SendError::Full);
        }
        queue.bytes += weight;
        queue.frames.push_back(frame);
        wake(queue);
        Ok(())
    }

    /// Ends the stream and discards the frames that were not sent.
    pub(super) fn close(&self) {
        let mut queue = lock(&self.queue);
        queue.closed = true;
        queue.frames = VecDeque::new();
        queue.bytes = 0;
        wake(queue);
    }
}

fn lock(queue: &Mutex<Queue>) -> MutexGuard<'_, Queue> {
    queue.lock().expect("no holder of this lock panics")
}

/// Wakes the reader after releasing the lock, so that the reader does not wait for the lock.
fn wake(mut queue: MutexGuard<'_, Queue>) {
    let reader = queue.reader.take();
    drop(queue);
    if let Some(reader) = reader {
        reader.wake();
    }
}

impl Queue {
    fn batch(&mut self) -> Option<Batch> {
        let mut frames = Vec::new();
        let mut bytes = 0;
        while bytes < frame::BATCH_BYTES
            && let Some(next) = self.frames.front()
        {
            let weight = frame::size_with_overhead(next);
            if bytes > 0 && bytes + weight > frame::BATCH_BYTES {
                break;
            }
            bytes += weight;
            frames.extend(self.frames.pop_front());
        }
        self.bytes -= bytes;
        (!frames.is_empty()).then_some(Batch { frames })
    }
}

impl Stream for FrameBatchStream {
    type Item = Batch;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Batch>> {
        let mut queue = lock(&self.queue);
        if let Some(batch) = queue.batch() {
            return Poll::Ready(Some(batch));
        }
        if queue.closed {
            return Poll::Ready(None);
        }
        match &mut queue.reader {
            Some(reader) => reader.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }
}

impl Drop for FrameBatchStream {
    fn drop(&mut self) {
        let mut queue = lock(&self.queue);
        queue.closed = true;
        queue.frames = VecDeque::new();
        queue.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::{FutureExt, StreamExt};

    use super::*;

    fn frame(bytes: usize) -> Frame {
        frame::reply(1, Bytes::from(vec![0; bytes]))
    }

    #[test]
    fn the_send_queue_returns_all_waiting_frames_at_once_and_in_order() {
        let (sender, mut batches) = SendQueue::new();
        for size in 1..=3 {
            sender.push(frame(size)).unwrap();
        }
        let batch = batches.next().now_or_never().unwrap().unwrap();
        let sizes: Vec<usize> = batch.frames.iter().map(|f| f.payload.len()).collect();
        assert_eq!(sizes, [1, 2, 3]);
        assert!(batches.next().now_or_never().is_none());
    }

    #[test]
    fn the_send_queue_does_not_combine_a_very_large_frame_with_other_frames() {
        let (sender, mut batches) = SendQueue::new();
        for size in [10, frame::BATCH_BYTES * 2, 10, 20] {
            sender.push(frame(size)).unwrap();
        }
        let mut counts = Vec::new();
        while let Some(Some(batch)) = batches.next().now_or_never() {
            counts.push(batch.frames.len());
        }
        assert_eq!(counts, [1, 1, 2]);
    }

    #[test]
    fn a_full_send_queue_rejects_frames_until_it_is_drained() {
        let (sender, mut batches) = SendQueue::new();
        sender.push(frame(QUEUE_BYTES + 1)).unwrap();
        assert_eq!(sender.push(frame(1)), Err(SendError::Full));
        batches.next().now_or_never().unwrap().unwrap();
        assert_eq!(sender.push(frame(1)), Ok(()));
    }

    #[test]
    fn a_closed_send_queue_neither_delivers_nor_accepts_frames() {
        let (sender, mut batches) = SendQueue::new();
        sender.push(frame(1)).unwrap();
        sender.close();
        assert_eq!(batches.next().now_or_never(), Some(None));
        assert_eq!(sender.push(frame(1)), Err(SendError::Closed));
    }

    #[test]
    fn queueing_a_frame_fails_after_the_receiver_of_the_queue_is_dropped() {
        let (sender, batches) = SendQueue::new();
        drop(batches);
        assert_eq!(sender.push(frame(1)), Err(SendError::Closed));
    }

    #[tokio::test]
    async fn pushing_a_frame_wakes_the_task_waiting_on_the_empty_send_queue() {
        let (sender, mut batches) = SendQueue::new();
        let (batch, ()) = tokio::join!(batches.next(), async {
            sender.push(frame(1)).unwrap();
        });
        assert_eq!(batch.unwrap().frames.len(), 1);
    }
}
