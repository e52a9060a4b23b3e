//! Explains a record that was fetched and committed, and has no output.
//!
//! The events between its last fetch and the moment when the service went on without it show why the output is missing.

use std::time::Duration;

use chronik_model::rule::Side;
use chronik_report::Mark;
use chronik_supervisor::traffic::{CommittedOffset, FetchedRange, IncidentKind};
use chronik_supervisor::{Fault, ServiceFault};

use super::client_fixes::ClientChange;
use super::diagnosis::{self, Diagnosis};
use super::faults::{has_broker_fault, has_cut_off_dependency};
use super::loss::lost_by_producer;
use super::steps::{StepList, Window};
use super::writes::{FailedWrite, WriteKind, ends_the_service, failed_writes};
use crate::checks::matching::{Matching, Occurrence};
use crate::checks::median_interval;

/// Commits that are usually this far apart come from a timer. Auto commit has 5 s by default.
const TIMER_INTERVAL: Duration = Duration::from_secs(3);
/// A send may fail this much later than a newer one to another partition succeeds.
const OVERLAP: Duration = Duration::from_secs(1);

/// The recorded events of a record that a commit has passed.
pub(super) struct PassedRecord<'a> {
    matching: &'a Matching<'a>,
    input: Occurrence<'a>,
    /// Those before the commit; never empty.
    fetches: Vec<&'a FetchedRange>,
    commit: &'a CommittedOffset,
    /// From the last fetch until the service went on without the record.
    last_attempt: Window,
}

/// When the service had visibly left the record behind: it has written the output of an input that it fetched after the
/// commit. The end of the recording if no such output is known.
fn went_on_at(
    matching: &Matching<'_>,
    input: Occurrence<'_>,
    commit: &CommittedOffset,
) -> Duration {
    let first_ack = matching
        .pairs()
        .filter(|(inputs, _)| {
            inputs[0].partition == input.partition && inputs[0].offset >= commit.offset
        })
        .filter_map(|(_, outputs)| Some(matching.times.acked_batch(outputs[0])?.ended))
        .min();
    first_ack.map_or(matching.times.traffic.now, |at| at.max(commit.at) + OVERLAP)
}

impl<'a> PassedRecord<'a> {
    /// `fetches` are those of `input` before `commit`, and must not be empty.
    pub(super) fn new(
        matching: &'a Matching<'a>,
        input: Occurrence<'a>,
        fetches: Vec<&'a FetchedRange>,
        commit: &'a CommittedOffset,
    ) -> Self {
        Self {
            last_attempt: fetches[fetches.len() - 1].at..=went_on_at(matching, input, commit),
            matching,
            input,
            fetches,
            commit,
        }
    }

    pub(super) fn explain(&self) -> (StepList<'a>, Diagnosis) {
        let since = self.fetches[0].at;
        let mut steps = StepList::new(self.matching.recording, since);
        let mut writes = failed_writes(steps.names, &self.last_attempt);
        writes.retain(|write| !write.is_stored);
        let end = self.first_end(&steps);
        let (diagnosis, mark) = self.diagnose(&writes, end);
        // After a failure that the service has ignored, later events no longer matter.
        let until = match (mark, end) {
            (Some(Mark::TooEarly), Some((at, _))) => at.max(self.commit.at),
            (Some(Mark::TooEarly), None) => *self.last_attempt.end(),
            _ => self.commit.at,
        };
        steps.add_fetches(&self.fetches);
        steps.add_trouble(&(since..=until));
        if diagnosis == diagnosis::SKIPPED_ON_REDELIVERY {
            let first_failure = failed_writes(steps.names, &(since..=until))
                .first()
                .map(|write| write.sent);
            steps.add_requests(
                &steps.consumer(self.fetches[0]),
                &(since..=first_failure.unwrap_or(self.fetches[1].at)),
            );
        }
        if diagnosis == diagnosis::COMMITTED_ON_REVOKE {
            steps.add_rebalance(&self.last_attempt);
        }
        self.add_aborted_output(&mut steps);
        steps.add_commit(self.commit, ", past the record");
        steps.mark(mark);
        if mark == Some(Mark::TooEarly) {
            self.add_resumption(
                &mut steps,
                end.map_or(self.commit.at, |(at, _)| at.max(self.commit.at)),
            );
        }
        (steps, self.for_output(diagnosis))
    }

