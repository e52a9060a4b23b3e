//! The manual changes since the last `reset`, as one line of JSON each.
//!
//! The recording of the traffic ends with the supervisor. These changes must outlast it, because a rule also judges the
//! records from before a restart.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};

use super::{ClusterDir, MANUAL_CHANGES, open_log};
use crate::api::traffic::ManualChange;

impl ClusterDir {
    /// Skips a line that a kill has cut off, because its request has not reached a node.
    pub(crate) fn manual_changes(&self) -> io::Result<BTreeSet<ManualChange>> {
        let lines = match fs::read(self.path().join(MANUAL_CHANGES)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read?,
        };
        Ok(lines
            .split(|byte| *byte == b'\n')
            .filter_map(|line| serde_json::from_slice(line).ok())
            .collect())
    }

    pub(crate) fn add_manual_change(&self, change: &ManualChange) -> io::Result<()> {
        // The newline comes first, so that it ends a line that was cut off.
        let line = format!("\n{}", serde_json::to_string(change)?);
        open_log(&self.path().join(MANUAL_CHANGES))?.write_all(line.as_bytes())
    }

    pub(crate) fn clear_manual_changes(&self) -> io::Result<()> {
        match fs::remove_file(self.path().join(MANUAL_CHANGES)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}
