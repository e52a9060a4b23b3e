//! Copies the bytes of one direction of one connection, and holds them back during a fault.
//!
//! No byte is lost or reordered, however the faults change. Every wait can be cancelled without
//! losing a byte, so a new fault simply starts a new wait. Without a fault there is no timer, and
//! no memory except one copy buffer per thread.
//!
//! Small messages are copied, with one read and one write each. A read that does not fill the
//! buffer has emptied the socket, so there is no second read that would only return "would block".
//! Large transfers go through a pipe ([`Pipe`]).

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::pending;
use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::{Buf, Bytes};
use chronik_platform::Pipe;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep_until};

use crate::api::LinkEffect;

/// Size of the copy buffer. When a read fills it, the next bytes go through a pipe, until a
/// transfer is smaller.
const BUFFER_BYTES: usize = 64 << 10;
/// Maximum bytes that are held during a delay. Then reading stops, so the sender has to wait.
const HELD_BYTES: usize = 4 << 20;
/// Memory that a [`DelayedBytes`] needs in addition to its content. It counts towards
/// [`HELD_BYTES`], so that many small pieces cannot exceed that limit.
const HELD_OVERHEAD: usize = 64;

thread_local! {
    static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; BUFFER_BYTES].into_boxed_slice());
}

/// The source has ended, and all its bytes were forwarded.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SourceEnded;

/// The two sockets of a direction.
#[derive(Debug, Clone, Copy)]
pub(super) struct CopyEndpoints<'a> {
    pub source: &'a TcpStream,
    pub sink: &'a TcpStream,
}

/// The state of one direction. It is kept when the fault changes.
#[derive(Debug, Default)]
pub(super) struct StreamCopier {
    /// Opened for the first large transfer. Its bytes are older than those in `held`.
    pipe: Option<Pipe>,
    /// Whether the next bytes go through the pipe.
    is_large: bool,
    held: VecDeque<DelayedBytes>,
    held_bytes: usize,
    /// When the end of the stream may be passed on; `None` while the source is open.
    end: Option<Instant>,
}

#[derive(Debug)]
struct DelayedBytes {
    due: Instant,
    bytes: Bytes,
}

/// The result of one attempt to move bytes. It determines what the copier waits for before the next
/// attempt.
enum Step {
    Moved,
    SourceBlocked,
    SinkBlocked,
    SourceEnded,
    SinkBroken,
}

impl StreamCopier {
    /// Copies one direction of a relayed connection until the source ends. `fault` can delay or block the bytes.
    ///
    /// After a failed write, this future stays pending, because it is up to the copier of the opposite direction to
    /// report that the destination has closed.
    pub(super) async fn run(
        &mut self,
        endpoints: CopyEndpoints<'_>,
        fault: LinkEffect,
    ) -> SourceEnded {
        match fault {
            LinkEffect::Pass => self.pass(endpoints).await,
            LinkEffect::Delay(delay) => self.hold_back(endpoints, delay).await,

            LinkEffect::Drop | LinkEffect::Reset => pending().await,
        }
    }

    async fn pass(&mut self, endpoints: CopyEndpoints<'_>) -> SourceEnded {
        loop {
            let waited = match self.step(endpoints) {
                Step::Moved => {
                    consume_budget().await;
                    Ok(())
                }
                Step::SourceBlocked => endpoints.source.readable().await,
                Step::SinkBlocked => endpoints.sink.writable().await,
                Step::SourceEnded => return SourceEnded,
                Step::SinkBroken => pending().await,
            };
            if waited.is_err() {
                return SourceEnded;
            }
        }
    }

    /// Moves some bytes while there is no fault. Forwards the bytes that were read earlier before
    /// it reads more.
    fn step(&mut self, endpoints: CopyEndpoints<'_>) -> Step {
        if let Some(pipe) = self.pipe.as_mut().filter(|pipe| pipe.filled() > 0) {
            let drained = pipe.drain(endpoints.sink);
            return written_step(&drained);
        }
        if !self.held.is_empty() {
            return self.give(endpoints);
        }
        if self.end.is_some() {
            return Step::SourceEnded;
        }
        if self.is_large {
            return self.splice(endpoints);
        }
        BUFFER.with_borrow_mut(|buffer| self.copy(endpoints, buffer))
    }

    fn copy(&mut self, endpoints: CopyEndpoints<'_>, buffer: &mut [u8]) -> Step {
        let bytes = match read_some(endpoints.source, buffer) {
            Ok(0) => return self.on_source_end(),
            Ok(length) => &buffer[..length],
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Step::SourceBlocked,
            Err(_) => return self.on_source_end(),
        };
        let written = match endpoints.sink.try_write(bytes) {
            Ok(written) => written,
            Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
            Err(_) => return Step::SinkBroken,
        };
        if written < bytes.len() {
            self.hold(&bytes[written..], Instant::now());
        } else if written == BUFFER_BYTES {
            self.pipe = self.pipe.take().or_else(|| Pipe::open().ok());
            self.is_large = self.pipe.is_some();
        }
        Step::Moved
    }

