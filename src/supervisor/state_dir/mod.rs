//! The directory of a cluster: its marker, its spec and the directories of its nodes.
//!
//! ```text
//! CLUSTER/.chronik-dev     the marker: directories without it are never deleted
//! CLUSTER/cluster.json     the ClusterSpec with a checksum, and a copy
//! CLUSTER/formed           exists if the cluster has been ready once
//! CLUSTER/control          the path of the supervisor's control socket
//! CLUSTER/keep-logs        exists if the logs of an ephemeral cluster stay when it is removed
//! CLUSTER/manual-changes   what a user has changed by hand since the last `reset`
//! CLUSTER/node-1/          node.json (NodeSpec with a checksum), node.log, data/
//! ```
//! Directories have mode 0700, files 0600. `cluster.json` and its copy are written under a
//! temporary name, synced and renamed, then the directory is synced. If both are corrupt,
//! `cluster.json` is renamed to `cluster.json.bad`, and the start fails.

mod catalog;
mod claim;
pub(crate) mod disk_faults;
pub(crate) mod forwarder_dir;
mod identity;
mod link;
pub(crate) mod log_rotation;
mod manual_changes;
pub(crate) mod panic_log;
pub(crate) mod project_state;
#[cfg(test)]
mod tests;
pub(crate) mod user_dirs;

use std::ffi::OsString;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

pub(crate) use catalog::entry_at;
pub use catalog::{ClusterEntry, find, list, lock_abandoned, remove_abandoned};
use chronik_model::{Capability, ClusterSpec, NodeId, SealError, SyncMode, seal, unseal};
use chronik_platform::{DiskSpace, disk_space};
pub(crate) use claim::{ClaimResult, ClaimedDir, claim, claim_existing};
pub(crate) use identity::read_identity;

const MARKER: &str = ".chronik-dev";
const SPEC: &str = "cluster.json";
const NODE_SPEC: &str = "node.json";
const FORMED: &str = "formed";
const PROJECT: &str = "chronik-project";
const SECURITY: &str = "chronik-security";
const CONTROL: &str = "control";
const KEEP_LOGS: &str = "keep-logs";
const MANUAL_CHANGES: &str = "manual-changes";
const NODE_LOG: &str = "node.log";
/// Begins the name of a file that passes the recorded traffic to a client. It stays if that client cancels its request.
pub(crate) const TRAFFIC_PREFIX: &str = "traffic-";

/// Why a cluster's directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// A file system error.
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// The operation that failed, such as "create" or "lock".
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The file system has too little space. Sizes are in bytes.
    #[error("{} has {} MiB free, but the nodes need {} MiB to store records", path.display(), free >> 20, needed >> 20)]
    NoSpace {
        path: PathBuf,
        free: u64,
        needed: u64,
    },
    /// The directory contains files that chronik-dev did not create.
    #[error("{} is not empty and was not created by chronik-dev", .0.display())]
    NotOurs(PathBuf),
    /// The spec has the commands of an engine, and another user may have written them.
    #[error("{} names commands to run, but another user owns it or may change it", .0.display())]
    ForeignCommands(PathBuf),
    /// A cluster of this name exists in another directory.
    #[error("a cluster of this name already exists in {}", .0.display())]
    Elsewhere(PathBuf),
    #[error("{} is corrupt", path.display())]
    Damaged { path: PathBuf, source: SealError },
    /// A state file was corrupt, and was renamed.
    #[error("{} is corrupt and was renamed to {}", path.display(), aside.display())]
    SetAside {
        path: PathBuf,
        /// The new name of the corrupt file.
        aside: PathBuf,
        source: SealError,
    },
    /// Another version of chronik-dev wrote the state file, which was not changed.
    #[error("{} was written by another version", path.display())]
    Version {
        path: PathBuf,
        /// Names the format version of the file, and the one that this program reads.
        source: SealError,
    },
    /// There is node data, but the cluster's spec file is missing.
    #[error("{} contains node data but no {SPEC}", .0.display())]
    Headless(PathBuf),
    /// The content cannot be serialized. This is a bug in chronik-dev.
    #[error("cannot seal {}", path.display())]
    Seal { path: PathBuf, source: SealError },
}

/// The directory of a cluster. The path is canonical.
///
/// Each method that creates or writes a file fails if that path cannot be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterDir {
    path: PathBuf,
}

