//! The fault of a slow disk: a file `sync-delay` in the data directory holds the microseconds that each sync waits.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_platform::host::thread;
use tokio::time::Instant;

const FILE: &str = "sync-delay";
/// Syncs read the file again after this time, so under load the fault begins and ends almost at once.
const READ_EVERY_MS: u64 = 50;

pub(crate) struct SyncDelay {
    path: PathBuf,
    opened: Instant,
    /// Counted from `opened`.
    next_read_ms: AtomicU64,
    micros: AtomicU64,
}

impl SyncDelay {
    pub(crate) fn of(root: &Path) -> Self {
        Self {
            path: root.join(FILE),
            opened: Instant::now(),
            next_read_ms: AtomicU64::new(0),
            micros: AtomicU64::new(0),
        }
    }

    /// The delay that was last read; `None` without the fault.
    pub(crate) fn micros(&self) -> Option<u64> {
        Some(self.micros.load(Ordering::Relaxed)).filter(|micros| *micros > 0)
    }

    /// Reads the file, unless that was just done. Blocks.
    pub(crate) fn refresh(&self) {
        let now_ms = self.opened.elapsed().as_millis() as u64;
        if now_ms >= self.next_read_ms.load(Ordering::Relaxed) {
            self.next_read_ms
                .store(now_ms + READ_EVERY_MS, Ordering::Relaxed);
            let text = std::fs::read_to_string(&self.path).unwrap_or_default();
            self.micros
                .store(text.parse().unwrap_or(0), Ordering::Relaxed);
        }
    }

    /// Blocks until the delay has passed, or the fault has ended.
    pub(crate) fn wait(&self) {
        let began = Instant::now();
        loop {
            self.refresh();
            let delay = self.micros().map(Duration::from_micros);
            let Some(left) = delay.and_then(|delay| delay.checked_sub(began.elapsed())) else {
                return;
            };
            thread::sleep(left.min(Duration::from_millis(READ_EVERY_MS)));
        }
    }
}
