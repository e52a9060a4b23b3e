//! The words for the problems of a rule.

use std::collections::BTreeSet;

use chronik_supervisor::traffic::ManualChange;

use super::format::{format_amount, format_count, format_seconds, format_thousands};
use crate::checks::amount::Totals;
use crate::checks::manual_changes;
use crate::checks::matching::{Matching, Occurrence};
use crate::checks::problem::{Doubt, RuleProblem};
use crate::explanation;
use crate::finding::{Finding, FindingKind, Severity};

/// Builds the report entry for a problem found by comparing an application's input and output records, such as a lost
/// input or a duplicate output.
pub(super) fn describe<'a>(matching: &'a Matching<'a>, problem: &'a RuleProblem<'a>) -> Finding {
    let output = matching.rule.output_text();
    let about = |kind, count, what: &str| about_inputs(matching, kind, count, what);
    let finding = match problem {
        RuleProblem::Lost(inputs) => lost(matching, inputs.len()),
        RuleProblem::Vanished { inputs, .. } => {
            let what = format!("lost: they were in {output}, and have vanished");
            about(FindingKind::MissingOutput, inputs.len(), &what)
        }
        RuleProblem::Stopped { inputs, time } => {
            let time = format_seconds(*time);
            let what = format!("not processed: the service runs, but has not consumed for {time}");
            let mut finding = about(FindingKind::StoppedConsumer, inputs.len(), &what);
            finding.details.extend(hint_for_unread_partition(matching, inputs));
            finding
        }
        RuleProblem::WrongAmount(totals) => wrong_amount(matching, *totals),
        RuleProblem::Stuck { inputs, time } => {
            let what = format!("stuck: no commit and no output for {}", format_seconds(*time));
            about(FindingKind::StuckGroup, inputs.len(), &what)
        }
        RuleProblem::RebalanceLoop { inputs, rebalances } => {
            let what = format!("stuck: {rebalances} rebalances without a commit");
            about(FindingKind::RebalanceLoop, inputs.len(), &what)
        }
        RuleProblem::Pending(inputs) => {
            about(FindingKind::Pending, inputs.len(), "pending: neither processed nor committed")
                .detail("was the consumer stopped too early, or has it left its group?")
        }
        RuleProblem::InOpenTransaction(inputs) => {
            about(FindingKind::Pending, inputs.len(), "with their output in an open transaction")
                .examples(inputs.iter().map(ToString::to_string))
        }
        RuleProblem::Repeated(outputs) => {
            about(FindingKind::RepeatedOutput, outputs.len(), &format!("more than once in {output}"))
        }
        RuleProblem::SeveralOutputs => {
            let message = format!("most ids occur more than once in {output}, so an output for another input can hide a loss");
            Finding::new(FindingKind::NotTested, &matching.rule.to_string(), message)
                .detail("compare a field that only the outputs for this input have, or write an exec:COMMAND that prints only their ids")
        }
        RuleProblem::WithoutInput(outputs) => without_input(matching, FindingKind::UnexpectedOutput, outputs),
        RuleProblem::OfAbortedInput(outputs) => of_aborted_input(matching, outputs),
        RuleProblem::OutOfOrder(outputs) => about(FindingKind::OutOfOrder, outputs.len(), "out of order"),
        RuleProblem::EarlyCommit { inputs, passed_on: Some(batch), .. } => {
            let what = format!("committed before the output was acknowledged, but after a write to {}", batch.partition.topic);
            Finding { severity: Severity::Unknown, ..about(FindingKind::EarlyCommit, *inputs, &what) }
                .detail("if the outputs are made from that topic, give each stage its own rule")
        }
        RuleProblem::EarlyCommit { inputs, .. } => {
            about(FindingKind::EarlyCommit, *inputs, "committed before the output was acknowledged")
                .detail("a crash in between loses the output; if the service stores its inputs durably before it commits, use --allow early-commit")
        }
        RuleProblem::Undecided(doubt) => undecided(matching, *doubt),
    };
    finding.with_explanation(explanation::of_rule_problem(matching, problem).next())
}

/// A record that seems lost may be in a topic of dead letters that the rule does not name.
fn lost(matching: &Matching<'_>, count: usize) -> Finding {
    let output = matching.rule.output_text();
    let about = |what: &str| about_inputs(matching, FindingKind::MissingOutput, count, what);
    if matching.recording.has_doubt() {
        // The doubt about a guessed rule names the topic of dead letters already.
        return about(&format!("not found in {output}"));
    }
    let mut finding = about(&format!("lost: never written to {output}"));
    finding.details.extend(matching.recording.likely_dead_letter_topic().map(|topic| format!(
        "after a fault, the service has also written to {topic}; if that is its dead-letter topic, add |{topic} to the rule"
    )));
    finding
}

fn hint_for_unread_partition(matching: &Matching<'_>, inputs: &[Occurrence<'_>]) -> Option<String> {
    let fetches = &matching.times.traffic.fetches;
    let partitions: BTreeSet<_> = inputs.iter().filter_map(|input| input.partition).collect();
    let unread = partitions
        .into_iter()
        .find(|partition| fetches.iter().all(|fetch| fetch.partition != **partition))?;
    Some(format!(
        "the service has never fetched {unread}; if the service is meant to read one partition, test it with --topic {}:1",
        unread.topic
    ))
}

