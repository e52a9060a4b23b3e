//! One client connection: reads frames, starts requests, and writes responses in request order.
//!
//! ```text
//! socket ─▶ frames ─▶ start ─▶ in flight (in order) ─▶ responses ─▶ socket
//!            (waits for memory)
//! ```
//! Produce requests ([`Pipelining::Pipelined`]) run concurrently, all others one after the other.
//! Requests start in arrival order, and [`AppendOrder`] keeps their appends in
//! that order. The socket is also read while a request runs, so that a
//! disconnect ends a long poll. The Kafka APIs are in `dispatch`.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use chronik_client::tls::Stream;
use chronik_model::{Limit, defaults};
use chronik_platform::host::net::TcpStream;
use chronik_ports::report_limit;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, StreamExt};
use tokio::io::{ReadHalf, WriteHalf};
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::append_order::AppendOrder;
use super::frame_buffer::{FrameBuffer, FrameTooLarge};
use super::limits::{Limits, MemoryBudget, MemoryPermit};
use super::response_queue::{EncodedResponse, ResponseQueue};
use super::session::Session;

/// Whether a request may run concurrently with other requests of its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pipelining {
    /// May run concurrently with other pipelined requests.
    Pipelined,
    /// Runs only while no other request of the connection runs.
    Exclusive,
}

#[derive(Debug)]
pub(super) enum Reply {
    Response(EncodedResponse),
    /// No response (acks=0).
    Nothing,
    /// Closes the connection without a response, for this reason.
    Close(String),
}

