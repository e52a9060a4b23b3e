//! Waits for a condition of a cluster, with a deadline. Scenarios and the tests of applications use it.

use std::fmt::Display;
use std::time::Duration;

use chronik_client::bootstrap::BootstrapError;
use chronik_client::{CallError, ClientError};
use tokio::time::{Instant, sleep};

use crate::api::ControlError;

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(3);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
#[error("timed out after {} s waiting until {what}; last status: {last}", .within.as_secs_f64())]
pub struct TimedOut {
    /// The expected condition, as a statement: "every replica is complete".
    pub what: String,
    pub within: Duration,
    /// Why the condition was not met at the last poll, for example "no leader".
    pub last: String,
}

/// Why a condition or an expectation does not hold.
#[derive(Debug, thiserror::Error)]
pub enum Unmet {
    /// The observed state, as the report shows it: "node-2 does not list orders".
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
    ($($argument:tt)*) => { $crate::wait::Unmet::Observed(format!($($argument)*)) };
}
pub use unmet;

/// Calls `check` repeatedly until it returns `Ok`. After `timeout`, fails with [`TimedOut`], which holds
/// the `description` of the awaited condition and the last error.
pub async fn poll_until<T>(
    description: &str,
    timeout: Duration,
    mut check: impl AsyncFnMut() -> Result<T, Unmet>,
) -> Result<T, TimedOut> {
    let deadline = Instant::now() + timeout;
    loop {
        let began = Instant::now();
        let last = match check().await {
            Ok(found) => return Ok(found),
            Err(last) => last,
        };
        if Instant::now() > deadline {
            return Err(TimedOut {
                what: description.to_owned(),
                within: timeout,
                last: last.to_string(),
            });
        }
        // A slow check is repeated less often, so that polling does not load the cluster.
        sleep((2 * began.elapsed()).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
    }
}

/// Calls `check` repeatedly until it returns `Ok`, and returns that value. Fails if this takes longer than `timeout`;
/// `description` names the awaited condition in the error. For an async closure, use [`poll_until`].
pub async fn poll_until_sync<T>(
    description: &str,
    timeout: Duration,
    check: impl Fn() -> Result<T, Unmet>,
) -> Result<T, TimedOut> {
    poll_until(description, timeout, async || check()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_timeout_error_names_the_awaited_condition_and_its_last_status() {
        let within = Duration::from_millis(10);
        let waited = poll_until_sync("a leader is named", within, || {
            Err::<(), _>(unmet!("no leader"))
        });
        let error = waited.await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "timed out after 0.01 s waiting until a leader is named; last status: no leader"
        );
    }
}
