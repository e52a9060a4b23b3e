//! A failure gives the verdict UNKNOWN if the recording shows something else that could explain it: the test's guess, the
//! ids that it has fed, the way in which it has stopped the service, data from before the test, or too short a wait.

mod amount;
mod ids;
mod lease;
mod wrong_place;

use chronik_supervisor::FaultApi;

use self::ids::SortedInputs;
use super::Round;
use super::dependency::DependencyRelay;
use super::error::{CrashTestError, Outcome};
use super::harness::Harness;
use super::observations::has_old_offsets;
use crate::checks::matching::Matching;
use crate::finding::FindingKind;
use crate::late_output::is_internal;
use crate::report::ApplicationReport;

/// Why the failure in `report` may not be the service's mistake, and what would decide that. It may restart the service.
pub(super) async fn find_doubt(
    harness: &mut Harness<'_>,
    round: Round,
    report: &ApplicationReport,
) -> Outcome<Option<String>> {
    if harness.instances().has_exited_before_children {
        return Ok(Some("the command has exited at SIGTERM before its child processes, and the test may have stopped those in the wrong order; start the service directly, or with `exec` as the last line of its script".into()));
    }
    if let Some(doubt) = explain_by_old_offsets(harness, report) {
        return Ok(Some(doubt));
    }
    if report.has(FindingKind::StoppedConsumer) && is_still_starting(harness) {
        return Ok(Some("the service has not connected to Kafka since its restart; check its log, and raise --timeout if it only starts slowly".into()));
    }
    // If the test cannot search the outputs, the failure stands.
    if let Ok(Some(doubt)) = wrong_place::explain_by_wrong_place(harness, report).await {
        return Ok(Some(doubt));
    }
    if round.has_fault()
        && let Some(doubt) = lease::explain_by_lease(harness, report).await
    {
        return Ok(Some(doubt));
    }
    if harness.plan().has_guessed_rules {
        return Ok(explain_by_guess(harness, round).await);
    }
    let doubt = if round.has_fault() {
        explain_by_late_topic(harness)
    } else if report.has(FindingKind::RepeatedOutput) && !report.has(FindingKind::UnexpectedOutput)
    {
        ids::explain_by_several_outputs(harness).await?
    } else {
        explain_by_setup(harness, report)
    };
    let doubt = doubt
        .or_else(|| ids::explain_by_chosen_ids(harness, report))
        .or_else(|| ids::explain_by_page_size(report))
        .or_else(|| amount::explain_by_dead_letters(report))
        .or_else(|| explain_by_wrong_amount_rule(round, report));
    match doubt {
        Some(doubt) => Ok(Some(doubt)),
        None => amount::explain_by_change_without_input(harness, report).await,
    }
}

/// Whether no client has connected to Kafka since the newest instance started.
fn is_still_starting(harness: &Harness<'_>) -> bool {
    let newest = harness.instances().lives().last();
    newest.is_some_and(|life| life.earlier_connections == harness.activity().connections)
}

fn explain_by_old_offsets(harness: &Harness<'_>, report: &ApplicationReport) -> Option<String> {
    if has_old_offsets(&report.recording.traffic) {
        return Some("the service began at an offset that the new cluster did not have, so it has kept the offsets of an earlier test; give --reset a command that deletes them".into());
    }
    // A service that commits nothing may keep its offsets in the store, and meet the old ones only after a restart.
    let may_store_offsets = harness.has_step(FaultApi::Fetch) && !harness.has_committed();
    (may_store_offsets && harness.plan().reset.is_none() && harness.checker().had_old_data).then(|| {
        "the service commits no offsets, and its store had data before the test, so it may have kept the offsets of an earlier test; give --reset a command that empties all tables of the service".into()
    })
}

/// A service may ask for its dead-letter topic only with its first write there, and lose that write.
fn explain_by_late_topic(harness: &Harness<'_>) -> Option<String> {
    let topic = harness.late_topic()?;
    let plan = harness.plan();
    let mut outputs = plan.options.rules.iter().flat_map(|rule| &rule.outputs);
    let may_be_output = outputs.any(|side| side.topic(|name| name == topic).is_some());
    may_be_output.then(|| {
        format!("the topic {topic} did not exist when the service first needed it, so a write to it may have failed; create it at the start with --topic {topic}")
    })
}