pub(super) trait FrameHandler: Send + Sync + 'static {
    /// Completes the handshakes of TLS and SASL, if there are any. An error closes the connection.
    fn admit<'a>(
        &'a self,
        socket: &'a mut TcpStream,
        client: SocketAddr,
    ) -> BoxFuture<'a, Result<(Stream<'a>, Session), CloseReason>>;

    /// Whether a frame that begins with these bytes is a request.
    fn is_request(&self, head: [u8; 4]) -> bool;

    fn pipelining(&self, frame: &[u8]) -> Pipelining;

    /// Called for a request that waits behind earlier ones. May be called repeatedly.
    fn preview(&self, _frame: &[u8]) {}

    /// Starts a request. Enqueues its appends before it returns the future, or in its turn in `order`. An
    /// error closes the connection.
    fn start(
        &self,
        session: &Arc<Session>,
        frame: Bytes,
        order: &mut AppendOrder,
    ) -> Result<BoxFuture<'static, Reply>, CloseReason>;
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CloseReason {
    #[error("closed by the client")]
    ByClient,
    #[error("the node is shutting down")]
    ByShutdown,
    #[error(transparent)]
    Socket(#[from] std::io::Error),
    #[error(transparent)]
    TooLarge(#[from] FrameTooLarge),
    /// The request was invalid, or failed without a response that could report the error (acks=0).
    #[error("{0}")]
    Rejected(String),
    /// A deadline has passed, for example because the connection was idle.
    #[error("timeout: {0}")]
    Late(&'static str),
}

/// State that all connections of a node share.
#[derive(Debug)]
pub(super) struct ConnectionContext<S> {
    pub service: S,
    pub limits: Limits,
    pub budget: MemoryBudget,
    pub shutdown: CancellationToken,
}

/// Serves the requests of one Kafka client until the connection ends. Returns why it ended, such as a disconnect, a
/// timeout or the node's shutdown.
pub(super) async fn run<S: FrameHandler>(
    stream: &mut TcpStream,
    client: SocketAddr,
    context: &ConnectionContext<S>,
) -> CloseReason {
    let admitted = tokio::select! {
        admitted = context.service.admit(stream, client) => admitted,
        () = context.shutdown.cancelled() => Err(CloseReason::ByShutdown),
        () = sleep_until(Instant::now() + context.limits.idle) => Err(CloseReason::Late("no handshake")),
    };
    let connection = match admitted {
        Ok((stream, session)) => Connection::new(stream, session, context),
        Err(ended) => return ended,
    };
    match connection.serve().await {
        Ok(ended) | Err(ended) => ended,
    }
}

/// An in-flight request. It keeps its memory reserved until it is done.
struct InFlightRequest {
    reply: BoxFuture<'static, Reply>,
    _memory: MemoryPermit,
}

impl Future for InFlightRequest {
    type Output = Reply;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Reply> {
        self.reply.as_mut().poll(cx)
    }
}

/// Whether memory for the next frame is reserved.
enum MemoryRequest {
    /// The memory is not requested yet.
    None,
    /// Waits until other requests release memory.
    Waiting(BoxFuture<'static, MemoryPermit>),
    Reserved(MemoryPermit),
}

struct Connection<'a, S> {
    reader: ReadHalf<Stream<'a>>,
    writer: WriteHalf<Stream<'a>>,
    session: Arc<Session>,
    shared: &'a ConnectionContext<S>,
    frames: FrameBuffer,
    memory: MemoryRequest,
    in_flight: FuturesOrdered<InFlightRequest>,
    pipelining: Pipelining,
    order: AppendOrder,
    responses: ResponseQueue,
    has_valid_request: bool,
    /// Set when no more requests may start. In-flight requests still get their responses.
    ending: Option<CloseReason>,
    timers: ConnectionTimers,
}

/// The times from which the deadlines of a connection are computed.
struct ConnectionTimers {
    frame_since: Option<Instant>,
    write_since: Option<Instant>,
    ending_since: Option<Instant>,
    active: Instant,
}

impl<'a, S: FrameHandler> Connection<'a, S> {
    fn new(stream: Stream<'a>, session: Session, shared: &'a ConnectionContext<S>) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        let now = Instant::now();
        Self {
            reader,
            writer,
            session: Arc::new(session),
            shared,
            frames: FrameBuffer::new(shared.limits.frame_bytes),
            memory: MemoryRequest::None,
            in_flight: FuturesOrdered::new(),
            pipelining: Pipelining::Exclusive,
            order: AppendOrder::default(),
            responses: ResponseQueue::default(),
            has_valid_request: false,
            ending: None,
            timers: ConnectionTimers {
                frame_since: None,
                write_since: None,
                ending_since: None,
                active: now,
            },
        }
    }

    async fn serve(mut self) -> Result<CloseReason, CloseReason> {
        let mut timer = Box::pin(sleep_until(Instant::now() + self.shared.limits.idle));
        loop {
            let reading = self.start_ready_requests().unwrap_or_else(|why| {
                self.end(why);
                ReadInterest::Paused
            });
            if self.in_flight.is_empty()
                && self.responses.is_empty()
                && let Some(ended) = self.ending.take()
            {
                return Ok(ended);
            }
            self.advance_timer(&mut timer);
            self.step(reading, &mut timer).await?;
        }
    }

    /// Waits for one event: a reply, a write, memory, a read, shutdown or a deadline.
    async fn step(
        &mut self,
        reading: ReadInterest,
        timer: &mut Pin<Box<Sleep>>,
    ) -> Result<(), CloseReason> {
        let replying = self.responses.unsent_bytes() < self.shared.limits.queued_response_bytes;
        tokio::select! {
            biased;
            Some(reply) = self.in_flight.next(), if replying && !self.in_flight.is_empty() => {
                self.handle_reply(reply);
                Ok(())
            }
            written = self.responses.write_to(&mut self.writer), if !self.responses.is_empty() => {
                written?;
                self.timers.wrote(&self.responses);
                Ok(())
            }
            () = self.memory.reserved(), if matches!(self.memory, MemoryRequest::Waiting(_)) => {
                self.timers.active = Instant::now();
                self.timers.frame_since = Some(self.timers.active);
                Ok(())
            }
            read = self.frames.fill(&mut self.reader), if reading == ReadInterest::Wanted => {
                self.handle_read(read?)
            }
            () = self.shared.shutdown.cancelled(), if self.ending.is_none() => {
                self.end(CloseReason::ByShutdown);
                Ok(())
            }
            () = timer.as_mut() => self.check_deadlines(timer),
        }
    }

    /// Starts the requests in complete frames, if they may run now. Returns whether to read more.
    fn start_ready_requests(&mut self) -> Result<ReadInterest, CloseReason> {
        while self.ending.is_none() {
            let Some(size) = self.frames.frame_size()? else {
                return Ok(ReadInterest::Wanted);
            };
            if !self.has_valid_request && size > defaults::FIRST_FRAME_BYTES {
                match self.frames.head() {
                    None => return Ok(ReadInterest::Wanted),
                    Some(head) if self.shared.service.is_request(*head) => {}
                    Some(_) => return Err(CloseReason::Rejected("not a Kafka request".to_owned())),
                }
            }
            if !self.reserve_memory(size) {
                return Ok(ReadInterest::Paused);
            }
            let Some(frame) = self.frames.peek(size) else {
                return Ok(ReadInterest::Wanted);
            };
            let pipelining = self.shared.service.pipelining(frame);
            if !self.may_start(pipelining) {
                self.shared.service.preview(frame);
                return Ok(ReadInterest::Paused);
            }
            self.start(size, pipelining)?;
        }
        Ok(ReadInterest::Paused)
    }

    fn may_start(&self, pipelining: Pipelining) -> bool {
        let alone = pipelining == Pipelining::Exclusive || self.pipelining == Pipelining::Exclusive;
        match self.in_flight.len() {
            0 => true,
            _ if alone => false,
            running => running < self.shared.limits.pipeline,
        }
    }

    fn start(&mut self, size: usize, pipelining: Pipelining) -> Result<(), CloseReason> {
        let MemoryRequest::Reserved(memory) =
            std::mem::replace(&mut self.memory, MemoryRequest::None)
        else {
            unreachable!("a frame starts after its memory is reserved");
        };
        let frame = self.frames.take(size);
        let reply = self
            .shared
            .service
            .start(&self.session, frame, &mut self.order)?;
        self.has_valid_request = true;
        self.pipelining = pipelining;
        self.in_flight.push_back(InFlightRequest {
            reply,
            _memory: memory,
        });
        let rest = !self.frames.is_empty();
        self.timers.frame_since = rest.then(Instant::now);
        Ok(())
    }

    /// Returns whether memory for the next frame is reserved. The first call for a frame requests
    /// the memory.
    fn reserve_memory(&mut self, size: usize) -> bool {
        let budget = &self.shared.budget;
        let limits = &self.shared.limits;
        let is_small = size <= limits.small_request_bytes && self.in_flight.is_empty();
        if is_small || matches!(self.memory, MemoryRequest::None) {
            let size = if is_small { 0 } else { size };
            self.memory = match budget.try_reserve(size) {
                Some(memory) => MemoryRequest::Reserved(memory),
                None => MemoryRequest::Waiting(Box::pin(budget.clone().reserve(size))),
            };
        }
        matches!(self.memory, MemoryRequest::Reserved(_))
    }

    fn handle_reply(&mut self, reply: Reply) {
        self.timers.active = Instant::now();
        match reply {
            Reply::Response(response) => {
                self.responses.push(response);
                self.timers.write_since.get_or_insert(self.timers.active);
            }
            Reply::Nothing => {}
            Reply::Close(why) => {
                self.in_flight.clear();
                self.end(CloseReason::Rejected(why));
            }
        }
    }

    fn handle_read(&mut self, bytes: usize) -> Result<(), CloseReason> {
        if bytes > 0 {
            self.timers.active = Instant::now();
            self.timers.frame_since.get_or_insert(self.timers.active);
            return Ok(());
        }
        // The client closed its side. Drop an exclusive request, such as a long poll. Finish
        // appends, which are pipelined, because the client may still read their responses.
        if self.pipelining == Pipelining::Exclusive && !self.in_flight.is_empty() {
            return Err(CloseReason::ByClient);
        }
        self.end(CloseReason::ByClient);
        Ok(())
    }

    fn end(&mut self, why: CloseReason) {
        self.ending = Some(why);
        self.memory = MemoryRequest::None;
        self.timers.ending_since = Some(Instant::now());
    }

    /// The memory that stays reserved until the client reads a response or finishes a frame.
    fn memory_held_by_client(&self) -> impl Iterator<Item = &MemoryPermit> {
        let frame = match (&self.memory, self.frames.frame_size()) {
            (MemoryRequest::Reserved(memory), Ok(Some(size))) => {
                self.frames.peek(size).is_none().then_some(memory)
            }
            _ => None,
        };
        self.responses.memory_permits().chain(frame)
    }

    /// The next deadline, and the reason for closing the connection if it is missed. While requests
    /// run, the connection is not idle, and its next frame may take any time unless memory is scarce.
    fn deadline(&self) -> Option<(Instant, &'static str)> {
        let timers = &self.timers;
        let limits = &self.shared.limits;
        let is_quiet = self.in_flight.is_empty();
        let has_memory = !matches!(self.memory, MemoryRequest::Waiting(_));
        let first = |since| (since + limits.first_frame_deadline, "no valid request");
        let frame = |since| (since + limits.frame_deadline, "a frame was incomplete");
        let write = |since| (since + limits.write_deadline, "responses were not read");
        let drain = |since| (since + limits.drain, "requests did not finish");
        let stall = (
            timers.active + limits.stall_deadline,
            "the client stalled while memory was scarce",
        );
        let is_scarce = self
            .memory_held_by_client()
            .any(MemoryPermit::is_budget_low);
        [
            is_scarce.then_some(stall),
            timers
                .frame_since
                .filter(|_| !self.has_valid_request)
                .map(first),
            timers
                .frame_since
                .filter(|_| is_quiet && has_memory)
                .map(frame),
            timers.write_since.map(write),
            timers.ending_since.map(drain),
            is_quiet.then_some((timers.active + limits.idle, "idle connection")),
        ]
        .into_iter()
        .flatten()
        .min_by_key(|(at, _)| *at)
    }

    /// When to check the deadlines. Memory can become scarce without an event on this connection.
    fn next_check(&self) -> Option<Instant> {
        let stall = self
            .memory_held_by_client()
            .next()
            .map(|_| Instant::now() + self.shared.limits.stall_deadline);
        let deadline = self.deadline().map(|(at, _)| at);
        deadline.into_iter().chain(stall).min()
    }

    fn advance_timer(&self, timer: &mut Pin<Box<Sleep>>) {
        if let Some(at) = self.next_check()
            && at < timer.deadline()
        {
            timer.as_mut().reset(at);
        }
    }

    fn check_deadlines(&self, timer: &mut Pin<Box<Sleep>>) -> Result<(), CloseReason> {
        let now = Instant::now();
        if let Some((_, what)) = self.deadline().filter(|(at, _)| *at <= now) {
            if self
                .memory_held_by_client()
                .any(MemoryPermit::is_budget_low)
            {
                report_limit(Limit::ConnectionBytes(self.shared.limits.budget_bytes));
            }
            return Err(CloseReason::Late(what));
        }
        let at = self.next_check().unwrap_or(now + self.shared.limits.idle);
        timer.as_mut().reset(at);
        Ok(())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadInterest {
    Wanted,
    Paused,
}

impl MemoryRequest {
    async fn reserved(&mut self) {
        if let Self::Waiting(memory) = self {
            *self = Self::Reserved(memory.await);
        }
    }
}

impl ConnectionTimers {
    fn wrote(&mut self, responses: &ResponseQueue) {
        self.active = Instant::now();
        self.write_since = (!responses.is_empty()).then_some(self.active);
    }
}

#[cfg(test)]
mod tests;
