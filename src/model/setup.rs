//! How the supervisor and the nodes agree that a project's setup is complete. The setup applies the ACLs, schemas, topics
//! and seeds of `chronik.toml`. docs/design/projects.md has the reasons for this design.

use serde::{Deserialize, Serialize};

use super::security::Secret;

/// Identifies the setup of one start of a cluster. It is random, so the setup of an earlier start does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SetupId(u64);

impl SetupId {
    pub fn random() -> Self {
        Self(rand::random())
    }
}

/// An entry of the metadata log before or after the changes of a setup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SetupMarker {
    Begin(SetupId),
    /// Counts only after [`Self::Begin`]. If that entry is missing, the log was lost during the setup, and some of the
    /// changes with it.
    End(SetupId),
}

/// Asks a node to commit a marker. This is the JSON body of a POST request to [`Self::PATH`] on the metrics port. The
/// response is `true` if the setup is complete after the marker, and otherwise `false`.
#[derive(Debug, Serialize, Deserialize)]
pub struct SetupMarkerRequest {
    /// See [`NodeSpec::secret`](super::NodeSpec::secret).
    pub secret: Secret,
    pub marker: SetupMarker,
}

impl SetupMarkerRequest {
    pub const PATH: &str = "/setup";
}

/// Completes "waiting for ..." while a project's setup is not complete.
pub const AWAITED_SETUP: &str = "the setup from chronik.toml";