    fn splice(&mut self, endpoints: CopyEndpoints<'_>) -> Step {
        let pipe = self.pipe.as_mut().expect("called with a pipe");
        match pipe.fill(endpoints.source) {
            Ok(0) => self.on_source_end(),
            Ok(taken) => {
                let drained = written_step(&pipe.drain(endpoints.sink));
                self.is_large = taken >= BUFFER_BYTES;
                drained
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Step::SourceBlocked,
            Err(_) => self.on_source_end(),
        }
    }

    fn on_source_end(&mut self) -> Step {
        self.end = Some(Instant::now());
        Step::SourceEnded
    }

    /// Writes the oldest held bytes, whether they are due or not: once the fault has ended, they no
    /// longer have to wait.
    fn give(&mut self, endpoints: CopyEndpoints<'_>) -> Step {
        let Some(first) = self.held.front_mut() else {
            return Step::Moved;
        };
        let written = endpoints.sink.try_write(&first.bytes);
        if let Ok(length) = written {
            first.bytes.advance(length);
            self.held_bytes -= length;
            if first.bytes.is_empty() {
                self.held.pop_front();
                self.held_bytes -= HELD_OVERHEAD;
            }
        }
        written_step(&written)
    }

    fn hold(&mut self, bytes: &[u8], due: Instant) {
        self.held_bytes += bytes.len() + HELD_OVERHEAD;
        self.held.push_back(DelayedBytes {
            due,
            bytes: Bytes::copy_from_slice(bytes),
        });
    }

    async fn hold_back(&mut self, endpoints: CopyEndpoints<'_>, delay: Duration) -> SourceEnded {
        self.unload_pipe();
        loop {
            let given = self.give_due(endpoints);
            if matches!(given, Step::SinkBroken) {
                pending::<()>().await;
            }
            let blocked = matches!(given, Step::SinkBlocked);
            let next = self.held.front().map(|first| first.due).or(self.end);
            if self.held.is_empty() && next.is_some_and(|due| due <= Instant::now()) {
                return SourceEnded;
            }
            let alarm = sleep_until(next.unwrap_or_else(Instant::now));
            let waited = tokio::select! {
                biased;
                writable = endpoints.sink.writable(), if blocked => writable,
                () = alarm, if next.is_some() && !blocked => Ok(()),
                readable = endpoints.source.readable(), if self.has_room() => {
                    self.take(endpoints.source, delay);
                    readable
                }
            };
            if waited.is_err() {
                return SourceEnded;
            }
            consume_budget().await;
        }
    }

    fn give_due(&mut self, endpoints: CopyEndpoints<'_>) -> Step {
        let now = Instant::now();
        while self.held.front().is_some_and(|first| first.due <= now) {
            match self.give(endpoints) {
                Step::Moved => {}
                other => return other,
            }
        }
        Step::Moved
    }

    fn has_room(&self) -> bool {
        self.end.is_none() && self.held_bytes < HELD_BYTES
    }

    fn take(&mut self, source: &TcpStream, delay: Duration) {
        BUFFER.with_borrow_mut(|buffer| match read_some(source, buffer) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Ok(0) | Err(_) => self.end = Some(Instant::now() + delay),
            Ok(length) => self.hold(&buffer[..length], Instant::now() + delay),
        });
    }

    /// Moves the content of the pipe to `held`. It was read before the fault started, so it is due
    /// now.
    fn unload_pipe(&mut self) {
        self.is_large = false;
        let Some(pipe) = self.pipe.take() else { return };
        if pipe.filled() == 0 {
            return;
        }
        let content = pipe
            .into_content()
            .expect("a pipe holds what was put into it");
        self.hold(&content, Instant::now());
    }
}

/// Converts the result of a write to a [`Step`].
fn written_step(written: &io::Result<usize>) -> Step {
    match written {
        Ok(_) => Step::Moved,
        Err(error) if error.kind() == ErrorKind::WouldBlock => Step::SinkBlocked,
        Err(_) => Step::SinkBroken,
    }
}

/// Reads what is available; 0 at the end. A read that does not fill the buffer has emptied the
/// socket. The socket is then marked as not readable, so that the next read waits without another
/// system call.
fn read_some(source: &TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
    let mut taken = None;
    let outcome = source.try_io(Interest::READABLE, || {
        let length = nix::unistd::read(source, buffer)?;
        taken = Some(length);
        if length > 0 && length < buffer.len() {
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(())
    });
    match (taken, outcome) {
        (Some(length), _) => Ok(length),
        (None, Err(error)) => Err(error),
        (None, Ok(())) => unreachable!("a read that went well has a length"),
    }
}
