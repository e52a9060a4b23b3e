//! Sends reports about limits to the one task of the process that logs them and updates the status.
//!
//! The channel belongs to the process, as a logger does. Most limits are checked deep inside a server.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use chronik_model::Limit;
use chronik_platform::host::ProcessLocal;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::broadcast::{Receiver, Sender};
use tokio::time::Instant;

/// The least time between two reports of one limit. A client may retry thousands of times a second.
const REPORT_PAUSE: Duration = Duration::from_secs(10);
/// More than there are kinds of limit.
const CAPACITY: usize = 32;

static REPORTS: ProcessLocal<Sender<Limit>> = ProcessLocal::new(|| Sender::new(CAPACITY));
static REPORTED_AT: ProcessLocal<Mutex<BTreeMap<Limit, Instant>>> =
    ProcessLocal::new(Mutex::default);

/// Reports that `limit` has refused something. Does no I/O.
pub fn report_limit(limit: Limit) {
    let mut reported_at = REPORTED_AT.lock().unwrap_or_else(PoisonError::into_inner);
    let is_due = reported_at
        .get(&limit)
        .is_none_or(|at| at.elapsed() >= REPORT_PAUSE);
    if is_due && REPORTS.send(limit).is_ok() {
        reported_at.insert(limit, Instant::now());
    }
}

/// Receives the reports of this process.
#[derive(Debug)]
pub struct LimitReports(Receiver<Limit>);

impl LimitReports {
    pub fn subscribe() -> Self {
        Self(REPORTS.subscribe())
    }

    /// Waits for the next report. It is safe to cancel this call.
    pub async fn next(&mut self) -> Limit {
        loop {
            match self.0.recv().await {
                Ok(limit) => return limit,
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => unreachable!("the sender is static"),
            }
        }
    }
}
