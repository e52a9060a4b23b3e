//! The connections to one peer: the outgoing streams and the newest incoming streams.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use chronik_model::Peer;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::hello::{HelloError, PeerHello};
use super::rpc::RpcStream;
use super::tuning::MAX_UNANSWERED_APPENDS;
use super::{Channel, LinkError};

pub(super) struct PeerLink {
    pub peer: Peer,
    /// Ends the pause before the next attempt to open the control stream.
    pub redial: Notify,
    /// Notified when a call needs the bulk stream, which is then opened.
    pub bulk_wanted: Notify,
    /// Each append request of a partition holds one of these slots until this peer has answered it.
    pub replication_slots: Arc<Semaphore>,
    pub heartbeat_slots: Arc<Semaphore>,
    control: Mutex<Option<Arc<RpcStream>>>,
    bulk: watch::Sender<Bulk>,
    attempts: AtomicU64,
    /// The newest stream that the peer opened, for each [`Channel`].
    accepted: [Mutex<Option<AcceptedStream>>; 2],
}

#[derive(Clone, Default)]
struct Bulk {
    stream: Option<Arc<RpcStream>>,
    /// Number of failed attempts to open the stream. A call that waits for the stream gives up when
    /// this number grows.
    failures: u64,
}

struct AcceptedStream {
    hello: PeerHello,
    close: CancellationToken,
}

impl PeerLink {
    pub(super) fn new(peer: Peer) -> Self {
        Self {
            peer,
            redial: Notify::new(),
            bulk_wanted: Notify::new(),
            replication_slots: Arc::new(Semaphore::new(MAX_UNANSWERED_APPENDS)),
            heartbeat_slots: Arc::new(Semaphore::new(MAX_UNANSWERED_APPENDS)),
            control: Mutex::default(),
            bulk: watch::Sender::new(Bulk::default()),
            attempts: AtomicU64::new(0),
            accepted: Default::default(),
        }
    }

    /// Allocates the number of the next connection attempt, starting at 1.
    pub(super) fn next_attempt(&self) -> u64 {
        self.attempts.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// The stream for ordinary requests to this peer, such as Raft votes. `None` while it is not connected.
    pub(super) fn control_stream(&self) -> Option<Arc<RpcStream>> {
        lock(&self.control).clone()
    }

    /// Returns the RPC stream to the peer. `channel` selects the stream for control messages or the one for bulk data,
    /// which is opened on first use. Fails if the peer is not connected, or the bulk stream cannot be opened.
    pub(super) async fn stream(&self, channel: Channel) -> Result<Arc<RpcStream>, LinkError> {
        let down = LinkError::Down(self.peer.id);
        let control = self.control_stream().ok_or(down.clone())?;
        match channel {
            Channel::Control => Ok(control),
            Channel::Bulk => self.bulk().await.ok_or(down),
        }
    }

    async fn bulk(&self) -> Option<Arc<RpcStream>> {
        let mut bulk = self.bulk.subscribe();
        let now = bulk.borrow_and_update().clone();
        if now.stream.is_some() {
            return now.stream;
        }
        self.bulk_wanted.notify_one();
        let settled = bulk
            .wait_for(|bulk| bulk.stream.is_some() || bulk.failures > now.failures)
            .await;
        settled.ok()?.stream.clone()
    }

    /// Sets the stream that carries requests to this peer on `channel`: `Control` for small, urgent messages, or `Bulk`
    /// for large ones. `None` marks the channel as disconnected.
    pub(super) fn set_stream(&self, channel: Channel, stream: Option<Arc<RpcStream>>) {
        match channel {
            Channel::Control => *lock(&self.control) = stream,
            Channel::Bulk => self.bulk.send_modify(|bulk| bulk.stream = stream),
        }
    }

    /// Records a failed attempt to open the stream for bulk data to this peer. Wakes the RPCs that are waiting for that
    /// stream.
    pub(super) fn record_bulk_failure(&self) {
        self.bulk.send_modify(|bulk| bulk.failures += 1);
    }

    /// Registers a new incoming stream from the peer, and closes the stream that it replaces. `hello` is the new
    /// stream's handshake, and `close_token` is the token that closes it.
    ///
    /// Fails if the same peer process has already opened a newer stream.
    pub(super) fn replace_incoming_stream(
        &self,
        hello: PeerHello,
        close_token: CancellationToken,
    ) -> Result<(), HelloError> {
        let mut accepted = self.accepted(hello.channel);
        if let Some(old) = &*accepted {
            if old.hello.boot == hello.boot && old.hello.attempt > hello.attempt {
                return Err(HelloError::Outdated {
                    there: hello.node,
                    attempt: hello.attempt,
                });
            }
            old.close.cancel();
        }
        *accepted = Some(AcceptedStream {
            hello,
            close: close_token,
        });
        Ok(())
    }

    /// Forgets the incoming stream that the peer opened with the handshake `hello`. Does nothing if a newer stream has
    /// replaced it.
    pub(super) fn remove_incoming_stream(&self, hello: PeerHello) {
        self.accepted(hello.channel)
            .take_if(|accepted| accepted.hello == hello);
    }

    fn accepted(&self, channel: Channel) -> MutexGuard<'_, Option<AcceptedStream>> {
        lock(&self.accepted[channel as usize])
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of this lock panics")
}
