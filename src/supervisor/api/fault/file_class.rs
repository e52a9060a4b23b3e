//! The kinds of files in a node's data directory that a fault can damage.

use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileClass {
    /// The records of a partition.
    Segment,
    /// The index file of a segment, with a row for each entry of the Raft log.
    Rows,
    /// A snapshot of a Raft group's state machine.
    State,
    /// Describes all segments, and the position in the write-ahead log where replay starts.
    Checkpoint,
    /// The write-ahead log.
    Wal,
}

impl FileClass {
    pub const ALL: [Self; 5] = [
        Self::Segment,
        Self::Rows,
        Self::State,
        Self::Checkpoint,
        Self::Wal,
    ];

    /// Whether `path` is this kind of storage file, such as a segment or a checkpoint. Only the file name is examined.
    pub(crate) fn matches_path(self, path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let in_wal = name.starts_with("wal-");
        match self {
            Self::Segment => name.ends_with(".log") && !in_wal,
            Self::Rows => name.ends_with(".idx"),
            Self::State => name.ends_with(".state"),
            Self::Checkpoint => name == "checkpoint",
            Self::Wal => name.ends_with(".log") && in_wal,
        }
    }
}

impl fmt::Display for FileClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Segment => "segment data",
            Self::Rows => "segment rows",
            Self::State => "segment state",
            Self::Checkpoint => "checkpoint",
            Self::Wal => "write-ahead log",
        })
    }
}
