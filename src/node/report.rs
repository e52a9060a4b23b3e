//! Reports from the node to its parent: JSON lines on stdout.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use chronik_model::{Limit, NodeReport};

/// A client may retry thousands of times a second.
const LIMIT_REPORT_PAUSE: Duration = Duration::from_secs(10);

/// Names a limit that has refused something, in the log and for `status` and `doctor`.
pub(crate) fn report_limit(limit: Limit) {
    static REPORTED_AT: Mutex<BTreeMap<Limit, Instant>> = Mutex::new(BTreeMap::new());
    let mut reported_at = REPORTED_AT.lock().unwrap_or_else(PoisonError::into_inner);
    if reported_at
        .get(&limit)
        .is_some_and(|at| at.elapsed() < LIMIT_REPORT_PAUSE)
    {
        return;
    }
    reported_at.insert(limit, Instant::now());
    drop(reported_at);
    tracing::warn!("the node has reached {limit}; {}", limit.remedy());
    report(&NodeReport::LimitReached { limit });
}

/// Sends `report` to the parent process as one JSON line on stdout. Write errors are ignored. They mean that the parent
/// is gone, which the node detects anyway when its stdin closes.
pub(crate) fn report(report: &NodeReport) {
    let mut line = serde_json::to_string(report).expect("a report is plain data");
    line.push('\n');
    let mut stdout = std::io::stdout().lock();
    // A write fails only if the parent no longer reads.
    drop(
        stdout
            .write_all(line.as_bytes())
            .and_then(|()| stdout.flush()),
    );
}
