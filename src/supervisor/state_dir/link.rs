//! The link from a cluster's name to a directory elsewhere.
//!
//! Another cluster may reuse that directory, so `.NAME.id` beside the link stores the cluster's id.
//! Ephemeral clusters need none: their directories have random names.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::{DirectoryError, create_file, io_error, read_identity};

/// Creates the symlink `link` to a cluster's `directory`, so that commands can find the cluster by name. Saves the
/// cluster's id beside the link, so that they notice if the directory later holds another cluster. Fails if `link`
/// exists and leads elsewhere, or on an I/O error.
pub(super) fn create(link: &Path, directory: &Path) -> Result<(), DirectoryError> {
    remove_id(link)?;
    match std::os::unix::fs::symlink(directory, link) {
        // Another `up` has just created it.
        Err(_) if link.read_link().is_ok_and(|target| target == directory) => Ok(()),
        created => created.map_err(io_error("link", link)),
    }?;
    store_id(link)
}

/// Saves a cluster's id, so that later commands can detect that another cluster has reused its directory. `entry` is
/// the symlink to that directory, and the id goes into a file beside the symlink.
///
/// If `entry` is not a symlink to a persistent cluster, no id is needed, and the file is removed instead. Fails if the
/// file cannot be written or removed.
pub(super) fn store_id(entry: &Path) -> Result<(), DirectoryError> {
    let found = read_identity(entry).filter(|found| entry.is_symlink() && !found.ephemeral);
    let Some(id) = found.map(|found| found.id.to_string()) else {
        return remove_id(entry);
    };
    if stored_id(entry).as_ref() == Some(&id) {
        return Ok(());
    }
    let path = id_file(entry);
    create_file(&path)
        .and_then(|mut file| file.write_all(id.as_bytes()))
        .map_err(io_error("write", &path))
}

/// Returns whether a cluster's symlink `entry` is stale: its target directory is gone, or now holds a cluster with a
/// different name.
pub(super) fn is_stale(entry: &Path) -> bool {
    let has_other_name = || read_identity(entry).is_some_and(|found| !entry.ends_with(&found.name));
    entry.is_symlink() && (!entry.exists() || has_other_name())
}

/// Whether the symlink `entry` now leads to a different cluster than the one it was created for. That can happen when a
/// backup is restored. Compares the cluster ids, and returns false if either cannot be read.
pub(super) fn has_other_id(entry: &Path) -> bool {
    stored_id(entry)
        .filter(|_| entry.is_symlink())
        .is_some_and(|id| read_identity(entry).is_some_and(|found| found.id.to_string() != id))
}

/// Removes the symlink to a cluster's directory, and the file beside it that stores the cluster id. Fails if the
/// symlink is missing, or if either cannot be removed.
pub(super) fn remove(link: &Path) -> Result<(), DirectoryError> {
    std::fs::remove_file(link).map_err(io_error("remove", link))?;
    remove_id(link)
}

/// `None` also while the file is being written.
fn stored_id(link: &Path) -> Option<String> {
    std::fs::read_to_string(id_file(link))
        .ok()
        .filter(|id| !id.is_empty())
}

fn remove_id(link: &Path) -> Result<(), DirectoryError> {
    let path = id_file(link);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(io_error("remove", &path)),
    }
}

/// No cluster's name begins with a dot.
fn id_file(link: &Path) -> PathBuf {
    let name = link.file_name().unwrap_or_default().display();
    link.with_file_name(format!(".{name}.id"))
}
