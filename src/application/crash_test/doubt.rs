//! A failure gives the verdict UNKNOWN if the test itself could explain it: by its guess, by the ids that it feeds, or by
//! the way in which it has stopped the service. The same holds for data from before the test.

use std::num::NonZeroU32;

use chronik_supervisor::FaultApi;

use super::Round;
use super::error::CrashTestError;
use super::harness::Harness;
use crate::checks::amount::Totals;
use crate::checks::matching::{Matching, Occurrence};
use crate::finding::FindingKind;
use crate::report::ApplicationReport;
use crate::round::RoundStatus;

/// The first id when `no-fault` is repeated with short ids. It is not 1, because a serial column would match those ids.
pub const SHORT_FIRST_ID: NonZeroU32 = NonZeroU32::new(100).unwrap();
/// The advice for a service that needs short ids. It skips the first ids of the repeated `no-fault`.
const SHORT_IDS_OPTION: &str = "--first-id 200";
/// Long ids are suspected if fewer than one in this many inputs have an output. A column of floats stores a few long
/// ids exactly, so the limit is not zero.
const INPUTS_PER_OUTPUT: u64 = 4;

/// Why a failure of this round may not be the service's mistake, and what would decide that.
pub(super) async fn find_doubt(harness: &Harness<'_>, round: Round) -> Option<String> {
    if harness.instances().has_exited_before_children {
        return Some("the command has exited at SIGTERM before its child processes, and the test may have stopped those in the wrong order; start the service directly, or with `exec` as the last line of its script".into());
    }
    if !harness.plan().has_guessed_rules {
        return explain_by_unnamed_id(harness, round)
            .or_else(|| explain_by_chosen_ids(harness))
            .or_else(|| explain_by_old_data(harness, round))
            .or_else(|| explain_amount_by_dead_letters(harness))
            .or_else(|| explain_by_long_ids(harness, round));
    }
    if !round.has_fault() {
        return Some("the guessed rule does not hold even without a fault, so it may be wrong; give the rule with --expect".into());
    }
    if let Some(doubt) = explain_by_dead_letter_topic(harness) {
        return Some(doubt);
    }
    explain_by_dead_letter_table(harness).await.unwrap_or_else(|error| {
        Some(format!("the test could not look for a table of dead letters ({error}); give the rule with --expect"))
    })
}

fn explain_by_dead_letter_topic(harness: &Harness<'_>) -> Option<String> {
    let topic = harness.checker().recording.late_output()?;
    let rule = &harness.plan().options.rules[0];
    Some(format!(
        "the service has also written to {topic}, which may be its dead-letter topic; if so, use --expect '{} -> {topic}|{}'",
        rule.input,
        rule.output_text()
    ))
}

