//! Which cluster a directory belongs to.

use std::path::{Path, PathBuf};

use chronik_model::{ClusterId, unseal_any_version};

use super::ClusterDir;

/// The part of a cluster's spec that is the same in all format versions. With it, `down --wipe` finds a cluster that this
/// version cannot start, and deletes no other one.
#[derive(Debug, serde::Deserialize)]
pub(crate) struct ClusterIdentity {
    pub name: String,
    pub id: ClusterId,
    pub ephemeral: bool,
    ports: Vec<serde::de::IgnoredAny>,
}

impl ClusterIdentity {
    pub(crate) fn node_count(&self) -> usize {
        self.ports.len()
    }
}

/// The cluster in the directory `path`. `None` if its spec and the copy of that are missing or damaged.
pub(crate) fn read_identity(path: &Path) -> Option<ClusterIdentity> {
    let dir = ClusterDir {
        path: path.canonicalize().ok()?,
    };
    let read = |file: PathBuf| unseal_any_version(&std::fs::read_to_string(file).ok()?).ok();
    read(dir.spec_file()).or_else(|| read(dir.spec_copy()))
}
