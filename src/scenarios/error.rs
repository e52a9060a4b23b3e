//! Errors that end a scenario, and functions that wait for a condition with a deadline.

use std::fmt::Display;
use std::time::Duration;

use chronik_client::bootstrap::BootstrapError;
use chronik_client::{CallError, ClientError};
use chronik_platform::IS_DEV_BUILD;
use chronik_supervisor::ControlError;
use tokio::time::{Instant, sleep};

use super::history::RecordingError;

/// The poll interval of [`poll_until`]. A poll takes the `dev` build several times as long.
const POLL_INTERVAL: Duration = Duration::from_millis(if IS_DEV_BUILD { 15 } else { 3 });
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    /// The cluster missed a deadline. The run fails.
    #[error(
        "timed out after {} s waiting until {what}; last status: {last}",
        .within.as_secs_f64()
    )]
    TimedOut {
        /// The expected condition, as a statement: "every replica is complete".
        what: String,
        within: Duration,
        /// Why the condition was not met at the last poll, for example "no leader".
        last: String,
    },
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

/// Why a condition or an expectation does not hold.
#[derive(Debug, thiserror::Error)]
pub enum Unmet {
    /// What was observed instead, as the report shows it: "node-2 does not list orders".
    #[error("{0}")]
    Observed(String),
    #[error(transparent)]
    Connection(#[from] ClientError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Call(#[from] CallError),
}

impl Unmet {
    /// An unmet condition, described by what was observed instead.
    pub fn observed(observation: impl Display) -> Self {
        Self::Observed(observation.to_string())
    }
}

impl From<&str> for Unmet {
    fn from(observed: &str) -> Self {
        Self::Observed(observed.to_owned())
    }
}

/// Formats an [`Unmet::Observed`].
#[macro_export]
macro_rules! unmet {
    ($($argument:tt)*) => { $crate::Unmet::Observed(format!($($argument)*)) };
}
pub(crate) use unmet;

/// Calls `check` repeatedly until it returns `Ok`. After `timeout`, fails with [`ScenarioError::TimedOut`], which holds
/// the `description` of the awaited condition and the last error.
pub async fn poll_until<T>(
    description: &str,
    timeout: Duration,
    mut check: impl AsyncFnMut() -> Result<T, Unmet>,
) -> Result<T, ScenarioError> {
    let deadline = Instant::now() + timeout;
    loop {
        let began = Instant::now();
        let last = match check().await {
            Ok(found) => return Ok(found),
            Err(last) => last,
        };
        if Instant::now() > deadline {
            let (description, last) = (description.to_owned(), last.to_string());
            return Err(ScenarioError::TimedOut {
                what: description,
                within: timeout,
                last,
            });
        }
        // The polls must leave a slow cluster the time for what they wait for.
        sleep((2 * began.elapsed()).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
    }
}

/// Calls `check` repeatedly until it returns `Ok`, and returns that value. Fails if this takes longer than `timeout`;
/// `description` names the awaited condition in the error. For an async closure, use [`poll_until`].
pub async fn until_sync<T>(
    description: &str,
    timeout: Duration,
    check: impl Fn() -> Result<T, Unmet>,
) -> Result<T, ScenarioError> {
    poll_until(description, timeout, async || check()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_timeout_error_names_the_awaited_condition_and_its_last_status() {
        let within = Duration::from_millis(10);
        let waited = until_sync("a leader is named", within, || {
            Err::<(), _>(unmet!("no leader"))
        });
        let error = waited.await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "timed out after 0.01 s waiting until a leader is named; last status: no leader"
        );
    }
}
