//! The panics of a cluster's nodes and supervisor since the cluster was started, as one line of JSON each.
//!
//! A process writes its own panic, because the supervisor may be the one that ends. The file is outside the cluster's
//! directory, so that it outlasts a temporary cluster. It exists only after a panic.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::user_dirs::UserDirs;
use super::{create_private, open_log};
use crate::api::{ClusterName, ControlError, ControlErrorCode, Panic};

/// Above this size, only fatal panics are added. A client may repeat a request that panics thousands of times a second.
const MAX_BYTES: u64 = 64 << 10;
const EXTENSION: &str = "jsonl";

#[derive(Debug, Clone)]
pub struct PanicLog {
    path: PathBuf,
}

impl PanicLog {
    pub fn of(user_dirs: &UserDirs, cluster: &ClusterName) -> Self {
        Self {
            path: user_dirs
                .panics_dir()
                .join(format!("{cluster}.{EXTENSION}")),
        }
    }

    /// The names of the clusters that have panicked since they were last started, sorted. Some may no longer exist.
    pub fn clusters(user_dirs: &UserDirs) -> Vec<ClusterName> {
        let mut names: Vec<ClusterName> = std::fs::read_dir(user_dirs.panics_dir())
            .into_iter()
            .flatten()
            .filter_map(|file| {
                let file = file.ok()?.file_name();
                let (name, extension) = file.to_str()?.rsplit_once('.')?;
                name.parse().ok().filter(|_| extension == EXTENSION)
            })
            .collect();
        names.sort();
        names
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Fails if the file cannot be written.
    pub fn append(&self, panic: &Panic) -> io::Result<()> {
        self.path.parent().map_or(Ok(()), create_private)?;
        let mut file = open_log(&self.path)?;
        if !panic.is_fatal && file.metadata()?.len() > MAX_BYTES {
            return Ok(());
        }
        // With one write, the lines of several processes do not mix.
        file.write_all((serde_json::to_string(panic)? + "\n").as_bytes())
    }

    /// Oldest first. Of the panics of one process at one place, only the last is returned.
    pub fn read(&self) -> Vec<Panic> {
        let text = std::fs::read_to_string(&self.path).unwrap_or_default();
        let mut panics: Vec<Panic> = Vec::new();
        for panic in text.lines().flat_map(serde_json::from_str::<Panic>) {
            panics.retain(|old| {
                (old.node, old.is_fatal, &old.location)
                    != (panic.node, panic.is_fatal, &panic.location)
            });
            panics.push(panic);
        }
        panics
    }

    /// Fails if a process of the cluster has panicked. A test on such a cluster has no result, because its failure could
    /// blame the user's application for our bug, and its success could hide one.
    pub fn require_empty(&self) -> Result<(), ControlError> {
        if self.read().is_empty() {
            return Ok(());
        }
        let message = "this test has no result, because a node or the supervisor has panicked";
        Err(ControlError::new(ControlErrorCode::Bug, message).hint(format!(
            "this is a bug in chronik-dev: please report it with {}, and repeat the test on a restarted cluster",
            self.path.display()
        )))
    }

    /// Adds the supervisor's panic to an error that says that the supervisor is gone, if a panic has ended it.
    pub fn explain(&self, error: ControlError) -> ControlError {
        match self.supervisor_exit() {
            Some(panic) => error.with_detail(panic.to_string()),
            None => error,
        }
    }

    /// The panic that has ended the supervisor, if one has.
    pub fn supervisor_exit(&self) -> Option<Panic> {
        let is_exit = |panic: &Panic| panic.node.is_none() && panic.is_fatal;
        self.read().into_iter().find(is_exit)
    }

    /// Renames the file to `NAME.jsonl.old` for a new start of the cluster. Returns a notice if the previous supervisor
    /// has ended with a panic.
    pub(crate) fn start_again(&self) -> Option<String> {
        let exit = self.supervisor_exit();
        // Without a panic, there is no file.
        drop(std::fs::rename(
            &self.path,
            self.path.with_added_extension("old"),
        ));
        exit.map(|panic| format!("when this cluster last ran, {panic}"))
    }
}

#[cfg(test)]
mod tests {
    use chronik_model::NodeId;

    use super::*;

    #[test]
    fn repeated_panics_of_requests_neither_fill_the_disk_nor_hide_a_fatal_panic() {
        let folder = tempfile::tempdir().unwrap();
        let log = PanicLog {
            path: folder.path().join("panics/dev.jsonl"),
        };
        let in_request = Panic {
            time: String::new(),
            node: Some(NodeId(1)),
            is_fatal: false,
            location: "a.rs:1:1".into(),
            message: "x".repeat(1000),
        };
        let fatal = Panic {
            is_fatal: true,
            ..in_request.clone()
        };
        for panic in std::iter::repeat_n(&in_request, 500).chain([&fatal]) {
            log.append(panic).unwrap();
        }
        assert!(log.path.metadata().unwrap().len() < 2 * MAX_BYTES);
        assert_eq!(log.read(), [in_request, fatal]);
    }
}
