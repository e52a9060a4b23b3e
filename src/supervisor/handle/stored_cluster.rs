//! Finds and deletes the directory of a cluster, without its supervisor.

use std::path::Path;

use chronik_model::ClusterSpec;

use crate::api::{ClusterName, ControlError, ControlErrorCode, Problem};
use crate::state_dir::panic_log::PanicLog;
use crate::state_dir::user_dirs::UserDirs;
use crate::state_dir::{ClaimResult, ClusterDir, DirectoryError, claim_existing, find};

/// The stored spec of a cluster, running or not. Fails if the cluster does not exist, or its spec is
/// unreadable.
pub fn load_spec(user_dirs: &UserDirs, name: &ClusterName) -> Result<ClusterSpec, ControlError> {
    let dir = find_dir(user_dirs, name)?;
    let spec = dir.load_spec().map_err(|error| {
        let refused = ControlError::from_error(ControlErrorCode::Precondition, &error);
        match error {
            DirectoryError::Version { .. } => {
                refused.with_problem(name.as_str(), Problem::OtherFormat)
            }
            _ => refused,
        }
    })?;
    spec.ok_or_else(|| no_cluster(name))
}

/// Deletes a stopped cluster's data and its supervisor's log. Fails if the cluster is running, neither the data nor the
/// log exists, or a file cannot be removed.
pub fn wipe(user_dirs: &UserDirs, name: &ClusterName) -> Result<(), ControlError> {
    if find(user_dirs, name).is_none() {
        let removed = std::fs::remove_file(user_dirs.supervisor_log(name));
        return removed.map_err(|_none| no_cluster(name));
    }
    let refused = |error| ControlError::from_error(ControlErrorCode::Precondition, &error);
    match claim_existing(user_dirs, name) {
        Ok(Some(ClaimResult::Taken(claimed))) => claimed.wipe_with_log().map_err(refused),
        Ok(None) => Ok(()),
        Ok(Some(ClaimResult::Busy(dir))) => {
            Err(locked(name, dir.path(), "the cluster is still running"))
        }
        Err(error) => Err(refused(error)),
    }
}

pub(super) fn find_dir(
    user_dirs: &UserDirs,
    name: &ClusterName,
) -> Result<ClusterDir, ControlError> {
    find(user_dirs, name).ok_or_else(|| PanicLog::of(user_dirs, name).explain(no_cluster(name)))
}

fn no_cluster(name: &ClusterName) -> ControlError {
    let message = format!("there is no cluster {name}");
    ControlError::new(ControlErrorCode::NoCluster, message)
        .with_problem(name.as_str(), Problem::NoCluster)
}

pub(super) fn not_running(name: &ClusterName) -> ControlError {
    let message = format!("cluster {name} is not running");
    ControlError::new(ControlErrorCode::NotRunning, message)
        .with_problem(name.as_str(), Problem::NotRunning)
}

pub(super) fn locked(name: &ClusterName, directory: &Path, why: &str) -> ControlError {
    let message = format!("the directory of cluster {name} is locked: {why}");
    ControlError::new(ControlErrorCode::Locked, message)
        .with_detail(format!("directory: {}", directory.display()))
        .with_problem(name.as_str(), Problem::Locked(directory.to_owned()))
}
