//! Records whether a scenario's own expectations are met, and the exceptions that it makes to the
//! check of progress.

use std::cell::RefCell;
use std::ops::Range;
use std::time::Duration;

use chronik_model::Capability;
use chronik_supervisor::wait::TimedOut;
use chronik_supervisor::wait::{Unmet, poll_until, poll_until_sync, unmet};
use futures::future::{try_join, try_join_all};

use super::scenario_run::ScenarioRun;
use crate::error::ScenarioError;
use crate::history::{
    ClientKind, Event, Expectation, ExpectationResult, GapException, LoadClient, Micros,
    ProduceAttempt, Timeliness, TopicPartition, millis,
};
use crate::workload::{NewGroup, Recorder, Workload, request_producer_id};

/// Records sent up to this time after a fault may still be acked without failing
/// [`ScenarioRun::expect_no_acks`].
pub const IN_FLIGHT: Duration = Duration::from_millis(100);
const UNSETTLED: &str = "the running group has not ended its rebalance with all members";

impl ScenarioRun {
    /// Records in the run's history whether `condition`, which the scenario requires, was met. An error in
    /// `check_result` says why it was not.
    pub fn expect(&self, condition: &str, check_result: Result<(), Unmet>) {
        self.note_expectation(
            condition,
            match check_result {
                Ok(()) => ExpectationResult::Satisfied,
                Err(why) => ExpectationResult::Broken {
                    why: why.to_string(),
                },
            },
        );
    }

    /// Records that the scenario could not check `condition`, and why.
    pub(crate) fn record_unchecked(&self, condition: &str, reason: String) {
        self.note_expectation(condition, ExpectationResult::NotObserved { why: reason });
    }

    fn note_expectation(&self, what: &str, found: ExpectationResult) {
        let at = self.now();
        let what = what.to_owned();
        self.record(Event::Expectation(Expectation {
            at,
            began: None,
            what,
            found,
        }));
    }

    /// Lets the scenario continue after a timeout: if `wait_result` is a timeout error, records a failed check for the
    /// report and returns `Ok`. Returns any other result unchanged.
    pub(crate) fn expect_in_time(
        &self,
        wait_result: Result<(), ScenarioError>,
    ) -> Result<(), ScenarioError> {
        match wait_result {
            Err(ScenarioError::TimedOut(TimedOut { what, within, last })) => {
                self.record(missed_deadline(self.now(), &what, within, last).into());
                Ok(())
            }
            other => other,
        }
    }

    /// Checks that the cluster acked no record that was sent more than 100 ms ([`IN_FLIGHT`]) after `since`, a time on
    /// the scenario's clock. Adds the result to the history under `check_name`.
    pub(crate) fn expect_no_acks(&self, check_name: &str, since: Micros) {
        let acked = self.context.recorder.with_history(|history| {
            let mut attempts = history.attempts.iter();
            let late = |at: Micros| at.since(since) > IN_FLIGHT;
            // Apache Kafka acks an idempotent retry of a batch that it had committed before.
            let is_old = |retry: &ProduceAttempt| {
                let mut all = history.attempts.iter();
                !self.plan.engine.has(Capability::NoAckWithoutMajority)
                    && retry.identity.is_some()
                    && all.any(|other| other.values == retry.values && !late(other.sent))
            };
            let ack = attempts
                .find(|attempt| attempt.is_acked() && late(attempt.sent) && !is_old(attempt));
            ack.map(|ack| unmet!("{} acked a record sent at {}", ack.broker, ack.sent))
        });
        self.expect(check_name, acked.map_or(Ok(()), Err));
    }

