//! A failure gives the verdict UNKNOWN if the test's own guess, or data from before the test, could explain it.

use chronik_supervisor::FaultApi;

use super::Round;
use super::error::CrashTestError;
use super::guess::late_output;
use super::harness::Harness;
use crate::checks::amount::Totals;
use crate::checks::matching::{Matching, Occurrence};
use crate::finding::FindingKind;
use crate::report::ApplicationReport;

/// Why a failure of this round may not be the service's mistake, and what would decide that.
pub(super) async fn other_cause(harness: &Harness<'_>, round: Round) -> Option<String> {
    if !harness.plan.has_guessed_rules {
        return old_data(harness, round).or_else(|| dead_letters_beside_amount(harness));
    }
    if !round.has_fault() {
        return Some("the guessed rule does not hold even without a fault, so it may be wrong; give the rule with --expect".into());
    }
    let in_table = dead_letter_table(harness).await;
    dead_letter_topic(harness).or(in_table.unwrap_or_else(|error| Some(error.to_string())))
}

fn dead_letter_topic(harness: &Harness<'_>) -> Option<String> {
    let topic = late_output(&harness.checker.recording)?;
    let rule = &harness.plan.options.rules[0];
    Some(format!(
        "the service has also written to {topic}, which may have its dead letters; if so, use --expect '{} -> {topic}|{}'",
        rule.input,
        rule.output_text()
    ))
}

/// Looks for a table that has a lost id, but lacks an id that has arrived.
async fn dead_letter_table(harness: &Harness<'_>) -> Result<Option<String>, CrashTestError> {
    for rule in &harness.plan.options.rules {
        let matching = Matching::new(rule, &harness.checker.recording);
        let inputs = matching.inputs.committed.values().flatten();
        let (arrived, lost): (Vec<&Occurrence<'_>>, _) =
            inputs.partition(|input| matching.outputs.committed.contains_key(&input.id));
        let Some((arrived, lost)) = arrived.first().zip(lost.first()) else {
            continue;
        };
        let regular = harness.environment.tables_with(arrived.id_text).await?;
        let with_lost_id = harness.environment.tables_with(lost.id_text).await?;
        if let Some(table) = with_lost_id.iter().find(|table| !regular.contains(table)) {
            return Ok(Some(format!(
                "the table {table} has a missing id, so it may hold dead letters; if so, use --expect '{rule}|postgres:{table}.COLUMN'"
            )));
        }
    }
    Ok(None)
}

fn old_data(harness: &Harness<'_>, round: Round) -> Option<String> {
    // A service that commits nothing may keep its offsets in the store, and meet the old ones only after a restart.
    let may_have_old_offsets = harness.has_step(FaultApi::Fetch) && !harness.has_committed();
    let has_old_data = harness.plan.reset.is_none() && harness.may_have_old_data();
    (has_old_data && (!round.has_fault() || may_have_old_offsets)).then(|| {
        "offsets or ids of an earlier test could explain this; empty the store with --reset COMMAND".into()
    })
}

/// An amount has only one store, so it is too low if some inputs have become dead letters.
fn dead_letters_beside_amount(harness: &Harness<'_>) -> Option<String> {
    let report = ApplicationReport::new(harness.checker.recording.clone());
    let recording = &report.recording;
    let matchings: Vec<_> = recording
        .options
        .rules
        .iter()
        .map(|rule| Matching::new(rule, recording))
        .collect();
    let is_too_low = |matching: &Matching<'_>| {
        matching.rule.amount.is_some()
            && Totals::of(matching).is_ok_and(|totals| totals.done() < totals.inputs)
    };
    let uses_alternatives = |matching: &Matching<'_>| {
        matching.rule.outputs.len() > 1 && matching.unused_outputs().next().is_none()
    };
    let may_have_dead_letters =
        late_output(recording).is_some() || matchings.iter().any(uses_alternatives);
    (report.findings.first()?.kind == FindingKind::WrongAmount && may_have_dead_letters && matchings.iter().any(is_too_low))
        .then(|| "the service may have written dead letters, which an amount cannot count; choose other rounds with --only".into())
}
