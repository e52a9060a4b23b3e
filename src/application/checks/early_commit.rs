//! An input must not be committed before its first output is acked, because a crash in between loses it.
//!
//! A commit in a transaction is exempt. The check needs the first output, so it needs complete logs and unique ids.
//! A service that writes such an output after a kill has shown that it stores its inputs, so it is exempt, too.
//! So is an input that a stream processor may have kept in its changelog.

use std::time::Duration;

use chronik_supervisor::traffic::{Partition, SentBatch};
use chronik_supervisor::{Fault, ServiceFault};

use super::matching::{Matching, Occurrence};
use super::problem::RuleProblem;
use crate::late_output::{is_changelog, is_repartition};

/// Finds input records that the application committed too early: it committed their offset outside a transaction,
/// before their first output record was acked. A crash in between could lose the output.
///
/// Returns `None` if there are none, or if the early commits proved safe: the application was killed after one, and
/// still sent the output after its restart.
pub(super) fn check<'a>(matching: &Matching<'a>) -> Option<RuleProblem<'a>> {
    let times = &matching.times;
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
            let is_early =
                commit.at <= acked.ended && !is_kept_as_state(matching, inputs[0], commit.at);
            is_early.then_some(EarlyInput {
                input: inputs[0],
                committed: commit.at,
                output_sent: acked.sent,
            })
        })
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
    if stores_inputs {
        return None;
    }
    let example = early
        .iter()
        .find(|input| input.passed_on(matching).is_none())
        .or(early.first())?;
    Some(RuleProblem::EarlyCommit {
        inputs: early.len(),
        first: example.input,
        passed_on: example.passed_on(matching),
    })
}

/// An input that was committed before its first output was acked.
struct EarlyInput<'a> {
    input: Occurrence<'a>,
    committed: Duration,
    output_sent: Duration,
}

impl<'a> EarlyInput<'a> {
    /// A write that may have passed the input to a later stage of the service before the commit.
    fn passed_on(&self, matching: &Matching<'a>) -> Option<&'a SentBatch> {
        let fetch = matching.times.fetches_by_service(self.input).next()?;
        matching.write_to_next_stage(&(fetch.at..=self.committed))
    }
}

/// Whether a write to a repartition topic, or to the input's partition of a changelog, was sent after the fetch of `input`
/// and acked before its commit.
fn is_kept_as_state(matching: &Matching<'_>, input: Occurrence<'_>, committed: Duration) -> bool {
    let times = &matching.times;
    let Some(fetch) = times.fetches(input).next() else {
        return false;
    };
    let may_keep_input = |written: &Partition| {
        is_repartition(&written.topic)
            || (is_changelog(&written.topic) && written.index == fetch.partition.index)
    };
    times.traffic.batches.iter().any(|batch| {
        may_keep_input(&batch.partition)
            && batch.acked_offset().is_some()
            && fetch.at <= batch.sent
            && batch.ended <= committed
    })
}
