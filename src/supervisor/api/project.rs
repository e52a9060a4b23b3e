//! The project of a cluster, as its supervisor knows it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::error::ControlError;

/// The ACLs, schemas, topics and seeds that a project declares. Only the crate `project` knows the format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ProjectDocument(pub Arc<str>);

/// How far the supervisor has come with the setup, which applies the project to the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum SetupStatus {
    /// The setup waits for the nodes.
    Pending,
    Running,
    Complete {
        /// The differences between the project and the cluster that the setup could not remove.
        warnings: Vec<String>,
    },
    /// The supervisor tries again if clients wait for the setup, or if the cause is temporary.
    Failed {
        error: Box<ControlError>,
    },
}

impl SetupStatus {
    pub fn is_complete(&self) -> bool {
        matches!(self, Self::Complete { .. })
    }
}
