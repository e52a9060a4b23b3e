//! Measures the duration of a small synced write on this machine.
//!
//! A broker that syncs records before it acks them is at best as fast as its disk. So reports show
//! the duration of a synced write next to the latencies, to distinguish a slow disk from a slow
//! broker.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

const BLOCK: [u8; 4096] = [0x5a; 4096];
const SAMPLES: usize = 200;
const BUDGET: Duration = Duration::from_millis(300);

/// Median time of a 4 KiB overwrite with fdatasync, in a temporary file in `dir`. Blocks. Fails if `dir`
/// cannot be written.
pub fn sync_p50(dir: &Path) -> io::Result<Duration> {
    let times = sync_times(dir)?;
    Ok(median(times).expect("one sample is always taken"))
}

/// Measures disk sync latency in `dir`: repeatedly overwrites 4 KiB and calls fdatasync, and returns the duration of
/// each repetition. Blocks for up to 0.3 s. Fails if `dir` cannot be written.
pub fn sync_times(dir: &Path) -> io::Result<Vec<Duration>> {
    let file = unnamed_file(dir)?;
    file.write_all_at(&BLOCK, 0)?;
    file.sync_all()?;
    let started = Instant::now();
    let mut samples = Vec::with_capacity(SAMPLES);
    while samples.len() < SAMPLES && (samples.is_empty() || started.elapsed() < BUDGET) {
        samples.push(measure_sync_latency(&file)?);
    }
    Ok(samples)
}

/// Measures disk sync latency: overwrites the first 4 KiB of `file`, calls fdatasync, and returns how long both took.
/// Blocks the thread. Fails if the write or the sync fails.
pub fn measure_sync_latency(file: &File) -> io::Result<Duration> {
    let begun = Instant::now();
    file.write_all_at(&BLOCK, 0)?;
    file.sync_data()?;
    Ok(begun.elapsed())
}

/// The median; `None` without samples.
pub fn median(mut times: Vec<Duration>) -> Option<Duration> {
    times.sort_unstable();
    times.get(times.len() / 2).copied()
}

/// Creates a file and unlinks it at once, so that no file is left behind. Fails if `dir` cannot be written.
pub fn unnamed_file(dir: &Path) -> io::Result<File> {
    let name = format!(".chronik-sync-{}", uuid::Uuid::new_v4().simple());
    let path = dir.join(name);
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .open(&path)?;
    std::fs::remove_file(&path)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measuring_disk_sync_time_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        assert!(sync_p50(dir.path()).unwrap() > Duration::ZERO);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        assert!(sync_p50(&dir.path().join("missing")).is_err());
    }
}