    /// Returns the cause, and the mark for the commit.
    fn diagnose(
        &self,
        writes: &[FailedWrite],
        end: Option<(Duration, Interruption)>,
    ) -> (Diagnosis, Option<Mark>) {
        let traffic = self.matching.times.traffic;
        let has_ignored = |kind| {
            writes.iter().any(|write| {
                write.kind == kind && write.noticed.is_some_and(|at| at <= self.commit.at)
            })
        };
        let is_unfinished = writes
            .iter()
            .any(|write| write.kind != WriteKind::RefusedByDependency);
        let until_commit = *self.last_attempt.start()..=self.commit.at;
        if let Some(diagnosis) = lost_by_producer(self.matching, &self.last_attempt) {
            return (diagnosis, Some(Mark::TooEarly));
        }
        let diagnosis = match end.map(|(_, interruption)| interruption) {
            _ if self.follows_failed_transaction() => diagnosis::COMMITTED_AFTER_ABORT,
            // A dead letter follows a failed write, so the send is the later failure.
            _ if has_ignored(WriteKind::Kafka) => diagnosis::COMMITTED_AFTER_FAILED_SEND,
            _ if has_ignored(WriteKind::Dependency) => diagnosis::COMMITTED_AFTER_FAILED_WRITE,
            _ if has_cut_off_dependency(traffic, &(self.commit.at..=self.commit.at)) => {
                diagnosis::COMMITTED_WHILE_CUT_OFF
            }
            _ if self.follows_bad_input() => diagnosis::SKIPPED_WITH_BAD_RECORD,
            Some(Interruption::Stop) => {
                return (diagnosis::COMMITTED_ON_STOP, Some(Mark::TooEarly));
            }
            Some(Interruption::Crash) => return (self.early_commit(), Some(Mark::TooEarly)),
            _ if is_unfinished => return (self.early_commit(), Some(Mark::TooEarly)),
            _ if has_broker_fault(traffic, &until_commit)
                && !self.matching.rule.outputs[0].is_store() =>
            {
                diagnosis::COMMITTED_DURING_OUTAGE
            }
            Some(Interruption::Rebalance) => {
                return (diagnosis::COMMITTED_ON_REVOKE, Some(Mark::TooEarly));
            }
            None if self.fetches.len() > 1 => diagnosis::SKIPPED_ON_REDELIVERY,
            None if has_ignored(WriteKind::RefusedByDependency) => {
                diagnosis::COMMITTED_AFTER_FAILED_WRITE
            }
            None => return (diagnosis::UNEXPLAINED_LOSS, None),
        };
        (diagnosis, Some(Mark::Wrong))
    }

    /// The first event of the last attempt that has taken the partition from the consumer.
    fn first_end(&self, steps: &StepList<'_>) -> Option<(Duration, Interruption)> {
        let traffic = self.matching.times.traffic;
        let fetch = self.fetches[self.fetches.len() - 1];
        let consumer = steps.consumer(fetch);
        let is_own = |period| steps.names.target_of(period) == consumer;
        let ends = traffic
            .faults
            .iter()
            .filter_map(|period| match period.fault {
                Fault::Application(ServiceFault::Kill) => Some((period.began, Interruption::Crash)),
                Fault::Application(ServiceFault::Exit) if is_own(period) => {
                    let mut earlier = traffic
                        .faults
                        .iter()
                        .filter(|other| other.began < period.began && ends_the_service(other));
                    let is_stop = earlier.next_back().is_some_and(|last| {
                        last.fault == Fault::Application(ServiceFault::Stop) && is_own(last)
                    });
                    Some((
                        period.began,
                        if is_stop {
                            Interruption::Stop
                        } else {
                            Interruption::Crash
                        },
                    ))
                }
                Fault::Application(ServiceFault::Stop) if is_own(period) => {
                    Some((period.began, Interruption::Stop))
                }
                _ => None,
            });
        let rebalances = traffic
            .incidents
            .iter()
            .filter(|incident| incident.kind == IncidentKind::Rebalance)
            .map(|join| (join.at, Interruption::Rebalance));
        ends.chain(rebalances)
            .filter(|(at, _)| self.last_attempt.contains(at))
            .min_by_key(|(at, _)| *at)
    }

