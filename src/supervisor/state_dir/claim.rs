//! Claims the directory of a cluster: finds or creates it, locks it and marks it.
//!
//! A supervisor holds the lock as long as it runs, and the kernel releases the lock when the
//! process ends. So only the lock decides whether a cluster is running. Files of an earlier
//! supervisor are not touched before we hold the lock.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use chronik_model::NodeId;
use chronik_model::defaults::CHECK_FILES_EVERY;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use tokio::task::spawn_blocking;

use super::user_dirs::UserDirs;
use super::{
    CONTROL, ClusterDir, DirectoryError, FORMED, KEEP_LOGS, MANUAL_CHANGES, MARKER, NODE_LOG,
    PROJECT, SECURITY, SPEC, TRAFFIC_PREFIX, create_private, io_error, link, read_identity,
};
use crate::api::{ClusterName, DataLocation};

pub(crate) enum ClaimResult {
    Taken(ClaimedDir),
    /// A running process holds the lock.
    Busy(ClusterDir),
}

/// The directory of a cluster. It stays locked until this value is dropped.
#[derive(Debug)]
pub struct ClaimedDir {
    dir: ClusterDir,
    /// The path in [`UserDirs::clusters_dir`]: the cluster's directory itself, or a link to it.
    entry: PathBuf,
    /// The log of the cluster's supervisor.
    log: PathBuf,
    lock: Flock<File>,
    /// The directory that this name stood for, if it no longer has the cluster.
    pub lost: Option<PathBuf>,
}

impl ClaimedDir {
    /// Whether the directory is in another place than the user's other clusters.
    pub(crate) fn is_elsewhere(&self) -> bool {
        self.entry.is_symlink()
    }

    pub fn dir(&self) -> &ClusterDir {
        &self.dir
    }

    /// If the cluster's directory is reached through a symlink, saves the cluster's id so that later commands can check
    /// that the symlink still leads to the same cluster.
    ///
    /// The id comes from the cluster's configuration file, which must already exist. Fails if the id cannot be saved.
    pub(crate) fn store_id(&self) -> Result<(), DirectoryError> {
        link::store_id(&self.entry)
    }

    /// Returns a future that completes when CLI commands can no longer find this cluster. That happens if its
    /// directory, its saved configuration, or its entry in the user's list of clusters is deleted.
    pub(crate) fn wait_for_removal(&self) -> impl Future<Output = ()> + use<> {
        let entry = self.entry.clone();
        let dir = self.dir.clone();
        let locked = self
            .lock
            .metadata()
            .map(|found| (found.dev(), found.ino()))
            .ok();
        let is_there = move || match std::fs::metadata(&entry) {
            Ok(found) => {
                dir.may_have_spec()
                    && locked.is_none_or(|locked| locked == (found.dev(), found.ino()))
            }
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        };
        async move {
            let mut checks = tokio::time::interval(CHECK_FILES_EVERY);
            while spawn_blocking(is_there.clone()).await.unwrap_or(true) {
                checks.tick().await;
            }
        }
    }

    /// Deletes the cluster's directory and any symlink to it in [`UserDirs::clusters_dir`], then releases the directory
    /// lock. To preserve the nodes' logs, call [`ClusterDir::keep_logs`] first.
    ///
    /// Fails if a file cannot be removed, or if the directory lacks the file that marks it as created by this tool.
    pub fn wipe(self) -> Result<(), DirectoryError> {
        let path = self.dir.path();
        // If the directory or the link was removed by hand, a new cluster may have its path.
        if still_there(&self.lock, path) {
            if !self.dir.has_marker_file() {
                return Err(DirectoryError::NotOurs(path.to_owned()));
            }
            remove_contents(path).map_err(io_error("remove", path))?;
        }
        if self.entry.is_symlink() && (!self.entry.exists() || still_there(&self.lock, &self.entry))
        {
            link::remove(&self.entry)?;
        }
        if std::fs::metadata(&self.log).is_ok_and(|log| log.len() == 0) {
            std::fs::remove_file(&self.log).map_err(io_error("remove", &self.log))?;
        }
        drop(self.lock);
        Ok(())
    }

    /// Deletes the cluster's directory and its supervisor's log. Fails on an I/O error, or if the directory is not
    /// marked as created by chronik-dev.
    pub(crate) fn wipe_with_log(self) -> Result<(), DirectoryError> {
        if self.log.exists() {
            super::create_file(&self.log).map_err(io_error("empty", &self.log))?;
        }
        self.wipe()
    }
}

