//! Waits for a condition. On a timeout, the panic message contains the last status.

use std::time::{Duration, Instant};

/// Longer than any condition takes, even on a loaded machine.
pub(crate) const DEADLINE: Duration = Duration::from_mins(1);
/// Interval between two checks.
const PAUSE: Duration = Duration::from_millis(10);

/// Calls `look` until it returns `Ok`. Panics with its last error at the deadline.
pub(crate) async fn until<T>(what: &str, look: impl AsyncFnMut() -> Result<T, String>) -> T {
    let give_up = Instant::now() + DEADLINE;
    let mut look = look;
    loop {
        match look().await {
            Ok(found) => return found,
            Err(last) if Instant::now() > give_up => {
                panic!("timeout after {DEADLINE:?}: {what}; last status: {last}")
            }
            Err(_not_yet) => tokio::time::sleep(PAUSE).await,
        }
    }
}
