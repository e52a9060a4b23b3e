//! The errors of a cluster's start.

use std::io;
use std::path::PathBuf;

use chronik_model::ClusterId;
use chronik_ports::{BindError, LeaseError, LockError, PortTaken};

use crate::api::ClusterName;
use crate::state_dir::user_dirs::{UserDirError, UserDirs};
use crate::state_dir::{DirectoryError, list};

/// Why a cluster cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another supervisor already runs this cluster. Send the request to that one.
    #[error("cluster {0} is already running")]
    Running(ClusterName),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The request contradicts the stored cluster.
    #[error("cluster {cluster} already exists with {stored}, but {asked} was requested")]
    Mismatch {
        cluster: String,
        /// The stored value, such as "3 nodes".
        stored: String,
        /// The requested value, such as "5".
        asked: String,
    },
    /// The request names other ports than the running cluster has.
    #[error(
        "cluster {cluster} is running with port base {base}, and only a stopped cluster can move"
    )]
    RunsElsewhere { cluster: ClusterName, base: u16 },
    #[error("engine {engine} runs with at most --nodes {most}")]
    TooManyNodes { engine: String, most: u16 },
    /// The directory in the request belongs to another cluster.
    #[error("{} is the directory of cluster {found} (id {id}), not of {asked}", path.display())]
    WrongCluster {
        path: PathBuf,
        /// The name of the cluster in the directory.
        found: String,
        id: ClusterId,
        /// The name in the request.
        asked: ClusterName,
    },
    /// A port of the cluster is taken.
    #[error(transparent)]
    PortTaken(#[from] PortConflict),
    /// A port is taken that the engine uses in every plan.
    #[error("{0}; the engine cannot use another one")]
    FixedPortTaken(PortConflict),
    /// The ports cannot be leased, for another reason than [`Self::PortTaken`].
    #[error(transparent)]
    NodePorts(LeaseError),
    /// The relays for clients cannot get their ports.
    #[error(transparent)]
    ClientPorts(#[from] BindError),
    /// The directory of port locks cannot be used.
    #[error(transparent)]
    Locks(#[from] LockError),
    /// The directory of the control socket cannot be used.
    #[error(transparent)]
    Place(#[from] UserDirError),
    /// A system call failed.
    #[error("cannot {doing}")]
    System {
        /// The operation that failed, such as "bind the control socket".
        doing: &'static str,
        source: io::Error,
    },
    /// The cluster ran, but its ephemeral directory could not be removed.
    #[error("cannot remove the temporary cluster")]
    Remove(#[source] DirectoryError),
}

/// A port that a cluster needs and another process uses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{taken}{}", by(user.as_ref()))]
pub struct PortConflict {
    /// The port, and the process that uses it.
    pub taken: PortTaken,
    /// The running cluster of this user that uses the port; `None` if there is none.
    pub user: Option<ClusterName>,
    /// The stored cluster that needs the port. `None` for a new cluster.
    pub stored: Option<ClusterName>,
}

fn by(user: Option<&ClusterName>) -> String {
    user.map_or_else(String::new, |user| format!(" (cluster {user})"))
}

impl PortConflict {
    /// Builds the error for a port that is in use, and looks up which of the user's running clusters, if any, holds it.
    /// `cluster_name` is the name of the cluster being restarted, or `None` for a new cluster.
    pub fn new(
        user_dirs: &UserDirs,
        cluster_name: Option<ClusterName>,
        taken_port: PortTaken,
    ) -> Self {
        // The result only adds detail to an error, so clusters that cannot be read are skipped.
        let clusters = list(user_dirs).unwrap_or_default().into_iter();
        // Skip the cluster that is being started: the caller holds its lock, so it would seem to be
        // running.
        let user = clusters
            .filter(|entry| Some(&entry.name) != cluster_name.as_ref())
            .filter(|entry| entry.dir.is_locked())
            .find(|entry| {
                let spec = entry.dir.load_spec().ok().flatten();
                spec.is_some_and(|spec| spec.ports.contains(taken_port.port))
            });
        Self {
            user: user.map(|entry| entry.name),
            taken: taken_port,
            stored: cluster_name,
        }
    }
}