fn wrong_amount(matching: &Matching<'_>, totals: Totals) -> Finding {
    let message = format!(
        "{} has changed by {}, but {} of {} should change it by {}",
        matching.rule.output_text(),
        format_amount(totals.found),
        format_count(totals.inputs, "record"),
        matching.rule.input,
        format_amount(totals.expected),
    );
    Finding::new(
        FindingKind::WrongAmount,
        &matching.rule.to_string(),
        message,
    )
}

fn about_inputs(matching: &Matching<'_>, kind: FindingKind, count: usize, what: &str) -> Finding {
    let count = format_thousands(count as u64);
    let all = format_count(matching.input_record_count(), "record");
    let mut input = matching.rule.input.to_string();
    // A command would otherwise blend into the sentence.
    if input.contains(' ') {
        input = format!("'{input}'");
    }
    Finding::new(
        kind,
        &matching.rule.to_string(),
        format!("{count} of {all} of {input} {what}"),
    )
}

/// Only `=>` forbids such outputs.
fn of_aborted_input(matching: &Matching<'_>, outputs: &[Occurrence<'_>]) -> Finding {
    let is_allowed = matching
        .recording
        .options
        .allowed
        .contains(&FindingKind::AbortedInput);
    let kind = if matching.rule.exactly_once && !is_allowed {
        FindingKind::UnexpectedOutput
    } else {
        FindingKind::AbortedInput
    };
    without_input(matching, kind, outputs)
        .detail("if no producer of the input uses transactions, add --allow aborted-input")
}

fn without_input(
    Matching { rule, .. }: &Matching<'_>,
    kind: FindingKind,
    outputs: &[Occurrence<'_>],
) -> Finding {
    let message = format!(
        "{} of {} without a committed input",
        format_count(outputs.len() as u64, "record"),
        rule.output_text()
    );
    Finding::new(kind, &rule.to_string(), message)
}

fn undecided(matching: &Matching<'_>, doubt: Doubt) -> Finding {
    let rule = matching.rule.to_string();
    let finding = Finding::new(FindingKind::Undecided, &rule, reason(matching, doubt));
    match doubt {
        Doubt::ManualChange => finding
            .detail("repeat the test without that change")
            .detail("if the cluster keeps its data, it remembers the change until `chronik-dev reset`, which deletes all topics"),
        Doubt::SharedOutput => finding
            .detail("if the service joins the two inputs, keep only the rule of the main input")
            .detail("otherwise give the inputs different ids, or write each rule with an exec:COMMAND that prints only the ids from its own input"),
        _ => finding,
    }
}

fn describe_change(change: &ManualChange) -> String {
    match change {
        ManualChange::Produce(topic) => format!("produce to {topic} in the browser page"),
        ManualChange::EmptyTopic(topic) => format!("empty the topic {topic}"),
        ManualChange::DeleteTopic(topic) => format!("delete the topic {topic}"),
        ManualChange::ResetGroup(group) => format!("reset the group {group:?}"),
        ManualChange::DeleteGroup(group) => format!("delete the group {group:?}"),
    }
}

fn reason(matching: &Matching<'_>, doubt: Doubt) -> String {
    let input = &matching.rule.input;
    let output = matching.rule.output_text();
    match doubt {
        Doubt::NoInput => format!("{input} has no records, or there is no such topic at the end"),
        Doubt::UnreadableInput => format!(
            "{input} has {} without the key or field that the rule compares; to compare a JSON field, write TOPIC.FIELD in the rule",
            format_count(matching.inputs.unreadable, "record")
        ),
        Doubt::UnreadableOutput => format!(
            "{output} has {} without the key or JSON field that the rule compares; for other formats, write exec:COMMAND in the rule, with a command that prints the ids",
            format_count(matching.outputs.unreadable, "record")
        ),
        Doubt::RemovedRecords => {
            "retention, compaction or a deletion has removed records before the check".into()
        }
        Doubt::ManualChange => format!(
            "a user has asked to {}, so the result may not be the application's own",
            manual_changes::find(matching).map_or_else(String::new, describe_change)
        ),
        Doubt::BeforeRecording => format!(
            "{input} has records without an output, but the group had committed past them before the cluster's last start, so the cause is not recorded; repeat the test after `chronik-dev reset`"
        ),
        Doubt::RepeatedIds => format!(
            "{input} repeats ids, so a duplicate can hide a loss: compare a unique TOPIC.FIELD"
        ),
        Doubt::SharedOutput => format!(
            "{input} and {} have the same ids, so an output in {output} for one input can hide a loss in the other",
            matching.merged_input().map_or_default(ToString::to_string)
        ),
        Doubt::NoNumber => format!("{input} or {output} has a value that is not a number"),
        Doubt::NoRepeatedKey => {
            "`in order` needs records with the same key, and a TOPIC.FIELD as their id".into()
        }
    }
}
