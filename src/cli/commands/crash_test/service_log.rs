//! The file that has the output of all instances of the service.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chronik_application::LogLine;
use chronik_model::log_line_without_secrets;

use crate::cli::commands::verdict::{PAGE, set_aside};

const NAME: &str = "service.log";
/// A report has this much of the end of the service's output. The test may wait a minute for a missing record, and the
/// lines about that record should still be there.
const MAX_OUTPUT_BYTES: u64 = 2 << 20;
/// The service writes to the file itself, so that the test never blocks it. Each line gets the time of the first poll that
/// has found it.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Only the polls for the last [`MAX_OUTPUT_BYTES`] are kept.
type Lengths = Mutex<VecDeque<PolledLength>>;

/// A length of the file, with the time at which a poll has first found it.
struct PolledLength {
    bytes: u64,
    at: SystemTime,
}

pub(super) struct ServiceLog {
    pub path: PathBuf,
    pub file: File,
    lengths: Arc<Lengths>,
    _stop_watching_on_drop: mpsc::Sender<()>,
}

impl ServiceLog {
    /// Keeps the previous log, which belongs to a report that may stay. Fails if `directory` cannot be written.
    pub(super) fn create(directory: &Path) -> io::Result<Self> {
        let path = directory.join(NAME);
        fs::create_dir_all(directory)?;
        let modified = |name| {
            directory
                .join(name)
                .metadata()
                .and_then(|file| file.modified())
                .ok()
        };
        if modified(PAGE).is_some()
            && modified(NAME) > modified(PAGE)
            && path.with_added_extension("old").exists()
        {
            // It is from a failed start, and the log of the report is set aside already.
            fs::remove_file(&path)?;
        }
        set_aside(&path)?;
        let file = File::options()
            .create(true)
            .read(true)
            .append(true)
            .open(&path)?;
        let lengths = Arc::default();
        let watched = file.try_clone()?;
        let shared = Arc::clone(&lengths);
        let (stop, stopped) = mpsc::channel();
        std::thread::Builder::new().spawn(move || watch_length(&watched, &shared, &stopped))?;
        Ok(Self {
            path,
            file,
            lengths,
            _stop_watching_on_drop: stop,
        })
    }

    /// The last lines, without colors and passwords.
    pub(super) fn tail(&self) -> io::Result<Vec<String>> {
        Ok(self
            .timed_tail(0)?
            .into_iter()
            .map(|line| line.text)
            .collect())
    }

    /// The last lines, with times that count from `started_ms` after the Unix epoch.
    pub(super) fn timed_tail(&self, started_ms: i64) -> io::Result<Vec<LogLine>> {
        let length = self.file.metadata()?.len();
        let mut end = length.saturating_sub(MAX_OUTPUT_BYTES);
        let mut bytes = vec![0; (length - end) as usize];
        self.file.read_exact_at(&mut bytes, end)?;
        let started = UNIX_EPOCH + Duration::from_millis(started_ms.unsigned_abs());
        let lengths = self.lengths.lock().unwrap_or_else(PoisonError::into_inner);
        let lines = bytes.split_inclusive(|byte| *byte == b'\n').map(|line| {
            end += line.len() as u64;
            let poll = lengths.get(lengths.partition_point(|polled| polled.bytes < end));
            let seen = poll.map_or_else(SystemTime::now, |polled| polled.at);
            let text = String::from_utf8_lossy(line);
            LogLine {
                at: seen.duration_since(started).unwrap_or_default(),
                text: log_line_without_secrets(&console::strip_ansi_codes(text.trim_end())),
            }
        });
        // A line that is cut off may begin within a password.
        Ok(lines.skip(usize::from(length > MAX_OUTPUT_BYTES)).collect())
    }
}

fn watch_length(file: &File, lengths: &Lengths, stopped: &mpsc::Receiver<()>) {
    while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout)
        && let Ok(metadata) = file.metadata()
    {
        let length = metadata.len();
        let mut lengths = lengths.lock().unwrap_or_else(PoisonError::into_inner);
        if lengths.back().is_none_or(|last| last.bytes < length) {
            lengths.push_back(PolledLength {
                bytes: length,
                at: SystemTime::now(),
            });
            let outdated = lengths.partition_point(|old| old.bytes + MAX_OUTPUT_BYTES < length);
            lengths.drain(..outdated);
        }
    }
}
