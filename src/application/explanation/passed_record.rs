//! Explains a record that was fetched and committed, and has no output.
//!
//! The events between its last fetch and the moment when the service went on without it show why the output is missing.

use std::collections::HashSet;
use std::time::Duration;

use chronik_model::rule::Side;
use chronik_report::Mark;
use chronik_supervisor::traffic::{CommittedOffset, FetchedRange, IncidentKind, SentBatch};
use chronik_supervisor::{Fault, FaultApi, ServiceFault};

use super::Analysis;
use super::diagnosis::{self, Diagnosis};
use super::faults::{has_cut_off_dependency, has_lost_broker};
use super::loss::lost_by_producer;
use super::steps::{StepList, Window};
use super::writes::{FailedWrite, WriteKind, ends_the_service, failed_writes};
use crate::checks::matching::{Matching, Occurrence};
use crate::checks::median_interval;
use crate::late_output::regular_outputs;

/// Commits that are usually this far apart come from a timer. Auto commit has 5 s by default.
const TIMER_INTERVAL: Duration = Duration::from_secs(3);
/// A commit that follows its fetch sooner than this may be a call in the code of the service.
const MIN_TIMER_DELAY: Duration = Duration::from_millis(500);
/// A record that was fetched this often was retried. A restart alone fetches it twice.
const MIN_ATTEMPTS: usize = 3;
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

/// An event after which a consumer no longer has the records that it had fetched.
#[derive(Clone, Copy)]
struct Interruption {
    at: Duration,
    kind: InterruptionKind,
}