    /// Checks that a new producer and a new consumer group can start with each broker as their bootstrap server, and
    /// that running consumer groups finish rebalancing.
    ///
    /// If that takes longer than the scenario allows, records a failed check in the history instead of returning an
    /// error.
    pub(crate) async fn check_new_clients(&self) -> Result<(), ScenarioError> {
        let recorder = &self.context.recorder;
        let brokers = &self.context.brokers;
        let since = self.now();
        let topics = self.remaining_topics();
        let what = "new clients start";
        let last = RefCell::new(String::from("a request was slow"));
        let note = |why: &Unmet| *last.borrow_mut() = why.to_string();
        let start = brokers.values().map(async |addr| {
            let producer = poll_until(what, self.progress_timeout(), async || {
                let identity = request_producer_id(&self.context, addr).await;
                identity
                    .map(|_identity| self.now())
                    .map_err(Unmet::from)
                    .inspect_err(note)
            });
            let mut group = NewGroup::new(recorder, &topics[0]);
            let group = poll_until(what, self.progress_timeout(), async || {
                group.run_once(addr).await.inspect_err(note)
            });
            try_join(producer, group)
                .await
                .map(|(producer, group)| producer.max(group))
        });
        let started = match try_join(try_join_all(start), self.groups_settle()).await {
            Ok((times, settled)) if times.iter().all(|time| *time < settled) => {
                last.replace(UNSETTLED.into());
                settled
            }
            Ok((times, _settled)) => times.into_iter().fold(since, Micros::max),
            Err(late) => return self.expect_in_time(Err(late.into())),
        };
        let limits = recorder.with_history(|history| history.header.limits);
        let status = format!("last status: {}", last.borrow());
        self.expect_within(
            what,
            &(since..started),
            limits.consumers.duration() + recorder.load_pause(),
            &status,
        );
        Ok(())
    }

    /// Waits until the running groups have ended their rebalances, and returns that time.
    async fn groups_settle(&self) -> Result<Micros, TimedOut> {
        poll_until_sync(
            "a new member joins the running group",
            self.progress_timeout(),
            || {
                let are_settled = self.workloads.iter().all(Workload::is_group_settled);
                are_settled
                    .then(|| self.now())
                    .ok_or_else(|| UNSETTLED.into())
            },
        )
        .await
    }

    /// Records whether a wait for `condition` has kept its limit. If the delays of the machine explain why it has not, the
    /// condition counts as unchecked.
    pub(crate) fn expect_within(
        &self,
        condition: &str,
        wait: &Range<Micros>,
        limit: Duration,
        detail: &str,
    ) {
        let took = wait.end.since(wait.start);
        let why = format!(
            "it took {:.0} ms, and the limit is {:.0} ms; {detail}",
            millis(took),
            millis(limit)
        );
        match self
            .context
            .recorder
            .with_history(|history| Some(history.timeliness(wait, limit)))
        {
            Some(Timeliness::InTime) => self.expect(condition, Ok(())),
            Some(Timeliness::Explained(lost)) => {
                self.record_unchecked(condition, lost.explain(&why));
            }
            Some(Timeliness::Late(_)) | None => self.expect(condition, Err(Unmet::Observed(why))),
        }
    }

    /// Exempts all clients from the check for stalled progress until the returned guard is dropped. `reason` appears in
    /// the report.
    pub(crate) fn allow_stalls(&self, reason: &str) -> ActiveException {
        let now = self.now();
        ActiveException {
            recorder: self.context.recorder.clone(),
            exception: GapException {
                began: now,
                ended: now,
                why: reason.to_owned(),
                only: None,
            },
        }
    }
}

/// Records a [`GapException`] when it is dropped.
#[derive(Debug)]
#[must_use = "the exception ends when this is dropped"]
pub struct ActiveException {
    recorder: Recorder,
    exception: GapException,
}

impl ActiveException {
    /// Restricts this exemption from the scenario's progress check to `clients`, each given by its kind and partition.
    /// They may stall without failing the scenario; all other clients must still make progress.
    pub(crate) fn restrict_to(mut self, clients: &[(ClientKind, TopicPartition)]) -> Self {
        self.exception.only = Some(clients.to_vec());
        self
    }

    /// Whether this exception to the scenario's progress check applies to `client` on `partition`. If so, the client
    /// may stall there without failing the scenario.
    pub fn covers(&self, client: LoadClient, partition: TopicPartition) -> bool {
        self.exception.covers(client, partition)
    }
}

impl Drop for ActiveException {
    fn drop(&mut self) {
        self.exception.ended = self.recorder.now();
        let exception = self.exception.clone();
        self.recorder.record(Event::GapException(exception));
    }
}

/// Builds the history entry for a failed scenario assertion: `condition` was not met within `timeout`.
pub(super) fn missed_deadline(
    ended_at: Micros,
    condition: &str,
    timeout: Duration,
    last_status: String,
) -> Expectation {
    let seconds = timeout.as_millis() as f64 / 1e3;
    let condition = format!("{condition} within {seconds} s");
    Expectation {
        began: Some(Micros::of(ended_at.duration().saturating_sub(timeout))),
        ..Expectation::broken(ended_at, &condition, last_status)
    }
}
