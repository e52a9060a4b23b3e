//! Deletes the directories of removed logs in the background.
//!
//! On some file systems, such as ext4 with `discard`, each deletion takes milliseconds, and a test suite can remove
//! thousands of logs. That would delay writes, a stop and a start by seconds. So a log's directory is first moved into
//! `trash`, where recovery does not look, and a thread deletes it from there.

use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;
use std::{fs, io};

use chronik_platform::host;
use tokio::time::Instant;
use uuid::Uuid;

/// When the storage stops, deleting goes on for this long, and the next start deletes the rest. This is enough for the
/// topics of a usual project, and a small part of the time after which a stopping node is killed.
const DELETE_TIME_AT_STOP: Duration = Duration::from_millis(500);
const ENTRY_PREFIX: &str = "removed-log-";

pub(crate) struct Trash {
    directory: PathBuf,
    state: Mutex<TrashState>,
    changed: Condvar,
}

struct TrashState {
    may_have_entries: bool,
    /// `None` until the storage stops.
    deadline: Option<Instant>,
}

impl Trash {
    /// The trash of the storage directory `root`. It may have entries from an earlier run.
    pub(super) fn new(root: &Path) -> Self {
        Self {
            directory: root.join("trash"),
            state: Mutex::new(TrashState {
                may_have_entries: true,
                deadline: None,
            }),
            changed: Condvar::new(),
        }
    }

    /// Moves the directory `path` into the trash. If the move fails, for example on a full disk, deletes the directory
    /// at once. Fails if it is missing, or can be neither moved nor deleted.
    pub(super) fn put(&self, path: &Path) -> io::Result<()> {
        let name = format!("{ENTRY_PREFIX}{}", host::random_uuid());
        let entry = self.directory.join(name);
        let moved = fs::create_dir_all(&self.directory).and_then(|()| fs::rename(path, entry));
        if moved.is_err() {
            return fs::remove_dir_all(path);
        }
        self.state().may_have_entries = true;
        self.changed.notify_one();
        Ok(())
    }

    /// Deletes entries as they arrive. After [`Self::stop`], returns when the trash is empty or
    /// [`DELETE_TIME_AT_STOP`] is over.
    pub(crate) fn run(&self) {
        while self.wait_for_entries() {
            self.delete_entries();
        }
    }

    /// Deletes the present entries. Logs an error and goes on, because the node works without that space.
    pub(crate) fn delete_entries(&self) {
        let entries = fs::read_dir(&self.directory).into_iter().flatten();
        let own_entries = entries.flatten().filter(has_generated_name);
        for entry in own_entries.take_while(|_| !self.is_past_deadline()) {
            let path = entry.path();
            if let Err(error) = fs::remove_dir_all(&path) {
                tracing::warn!(path = %path.display(), %error, "cannot delete the files of a removed log");
            }
        }
    }

    pub(crate) fn stop(&self) {
        self.state().deadline = Some(Instant::now() + DELETE_TIME_AT_STOP);
        self.changed.notify_one();
    }

    /// Returns false if the storage has stopped and no entry has arrived since the last call.
    fn wait_for_entries(&self) -> bool {
        let is_idle = |state: &mut TrashState| !state.may_have_entries && state.deadline.is_none();
        let mut state = host::thread::wait_while(&self.changed, &self.state, is_idle);
        std::mem::take(&mut state.may_have_entries)
    }

    fn is_past_deadline(&self) -> bool {
        let deadline = self.state().deadline;
        deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    fn state(&self) -> MutexGuard<'_, TrashState> {
        self.state.lock().expect("no holder panics")
    }
}

/// Whether [`Trash::put`] has named the entry. Any other entry belongs to the user or to another program.
fn has_generated_name(entry: &fs::DirEntry) -> bool {
    let name = entry.file_name();
    name.to_string_lossy()
        .strip_prefix(ENTRY_PREFIX)
        .is_some_and(|id| Uuid::try_parse(id).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_directory(root: &Path) -> PathBuf {
        let path = root.join("log");
        fs::create_dir(&path).unwrap();
        fs::write(path.join("segment"), b"records").unwrap();
        path
    }

    fn entry_count(trash: &Trash) -> usize {
        fs::read_dir(&trash.directory).unwrap().count()
    }

    #[test]
    fn the_name_of_a_directory_is_free_before_its_files_are_deleted() {
        let root = tempfile::tempdir().unwrap();
        let trash = Trash::new(root.path());
        for _ in 0..2 {
            trash.put(&log_directory(root.path())).unwrap();
        }
        assert!(!root.path().join("log").exists());
        assert_eq!(entry_count(&trash), 2);
    }

    #[test]
    fn the_next_run_deletes_the_entries_for_which_a_stop_had_no_time() {
        let root = tempfile::tempdir().unwrap();
        let run_until = |trash: &Trash, deadline| {
            trash.state().deadline = Some(deadline);
            trash.run();
            entry_count(trash)
        };
        let first = Trash::new(root.path());
        first.put(&log_directory(root.path())).unwrap();
        assert_eq!(run_until(&first, Instant::now()), 1);
        let second = Trash::new(root.path());
        let in_a_minute = Instant::now() + Duration::from_mins(1);
        assert_eq!(run_until(&second, in_a_minute), 0);
    }

    #[test]
    fn a_directory_that_the_user_has_put_into_the_trash_is_kept() {
        let root = tempfile::tempdir().unwrap();
        let trash = Trash::new(root.path());
        trash.put(&log_directory(root.path())).unwrap();
        let foreign = ["photos", "removed-log-notes"].map(|name| trash.directory.join(name));
        for path in &foreign {
            fs::create_dir(path).unwrap();
        }
        trash.delete_entries();
        assert_eq!(entry_count(&trash), foreign.len());
        assert!(foreign.iter().all(|path| path.exists()));
    }

    #[test]
    fn a_directory_that_cannot_be_moved_is_deleted_at_once() {
        let root = tempfile::tempdir().unwrap();
        let trash = Trash::new(root.path());
        fs::write(&trash.directory, b"").unwrap();
        let path = log_directory(root.path());
        trash.put(&path).unwrap();
        assert!(!path.exists());
    }
}
