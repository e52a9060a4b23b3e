//! One lock file per port, in a fixed directory per user, decides which supervisor gets the port.
//!
//! The kernel releases a lock when its process exits, for any reason. The files are never deleted:
//! if a supervisor deleted a lock file that another one has just opened, both could get the lock.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

use super::holder::{PortHolder, find_process};

#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// The path is not a directory, or belongs to another user, or other users have access to it.
    #[error("{} is not a directory of this user with mode 0700", .0.display())]
    Foreign(PathBuf),
    #[error("cannot use {}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

#[derive(Debug, Clone)]
pub struct PortLocks {
    directory: PathBuf,
    /// Sandboxes may share the directory, although each has its own ports.
    network_namespace: u64,
}

/// A locked port. Dropping a `PortLock` releases the lock.
#[derive(Debug)]
pub struct PortLock {
    _file: Flock<File>,
}

pub enum LockAttempt {
    Locked(PortLock),
    /// Another supervisor has the lock; `None` if its process is unknown.
    Held(Option<PortHolder>),
}

impl PortLocks {
    /// Opens the directory, and creates it with mode 0700 if it is missing. Its parents must exist.
    ///
    /// All supervisors of a user must use the same path. Fails if the directory cannot be created or is not
    /// private to this user.
    pub fn open(directory: &Path) -> Result<Self, LockError> {
        match create_private_dir(directory) {
            Ok(true) => {}
            Ok(false) => return Err(LockError::Foreign(directory.to_owned())),
            Err(source) => return Err(io_error(directory, source)),
        }
        Ok(Self {
            directory: directory.to_owned(),
            network_namespace: chronik_platform::network_namespace().unwrap_or_default(),
        })
    }

    /// Tries to take the lock file of `port` without waiting. Returns the lock, or [`LockAttempt::Held`] if it is
    /// already taken. Fails on an I/O error.
    pub fn lock(&self, port: u16) -> Result<LockAttempt, LockError> {
        let path = self
            .directory
            .join(format!("{}-{port}.lock", self.network_namespace));
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path)
            .map_err(|source| io_error(&path, source))?;
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(mut file) => {
                write_pid(&mut file).map_err(|source| io_error(&path, source))?;
                Ok(LockAttempt::Locked(PortLock { _file: file }))
            }
            Err((mut file, Errno::EWOULDBLOCK)) => Ok(LockAttempt::Held(lock_holder(&mut file))),
            Err((_, errno)) => Err(io_error(&path, errno.into())),
        }
    }
}

/// Creates a directory with mode 0700 if it is missing. Returns false if the path is not a directory, belongs
/// to another user, or other users have access to it. Fails if it cannot be created or inspected.
pub fn create_private_dir(directory: &Path) -> io::Result<bool> {
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let found = std::fs::symlink_metadata(directory)?;
    let ours = found.uid() == nix::unistd::geteuid().as_raw();
    let access_of_others = found.mode() & 0o077;
    Ok(found.is_dir() && ours && access_of_others == 0)
}

fn io_error(path: &Path, source: io::Error) -> LockError {
    LockError::Io {
        path: path.to_owned(),
        source,
    }
}

/// Writes this process's pid, which another supervisor shows in its error message. It has no other
/// use.
fn write_pid(file: &mut File) -> io::Result<()> {
    file.set_len(0)?;
    write!(file, "{}", std::process::id())
}

fn lock_holder(file: &mut File) -> Option<PortHolder> {
    let mut text = String::new();
    file.rewind().ok()?;
    file.take(20).read_to_string(&mut text).ok()?;
    find_process(text.trim().parse().ok()?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn locking_an_already_locked_port_reports_the_pid_of_the_lock_holder() {
        let place = tempfile::tempdir().unwrap();
        let locks = PortLocks::open(&place.path().join("ports")).unwrap();
        let LockAttempt::Locked(first) = locks.lock(7).unwrap() else {
            panic!("nobody else holds it")
        };
        let LockAttempt::Held(Some(holder)) = locks.lock(7).unwrap() else {
            panic!("it is held")
        };
        assert_eq!(holder.pid, std::process::id());
        drop(first);
        assert!(matches!(locks.lock(7).unwrap(), LockAttempt::Locked(_)));
    }

    #[test]
    fn each_network_namespace_has_its_own_lock_for_a_port() {
        let place = tempfile::tempdir().unwrap();
        let ours = PortLocks::open(&place.path().join("ports")).unwrap();
        let theirs = PortLocks {
            directory: ours.directory.clone(),
            network_namespace: ours.network_namespace + 1,
        };
        let _held = ours.lock(7).unwrap();
        assert!(matches!(theirs.lock(7).unwrap(), LockAttempt::Locked(_)));
    }

    #[test]
    fn a_lock_directory_writable_by_other_users_is_rejected() {
        let place = tempfile::tempdir().unwrap();
        let open = place.path().join("open");
        std::fs::create_dir(&open).unwrap();
        std::fs::set_permissions(&open, std::fs::Permissions::from_mode(0o777)).unwrap();
        assert!(matches!(PortLocks::open(&open), Err(LockError::Foreign(_))));

        let link = place.path().join("link");
        std::os::unix::fs::symlink(place.path(), &link).unwrap();
        assert!(matches!(PortLocks::open(&link), Err(LockError::Foreign(_))));
    }
}