impl ClusterDir {
    /// The directory of a cluster that has no supervisor, such as a simulated one.
    pub fn unsupervised(path: PathBuf) -> Self {
        Self { path }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path of `cluster.json`, which stores the cluster's configuration.
    pub(crate) fn spec_file(&self) -> PathBuf {
        self.path.join(SPEC)
    }

    /// The second copy of the spec. It is read if the first one is corrupt.
    fn spec_copy(&self) -> PathBuf {
        self.spec_file().with_added_extension("copy")
    }

    /// The directory with this node's files.
    pub fn node(&self, node: NodeId) -> PathBuf {
        self.path.join(node.to_string())
    }

    pub fn node_log(&self, node: NodeId) -> PathBuf {
        self.node(node).join(NODE_LOG)
    }

    /// The path of the node's configuration file, `node.json`.
    pub(crate) fn node_spec_path(&self, node: NodeId) -> PathBuf {
        self.node(node).join(NODE_SPEC)
    }

    /// The path of the data directory of `node`.
    pub fn node_data(&self, node: NodeId) -> PathBuf {
        self.node(node).join("data")
    }

    /// Returns a warning if the cluster has run before but every node's data directory is now empty, and `None`
    /// otherwise. The nodes cannot detect this loss themselves, because it looks like a first start.
    pub fn data_loss_warning(&self) -> Option<String> {
        let spec = self.load_spec().ok().flatten()?;
        let is_empty = spec
            .node_ids()
            .all(|node| has_no_files(&self.node_data(node)));
        let is_lost = self.was_ever_ready() && spec.engine.has(Capability::Storage) && is_empty;
        let path = self.path.display();
        is_lost.then(|| {
            format!("the data of all nodes in {path} is lost, so the cluster starts empty")
        })
    }

    /// Returns whether the directory has the marker file that chronik-dev puts in its cluster directories. Only such a
    /// directory may be deleted.
    pub fn has_marker_file(&self) -> bool {
        self.path.join(MARKER).is_file()
    }

    /// Whether a running supervisor has locked this cluster directory.
    pub fn is_locked(&self) -> bool {
        claim::is_locked(&self.path)
    }

    /// Whether the cluster has ever completed startup and become ready.
    pub(crate) fn was_ever_ready(&self) -> bool {
        self.path.join(FORMED).exists()
    }

    /// Records on disk that the cluster has completed startup at least once. Fails if the file cannot be written.
    pub(crate) fn set_formed(&self) -> Result<(), DirectoryError> {
        let path = self.path.join(FORMED);
        create_file(&path)
            .map(drop)
            .map_err(io_error("create", &path))
    }

    /// Returns the control socket path that the current or most recent supervisor saved in this directory. Fails if no
    /// path was saved.
    pub fn socket_path(&self) -> io::Result<PathBuf> {
        let path = std::fs::read(self.path.join(CONTROL))?;
        Ok(OsString::from_vec(path).into())
    }

    /// Writes the path of the supervisor's control socket to the cluster directory, so that CLI commands find the
    /// socket regardless of their environment variables. Fails if the file cannot be written.
    pub(crate) fn set_socket(&self, socket: &Path) -> Result<(), DirectoryError> {
        let path = self.path.join(CONTROL);
        overwrite(&path, socket.as_os_str().as_bytes()).map_err(io_error("write", &path))
    }

    /// Whether this directory might contain a cluster's saved configuration. Returns false only if the file and its
    /// backup copy are both known to be missing.
    pub(crate) fn may_have_spec(&self) -> bool {
        let files = [self.spec_file(), self.spec_copy()];
        files.iter().any(|file| file.try_exists().unwrap_or(true))
    }

    /// Creates the marker file that identifies this directory as a cluster directory. Commands do not find a directory
    /// without it. Fails if the file cannot be written.
    pub(crate) fn create_marker(&self) -> Result<(), DirectoryError> {
        let path = self.path.join(MARKER);
        create_file(&path)
            .map(drop)
            .map_err(io_error("create", &path))
    }

    /// Creates a marker file that keeps the nodes' diagnostic log files from being deleted when the cluster is removed.
    /// Fails if the marker cannot be created.
    pub fn keep_logs(&self) -> Result<(), DirectoryError> {
        let path = self.path.join(KEEP_LOGS);
        create_file(&path)
            .map(drop)
            .map_err(io_error("create", &path))
    }

    /// Removes the node logs that [`Self::keep_logs`] preserved, then the directory. Fails if it contains other
    /// files.
    pub fn remove_kept_logs(&self) -> io::Result<()> {
        for node in std::fs::read_dir(&self.path)? {
            let node = node?.path();
            std::fs::remove_file(node.join(NODE_LOG))?;
            std::fs::remove_dir(node)?;
        }
        std::fs::remove_dir(&self.path)
    }

    /// Checks that the directory's file system has at least `required_bytes` free. Also succeeds if the free space
    /// cannot be determined.
    pub fn check_space(&self, required_bytes: u64) -> Result<(), DirectoryError> {
        match disk_space(&self.path) {
            Ok(DiskSpace { free, .. }) if free < required_bytes => Err(DirectoryError::NoSpace {
                path: self.path.parent().unwrap_or(&self.path).to_owned(),
                free,
                needed: required_bytes,
            }),
            _ => Ok(()),
        }
    }

    /// Reads the cluster's stored configuration. Returns `None` if the file does not exist. Fails if the file is
    /// unreadable or has another format version, or if both it and its backup copy are corrupt.
    pub fn load_spec(&self) -> Result<Option<ClusterSpec>, DirectoryError> {
        let path = self.spec_file();
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) if source.kind() == io::ErrorKind::InvalidData => String::new(),
            Err(source) => return Err(io_error("read", &path)(source)),
        };
        match unseal(&text) {
            Ok(spec) => Ok(Some(spec)),
            Err(source @ SealError::Version { .. }) => {
                Err(DirectoryError::Version { path, source })
            }
            Err(source) => {
                let copy = std::fs::read_to_string(self.spec_copy());
                copy.ok()
                    .and_then(|text| unseal(&text).ok())
                    .map(Some)
                    .ok_or(DirectoryError::Damaged { path, source })
            }
        }
    }

    /// Loads the cluster's saved configuration; `None` if there is none. The caller must hold the directory's lock.
    ///
    /// If the configuration file or its backup is corrupt, restores it from the other. If both are corrupt, moves the
    /// configuration file aside and fails.
    ///
    /// Also fails if the file is unreadable or has an unsupported format version. For security, fails if the file
    /// contains broker launch commands and another user could have modified it.
    pub(crate) fn load_or_set_aside(&self) -> Result<Option<ClusterSpec>, DirectoryError> {
        match self.load_spec() {
            Err(DirectoryError::Damaged { path, source }) => Err(set_aside(path, source)),
            Ok(Some(spec)) => {
                let one = self.spec_file();
                let other = self.spec_copy();
                let is_own = |path| own_spec(path).as_ref() == Some(&spec);
                if !(spec.engine.is_built_in() || is_own(&one) || is_own(&other)) {
                    return Err(DirectoryError::ForeignCommands(one));
                }
                if std::fs::read(one).ok() != std::fs::read(other).ok() {
                    self.save_spec(&spec)?;
                }
                Ok(Some(spec))
            }
            other => other,
        }
    }

    /// Writes the cluster's configuration to its file and to a backup copy, each durably and atomically. Fails on a
    /// serialization or I/O error.
    pub(crate) fn save_spec(&self, spec: &ClusterSpec) -> Result<(), DirectoryError> {
        let path = self.spec_file();
        let text = sealed(&path, spec)?;
        write_atomic(&path, text.as_bytes(), sync_mode(spec)).map_err(io_error("write", &path))?;
        let copy = self.spec_copy();
        write_atomic(&copy, text.as_bytes(), sync_mode(spec)).map_err(io_error("write", &copy))
    }

    /// Creates a node's data directory and writes `spec`, the configuration that the node reads at startup. Fails on a
    /// serialization or I/O error. The file is not synced, because each start rewrites it.
    pub(crate) fn write_node_spec(
        &self,
        node: NodeId,
        spec: &impl serde::Serialize,
    ) -> Result<(), DirectoryError> {
        let data = self.node_data(node);
        create_private(&data).map_err(io_error("create", &data))?;
        self.write_node_file(node, NODE_SPEC, &sealed(&self.node_spec_path(node), spec)?)
    }

    /// Writes `text` to the file `name` in the directory of `node`, replacing any old content. Fails if the directory
    /// is missing, or on an I/O error.
    pub(crate) fn write_node_file(
        &self,
        node: NodeId,
        name: &str,
        text: &str,
    ) -> Result<(), DirectoryError> {
        let path = self.node(node).join(name);
        overwrite(&path, text.as_bytes()).map_err(io_error("write", &path))
    }

    /// The directory of the certificates and the properties files for clients.
    pub fn security(&self) -> PathBuf {
        self.path().join(SECURITY)
    }

    /// Writes files that only this user can read to [`Self::security`]. Fails on an I/O error.
    pub(crate) fn write_security_files(
        &self,
        files: &[(&str, String)],
    ) -> Result<(), DirectoryError> {
        let dir = self.security();
        create_private(&dir).map_err(io_error("create", &dir))?;
        files
            .iter()
            .try_for_each(|(name, text)| overwrite(&dir.join(name), text.as_bytes()))
            .map_err(io_error("write to", &dir))
    }

    /// Opens a node's log for appending, or creates it. Fails if the node's directory is missing, or on an I/O error.
    pub(crate) fn open_node_log(&self, node: NodeId) -> Result<File, DirectoryError> {
        let path = self.node_log(node);
        open_log(&path).map_err(io_error("open", &path))
    }
}

