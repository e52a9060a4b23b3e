//! A failure gives the verdict UNKNOWN if the test's own guess, or data from before the test, could explain it.

use chronik_supervisor::FaultApi;

use super::Round;
use super::guess::late_output;
use super::harness::Harness;
use crate::finding::FindingKind;
use crate::report::ApplicationReport;

/// Why a failure of this round may not be the service's mistake, and what would decide that.
pub(super) fn doubt(harness: &Harness<'_>, round: Round) -> Option<String> {
    if harness.plan.has_guessed_rules {
        doubt_about_guess(harness, round)
    } else {
        doubt_about_old_data(harness, round).or_else(|| doubt_about_amount(harness))
    }
}

fn doubt_about_guess(harness: &Harness<'_>, round: Round) -> Option<String> {
    if !round.has_fault() {
        return Some("the guessed rule does not hold even without a fault, so it may be wrong; give the rule with --expect".into());
    }
    let topic = late_output(&harness.checker.recording)?;
    let rule = &harness.plan.options.rules[0];
    Some(format!(
        "the service has also written to {topic}, which may have its dead letters; if so, use --expect '{} -> {topic}|{}'",
        rule.input,
        rule.output_text()
    ))
}

fn doubt_about_old_data(harness: &Harness<'_>, round: Round) -> Option<String> {
    // A service that commits nothing may keep its offsets in the store, and meet the old ones only after a restart.
    let may_have_old_offsets = harness.has_step(FaultApi::Fetch) && !harness.has_committed();
    let has_old_data = harness.plan.reset.is_none() && harness.may_have_old_data();
    (has_old_data && (!round.has_fault() || may_have_old_offsets)).then(|| {
        "offsets or ids of an earlier test could explain this; empty the store with --reset COMMAND".into()
    })
}

/// An amount has only one store, so it cannot count dead letters.
fn doubt_about_amount(harness: &Harness<'_>) -> Option<String> {
    let report = ApplicationReport::new(harness.checker.recording.clone());
    let topic = late_output(&report.recording)?;
    (report.findings.first()?.kind == FindingKind::WrongAmount).then(|| {
        format!("the service has also written to {topic}, and an amount cannot count dead letters; choose other rounds with --only")
    })
}
