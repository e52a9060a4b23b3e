//! The runtime of openraft: Tokio, with boxed messages in its channels.
//!
//! A Tokio channel allocates room for 32 messages at a time, and each Raft group has several channels. Without the boxes,
//! these take a fifth of the memory of an idle partition.

use std::io;
use std::time::Duration;

use chronik_platform::host;
use futures::TryFutureExt;
use openraft::async_runtime::{
    Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError,
};
use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};
use tokio::sync::mpsc;

#[derive(Debug)]
pub struct RaftRuntime(TokioRuntime);

impl AsyncRuntime for RaftRuntime {
    type Mpsc = BoxingChannel;

    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, F: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, F>;
    type ThreadLocalRng = host::Rng;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<F>(future: F) -> Self::JoinHandle<F::Output>
    where
        F: Future + OptionalSend + 'static,
        F::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(future)
    }

    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = io::Result<T>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        host::thread::spawn_blocking(work).map_err(io::Error::other)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        host::rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

pub struct BoxingChannel;

impl Mpsc for BoxingChannel {
    type Sender<T: OptionalSend> = mpsc::Sender<Box<T>>;
    type WeakSender<T: OptionalSend> = mpsc::WeakSender<Box<T>>;
    type Receiver<T: OptionalSend> = UnboxingReceiver<T>;

    fn channel<T: OptionalSend>(capacity: usize) -> (Self::Sender<T>, Self::Receiver<T>) {
        let (sender, receiver) = mpsc::channel(capacity);
        (sender, UnboxingReceiver(receiver))
    }
}

impl<T: OptionalSend> MpscSender<BoxingChannel, T> for mpsc::Sender<Box<T>> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + OptionalSend {
        mpsc::Sender::send(self, Box::new(message)).map_err(|unsent| SendError(*unsent.0))
    }

    fn downgrade(&self) -> mpsc::WeakSender<Box<T>> {
        mpsc::Sender::downgrade(self)
    }
}

impl<T: OptionalSend> MpscWeakSender<BoxingChannel, T> for mpsc::WeakSender<Box<T>> {
    fn upgrade(&self) -> Option<mpsc::Sender<Box<T>>> {
        mpsc::WeakSender::upgrade(self)
    }
}

pub struct UnboxingReceiver<T>(mpsc::Receiver<Box<T>>);

impl<T: OptionalSend> MpscReceiver<T> for UnboxingReceiver<T> {
    async fn recv(&mut self) -> Option<T> {
        self.0.recv().await.map(|message| *message)
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        match self.0.try_recv() {
            Ok(message) => Ok(*message),
            Err(mpsc::error::TryRecvError::Empty) => Err(TryRecvError::Empty),
            Err(mpsc::error::TryRecvError::Disconnected) => Err(TryRecvError::Disconnected),
        }
    }
}