/// Whether a directory is certainly missing, or contains only directories.
fn has_no_files(path: &Path) -> bool {
    match std::fs::read_dir(path) {
        Ok(mut entries) => {
            entries.all(|entry| entry.is_ok_and(|entry| has_no_files(&entry.path())))
        }
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

fn sealed<T: serde::Serialize>(path: &Path, content: &T) -> Result<String, DirectoryError> {
    seal(content).map_err(|source| DirectoryError::Seal {
        path: path.to_owned(),
        source,
    })
}

fn io_error(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DirectoryError {
    let path = path.to_owned();
    move |source| DirectoryError::Io {
        doing,
        path,
        source,
    }
}

/// The spec in a file that only this user can write. The open file is checked, because whoever controls a
/// parent directory can replace it at any moment.
fn own_spec(path: &Path) -> Option<ClusterSpec> {
    let file = File::open(path).ok()?;
    let found = file.metadata().ok()?;
    let is_own = found.uid() == nix::unistd::geteuid().as_raw() && found.mode() & 0o022 == 0;
    unseal(&io::read_to_string(file).ok()?)
        .ok()
        .filter(|_| is_own)
}

/// Renames a corrupt file to the first free `.bad` name.
fn set_aside(path: PathBuf, source: SealError) -> DirectoryError {
    let extensions = std::iter::once(String::from("bad")).chain((1..).map(|n| format!("bad{n}")));
    let aside = extensions
        .map(|extension| path.with_added_extension(extension))
        .find(|candidate| !candidate.exists())
        .expect("the counter does not end");
    match std::fs::rename(&path, &aside) {
        Ok(()) => DirectoryError::SetAside {
            path,
            aside,
            source,
        },
        Err(error) => io_error("rename", &path)(error),
    }
}

/// Creates a directory and its missing parents with mode 0700. An existing one is not changed. Fails if a
/// parent cannot be written.
pub(crate) fn create_private(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn create_file(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
}

/// Reuses the blocks of an existing file, so that a node or a stored cluster can start on a full disk.
fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)?;
    file.write_all(content)?;
    file.set_len(content.len() as u64)
}

/// Opens a file for appending, or creates it with mode 0600. Fails if the path cannot be written.
pub(crate) fn open_log(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
}

/// How the supervisor syncs its own files. Those of a temporary cluster are of no use after a crash of the machine.
fn sync_mode(spec: &ClusterSpec) -> SyncMode {
    if spec.ephemeral {
        SyncMode::Simulated
    } else {
        SyncMode::Always
    }
}

fn write_atomic(path: &Path, content: &[u8], sync: SyncMode) -> io::Result<()> {
    let beside = path.with_added_extension("new");
    let mut file = create_file(&beside)?;
    file.write_all(content)?;
    sync.perform(|| file.sync_all())?;
    std::fs::rename(&beside, path)?;
    let parent = path.parent().expect("a state file lies in a directory");
    sync.perform(|| File::open(parent)?.sync_all())
}
