//! Reads the lines that a node adds to its log file.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use chronik_model::NodeId;
use chronik_supervisor::older_log;

use super::line::Line;

/// Maximum number of bytes read from one file at a time.
pub(super) const MAX_READ: u64 = 64 << 20;

/// A node's log and the read position in it.
#[derive(Debug)]
pub(crate) struct LogFile {
    node: NodeId,
    path: PathBuf,
    read: u64,
    stamp: String,
    first_line: FirstLine,
}

/// Whether reading began in the middle of the file. The next line may then lack its beginning, so
/// it is skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FirstLine {
    Complete,
    Partial,
}

impl LogFile {
    /// Creates a reader for the log file of `node`. Reading starts at the beginning of the file.
    pub(crate) fn new(node: NodeId, path: PathBuf) -> Self {
        Self {
            node,
            path,
            read: 0,
            stamp: String::new(),
            first_line: FirstLine::Complete,
        }
    }

    /// Creates a reader for the end of a node's log file. It skips all but the last `max_bytes` of the existing
    /// content.
    pub(crate) fn tail(node: NodeId, path: PathBuf, max_bytes: u64) -> Self {
        let length = std::fs::metadata(&path).map_or(0, |file| file.len());
        let mut log = Self::new(node, path);
        if length > max_bytes {
            log.read = length - max_bytes;
            // The first line may be incomplete.
            log.first_line = FirstLine::Partial;
        }
        log
    }

    /// Returns the complete lines that were added to the log file since the last call. Returns no lines if the file is
    /// missing or unreadable.
    pub(crate) fn read_new_lines(&mut self) -> Vec<Line> {
        let is_rotated = std::fs::metadata(&self.path).is_ok_and(|file| file.len() < self.read);
        let mut lines = Vec::new();
        if is_rotated {
            lines = self.read_from(&older_log(&self.path));
            self.read = 0;
            self.first_line = FirstLine::Complete;
        }
        lines.extend(self.read_from(&self.path.clone()));
        lines
    }

    fn read_from(&mut self, path: &Path) -> Vec<Line> {
        let bytes = self.added(path).unwrap_or_default();
        let Some(end) = bytes.iter().rposition(|byte| *byte == b'\n') else {
            return Vec::new();
        };
        self.read += end as u64 + 1;
        let text = String::from_utf8_lossy(&bytes[..end]);
        let mut lines = Vec::new();
        let skipped = usize::from(
            std::mem::replace(&mut self.first_line, FirstLine::Complete) == FirstLine::Partial,
        );
        for text in text.lines().skip(skipped) {
            let line = Line::new(self.node, text, &self.stamp);
            line.time().clone_into(&mut self.stamp);
            lines.push(line);
        }
        lines
    }

    fn added(&self, path: &Path) -> std::io::Result<Vec<u8>> {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(self.read))?;
        let mut bytes = Vec::new();
        file.take(MAX_READ).read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn the_log_reader_returns_each_complete_line_once() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("node.log");
        let mut file = File::create(&path).unwrap();
        let mut log = LogFile::new(NodeId(1), path);
        let texts = |lines: Vec<Line>| lines.into_iter().map(|line| line.text).collect::<Vec<_>>();
        file.write_all(b"one\ntw").unwrap();
        assert_eq!(texts(log.read_new_lines()), ["one"]);
        assert_eq!(log.read_new_lines(), []);
        file.write_all(b"o\n").unwrap();
        assert_eq!(texts(log.read_new_lines()), ["two"]);
    }

    #[test]
    fn tailing_a_log_starts_at_a_line_boundary() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("node.log");
        std::fs::write(&path, "first\nsecond\nthird\n").unwrap();
        let texts = |bytes| {
            let lines = LogFile::tail(NodeId(1), path.clone(), bytes).read_new_lines();
            lines.into_iter().map(|line| line.text).collect::<Vec<_>>()
        };
        assert_eq!(texts(8), ["third"]);
        assert_eq!(texts(1_000), ["first", "second", "third"]);
        let missing = LogFile::tail(NodeId(1), place.path().join("none"), 8).read_new_lines();
        assert_eq!(missing, []);
    }
}
