//! Stores which project file a cluster belongs to, and which of its topics are seeded.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::PathBuf;

use chronik_model::acl::Acl;
use chronik_model::{SyncMode, TopicId};
use serde::{Deserialize, Serialize};

use super::{
    ClusterDir, DirectoryError, PROJECT, create_private, io_error, sync_mode, write_atomic,
};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectState {
    pub file: Option<PathBuf>,
    /// By the name of the topic.
    pub seeds: BTreeMap<String, SeedState>,
    /// The ACLs that came from the file, so that they can be deleted when the file no longer has them.
    #[serde(default)]
    pub acls: BTreeSet<Acl>,
}

/// It is stored before the first record is sent. The sequence numbers of its producer in the log then show how far an
/// interrupted run has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedState {
    pub topic_id: Option<TopicId>,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The records are spread over this many partitions, even if the topic has grown since.
    pub partitions: u32,
    /// CRC-32C of the seed file.
    pub checksum: u32,
    pub is_complete: bool,
}

impl ClusterDir {
    /// Tries to take the lock that lets one command at a time set up the cluster's topics. Dropping the returned file
    /// releases the lock. Returns `None` if another process holds it. Fails on an I/O error.
    pub fn try_lock_topic_setup(&self) -> Result<Option<File>, DirectoryError> {
        let path = self.path().join(PROJECT);
        let dir = create_private(&path)
            .and_then(|()| File::open(&path))
            .map_err(io_error("create", &path))?;
        match dir.try_lock() {
            Ok(()) => Ok(Some(dir)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(io_error("lock", &path)(error)),
        }
    }

    /// Loads which project file (`chronik.toml`) was applied to this cluster, and which topics it has seeded with
    /// records. Returns an empty state if none was ever applied. Fails if the saved state is unreadable or corrupt.
    pub fn project_state(&self) -> Result<ProjectState, DirectoryError> {
        let path = self.project_state_file();
        match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(ProjectState::default()),
            read => read
                .and_then(|bytes| Ok(serde_json::from_slice(&bytes)?))
                .map_err(io_error("read", &path)),
        }
    }

    /// Durably and atomically stores `state`: the path of the cluster's project file, and the progress of seeding its
    /// topics. The caller must hold the lock from [`Self::try_lock_topic_setup`]. Fails on an I/O error.
    pub fn save_project_state(&self, state: &ProjectState) -> Result<(), DirectoryError> {
        if self.project_state().is_ok_and(|stored| stored == *state) {
            return Ok(());
        }
        let path = self.project_state_file();
        let sync = self
            .load_spec()?
            .as_ref()
            .map_or(SyncMode::Always, sync_mode);
        serde_json::to_vec(state)
            .map_err(io::Error::from)
            .and_then(|bytes| write_atomic(&path, &bytes, sync))
            .map_err(io_error("write", &path))
    }

    fn project_state_file(&self) -> PathBuf {
        self.path().join(PROJECT).join("state.json")
    }
}
