//! Errors that end a scenario, and functions that wait for a condition with a deadline.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::history::RecordingError;
use crate::client::bootstrap::BootstrapError;
use crate::client::{CallError, ClientError};
use crate::supervisor::ControlError;

/// The poll interval of [`until`].
const POLL_INTERVAL: Duration = Duration::from_millis(3);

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
    pub fn observed(what: impl Display) -> Self {
        Self::Observed(what.to_string())
    }
}

impl From<&str> for Unmet {
    fn from(observed: &str) -> Self {
        Self::Observed(observed.to_owned())
    }
}

/// Formats an [`Unmet::Observed`].
macro_rules! unmet {
    ($($argument:tt)*) => { $crate::scenarios::error::Unmet::Observed(format!($($argument)*)) };
}
pub(crate) use unmet;

/// Calls `look` repeatedly until it returns `Ok`. If that takes longer than `within`, returns
/// [`ScenarioError::TimedOut`] with the last error. `what` describes the awaited condition for the error message.
pub async fn until<T>(
    what: &str,
    within: Duration,
    mut look: impl AsyncFnMut() -> Result<T, Unmet>,
) -> Result<T, ScenarioError> {
    let deadline = Instant::now() + within;
    loop {
        let last = match look().await {
            Ok(found) => return Ok(found),
            Err(last) => last,
        };
        if Instant::now() > deadline {
            let (what, last) = (what.to_owned(), last.to_string());
            return Err(ScenarioError::TimedOut { what, within, last });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Calls `look` repeatedly until it returns `Ok`, and returns that value. Fails if this takes longer than `within`;
/// `what` names the awaited condition in the error. For an async closure, use [`until`].
pub async fn until_now<T>(
    what: &str,
    within: Duration,
    look: impl Fn() -> Result<T, Unmet>,
) -> Result<T, ScenarioError> {
    until(what, within, async || look()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_timeout_error_names_the_awaited_condition_and_its_last_status() {
        let within = Duration::from_millis(10);
        let waited = until_now("a leader is named", within, || {
            Err::<(), _>(unmet!("no leader"))
        });
        let error = waited.await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "timed out after 0.01 s waiting until a leader is named; last status: no leader"
        );
    }
}