/// For a failure without any fault.
fn explain_by_setup(harness: &Harness<'_>, report: &ApplicationReport) -> Option<String> {
    if report.has(FindingKind::UnexpectedOutput) {
        return Some("the service writes outputs that no input has caused, even without a fault; if it should, use `->` in the rule instead of `=>`".into());
    }
    if report.has(FindingKind::StoppedConsumer) && has_unread_partition(harness, report) {
        return Some("the service reads only some of the partitions that the test has given its input; if the input has fewer in production, name their number with --topic NAME:NUMBER".into());
    }
    if !report.has(FindingKind::MissingOutput) && !report.has(FindingKind::WrongAmount) {
        return None;
    }
    explain_by_refusal(harness)
        .or_else(|| explain_by_other_topic(report))
        .or_else(|| ids::explain_by_dropped_samples(harness, report))
        .or_else(|| ids::explain_by_long_ids(harness, report))
}

/// An amount does not show which record is wrong, so a rule that has never held may not describe the service.
fn explain_by_wrong_amount_rule(round: Round, report: &ApplicationReport) -> Option<String> {
    (!round.has_fault() && report.has(FindingKind::WrongAmount)).then(|| {
        "the amount is wrong even without a fault; check the field, the sign and the store of the rule. If those are right, the service has the mistake".into()
    })
}

fn has_unread_partition(harness: &Harness<'_>, report: &ApplicationReport) -> bool {
    let fetches = &report.recording.traffic.fetches;
    let is_read = |partition| fetches.iter().any(|fetch| fetch.partition == partition);
    !harness.checker().input_ends().into_keys().all(is_read)
}

fn explain_by_refusal(harness: &Harness<'_>) -> Option<String> {
    let refusal = harness
        .relays()
        .iter()
        .find_map(DependencyRelay::last_refusal)?;
    Some(format!(
        "a dependency has refused a request with \"{refusal}\", so the records of the test may not fit it; give other samples with --feed, or other ids with --first-id"
    ))
}

fn explain_by_other_topic(report: &ApplicationReport) -> Option<String> {
    let recording = &report.recording;
    let mut partitions = recording
        .traffic
        .batches
        .iter()
        .map(|batch| &batch.partition);
    let topic = &partitions
        .find(|partition| !recording.is_output(partition) && !is_internal(&partition.topic))?
        .topic;
    Some(format!(
        "the service has also written to {topic}; if some records go there instead, add |{topic} to the rule"
    ))
}

async fn explain_by_guess(harness: &Harness<'_>, round: Round) -> Option<String> {
    if !round.has_fault() {
        return Some("the guessed rule does not hold even without a fault, so it may be wrong; give the rule with --expect".into());
    }
    if let Some(doubt) = explain_by_dead_letter_topic(harness).await {
        return Some(doubt);
    }
    explain_by_dead_letter_table(harness).await.unwrap_or_else(|error| {
        Some(format!("the test could not look for a table of dead letters ({error}); give the rule with --expect"))
    })
}

/// The first dead letter may have failed, because its topic did not exist yet.
async fn explain_by_dead_letter_topic(harness: &Harness<'_>) -> Option<String> {
    let recording = &harness.checker().recording;
    let topic = recording.late_output().or(harness.late_topic())?;
    let mut options = vec![format!("--topic {topic}")];
    for rule in &harness.plan().options.rules {
        let inputs = SortedInputs::of(&Matching::new(rule, recording));
        let inputs = [inputs.missing, inputs.arrived].concat();
        let side = match wrong_place::side_for_ids(harness, topic, &inputs).await {
            Some(side) => side.to_string(),
            // A dead letter is usually a copy of its input.
            None => rule
                .input
                .to_string()
                .replacen(harness.plan().input_of(rule)?, topic, 1),
        };
        options.push(format!("--expect '{rule}|{side}'"));
    }
    Some(format!(
        "the service has also used {topic}, which may be its dead-letter topic; if so, use {}",
        options.join(" ")
    ))
}

/// Looks for a table that has a lost id, but lacks an id that has arrived.
async fn explain_by_dead_letter_table(
    harness: &Harness<'_>,
) -> Result<Option<String>, CrashTestError> {
    for rule in &harness.plan().options.rules {
        let matching = Matching::new(rule, &harness.checker().recording);
        let inputs = SortedInputs::of(&matching);
        let Some((arrived, lost)) = inputs.arrived.first().zip(inputs.missing.first()) else {
            continue;
        };
        let regular = harness.environment().rows_with(arrived.id_text).await?;
        let with_lost_id = harness.environment().rows_with(lost.id_text).await?;
        let mut tables = with_lost_id.iter().map(|row| &row.table);
        if let Some(table) = tables.find(|table| regular.iter().all(|row| row.table != **table)) {
            return Ok(Some(format!(
                "the table {table} contains an id that the output lacks, so it may hold dead letters; if so, use --expect '{rule}|postgres:{table}.COLUMN'"
            )));
        }
    }
    Ok(None)
}
