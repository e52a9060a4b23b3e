//! Finds and lists the clusters of this user, and removes ephemeral ones that were left behind.

use std::io;
use std::path::Path;

use super::claim::{ClaimResult, ClaimedDir, claim_existing};
use super::user_dirs::UserDirs;
use super::{ClusterDir, DirectoryError, io_error, link, read_identity};
use crate::api::ClusterName;

#[derive(Debug)]
pub struct ClusterEntry {
    pub name: ClusterName,
    pub dir: ClusterDir,
}

/// The directory of a cluster; `None` if there is no cluster of this name.
pub fn find(user_dirs: &UserDirs, name: &ClusterName) -> Option<ClusterDir> {
    entry_at(&user_dirs.clusters_dir().join(name.as_str()))
}

/// All clusters of this user, running or stopped, sorted by name. Fails if their directory cannot be read.
pub fn list(user_dirs: &UserDirs) -> Result<Vec<ClusterEntry>, DirectoryError> {
    let clusters = user_dirs.clusters_dir();
    let entries = match std::fs::read_dir(&clusters) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(io_error("read", &clusters)(source)),
    };
    let mut found: Vec<ClusterEntry> = entries
        .flatten()
        .filter_map(|entry| {
            let name = entry.file_name().to_str()?.parse().ok()?;
            let dir = entry_at(&entry.path())?;
            Some(ClusterEntry { name, dir })
        })
        .collect();
    found.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(found)
}

/// The directory at `path`, if it has a cluster.
pub(crate) fn entry_at(path: &Path) -> Option<ClusterDir> {
    let dir = ClusterDir {
        path: std::fs::canonicalize(path).ok()?,
    };
    (dir.has_marker_file() && !link::is_stale(path) && !link::has_other_id(path)).then_some(dir)
}

/// Removes ephemeral clusters whose supervisor has exited. Returns their names. Fails at the first one that
/// cannot be removed.
pub fn remove_abandoned(user_dirs: &UserDirs) -> Result<Vec<ClusterName>, DirectoryError> {
    let mut removed = Vec::new();
    for (name, claimed) in lock_abandoned(user_dirs)? {
        claimed.wipe()?;
        removed.push(name);
    }
    Ok(removed)
}

/// Finds the temporary clusters whose supervisor has exited, and locks their directories until the result is dropped.
/// Fails if a directory cannot be read or locked.
pub fn lock_abandoned(
    user_dirs: &UserDirs,
) -> Result<Vec<(ClusterName, ClaimedDir)>, DirectoryError> {
    let mut found = Vec::new();
    for entry in list(user_dirs)? {
        let path = user_dirs.clusters_dir().join(entry.name.as_str());
        // Skip a spec that cannot be read: the command that needs it reports the error.
        let ephemeral = read_identity(entry.dir.path()).is_some_and(|found| found.ephemeral);
        if !ephemeral || !path.is_symlink() {
            continue;
        }
        if let Some(ClaimResult::Taken(claimed)) = claim_existing(user_dirs, &entry.name)? {
            found.push((entry.name, claimed));
        }
    }
    Ok(found)
}
