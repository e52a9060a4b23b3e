//! The doubts about the ids and the samples that the test has fed.

use std::collections::{BTreeMap, BTreeSet};

use chronik_model::rule::Side;

use crate::checks::disturbances::of_faults;
use crate::checks::matching::{Matching, Occurrence};
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::numbers::last_number;
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::MOMENT;
use crate::finding::FindingKind;
use crate::report::ApplicationReport;

/// Long ids are suspected if fewer than one in this many inputs have an output. A column of floats stores a few long
/// ids exactly, so the limit is not zero.
const INPUTS_PER_OUTPUT: u64 = 4;
/// A shorter id also occurs in the times and the ids of other records.
pub(super) const MIN_ID_CHARS: usize = 7;
/// The usual limits of a query or of an HTTP API.
const PAGE_SIZES: [usize; 9] = [10, 20, 50, 100, 200, 250, 500, 1000, 10_000];

/// The inputs of a rule for ids, by whether they have an output.
pub(super) struct SortedInputs<'a> {
    pub arrived: Vec<Occurrence<'a>>,
    pub missing: Vec<Occurrence<'a>>,
}

impl<'a> SortedInputs<'a> {
    pub(super) fn of(matching: &Matching<'a>) -> Self {
        let inputs = matching.inputs.committed.values().flatten();
        let (arrived, missing) =
            inputs.partition(|input| matching.outputs.committed.contains_key(&input.id));
        Self { arrived, missing }
    }
}

pub(super) fn rules_for_ids(report: &ApplicationReport) -> impl Iterator<Item = Matching<'_>> {
    let recording = &report.recording;
    let rules = recording.options.rules.iter();
    rules
        .filter(|rule| rule.amount.is_none())
        .map(|rule| Matching::new(rule, recording))
}

/// A correct service may ignore some kinds of record. Then all copies of a sample lack their output, and no others do.
pub(super) fn explain_by_dropped_samples(
    harness: &Harness<'_>,
    report: &ApplicationReport,
) -> Option<String> {
    if harness.feed_state().has_sequences() {
        return Some("a sample has several events, and the service may write no output for some of them; name a field in the rule that all events of a sample share".into());
    }
    let count = harness.feed_state().sample_count();
    let samples_of = |inputs: &[Occurrence<'_>]| -> BTreeSet<u64> {
        let numbers = inputs.iter().filter_map(|input| last_number(input.id_text));
        numbers
            .map(|number| (number + count - 1) % count + 1)
            .collect()
    };
    rules_for_ids(report).find_map(|matching| {
        let inputs = SortedInputs::of(&matching);
        let dropped = samples_of(&inputs.missing);
        let first = dropped.first().filter(|_| dropped.is_disjoint(&samples_of(&inputs.arrived)))?;
        Some(format!(
            "no copy of sample {first} has an output, so the service may drop such records on purpose; give --feed only samples that must arrive"
        ))
    })
}

pub(super) fn explain_by_long_ids(
    harness: &Harness<'_>,
    report: &ApplicationReport,
) -> Option<String> {
    let has_few_outputs = report
        .rules
        .iter()
        .any(|rule| rule.done * INPUTS_PER_OUTPUT < rule.keys);
    (has_few_outputs && harness.plan().feed.first_id.is_none()).then(|| {
        "few records have an output even without a fault, so the service may reject or round ids of nine digits; choose shorter ones with --first-id 200".into()
    })
}

/// A correct service skips an id of `--first-id` that it remembers from an earlier test, or that its lookup table lacks. That
/// cannot explain the loss of a record which the service has never fetched, or on which it worked during a fault.
pub(super) fn explain_by_chosen_ids(
    harness: &Harness<'_>,
    report: &ApplicationReport,
) -> Option<String> {
    harness.plan().feed.first_id?;
    if report.has(FindingKind::RepeatedOutput) || report.has(FindingKind::OutOfOrder) {
        return None;
    }
    let remedy = "check that the service accepts the ids, and that --reset empties all its tables";
    if super::amount::is_any_too_low(report) {
        return Some(format!(
            "an amount does not show which records it lacks, and the service may have rejected some ids of --first-id; {remedy}"
        ));
    }
    rules_for_ids(report).find_map(|matching| {
        let missing = SortedInputs::of(&matching).missing;
        let input = missing.iter().find(|input| !is_explained_by_fault(&matching, **input))?;
        Some(format!(
            "no fault has hit {input}, so the service may have rejected that id, or seen it in an earlier test; {remedy}"
        ))
    })
}

fn is_explained_by_fault(matching: &Matching<'_>, input: Occurrence<'_>) -> bool {
    let times = &matching.times;
    let Some(fetch) = times.fetches(input).next() else {
        // The inputs of an outbox have no fetch. The service has handled such ids until the first fault.
        return input.partition.is_some() || of_faults(times.traffic).next().is_some();
    };
    // A service that commits first still works on the record for a moment after that.
    let done = times
        .first_commit_past(input)
        .map_or(times.traffic.now, |commit| commit.at + MOMENT);
    of_faults(times.traffic).any(|fault| fault.start <= done && fetch.at <= fault.end)
}

/// A command that reads one page of a store lacks either the newest or the oldest ids.
pub(super) fn explain_by_page_size(report: &ApplicationReport) -> Option<String> {
    if !report.has(FindingKind::MissingOutput) {
        return None;
    }
    rules_for_ids(report).find_map(|matching| {
        let inputs = SortedInputs::of(&matching);
        let newest = |inputs: &[Occurrence<'_>]| {
            let numbers = inputs.iter().filter_map(|input| last_number(input.id_text));
            numbers.max()
        };
        let lacks_newest = newest(&inputs.missing) > newest(&inputs.arrived);
        matching.rule.outputs.iter().find_map(|side| {
            let listing = matching.topics.listings.get(side)?;
            let count = listing.ids.len();
            // The page may have a header line.
            let is_page = PAGE_SIZES.iter().any(|size| (*size..=size + 1).contains(&count));
            let is_cut = is_page && (lacks_newest || !listing.vanished.is_empty());
            (is_cut && matches!(side, Side::Command(_))).then(|| {
                format!("the command prints exactly {count} lines, so it may read only one page of its store; let it print all ids")
            })
        })
    })
}

/// A service may write several outputs for one input on purpose, such as a row for each item of an order. Then all copies
/// of a sample have the same number of outputs. Call this only in the round without a fault.
pub(super) async fn explain_by_several_outputs(
    harness: &mut Harness<'_>,
) -> Outcome<Option<String>> {
    // The first duplicate has ended the round, while the service was still at work.
    harness.wait_for_outputs().await?;
    harness.pass_time(Load::Idle, 2 * MOMENT).await?;
    let report = harness.check().await?;
    let samples = harness.feed_state().sample_count();
    let mut rules = rules_for_ids(&report).filter(|matching| matching.rule.exactly_once);
    Ok(rules.find_map(|matching| {
        let mut counts = BTreeMap::<u64, BTreeSet<usize>>::new();
        for (inputs, outputs) in matching.pairs() {
            let sample = last_number(inputs[0].id_text)? % samples;
            counts.entry(sample).or_default().insert(outputs.len());
        }
        let most = counts.values().flatten().max().filter(|most| **most > 1)?;
        counts.values().all(|of_sample| of_sample.len() == 1).then(|| {
            format!("the service writes {most} outputs for each copy of a sample even without a fault; if it should, use `->` in the rule instead of `=>`")
        })
    }))
}
