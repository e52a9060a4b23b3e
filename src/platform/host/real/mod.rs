//! The host of a real process.

pub mod net;
pub mod thread;

pub use std::hash::RandomState as HashState;
use std::io::{self, Write};
use std::time::SystemTime;

pub use rand::rng;
pub use rand::rngs::ThreadRng as Rng;

/// A static value that each process has once. The simulation runs several processes in one.
pub type ProcessLocal<T> = std::sync::LazyLock<T>;

/// The time of day. It can jump in both directions.
pub fn wall_clock() -> SystemTime {
    SystemTime::now()
}

/// Writes and flushes `text`. Blocks while the pipe is full, and fails if it has no reader.
pub fn write_to_stdout(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}
