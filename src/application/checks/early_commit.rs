//! An input must not be committed before its first output is acked, because a crash in between loses it.
//!
//! A commit in a transaction is exempt. The check needs the first output, so it needs complete logs and unique ids.
//! A service that writes such an output after a kill has shown that it stores its inputs, so it is exempt, too.
//! So is an input that a stream processor may have kept in its changelog.

use std::time::Duration;

use chronik_supervisor::traffic::SentBatch;
use chronik_supervisor::{Fault, ServiceFault};

use super::matching::{Matching, Occurrence};
use super::problem::RuleProblem;
use super::record_times::AckedBatches;
use crate::late_output::{is_changelog, is_repartition};

/// Finds input records that the application committed too early: it committed their offset outside a transaction,
/// before their first output record was acked. A crash in between could lose the output.
///
/// Returns `None` if there are none, or if the early commits proved safe: the application was killed after one, and
/// still sent the output after its restart.
pub(super) fn check<'a>(matching: &Matching<'a>) -> Option<RuleProblem<'a>> {
    let times = &matching.times;
    let state_writes = AckedBatches::new(times.traffic, |batch| {
        is_repartition(&batch.partition.topic) || is_changelog(&batch.partition.topic)
    });
    let known = matching.pairs().filter(|(inputs, _)| {
        inputs.len() == 1 && !matching.outputs.lacks_records && !matching.inputs.lacks_records
    });
    let early: Vec<_> = known
        .filter_map(|(inputs, outputs)| {
            let commit = times
                .first_commit_past(inputs[0])
                .filter(|commit| !commit.transactional)?;
            let acked = outputs
                .iter()
                .filter_map(|output| times.acked_batch(*output))
                .min_by_key(|batch| batch.ended)?;
            (commit.at <= acked.ended).then_some(EarlyInput {
                input: inputs[0],
                committed: commit.at,
                output_sent: acked.sent,
            })
        })
        .filter(|input| !input.is_kept_as_state(matching, &state_writes))
        .collect();
    let stores_inputs = times
        .traffic
        .faults
        .iter()
        .filter(|period| period.fault == Fault::Application(ServiceFault::Kill))
        .any(|kill| {
            early
                .iter()
                .any(|input| (input.committed..input.output_sent).contains(&kill.began))
        });
    if stores_inputs || early.is_empty() {
        return None;
    }
    let onward_writes = matching.writes_to_next_stages();
    let example = early
        .iter()
        .find(|input| input.passed_on(matching, &onward_writes).is_none())
        .unwrap_or(&early[0]);
    Some(RuleProblem::EarlyCommit {
        inputs: early.len(),
        first: example.input,
        passed_on: example.passed_on(matching, &onward_writes),
    })
}

/// An input that was committed before its first output was acked.
struct EarlyInput<'a> {
    input: Occurrence<'a>,
    committed: Duration,
    output_sent: Duration,
}

impl<'a> EarlyInput<'a> {
    /// One of `onward_writes` that may have passed the input to a later stage of the service before the commit.
    fn passed_on(
        &self,
        matching: &Matching<'a>,
        onward_writes: &AckedBatches<'a>,
    ) -> Option<&'a SentBatch> {
        let fetch = matching.times.fetches_by_service(self.input).next()?;
        onward_writes.within(&(fetch.at..=self.committed)).next()
    }

    /// Whether a write to a repartition topic, or to the input's partition of a changelog, was sent after the fetch of the
    /// input and acked before its commit. `state_writes` are the writes to both kinds of topic.
    fn is_kept_as_state(&self, matching: &Matching<'a>, state_writes: &AckedBatches<'a>) -> bool {
        let Some(fetch) = matching.times.fetches(self.input).next() else {
            return false;
        };
        state_writes
            .within(&(fetch.at..=self.committed))
            .any(|batch| {
                is_repartition(&batch.partition.topic)
                    || batch.partition.index == fetch.partition.index
            })
    }
}