/// When the service had visibly gone on without the record: it has written the output of an input beyond the commit. A store
/// does not say when it got an output, so there the next commit counts. The end of the recording if there is no such event.
fn went_on_at(
    matching: &Matching<'_>,
    input: Occurrence<'_>,
    commit: &CommittedOffset,
) -> Duration {
    let times = &matching.times;
    let later = if regular_outputs(matching.rule)[0].is_store() {
        let mut commits = times.traffic.commits.iter();
        let next = commits.find(|next| {
            next.partition == commit.partition && next.at > commit.at && next.offset > commit.offset
        });
        next.map(|next| next.at)
    } else {
        matching
            .pairs()
            .filter(|(inputs, _)| {
                inputs[0].partition == input.partition && inputs[0].offset >= commit.offset
            })
            .filter_map(|(_, outputs)| Some(times.acked_batch(outputs[0])?.ended))
            .min()
    };
    later.map_or(times.traffic.now, |at| {
        at.max(commit.at).saturating_add(OVERLAP)
    })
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

    pub(super) fn explain(&self) -> Analysis<'a> {
        let since = self.fetches[0].at;
        let mut steps = StepList::new(self.matching.recording, since);
        let mut writes = failed_writes(steps.participants, &self.last_attempt);
        writes.retain(|write| !write.is_stored);
        let interruption = self.first_interruption(&steps, &writes);
        let diagnosis = self.diagnose(&writes, interruption);
        let is_early = diagnosis.commit_mark == Some(Mark::TooEarly);
        // An early commit, a write with acks=0 or a later stage may lose the record only at a later fault. For other
        // causes, the steps end at the commit.
        let is_lost_later =
            is_early || [diagnosis::SENT_WITHOUT_ACKS, diagnosis::PASSED_ON].contains(&diagnosis);
        let until = match interruption {
            _ if !is_lost_later => self.commit.at,
            Some(interruption) => interruption.at.max(self.commit.at),
            None => *self.last_attempt.end(),
        };
        steps.add_fetches(&self.fetches);
        steps.add_faults_and_failures(&(since..=until));
        self.add_evidence(&mut steps, diagnosis);
        steps.add_commit(self.commit, ", past the record");
        steps.mark(diagnosis.commit_mark);
        if is_early && interruption.is_some() {
            self.add_resumption(&mut steps, until);
        }
        steps.conclude(diagnosis)
    }

    /// Adds the steps that only this cause needs.
    fn add_evidence(&self, steps: &mut StepList<'_>, diagnosis: Diagnosis) {
        let until_commit = self.fetches[0].at..=self.commit.at;
        if diagnosis == diagnosis::SKIPPED_ON_REDELIVERY {
            let writes = failed_writes(steps.participants, &until_commit);
            let until = writes
                .first()
                .map_or(self.fetches[1].at, |write| write.sent);
            steps.add_requests(
                &steps.consumer(self.fetches[0]),
                &(self.fetches[0].at..=until),
            );
        } else if diagnosis == diagnosis::COMMITTED_ON_REVOKE {
            steps.add_rebalance(&self.last_attempt);
        } else if diagnosis == diagnosis::COMMITTED_AFTER_ABORT {
            steps.add_errors(&until_commit);
            self.add_aborted_output(steps);
        } else if let Some(batch) = self.possible_dead_letter().or_else(|| {
            self.write_to_next_stage()
                .filter(|_| diagnosis == diagnosis::PASSED_ON)
        }) {
            steps.add_ack(
                batch,
                &format!("writes a batch to {}", batch.partition.topic),
            );
        } else if diagnosis == diagnosis::COMMITTED_AFTER_FAILED_WRITE {
            steps.add_refusals(&until_commit);
        }
    }

    fn diagnose(&self, writes: &[FailedWrite], interruption: Option<Interruption>) -> Diagnosis {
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
        let is_in_outage = has_lost_broker(traffic, &until_commit);
        let output = &regular_outputs(self.matching.rule)[0];
        match interruption.map(|interruption| interruption.kind) {
            _ if let Some(diagnosis) = lost_by_producer(self.matching, &self.last_attempt) => {
                diagnosis
            }
            _ if self.possible_dead_letter().is_some() => diagnosis::WRITTEN_ELSEWHERE,
            _ if self.follows_failed_transaction() => diagnosis::COMMITTED_AFTER_ABORT,
            // A dead letter follows a failed write, so the send is the later failure.
            _ if has_ignored(WriteKind::Kafka) && !self.is_retrying_at_commit() => {
                diagnosis::COMMITTED_AFTER_FAILED_SEND
            }
            _ if self.write_to_next_stage().is_some() => diagnosis::PASSED_ON,
            _ if has_ignored(WriteKind::Dependency) && self.fetches.len() >= MIN_ATTEMPTS => {
                diagnosis::GAVE_UP_ON_WRITE
            }
            _ if has_ignored(WriteKind::Dependency) => diagnosis::COMMITTED_AFTER_FAILED_WRITE,
            _ if has_cut_off_dependency(traffic, &(self.commit.at..=self.commit.at)) => {
                diagnosis::COMMITTED_WHILE_CUT_OFF
            }
            _ if self.follows_bad_input() => diagnosis::SKIPPED_WITH_BAD_RECORD,
            Some(InterruptionKind::Stop) => diagnosis::COMMITTED_ON_STOP,
            Some(InterruptionKind::Crash) => self.early_commit(),
            _ if !output.is_store() && is_in_outage => diagnosis::COMMITTED_DURING_OUTAGE,
            _ if is_unfinished => self.early_commit(),
            Some(InterruptionKind::Rebalance) => diagnosis::COMMITTED_ON_REVOKE,
            None if self.fetches.len() > 1 => diagnosis::SKIPPED_ON_REDELIVERY,
            None if has_ignored(WriteKind::RefusedByDependency) => {
                diagnosis::COMMITTED_AFTER_FAILED_WRITE
            }
            None if matches!(output, Side::Command(_)) && is_in_outage => {
                diagnosis::UNEXPLAINED_LOSS_IN_OUTAGE
            }
            None => diagnosis::UNEXPLAINED_LOSS,
        }
    }

    /// The first event of the last attempt that has taken the partition from the consumer. While one of `writes` has no
    /// result, that attempt goes on.
    fn first_interruption(
        &self,
        steps: &StepList<'_>,
        writes: &[FailedWrite],
    ) -> Option<Interruption> {
        let traffic = self.matching.times.traffic;
        let consumer = steps.consumer(self.fetches[self.fetches.len() - 1]);
        let own_ends = traffic.faults.iter().filter(|period| {
            ends_the_service(period)
                && (period.fault == Fault::Application(ServiceFault::Kill)
                    || steps.participants.target_of(period) == consumer)
        });
        // A service may still fetch after its SIGTERM, and then the exit is the first end in the window.
        let mut is_stopping = false;
        let ends = own_ends.map(|period| {
            let is_stop = period.fault == Fault::Application(ServiceFault::Stop);
            let follows_stop = std::mem::replace(&mut is_stopping, is_stop)
                && period.fault == Fault::Application(ServiceFault::Exit);
            let kind = if is_stop || follows_stop {
                InterruptionKind::Stop
            } else {
                InterruptionKind::Crash
            };
            Interruption {
                at: period.began,
                kind,
            }
        });
        let rebalances = traffic
            .incidents
            .iter()
            .filter(|incident| incident.kind == IncidentKind::Rebalance)
            .map(|join| Interruption {
                at: join.at,
                kind: InterruptionKind::Rebalance,
            });
        let is_waiting = writes.iter().any(|write| write.noticed.is_none());
        let window = *self.last_attempt.start()..=if is_waiting {
            traffic.now
        } else {
            *self.last_attempt.end()
        };
        ends.chain(rebalances)
            .filter(|interruption| window.contains(&interruption.at))
            .min_by_key(|interruption| interruption.at)
    }

    /// A batch between the last fetch and the commit, for a topic that the service uses only after a fault.
    fn possible_dead_letter(&self) -> Option<&SentBatch> {
        let recording = self.matching.recording;
        let topic = recording.likely_dead_letter_topic()?;
        let until_commit = *self.last_attempt.start()..=self.commit.at;
        recording.traffic.batches.iter().find(|batch| {
            *batch.partition.topic == *topic
                && batch.acked_offset().is_some()
                && until_commit.contains(&batch.ended)
        })
    }

    fn write_to_next_stage(&self) -> Option<&SentBatch> {
        self.matching
            .writes_to_next_stages()
            .within(&(*self.last_attempt.start()..=self.commit.at))
            .next()
    }

    fn follows_failed_transaction(&self) -> bool {
        let traffic = self.matching.times.traffic;
        let until_commit = *self.last_attempt.start()..self.commit.at;
        let has_error = traffic.incidents.iter().any(|incident| {
            matches!(
                incident.kind,
                IncidentKind::Error(FaultApi::TxnOffsetCommit | FaultApi::EndTxn, _)
            ) && until_commit.contains(&incident.at)
        });
        let has_abort = traffic
            .transaction_ends
            .iter()
            .any(|end| !end.is_commit && until_commit.contains(&end.sent));
        self.matching.outputs.aborted.contains_key(&self.input.id)
            || (self.commit.transactional && (has_abort || has_error))
    }

    /// Whether the test has written a bad record before this one, into the same fetch.
    fn follows_bad_input(&self) -> bool {
        let bad = self
            .input
            .partition
            .and_then(|partition| self.matching.topics.bad_inputs.get(partition));
        bad.is_some_and(|bad| {
            self.fetches.iter().any(|fetch| {
                bad.range(fetch.offsets.start..self.input.offset)
                    .next()
                    .is_some()
            })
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
        let delay = self.commit.at.saturating_sub(*self.last_attempt.start());
        if median_interval(&times) >= TIMER_INTERVAL && delay >= MIN_TIMER_DELAY {
            diagnosis::COMMITTED_BY_TIMER
        } else {
            diagnosis::COMMITTED_FIRST
        }
    }

    /// Whether the producer was still retrying at the commit. For each partition, it must later have resent at least one
    /// record of the first failed batch. One is enough, because the others wait behind it, for example after the producer
    /// has split the batch.
    fn is_retrying_at_commit(&self) -> bool {
        let batches = &self.matching.times.traffic.batches;
        let (before, after): (Vec<_>, Vec<_>) = batches
            .iter()
            .filter(|batch| self.last_attempt.contains(&batch.ended))
            .partition(|batch| batch.sent <= self.commit.at);
        let resent: HashSet<_> = after
            .iter()
            .flat_map(|batch| batch.unacked_hashes())
            .collect();
        let mut partitions = HashSet::new();
        let mut first_failures = before.iter().filter(|batch| {
            !batch.unacked_hashes().is_empty() && partitions.insert(&batch.partition)
        });
        !resent.is_empty()
            && first_failures.all(|batch| {
                batch
                    .unacked_hashes()
                    .iter()
                    .any(|hash| resent.contains(hash))
            })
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
        if let Some(fetch) = fetch {
            steps.add_fetch(fetch, &format!("resumes at offset {}", fetch.offsets.start));
        }
    }
}

#[derive(Clone, Copy)]
enum InterruptionKind {
    /// A kill, or an exit that the test has not asked for.
    Crash,
    Stop,
    Rebalance,
}
