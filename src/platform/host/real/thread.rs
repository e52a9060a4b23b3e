//! Threads, and the calls that block them.

use std::io;
use std::sync::mpsc::{Receiver, RecvError, RecvTimeoutError};
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
pub use tokio::task::spawn_blocking;

pub use crate::lower_priority;

const NOT_POISONED: &str = "a panic has ended the process";

#[derive(Debug)]
pub struct JoinHandle<T>(std::thread::JoinHandle<T>);

impl<T> JoinHandle<T> {
    /// Blocks until the thread has ended. Fails if it has panicked.
    pub fn join(self) -> std::thread::Result<T> {
        self.0.join()
    }

    /// Whether the caller runs on this thread, and so must not join it.
    pub fn is_current(&self) -> bool {
        self.0.thread().id() == std::thread::current().id()
    }
}

/// Runs `work` on a new thread. Fails if the system has no more threads.
pub fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(work).map(JoinHandle)
}

/// Starts a Tokio runtime on a new thread, which ends with `lifetime`. Fails if either cannot be created.
pub fn spawn_runtime(
    name: &str,
    lifetime: impl Future<Output = ()> + Send + 'static,
) -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    spawn(name, move || runtime.block_on(lifetime))?;
    Ok(handle)
}

/// Blocks for `duration`. It may return earlier.
pub fn sleep(duration: Duration) {
    std::thread::park_timeout(duration);
}

/// Locks a mutex that its holder keeps during another call of this module, or during a sync.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect(NOT_POISONED)
}

/// Blocks while `is_waiting` is true for the value in `mutex`. A thread that changes the value must notify `changed`.
pub fn wait_while<'a, T>(
    changed: &Condvar,
    mutex: &'a Mutex<T>,
    is_waiting: impl FnMut(&mut T) -> bool,
) -> MutexGuard<'a, T> {
    let guard = changed.wait_while(lock(mutex), is_waiting);
    guard.expect(NOT_POISONED)
}

/// Blocks until a message arrives. Fails if the channel is empty and has no sender.
pub fn recv<T>(channel: &Receiver<T>) -> Result<T, RecvError> {
    channel.recv()
}

/// Like [`recv`], but also fails after `timeout`.
pub fn recv_timeout<T>(channel: &Receiver<T>, timeout: Duration) -> Result<T, RecvTimeoutError> {
    channel.recv_timeout(timeout)
}
