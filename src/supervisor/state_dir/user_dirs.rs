//! Paths on this machine: cluster directories, control sockets and port locks.
//!
//! They are built from values that the caller read from the environment. This module creates only
//! the private directories of the user, when they are needed.

use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use chronik_platform::MAX_SOCKET_PATH;
use chronik_ports::{LockError, PortLocks};
use nix::unistd::{AccessFlags, access};

use super::{create_private, open_log};
use crate::api::ClusterName;

/// The directories that contain all files of this user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserDirs {
    /// The per-user data directory (`XDG_DATA_HOME`).
    pub data_home: PathBuf,
    /// The per-user runtime directory (`XDG_RUNTIME_DIR`), if there is one.
    pub runtime: Option<PathBuf>,
    /// Where ephemeral clusters are created.
    pub temp: PathBuf,
}

/// A path that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum UserDirError {
    /// The path cannot be created or read.
    #[error("cannot use {}", path.display())]
    Io { path: PathBuf, source: io::Error },
    /// Other users have access to the directory.
    #[error("{} is not a directory of this user with mode 0700", .0.display())]
    Foreign(PathBuf),
}

impl UserDirs {
    /// The directory with one entry per cluster: the cluster's directory, or a link to it.
    pub fn clusters_dir(&self) -> PathBuf {
        self.data_home.join("chronik-dev/clusters")
    }

    /// The directory in which archives of engines are unpacked.
    pub(crate) fn engines_dir(&self) -> PathBuf {
        self.data_home.join("chronik-dev/engines")
    }

    /// The directory with one file for each cluster that has panicked.
    pub(crate) fn panics_dir(&self) -> PathBuf {
        self.data_home.join("chronik-dev/panics")
    }

    /// The log of a detached supervisor: its stderr.
    pub fn supervisor_log(&self, name: &ClusterName) -> PathBuf {
        self.supervisor_logs().join(format!("{name}.log"))
    }

    /// The directory with the logs of detached supervisors.
    pub fn supervisor_logs(&self) -> PathBuf {
        self.data_home.join("chronik-dev/supervisors")
    }

    /// Opens the log of a detached supervisor for appending. Fails if the path cannot be written.
    pub fn open_supervisor_log(&self, name: &ClusterName) -> Result<File, UserDirError> {
        let path = self.supervisor_log(name);
        let parent = path.parent().expect("a joined path has a parent");
        create_private(parent)
            .and_then(|()| open_log(&path))
            .map_err(|source| UserDirError::Io { path, source })
    }

    /// Opens the directory of lock files with which this user's supervisors reserve ports. Fails if no such directory
    /// can be opened.
    pub fn port_locks(&self) -> Result<PortLocks, LockError> {
        let root = std::iter::once(shared_root())
            .chain(self.runtime_roots())
            .find(|root| ensure_private(root).is_ok());
        // If no directory can be used, `open` reports why the first one cannot.
        PortLocks::open(&root.unwrap_or_else(shared_root).join("ports"))
    }

    /// Chooses the path of a cluster's control socket. The file name is derived from the cluster's `name` and
    /// `directory`. The socket goes into the first usable runtime directory that is private to this user. Fails if
    /// there is no such directory.
    pub fn socket_path(&self, name: &str, directory: &Path) -> Result<PathBuf, UserDirError> {
        let file = socket_name(name, directory);
        let mut error = None;
        for root in self.runtime_roots() {
            let path = root.join(&file);
            if path.as_os_str().len() <= MAX_SOCKET_PATH {
                match ensure_private(&root) {
                    Ok(()) => return Ok(path),
                    Err(unusable) => error = error.or(Some(unusable)),
                }
            }
        }
        Err(error.expect("a path below /tmp is short enough"))
    }

    /// The directories for sockets and locks, the best one first.
    fn runtime_roots(&self) -> impl Iterator<Item = PathBuf> {
        let runtime = self.runtime.iter().map(|root| root.join("chronik-dev"));
        let own = Self::private_in(&self.temp);
        runtime.chain([shared_root(), own, self.data_home.join("chronik-dev")])
    }

    /// The path of this user's subdirectory `chronik-dev-<uid>` in `shared_dir`, a directory for all users such as
    /// `/tmp`.
    pub fn private_in(shared_dir: &Path) -> PathBuf {
        shared_dir.join(format!("chronik-dev-{}", nix::unistd::geteuid()))
    }
}

/// The file name of a cluster's control socket. It contains a hash of the directory, because clusters
/// in different data directories can have the same name.
pub(crate) fn socket_name(name: &str, directory: &Path) -> String {
    let hash = crc32c::crc32c(directory.as_os_str().as_bytes());
    format!("{}-{hash:08x}.sock", &name[..name.len().min(24)])
}

/// A directory of this user that does not depend on the environment.
fn shared_root() -> PathBuf {
    UserDirs::private_in(Path::new("/tmp"))
}

/// Creates the directory `path` if it is missing, with access for this user only. Fails if the directory cannot be
/// created, is not private to this user, or is not writable.
pub fn ensure_private(path: &Path) -> Result<(), UserDirError> {
    let unusable = |source| UserDirError::Io {
        path: path.to_owned(),
        source,
    };
    if !chronik_ports::create_private_dir(path).map_err(unusable)? {
        return Err(UserDirError::Foreign(path.to_owned()));
    }
    access(path, AccessFlags::W_OK).map_err(|errno| unusable(errno.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user_dirs(root: &Path) -> UserDirs {
        UserDirs {
            data_home: root.join("data"),
            runtime: Some(root.to_owned()),
            temp: root.to_owned(),
        }
    }

    #[test]
    fn clusters_with_the_same_name_in_different_directories_get_different_socket_paths() {
        let root = tempfile::tempdir().unwrap();
        let user_dirs = user_dirs(root.path());
        let one = user_dirs.socket_path("dev", Path::new("/one")).unwrap();
        let two = user_dirs.socket_path("dev", Path::new("/two")).unwrap();
        assert_ne!(one, two);
        assert!(one.starts_with(root.path()));
    }

    #[test]
    fn the_control_socket_falls_back_to_tmp_if_the_runtime_directory_path_is_too_long() {
        let root = tempfile::tempdir().unwrap();
        let deep = root.path().join("d".repeat(100));
        let path = user_dirs(&deep)
            .socket_path("dev", Path::new("/one"))
            .unwrap();
        assert!(path.starts_with("/tmp"), "{}", path.display());
    }
}
