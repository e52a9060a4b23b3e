//! Explains refused requests in the node's log, and reports them to the supervisor for `doctor` and the verdict.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use chronik_model::{NodeReport, Refusal};
use tokio::time::Instant;

use crate::report::report;

/// The least time between two log lines about one refusal. A client may retry thousands of times a second.
const LOG_PAUSE: Duration = Duration::from_secs(10);
/// The same for reports. It is short, because the supervisor forgets all refusals at a `reset`.
const REPORT_PAUSE: Duration = Duration::from_millis(20);
/// The most refusals within [`LOG_PAUSE`] that fail a verdict, and the most others. One request may name thousands of topics.
const MAX_REFUSALS: usize = 100;

#[derive(Debug, Default)]
pub(super) struct RefusalLog(Mutex<BTreeMap<Refusal, LastMentions>>);

#[derive(Debug)]
struct LastMentions {
    logged: Instant,
    reported: Option<Instant>,
    fails_verdict: bool,
}

impl RefusalLog {
    /// Logs a refusal, and reports it to the supervisor before the client gets its response.
    ///
    /// The report is a blocking write to stdout, on an async thread. If another task wrote it later, the client could exit
    /// first, and the verdict would miss the refusal. The write waits only while the pipe to the supervisor is full, which
    /// is rare: [`REPORT_PAUSE`] and [`MAX_REFUSALS`] limit the number of reports.
    pub(super) fn report(&self, refusal: Refusal) {
        self.mention(
            &refusal,
            LastMentions {
                fails_verdict: refusal.is_error(),
                ..LastMentions::now()
            },
        );
        let is_due = self
            .0
            .lock()
            .expect("no holder panics")
            .get_mut(&refusal)
            .is_some_and(LastMentions::take_report);
        if is_due {
            report(&NodeReport::Refused { refusal });
        }
    }

    /// Only logs a refusal.
    pub(super) fn log(&self, refusal: &Refusal) {
        self.mention(refusal, LastMentions::now());
    }

    fn mention(&self, refusal: &Refusal, mentions: LastMentions) {
        let mut known = self.0.lock().expect("no holder panics");
        known.retain(|_, mentions| mentions.logged.elapsed() < LOG_PAUSE);
        let alike = known
            .values()
            .filter(|other| other.fails_verdict == mentions.fails_verdict);
        if alike.count() >= MAX_REFUSALS || known.contains_key(refusal) {
            return;
        }
        known.insert(refusal.clone(), mentions);
        drop(known);
        let line = format!("{refusal}; {}", refusal.remedies().join(" "));
        tracing::warn!("{}", line.replace(char::is_control, "?"));
    }
}

impl LastMentions {
    fn now() -> Self {
        Self {
            logged: Instant::now(),
            reported: None,
            fails_verdict: false,
        }
    }

    /// Whether a report is due. If so, the next one has to wait.
    fn take_report(&mut self) -> bool {
        let is_due = self.reported.is_none_or(|at| at.elapsed() >= REPORT_PAUSE);
        if is_due {
            self.reported = Some(Instant::now());
        }
        is_due
    }
}