/// Removes the cluster's files, and the directory if it is empty then: the user may have added files.
/// The spec and the marker are the last files, so that an interrupted wipe can be repeated.
fn remove_contents(path: &Path) -> io::Result<()> {
    let keeps_logs = path.join(KEEP_LOGS).exists();
    let nodes = read_identity(path).map_or(usize::MAX, |found| found.node_count());
    let entries = paths_in(path)?;
    let is_node = |entry: &&PathBuf| node_id(entry).is_some_and(|id| (1..=nodes).contains(&id));
    for node in entries.iter().filter(is_node) {
        if keeps_logs && node.join(NODE_LOG).exists() {
            let files = paths_in(node)?;
            files
                .iter()
                .filter(|file| !file.ends_with(NODE_LOG))
                .try_for_each(|file| remove(file))?;
        } else {
            remove(node)?;
        }
    }
    entries
        .iter()
        .filter(|entry| is_state_file(entry))
        .try_for_each(|file| remove(file))?;
    std::fs::remove_file(path.join(MARKER))?;
    match std::fs::remove_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
        removed => removed,
    }
}

fn paths_in(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(dir)?;
    entries.map(|entry| Ok(entry?.path())).collect()
}

/// The id in the name of a node's directory.
fn node_id(path: &Path) -> Option<usize> {
    let id = path.file_name()?.to_str()?.strip_prefix("node-")?;
    id.parse()
        .ok()
        .filter(|number: &usize| number.to_string() == id)
}

/// Whether chronik-dev has created this file of a cluster's directory. False for the marker.
fn is_state_file(entry: &Path) -> bool {
    let name = entry.file_name().unwrap_or_default().to_string_lossy();
    let is_spec = name.strip_prefix(SPEC).is_some_and(|suffix| {
        ["", ".new", ".copy", ".copy.new"].contains(&suffix)
            || suffix.trim_end_matches(char::is_numeric) == ".bad"
    });
    let is_traffic = name
        .strip_prefix(TRAFFIC_PREFIX)
        .is_some_and(|id| id.len() == 8 && u32::from_str_radix(id, 16).is_ok());
    is_spec
        || is_traffic
        || [
            FORMED,
            CONTROL,
            KEEP_LOGS,
            MANUAL_CHANGES,
            PROJECT,
            SECURITY,
        ]
        .contains(&&*name)
}

fn remove(path: &Path) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        std::fs::remove_dir_all(path)
    } else {
        std::fs::remove_file(path)
    }
}

/// Locks the named cluster's directory. Returns `Busy` if another process holds the lock. `location` says where to
/// create the directory if the cluster has none yet.
///
/// Fails if the directory holds unrelated files or cannot be written. Also fails if `location` is an explicit path that
/// differs from the cluster's existing directory.
pub(crate) fn claim(
    user_dirs: &UserDirs,
    name: &ClusterName,
    location: &DataLocation,
) -> Result<ClaimResult, DirectoryError> {
    let clusters = user_dirs.clusters_dir();
    create_private(&clusters).map_err(io_error("create", &clusters))?;
    let entry = clusters.join(name.as_str());
    let lost = std::fs::read_link(&entry)
        .ok()
        .filter(|_| link::is_stale(&entry));
    if lost.is_some() {
        link::remove(&entry)?;
    }
    // The system removes temporary directories.
    let is_ephemeral = |path: &PathBuf| {
        let prefix = format!("chronik-dev-{name}-");
        path.file_name()
            .is_some_and(|file| file.to_string_lossy().starts_with(&prefix))
    };
    let lost = lost.filter(|path| !is_ephemeral(path));
    loop {
        let path = match (entry.exists(), location) {
            (true, DataLocation::Chosen(chosen)) if !same(&entry, chosen) => {
                return Err(DirectoryError::Elsewhere(canonical(&entry)?));
            }
            (true, _) => canonical(&entry)?,
            (false, _) => make(user_dirs, name, location, &entry)?,
        };
        match take(user_dirs, name, path)? {
            Some(ClaimResult::Taken(claimed)) => return mark(ClaimedDir { lost, ..claimed }),
            Some(ClaimResult::Busy(dir)) => {
                // The cluster may have been started with another data home.
                if dir.may_have_spec()
                    && matches!(location, DataLocation::Chosen(_))
                    && !entry.exists()
                {
                    link::create(&entry, dir.path())?;
                } else if link::has_other_id(&entry) {
                    link::store_id(&entry)?;
                }
                return Ok(ClaimResult::Busy(dir));
            }
            // The directory was removed before we got the lock: try again.
            None => {}
        }
    }
}

/// Tries to lock the directory of an existing cluster for this process. On success, the result holds the locked
/// directory. It is `Some(Busy)` if another process holds the lock, and `None` if the directory was removed during the
/// call. Fails if the directory's path cannot be resolved or opened.
pub(crate) fn claim_existing(
    user_dirs: &UserDirs,
    name: &ClusterName,
) -> Result<Option<ClaimResult>, DirectoryError> {
    let path = canonical(&user_dirs.clusters_dir().join(name.as_str()))?;
    take(user_dirs, name, path)
}

