//! The errors and warnings of a setup.

use chronik_client::CallError;
use chronik_registry::client::RegistryCallError;
use chronik_supervisor::{ControlError, DirectoryError};

use crate::{Mistake, ProjectError};

#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error(transparent)]
    Project(#[from] ProjectError),
    /// A seed record does not fit its registered schema.
    #[error(transparent)]
    Seed(#[from] Mistake),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Registry(#[from] RegistryCallError),
    #[error("another `reset`, or the supervisor, is setting up the topics")]
    Locked,
    #[error("cannot {action}")]
    Request {
        action: &'static str,
        source: CallError,
    },
    #[error("topic {0} was deleted during the setup")]
    NoTopic(String),
    #[error("the project file has schemas, but the Schema Registry is off")]
    RegistryOff,
    #[error("a running client keeps auto-creating a topic of the file")]
    AutoCreated,
    /// A reset has deleted the old topics, and failed afterwards.
    #[error(transparent)]
    IncompleteReset(Box<Self>),
}

impl SetupError {
    /// Whether the same setup may succeed later, because the cause is the state of the cluster and not the project.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Request { source, .. } => source.is_retriable(),
            Self::Registry(RegistryCallError::Refused { status, .. }) => *status >= 500,
            Self::Registry(RegistryCallError::Unreachable(_)) | Self::Locked => true,
            _ => false,
        }
    }
}

#[derive(Debug)]
pub enum SetupWarning {
    /// A difference between the cluster and the file that only a reset removes.
    NeedsReset(String),
    Note(String),
}