/// Looks for a table that has a lost id, but lacks an id that has arrived.
async fn explain_by_dead_letter_table(
    harness: &Harness<'_>,
) -> Result<Option<String>, CrashTestError> {
    for rule in &harness.plan().options.rules {
        let matching = Matching::new(rule, &harness.checker().recording);
        let inputs = matching.inputs.committed.values().flatten();
        let (arrived, lost): (Vec<&Occurrence<'_>>, _) =
            inputs.partition(|input| matching.outputs.committed.contains_key(&input.id));
        let Some((arrived, lost)) = arrived.first().zip(lost.first()) else {
            continue;
        };
        let regular = harness.environment().tables_with(arrived.id_text).await?;
        let with_lost_id = harness.environment().tables_with(lost.id_text).await?;
        if let Some(table) = with_lost_id.iter().find(|table| !regular.contains(table)) {
            return Ok(Some(format!(
                "the table {table} contains an id that the output lacks, so it may hold dead letters; if so, use --expect '{rule}|postgres:{table}.COLUMN'"
            )));
        }
    }
    Ok(None)
}

/// A rule for an amount names no id. If the test has numbered the wrong field of the samples, a correct service counts
/// each sample once, or never.
fn explain_by_unnamed_id(harness: &Harness<'_>, round: Round) -> Option<String> {
    let plan = harness.plan();
    let has_only_amounts = plan.options.rules.iter().all(|rule| rule.amount.is_some());
    let has_counted_few = |rule| {
        let totals = Totals::of(&Matching::new(rule, &harness.checker().recording));
        totals.is_ok_and(|totals| {
            totals.is_too_low() && totals.done() <= harness.feed_state().sample_count()
        })
    };
    let doubt = "no rule names the id of the samples, so the test may have numbered the wrong field; name it in a second rule, such as 'TOPIC.FIELD -> postgres:TABLE.COLUMN'";
    (!round.has_fault()
        && has_samples(harness)
        && has_only_amounts
        && plan.options.rules.iter().any(has_counted_few))
    .then(|| doubt.into())
}

/// Whether `no-fault` has ended the test, and less than a quarter of a rule's inputs have an output. The service may then
/// be correct for short ids. For example, its column may be too narrow for nine digits, or too imprecise.
pub fn may_reject_long_ids(report: &ApplicationReport) -> bool {
    let has_failed_first_round = report
        .recording
        .crash_test
        .iter()
        .flat_map(|result| &result.rounds)
        .any(|result| !result.round.has_fault() && result.status.ends_the_test());
    has_failed_first_round
        && report.recording.traffic.manual_changes.is_empty()
        && report
            .rules
            .iter()
            .any(|rule| rule.done * INPUTS_PER_OUTPUT < rule.keys)
}

/// Turns the failure of `no-fault` into UNKNOWN. Call this if the round has passed with short ids.
pub fn blame_long_ids(report: ApplicationReport) -> ApplicationReport {
    let mut recording = report.recording;
    if let Some(result) = &mut recording.crash_test {
        result.doubt = Some(format!(
            "the round no-fault fails with ids of nine digits, and passes with short ids; if your real ids are short, add {SHORT_IDS_OPTION}"
        ));
        for round in &mut result.rounds {
            round.status = RoundStatus::Undecided(round.status.reason().to_owned());
        }
    }
    ApplicationReport::new(recording)
}

/// The test has replaced the ids of the samples, so a service that accepts its samples may reject all records.
fn explain_by_long_ids(harness: &Harness<'_>, round: Round) -> Option<String> {
    let report = ApplicationReport::new(harness.checker().recording.clone());
    let has_long_ids = has_samples(harness) && harness.plan().feed.first_id.is_none();
    let doubt = "the service may reject the ids that the test has put into the samples; if it accepts only certain numbers, give the first of them with --first-id";
    (!round.has_fault() && has_long_ids && report.rules.iter().all(|rule| rule.done == 0))
        .then(|| doubt.into())
}

/// A correct service skips an id of `--first-id` that it remembers from an earlier test. If its lookup table lacks an id,
/// it skips that id or exits. The test cannot tell any of these from a loss.
fn explain_by_chosen_ids(harness: &Harness<'_>) -> Option<String> {
    harness.plan().feed.first_id?;
    let report = ApplicationReport::new(harness.checker().recording.clone());
    let recording = &report.recording;
    let has_low_amount = recording
        .options
        .rules
        .iter()
        .any(|rule| has_too_low_amount(&Matching::new(rule, recording)));
    let lacks_output = has_low_amount || report.rules.iter().any(|rule| rule.done < rule.keys);
    let has_wrong_output = report.has(FindingKind::RepeatedOutput)
        || report.has(FindingKind::OutOfOrder)
        || (report.has(FindingKind::WrongAmount) && !has_low_amount);
    let doubt = "the service may have rejected the missing ids, or seen them in an earlier test; check that it accepts these ids, and that --reset empties all its tables";
    (lacks_output && !has_wrong_output).then(|| doubt.into())
}

fn has_samples(harness: &Harness<'_>) -> bool {
    harness
        .plan()
        .feed
        .topics
        .values()
        .any(|samples| !samples.is_empty())
}

fn explain_by_old_data(harness: &Harness<'_>, round: Round) -> Option<String> {
    // A service that commits nothing may keep its offsets in the store, and meet the old ones only after a restart.
    let may_have_old_offsets = harness.has_step(FaultApi::Fetch) && !harness.has_committed();
    let mut listings = harness.checker().topics.listings.values();
    let has_stored_nothing =
        harness.has_uncleaned_store() && listings.all(|listing| listing.ids.is_empty());
    let has_old_data =
        has_stored_nothing || (harness.plan().reset.is_none() && harness.may_have_old_data());
    (has_old_data && (!round.has_fault() || may_have_old_offsets)).then(|| {
        "offsets or ids of an earlier test could explain this; give --reset a command that empties all tables of the service".into()
    })
}

/// An amount has only one store, so it is too low if some inputs have become dead letters.
fn explain_amount_by_dead_letters(harness: &Harness<'_>) -> Option<String> {
    let report = ApplicationReport::new(harness.checker().recording.clone());
    if report.findings.first()?.kind != FindingKind::WrongAmount {
        return None;
    }
    let recording = &report.recording;
    let matchings: Vec<_> = recording
        .options
        .rules
        .iter()
        .map(|rule| Matching::new(rule, recording))
        .collect();
    let may_have_dead_letters =
        recording.late_output().is_some() || matchings.iter().any(uses_alternatives);
    let doubt = "the service may have written dead letters, which an amount cannot count; choose other rounds with --only";
    (may_have_dead_letters && matchings.iter().any(has_too_low_amount)).then(|| doubt.into())
}

fn has_too_low_amount(matching: &Matching<'_>) -> bool {
    matching.rule.amount.is_some() && Totals::of(matching).is_ok_and(Totals::is_too_low)
}

fn uses_alternatives(matching: &Matching<'_>) -> bool {
    matching.rule.outputs.len() > 1 && matching.unused_outputs().next().is_none()
}