    fn follows_failed_transaction(&self) -> bool {
        let traffic = self.matching.times.traffic;
        let until_commit = *self.last_attempt.start()..self.commit.at;
        let has_error = traffic.incidents.iter().any(|incident| {
            incident.kind != IncidentKind::Rebalance && until_commit.contains(&incident.at)
        });
        let has_abort = traffic
            .transaction_ends
            .iter()
            .any(|end| !end.is_commit && until_commit.contains(&end.sent));
        self.matching.outputs.aborted.contains_key(&self.input.id)
            || (self.commit.transactional && (has_abort || has_error))
    }

    /// Whether the test has written a bad record into the same fetch.
    fn follows_bad_input(&self) -> bool {
        let bad = self
            .input
            .partition
            .and_then(|partition| self.matching.topics.bad_inputs.get(partition));
        bad.is_some_and(|bad| {
            self.fetches
                .iter()
                .any(|fetch| bad.range(fetch.offsets.clone()).next().is_some())
        })
    }

    fn early_commit(&self) -> Diagnosis {
        let traffic = self.matching.times.traffic;
        let first_fetch = traffic.fetches.iter().find(|fetch| fetch.records > 0);
        let commits = traffic
            .commits
            .iter()
            .filter(|commit| commit.partition == self.commit.partition);
        let times: Vec<_> = first_fetch
            .map(|fetch| fetch.at)
            .into_iter()
            .chain(commits.map(|commit| commit.at))
            .collect();
        if median_interval(&times) >= TIMER_INTERVAL {
            diagnosis::COMMITTED_BY_TIMER
        } else {
            diagnosis::COMMITTED_FIRST
        }
    }

    /// A service that writes to no topic has no send to wait for.
    fn for_output(&self, diagnosis: Diagnosis) -> Diagnosis {
        let is_sink = self.matching.rule.outputs.iter().all(Side::is_store);
        if is_sink && diagnosis.changes == diagnosis::COMMITTED_FIRST.changes {
            diagnosis.with_changes(&[ClientChange::CommitAfterWrite])
        } else {
            diagnosis
        }
    }

    fn add_aborted_output(&self, steps: &mut StepList<'_>) {
        let aborted = self
            .matching
            .outputs
            .aborted
            .get(&self.input.id)
            .into_iter()
            .flatten();
        for batch in aborted.filter_map(|output| self.matching.times.acked_batch(*output)) {
            steps.add_ack(
                batch,
                "writes the output in a transaction, which is later aborted",
            );
        }
    }

    /// Adds where the next owner of the partition has begun.
    fn add_resumption(&self, steps: &mut StepList<'_>, after: Duration) {
        let traffic = self.matching.times.traffic;
        let resumption = traffic.resumptions.iter().find(|resumption| {
            resumption.partition == self.commit.partition && resumption.at > after
        });
        let fetch = resumption.and_then(|resumption| {
            traffic
                .fetches
                .iter()
                .find(|fetch| fetch.partition == resumption.partition && fetch.at >= resumption.at)
        });
        if let Some(fetch) = fetch.filter(|fetch| self.last_attempt.contains(&fetch.at)) {
            steps.add_fetch(fetch, &format!("resumes at offset {}", fetch.offsets.start));
        }
    }
}

/// An event after which a consumer no longer has the records that it had fetched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Interruption {
    /// A kill, or an exit that the test has not asked for.
    Crash,
    Stop,
    Rebalance,
}
