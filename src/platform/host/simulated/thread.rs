//! Simulated threads. Each is a coroutine with a stack of its own, which runs once in each tick until it blocks.
//!
//! A call that blocks tests its condition in each tick, so it needs no notification. It panics on an async thread, where
//! a real call would stall all tasks.

use std::any::Any;
use std::cell::Cell;
use std::io;
use std::sync::mpsc::{Receiver, RecvError, RecvTimeoutError, TryRecvError, sync_channel};
use std::sync::{Condvar, Mutex, MutexGuard};
use std::task::Poll;
use std::time::Duration;

use generator::{Generator, Gn};
use rand::RngExt;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::process::TICK;
use super::world::World;

/// 1 MiB. The memory of a stack is allocated only as far as it is used.
const STACK_WORDS: usize = 1 << 17;
/// The chance that the scheduler of a busy machine delays a thread by one more tick.
const DELAY_CHANCE: f64 = 0.2;

thread_local! {
    static RUNNING: Cell<Option<ThreadId>> = const { Cell::new(None) };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ThreadId(u64);

pub(super) struct Thread {
    id: ThreadId,
    coroutine: Generator<'static, (), ()>,
}

impl Thread {
    /// Returns `Ready` if the thread has ended.
    pub(super) fn run_until_blocked(&mut self) -> Poll<()> {
        if World::with(|world| world.rng.random_bool(DELAY_CHANCE)) {
            return Poll::Pending;
        }
        RUNNING.set(Some(self.id));
        self.coroutine.resume();
        RUNNING.set(None);
        if self.coroutine.is_done() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

#[derive(Debug)]
pub struct JoinHandle<T> {
    thread: ThreadId,
    result: Mutex<Receiver<T>>,
}

impl<T> JoinHandle<T> {
    /// Blocks until the thread has ended. Fails if it has panicked.
    pub fn join(self) -> std::thread::Result<T> {
        recv(&lock(&self.result)).map_err(|error| Box::new(error) as Box<dyn Any + Send>)
    }

    pub fn is_current(&self) -> bool {
        RUNNING.get() == Some(self.thread)
    }
}

/// Never fails.
pub fn spawn<T: Send + 'static>(
    _name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let (sender, result) = sync_channel(1);
    let thread = start(move || drop(sender.send(work())));
    Ok(JoinHandle {
        thread,
        result: Mutex::new(result),
    })
}

pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    let (sender, result) = tokio::sync::oneshot::channel();
    start(move || drop(sender.send(work())));
    Handle::current().spawn(async { result.await.expect("a panic ends the simulation") })
}

/// A simulated process has only one runtime, so this returns the current one. Never fails.
pub fn spawn_runtime(
    _name: &str,
    _lifetime: impl Future<Output = ()> + Send + 'static,
) -> io::Result<Handle> {
    Ok(Handle::current())
}

fn start(work: impl FnOnce() + Send + 'static) -> ThreadId {
    let coroutine = Gn::new_opt(STACK_WORDS, work);
    World::with(|world| {
        let id = ThreadId(world.rng.random());
        world.process().threads.push(Thread { id, coroutine });
        id
    })
}

/// Does nothing, because simulated threads do not compete for cores.
pub fn lower_priority() {}

pub fn sleep(duration: Duration) {
    let end = Instant::now() + duration.max(TICK);
    block_until(|| (Instant::now() >= end).then_some(()));
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    block_until(|| mutex.try_lock().ok())
}

pub fn wait_while<'a, T>(
    _changed: &Condvar,
    mutex: &'a Mutex<T>,
    mut is_waiting: impl FnMut(&mut T) -> bool,
) -> MutexGuard<'a, T> {
    block_until(|| {
        let mut guard = lock(mutex);
        (!is_waiting(&mut guard)).then_some(guard)
    })
}

/// Fails if the channel is empty and has no sender.
pub fn recv<T>(channel: &Receiver<T>) -> Result<T, RecvError> {
    block_until(|| match channel.try_recv() {
        Ok(message) => Some(Ok(message)),
        Err(TryRecvError::Disconnected) => Some(Err(RecvError)),
        Err(TryRecvError::Empty) => None,
    })
}

/// Like [`recv`], but also fails after `timeout`.
pub fn recv_timeout<T>(channel: &Receiver<T>, timeout: Duration) -> Result<T, RecvTimeoutError> {
    let end = Instant::now() + timeout;
    block_until(|| match channel.try_recv() {
        Ok(message) => Some(Ok(message)),
        Err(TryRecvError::Disconnected) => Some(Err(RecvTimeoutError::Disconnected)),
        Err(TryRecvError::Empty) => {
            (Instant::now() >= end).then_some(Err(RecvTimeoutError::Timeout))
        }
    })
}

fn block_until<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(RUNNING.get().is_some(), "an async thread must not block");
        #[expect(
            deprecated,
            reason = "the alternative is a handle, which each caller would have to pass down"
        )]
        generator::yield_with(());
    }
}
