//! Lists the work that this node keeps retrying, for `status`.
//!
//! The list belongs to the process, as the log does, so that any component can add to it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use chronik_model::{GroupId, LastingRetry, NodeId};
use chronik_platform::host::ProcessLocal;
use tokio::time::Instant;

/// Shorter retries are normal, for example during an election.
const SHOWN_AFTER: Duration = Duration::from_secs(2);

static FAILING: ProcessLocal<Mutex<BTreeMap<u64, FailingWork>>> = ProcessLocal::new(Mutex::default);
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

struct FailingWork {
    what: &'static str,
    group: GroupId,
    why: String,
    since: Instant,
}

/// Keeps work in the list from its first failure until [`Self::end`], or until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Retry(Option<u64>);

impl Retry {
    /// Records that `operation` failed on a Raft group, so that the node's status can report it. `operation` is a verb
    /// phrase, such as "compact the log".
    pub(crate) fn record_failure(
        &mut self,
        operation: &'static str,
        group: GroupId,
        error: impl Display,
    ) {
        let id = *self
            .0
            .get_or_insert_with(|| NEXT_ID.fetch_add(1, Ordering::Relaxed));
        let error = error.to_string();
        let mut failing = failing();
        let since = failing
            .get(&id)
            .map_or_else(Instant::now, |work| work.since);
        failing.insert(
            id,
            FailingWork {
                what: operation,
                group,
                why: error,
                since,
            },
        );
    }

    /// Records whether an attempt at `operation`, such as "compact the log", has failed. `failure` holds the affected
    /// Raft group and the cause, or is `None` after a success. The node's status reports the failure until an attempt
    /// succeeds.
    pub(crate) fn record_attempt(
        &mut self,
        operation: &'static str,
        failure: Option<(GroupId, impl Display)>,
    ) {
        match failure {
            Some((group, why)) => self.record_failure(operation, group, why),
            None => self.end(),
        }
    }

    /// Marks the retried operation as finished: removes it from the node's list of currently failing operations.
    pub(crate) fn end(&mut self) {
        if let Some(id) = self.0.take() {
            failing().remove(&id);
        }
    }
}

impl Drop for Retry {
    fn drop(&mut self) {
        self.end();
    }
}

fn failing() -> MutexGuard<'static, BTreeMap<u64, FailingWork>> {
    FAILING.lock().expect("no holder panics")
}

/// Lists this node's operations that have been failing for at least [`SHOWN_AFTER`], for the `status` command. `node`
/// is this node's id, and `name_of` returns the display name of a Raft group.
pub(crate) fn lasting_failures(
    node: NodeId,
    name_of: impl Fn(GroupId) -> String,
) -> Vec<LastingRetry> {
    let failing = failing();
    let lasting = failing
        .values()
        .filter(|work| work.since.elapsed() >= SHOWN_AFTER);
    let describe = |work: &FailingWork| LastingRetry {
        node,
        what: format!("{} of {}", work.what, name_of(work.group)),
        why: work.why.clone(),
        for_ms: work.since.elapsed().as_millis() as u64,
    };
    lasting.map(describe).collect()
}
