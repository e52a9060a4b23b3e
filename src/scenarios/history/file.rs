//! Writes and reads the file of a history. The file of a killed scenario can still be read, because
//! only complete lines are written. Errors contain the number of the invalid line.

use std::io::{self, BufRead, BufReader, Read, Write};

use serde::{Deserialize, Serialize};

use super::{Event, EventError, Header, History, VERSION};

/// Lines are buffered and written to the file when they have this total size in bytes.
const BUFFER: usize = 256 << 10;

/// The closing line, which shows that the file is complete.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct LineChecksum {
    /// Number of lines before the closing line.
    lines: u64,
    /// Checksum of all bytes before the closing line.
    crc32c: u32,
}

impl LineChecksum {
    /// Adds a line, including its line end, to the count and to the checksum.
    fn count(&mut self, line: &[u8]) {
        self.lines += 1;
        self.crc32c = crc32c::crc32c_append(self.crc32c, line);
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderLine {
    header: Header,
}

#[derive(Serialize, Deserialize)]
struct ClosedLine {
    closed: LineChecksum,
}

/// Keeps a history in memory and writes it to a file.
#[derive(Debug)]
pub struct Recording<W: Write> {
    history: History,
    out: W,
    pending: Vec<u8>,
    written: LineChecksum,
}

#[derive(Debug, thiserror::Error)]
pub enum RecordingError {
    /// The event contradicts itself or the events before it.
    #[error(transparent)]
    Event(#[from] EventError),
    #[error("cannot write the history: {0}")]
    Write(#[from] io::Error),
}

impl<W: Write> Recording<W> {
    /// Starts a history. Use [`io::sink`] as `out` if no file is wanted. Fails if the header cannot be
    /// written.
    pub fn new(out: W, header: Header) -> io::Result<Self> {
        let mut recording = Self {
            history: History::new(header.clone()),
            out,
            pending: Vec::with_capacity(BUFFER),
            written: LineChecksum::default(),
        };
        recording.write(&HeaderLine { header })?;
        recording.flush()?;
        Ok(recording)
    }

    /// Appends an event to the test run's history and writes it to the output. Fails if the event contradicts what is
    /// already recorded, or cannot be written.
    pub fn record(&mut self, event: Event) -> Result<(), RecordingError> {
        super::check::check(&self.history, &event)?;
        self.write(&event)?;
        if self.pending.len() >= BUFFER {
            self.flush()?;
        }
        self.history.add(event);
        Ok(())
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    /// Completes the history file with a checksum line, flushes it, and returns the recorded history. Fails on an I/O
    /// error.
    pub fn finish(mut self) -> Result<History, RecordingError> {
        let closed = self.written;
        self.write(&ClosedLine { closed })?;
        self.flush()?;
        Ok(self.history)
    }

    fn write<T: Serialize>(&mut self, line: &T) -> io::Result<()> {
        let start = self.pending.len();
        serde_json::to_writer(&mut self.pending, line)?;
        self.pending.push(b'\n');
        self.written.count(&self.pending[start..]);
        Ok(())
    }

    /// Writes the buffered lines.
    fn flush(&mut self) -> io::Result<()> {
        self.out.write_all(&self.pending)?;
        self.pending.clear();
        self.out.flush()
    }
}

/// Maximum length of a line in bytes. This is enough for the log of a replica with a million ranges
/// of consecutive values.
const MAX_LINE: u64 = 256 << 20;
/// Maximum size of a file in bytes, because the whole history has to fit in memory.
const MAX_FILE: u64 = 16 << 30;

/// An error in a history file. Lines are numbered from 1.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    #[error("cannot read the file: {0}")]
    Read(#[from] io::Error),
    #[error("the file is empty")]
    Empty,
    #[error("line 1 is not the header of a history of this version: {0}")]
    Header(serde_json::Error),
    #[error("format version {found} is not supported; this chronik-dev reads version {VERSION}")]
    Version {
        /// The version in the file.
        found: u64,
    },
    /// The last line has no line end.
    #[error("line {line} is incomplete: the file was truncated")]
    Cut { line: u64 },
    #[error("line {line} is longer than {MAX_LINE} bytes")]
    TooLong { line: u64 },
    #[error("the file is larger than {MAX_FILE} bytes; reading stopped at line {line}")]
    TooLarge {
        /// The line at which reading stopped.
        line: u64,
    },
    #[error("line {line} is not an event: {source}")]
    Line {
        line: u64,
        source: serde_json::Error,
    },
    /// The event contradicts itself or the lines before it.
    #[error("line {line}: {source}")]
    Event { line: u64, source: EventError },
    #[error("line {line} follows the closing line")]
    AfterTheEnd { line: u64 },
    #[error("closing line {line} counts {counted} lines before it: lines were removed or added")]
    Lines {
        /// The number of the closing line.
        line: u64,
        /// The number of lines according to the closing line.
        counted: u64,
    },
    #[error(
        "checksum mismatch: closing line {line} has {found:08x}, computed {actual:08x}; \
         the file was damaged or edited"
    )]
    Checksum {
        /// The number of the closing line.
        line: u64,
        /// The checksum in the closing line.
        found: u32,
        /// The checksum of all lines before the closing line.
        actual: u32,
    },
}

/// The beginning of the closing line, the only line after the header that is not an event.
const CLOSED: &[u8] = b"{\"closed\":";

/// Reads a scenario's history from `file`. Fails on an I/O error, an empty file, an invalid line or a wrong checksum.
///
/// A complete file ends with a checksum line. A file without that line, as after a crash, is still accepted, but
/// [`History::end`] is then `None`.
pub fn read_history(file: impl Read) -> Result<History, HistoryError> {
    let mut lines = Lines::new(file);
    let Some(first) = lines.next()? else {
        return Err(HistoryError::Empty);
    };
    let mut history = History::new(header(first)?);
    let mut before = lines.closed;
    while let Some(line) = lines.next()? {
        if line.starts_with(CLOSED) {
            check_closing(line, before)?;
            return match lines.next()? {
                None => Ok(history),
                Some(_) => Err(HistoryError::AfterTheEnd {
                    line: lines.closed.lines,
                }),
            };
        }
        let event = serde_json::from_slice::<Event>(line);
        let line = lines.closed.lines;
        let event = event.map_err(|source| HistoryError::Line { line, source })?;
        let pushed = history.push(event);
        pushed.map_err(|source| HistoryError::Event { line, source })?;
        before = lines.closed;
    }
    history.end = None;
    Ok(history)
}

fn header(line: &[u8]) -> Result<Header, HistoryError> {
    let any: serde_json::Value = serde_json::from_slice(line).map_err(HistoryError::Header)?;
    if let Some(found) = any["header"]["version"].as_u64()
        && found != u64::from(VERSION)
    {
        return Err(HistoryError::Version { found });
    }
    let line = serde_json::from_slice::<HeaderLine>(line).map_err(HistoryError::Header)?;
    Ok(line.header)
}

fn check_closing(text: &[u8], before: LineChecksum) -> Result<(), HistoryError> {
    let line = before.lines + 1;
    let parsed = serde_json::from_slice::<ClosedLine>(text);
    let ClosedLine { closed } = parsed.map_err(|source| HistoryError::Line { line, source })?;
    let counted = closed.lines;
    let found = closed.crc32c;
    let actual = before.crc32c;
    if counted != before.lines {
        return Err(HistoryError::Lines { line, counted });
    }
    if found != actual {
        return Err(HistoryError::Checksum {
            line,
            found,
            actual,
        });
    }
    Ok(())
}

/// Reads the lines of a file, and counts and checksums them in the same way as [`Recording`].
struct Lines<R> {
    file: BufReader<R>,
    line: Vec<u8>,
    closed: LineChecksum,
    bytes: u64,
}

impl<R: Read> Lines<R> {
    fn new(file: R) -> Self {
        Self {
            file: BufReader::with_capacity(256 << 10, file),
            line: Vec::new(),
            closed: LineChecksum::default(),
            bytes: 0,
        }
    }

    /// The next line including its line end, or `None` at the end of the file.
    fn next(&mut self) -> Result<Option<&[u8]>, HistoryError> {
        self.line.clear();
        let limited = &mut (&mut self.file).take(MAX_LINE);
        let read = limited.read_until(b'\n', &mut self.line)? as u64;
        if read == 0 {
            return Ok(None);
        }
        let line = self.closed.lines + 1;
        self.bytes += read;
        if self.bytes > MAX_FILE {
            return Err(HistoryError::TooLarge { line });
        }
        if self.line.last() != Some(&b'\n') {
            return Err(if read == MAX_LINE {
                HistoryError::TooLong { line }
            } else {
                HistoryError::Cut { line }
            });
        }
        self.closed.count(&self.line);
        Ok(Some(&self.line))
    }
}