/// Whether a process holds the lock of a directory; false if the directory cannot be opened.
pub(super) fn is_locked(path: &Path) -> bool {
    let Ok(file) = File::open(path) else {
        return false;
    };
    // A shared lock, released at once, so that two processes that only check do not block each
    // other.
    matches!(
        Flock::lock(file, FlockArg::LockSharedNonblock),
        Err((_, Errno::EWOULDBLOCK))
    )
}

fn make(
    user_dirs: &UserDirs,
    name: &ClusterName,
    home: &DataLocation,
    entry: &Path,
) -> Result<PathBuf, DirectoryError> {
    let path = match home {
        DataLocation::Default => entry.to_owned(),
        DataLocation::Chosen(path) => path.clone(),
        DataLocation::Ephemeral => {
            let unique = format!("chronik-dev-{name}-{:08x}", rand::random::<u32>());
            user_dirs.temp.join(unique)
        }
    };
    // The path becomes part of JSON.
    if path.to_str().is_none() {
        return Err(io_error("use", &path)(io::Error::other(
            "the path is not valid UTF-8",
        )));
    }
    // A wipe of the other cluster would remove it.
    if is_inside_a_node(&path) {
        return Err(io_error("use", &path)(io::Error::other(
            "the path is inside the node directory of another cluster",
        )));
    }
    create_private(&path).map_err(io_error("create", &path))?;
    canonical(&path)
}

fn is_inside_a_node(path: &Path) -> bool {
    let existing = path.ancestors().find_map(|path| path.canonicalize().ok());
    existing
        .iter()
        .flat_map(|path| path.ancestors())
        .any(|dir| node_id(dir).is_some() && dir.with_file_name(MARKER).exists())
}

/// Locks a directory; `None` if it was removed meanwhile.
fn take(
    user_dirs: &UserDirs,
    name: &ClusterName,
    path: PathBuf,
) -> Result<Option<ClaimResult>, DirectoryError> {
    let dir = ClusterDir { path };
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(nix::fcntl::OFlag::O_DIRECTORY.bits())
        .open(dir.path());
    let file = match file {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(io_error("open", dir.path())(source)),
    };
    match lock_exclusively(file) {
        Ok(lock) if still_there(&lock, dir.path()) => Ok(Some(ClaimResult::Taken(ClaimedDir {
            dir,
            entry: user_dirs.clusters_dir().join(name.as_str()),
            log: user_dirs.supervisor_log(name),
            lock,
            lost: None,
        }))),
        Ok(_removed) => Ok(None),
        Err(Errno::EWOULDBLOCK) => Ok(Some(ClaimResult::Busy(dir))),
        Err(errno) => Err(io_error("lock", dir.path())(errno.into())),
    }
}

/// Locks a file exclusively. Fails at once if another process holds an exclusive lock, as a
/// supervisor does. Tries again if the lock is shared, because [`is_locked`] holds such a lock only
/// for a moment.
fn lock_exclusively(mut file: File) -> Result<Flock<File>, Errno> {
    loop {
        file = match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Err((file, Errno::EWOULDBLOCK)) => file,
            result => return result.map_err(|(_, errno)| errno),
        };
        let shared = Flock::lock(file, FlockArg::LockSharedNonblock).map_err(|(_, errno)| errno)?;
        file = shared.unlock().map_err(|(_, errno)| errno)?;
    }
}

/// Whether the locked directory is still the one at the path.
fn still_there(lock: &File, path: &Path) -> bool {
    match (lock.metadata(), std::fs::metadata(path)) {
        (Ok(locked), Ok(found)) => locked.ino() == found.ino() && locked.dev() == found.dev(),
        _ => false,
    }
}

/// Adds our marker to an empty directory, and a link to it in [`UserDirs::clusters_dir`]. Rejects a
/// directory that has other files but no marker.
fn mark(claimed: ClaimedDir) -> Result<ClaimResult, DirectoryError> {
    let path = claimed.dir.path();
    if !claimed.dir.has_marker_file() {
        let content = paths_in(path).map_err(io_error("read", path))?;
        // The Finder of macOS adds this file, and a wipe keeps it.
        if content.iter().any(|file| !file.ends_with(".DS_Store")) {
            return Err(DirectoryError::NotOurs(path.to_owned()));
        }
        claimed.dir.create_marker()?;
    }
    let entry = &claimed.entry;
    if !entry.exists() {
        link::create(entry, path)?;
    }
    // This removes the stored id if the directory has no spec yet.
    claimed.store_id()?;
    if !claimed.dir.spec_file().exists() && claimed.dir.node(NodeId(1)).exists() {
        return Err(DirectoryError::Headless(path.to_owned()));
    }
    Ok(ClaimResult::Taken(claimed))
}

fn same(entry: &Path, chosen: &Path) -> bool {
    match (std::fs::canonicalize(entry), std::fs::canonicalize(chosen)) {
        (Ok(entry), Ok(chosen)) => entry == chosen,
        _ => false,
    }
}

fn canonical(path: &Path) -> Result<PathBuf, DirectoryError> {
    std::fs::canonicalize(path).map_err(io_error("find", path))
}
