//! Errors that end a scenario.

use chronik_client::CallError;
use chronik_client::bootstrap::BootstrapError;
use chronik_supervisor::ControlError;
use chronik_supervisor::wait::TimedOut;

use super::history::RecordingError;

#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    /// The cluster missed a deadline. The run fails.
    #[error(transparent)]
    TimedOut(#[from] TimedOut),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Call(#[from] CallError),
    /// No broker could be reached.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Recording(#[from] RecordingError),
    #[error("cannot save all files of the run: {0}")]
    SaveFiles(std::io::Error),
    /// The scenario cannot run on this cluster.
    #[error("{0}")]
    Unsupported(String),
    /// A command of the user failed.
    #[error("`{command}` failed: {why}")]
    Command { command: String, why: String },
    /// The scenario needs search, and the cluster runs without it.
    #[error("search is off: the cluster was created with --no-search")]
    SearchOff,
}
