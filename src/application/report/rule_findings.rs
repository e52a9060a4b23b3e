//! The words for the problems of a rule.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_model::millis;
use chronik_supervisor::traffic::{IncidentKind, ManualChange, Traffic};
use chronik_supervisor::{Fault, ServiceFault};

use super::STUCK_ADVICE;
use super::format::{
    describe_fault, describe_time, format_count, format_seconds, format_thousands,
};
use crate::Recording;
use crate::checks::amount::Totals;
use crate::checks::manual_changes;
use crate::checks::matching::{Matching, Occurrence};
use crate::checks::problem::{Doubt, Repair, RuleProblem};
use crate::checks::record_times::RecordTimes;
use crate::finding::{Finding, FindingKind};

/// An error this long before a consumer's last progress may have stopped it.
const RECENT: Duration = Duration::from_secs(10);
const REBALANCE_LOOP_ADVICE: &str = "if a batch takes longer than max.poll.interval.ms, raise that \
    setting or poll fewer records; otherwise check whether an error restarts the consumer";
const EARLY_COMMIT_ADVICE: &str = "a crash in between loses the output, so commit only after the output was acknowledged; \
    if the service stores its inputs durably before it commits, use --allow early-commit";

/// Builds the report entry for a problem found by comparing an application's input and output records, such as a lost
/// input or a duplicate output.
pub(super) fn describe(matching: &Matching<'_>, problem: RuleProblem<'_>) -> Finding {
    let times = &matching.times;
    let output = matching.rule.output_text();
    let stories = |kind, inputs: &[Occurrence<'_>], what: &str| {
        about_inputs(matching, kind, inputs.len(), what)
            .examples(inputs.iter().map(|input| story(times, *input)))
    };
    match problem {
        RuleProblem::Lost { inputs, repair } => {
            lost(matching, &inputs).with_advice(repair.map(advice))
        }
        RuleProblem::Vanished { inputs, at } => vanished(matching, &inputs, at),
        RuleProblem::Stopped { inputs, time } => stopped(matching, &inputs, time),
        RuleProblem::WrongAmount(totals) => wrong_amount(matching, totals),
        RuleProblem::Stuck { inputs, time } => {
            let what = format!(
                "stuck: no commit and no output for {}",
                format_seconds(time)
            );
            stories(FindingKind::StuckGroup, &inputs, &what).detail(STUCK_ADVICE)
        }
        RuleProblem::RebalanceLoop { inputs, rebalances } => {
            let what = format!("stuck: {rebalances} rebalances without a commit");
            stories(FindingKind::RebalanceLoop, &inputs, &what).detail(REBALANCE_LOOP_ADVICE)
        }
        RuleProblem::Pending(inputs) => {
            let what = "pending: neither processed nor committed";
            stories(FindingKind::Pending, &inputs, what)
                .detail("was the consumer stopped too early, or has it left its group?")
        }
        RuleProblem::InOpenTransaction(inputs) => {
            let what = "with their output in an open transaction";
            stories(FindingKind::Pending, &inputs, what)
        }
        RuleProblem::Repeated { outputs, repair } => {
            let what = format!("more than once in {output}");
            about_inputs(matching, FindingKind::RepeatedOutput, outputs.len(), &what)
                .examples(outputs.iter().map(|pair| repetition(times, pair)))
                .with_advice(repair.map(advice))
        }
        RuleProblem::WithoutInput(outputs) => {
            without_input(matching, FindingKind::UnexpectedOutput, &outputs)
        }
        RuleProblem::OfAbortedInput(outputs) => of_aborted_input(matching, &outputs),
        RuleProblem::OutOfOrder { outputs, repair } => {
            out_of_order(matching, &outputs).with_advice(repair.map(advice))
        }
        RuleProblem::EarlyCommit { inputs, first, by } => {
            let what = "committed before the output was acknowledged";
            about_inputs(matching, FindingKind::EarlyCommit, inputs, what)
                .detail(format!("{first}: committed {:.1} ms early", millis(by)))
                .detail(EARLY_COMMIT_ADVICE)
        }
        RuleProblem::Undecided(doubt) => undecided(matching, doubt),
    }
}

fn lost(matching: &Matching<'_>, inputs: &[Occurrence<'_>]) -> Finding {
    let times = &matching.times;
    let what = format!("lost: never written to {}", matching.rule.output_text());
    let commits = inputs
        .iter()
        .filter_map(|input| times.first_commit_past(*input));
    Finding {
        marks: commits.map(|commit| commit.at).collect(),
        ..about_inputs(matching, FindingKind::MissingOutput, inputs.len(), &what)
            .examples(inputs.iter().map(|input| story(times, *input)))
    }
}

/// A record that seems lost may be in a topic of dead letters that the rule does not name.
pub(super) fn with_dead_letter_hint(finding: Finding, recording: &Recording) -> Finding {
    // The doubt about a guessed rule names that topic already.
    let has_doubt = recording
        .crash_test
        .as_ref()
        .is_some_and(|test| test.doubt.is_some());
    let needs_hint = finding.kind == FindingKind::MissingOutput && !has_doubt;
    match needs_hint.then(|| recording.late_output()).flatten() {
        Some(topic) => finding.detail(format!(
            "after a fault, the service has also written to {topic}; if that is its dead-letter topic, add |{topic} to the rule"
        )),
        None => finding,
    }
}

fn vanished(matching: &Matching<'_>, inputs: &[Occurrence<'_>], at: Duration) -> Finding {
    let traffic = matching.times.traffic;
    let what = format!(
        "lost: they were in {}, and have vanished",
        matching.rule.output_text()
    );
    let has_restarted = traffic.faults.iter().any(|period| {
        period.began <= at
            && matches!(
                period.fault,
                Fault::Application(ServiceFault::Kill | ServiceFault::Stop | ServiceFault::Exit)
            )
    });
    about_inputs(matching, FindingKind::MissingOutput, inputs.len(), &what)
        .detail(format!(
            "{}: first missing {}",
            inputs[0],
            describe_time(traffic, at)
        ))
        .with_advice(has_restarted.then_some(
            "the service was restarted before that: does it empty its store when it starts?",
        ))
}

fn stopped(matching: &Matching<'_>, inputs: &[Occurrence<'_>], time: Duration) -> Finding {
    let traffic = matching.times.traffic;
    let what = format!(
        "not processed: the service runs, but has not consumed for {}",
        format_seconds(time)
    );
    let finding = about_inputs(matching, FindingKind::StoppedConsumer, inputs.len(), &what)
        .detail(story(&matching.times, inputs[0]));
    let mut unread: BTreeSet<_> = inputs.iter().filter_map(|input| input.partition).collect();
    unread.retain(|partition| {
        traffic
            .fetches
            .iter()
            .all(|fetch| fetch.partition != **partition)
    });
    if let Some(first) = unread.first() {
        let names: Vec<_> = unread.iter().map(ToString::to_string).collect();
        let hint = format!(
            "if the service is meant to read one partition, test it with --topic {}:1",
            first.topic
        );
        return finding.detail(format!(
            "the service has never fetched {}; {hint}",
            names.join(" and ")
        ));
    }
    let refusal = last_refusal(traffic, traffic.now.saturating_sub(time + RECENT));
    finding
        .with_advice(refusal.as_deref())
        .detail("if an error ends the poll loop, exit or poll again; if the service only waits, raise --timeout")
}

/// The last request that the broker has refused, if that was after `since`.
fn last_refusal(traffic: &Traffic, since: Duration) -> Option<String> {
    traffic
        .incidents
        .iter()
        .rev()
        .find_map(|incident| match incident.kind {
            IncidentKind::Error(api, code) if incident.at >= since => Some(format!(
                "the broker last refused its {api} request with {}, at {}",
                ErrorCode(code).name(),
                format_seconds(incident.at)
            )),
            _ => None,
        })
}

fn out_of_order(matching: &Matching<'_>, outputs: &[[Occurrence<'_>; 2]]) -> Finding {
    let examples = outputs
        .iter()
        .map(|[earlier, later]| format!("{later} does not follow {earlier}"));
    about_inputs(
        matching,
        FindingKind::OutOfOrder,
        outputs.len(),
        "out of order",
    )
    .examples(examples)
}

fn wrong_amount(matching: &Matching<'_>, totals: Totals) -> Finding {
    // Sums of fractions have rounding errors in their last digits.
    let shown = |number: f64| (number * 1e6).round() / 1e6 + 0.0;
    let message = format!(
        "{} has changed by {}, but {} of {} should change it by {}",
        matching.rule.output_text(),
        shown(totals.found),
        format_count(totals.inputs, "record"),
        matching.rule.input,
        shown(totals.expected),
    );
    let advice = if totals.done() == 0 {
        Some(
            "no input has changed the amount as the rule expects: are the store and the sign of the rule right?",
        )
    } else if matching.times.traffic.faults.is_empty() {
        Some(
            "the amount is wrong even without a fault; this rule sums the column, so use => if you expect one row for each record",
        )
    } else {
        let is_too_much = totals.found / totals.expected > 1.0;
        is_too_much.then_some("Kafka can deliver a record again: store the id of each record, and change the amount only in the transaction that first stores the id")
    };
    Finding::new(
        FindingKind::WrongAmount,
        &matching.rule.to_string(),
        message,
    )
    .with_advice(advice)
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
    let clients = &matching.times.traffic.clients;
    let reads_committed = matching
        .times
        .traffic
        .fetches
        .iter()
        .filter(|fetch| matching.recording.is_input(&fetch.partition))
        .all(|fetch| clients[fetch.client].reads_committed);
    let advice = if reads_committed {
        "the input is in an aborted transaction; the consumer asks for read_committed, so its library returns aborted records all the same"
    } else {
        "the input is in an aborted transaction: set isolation.level=read_committed in the consumer"
    };
    without_input(matching, kind, outputs)
        .detail(advice)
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
    Finding::new(kind, &rule.to_string(), message).examples(outputs.iter().map(ToString::to_string))
}

fn repetition(times: &RecordTimes<'_>, [first, last]: &[Occurrence<'_>; 2]) -> String {
    if last.partition.is_none() {
        return last.to_string();
    }
    let sent = times
        .acked_batch(*last)
        .map(|batch| format!(", sent {}", describe_time(times.traffic, batch.sent)));
    format!("{first}, again at {last}{}", sent.unwrap_or_default())
}

/// What happened to an input, in the order of time: its fetches, its commit, and the faults around them.
fn story(times: &RecordTimes<'_>, input: Occurrence<'_>) -> String {
    if input.partition.is_none() {
        return input.to_string();
    }
    let fetch = times.fetches(input).next();
    let commit = times.first_commit_past(input);
    let mut events = Vec::new();
    events.extend(fetch.map(|fetch| {
        (
            fetch.at,
            format!("fetched by {}", times.traffic.clients[fetch.client].id),
        )
    }));
    let again = times.fetches(input).skip(1).last();
    events.extend(again.map(|fetch| (fetch.at, String::from("fetched again"))));
    events.extend(commit.map(|commit| (commit.at, String::from("committed"))));
    let rebalance = fetch.and_then(|fetch| times.rebalance_after(fetch));
    events.extend(rebalance.map(|at| (at, String::from("rebalance"))));
    let mut faults = times.traffic.faults.iter();
    let related: Vec<_> = match (fetch, commit) {
        (Some(_), _) if rebalance.is_some() => Vec::new(),
        (Some(fetch), _) => times.faults_after(fetch).take(2).collect(),
        (None, Some(commit)) => faults
            .rfind(|period| period.began <= commit.at)
            .into_iter()
            .collect(),
        (None, None) => Vec::new(),
    };
    events.extend(
        related
            .iter()
            .map(|period| (period.began, describe_fault(&period.fault))),
    );
    let lost_by = again
        .into_iter()
        .flat_map(|fetch| times.faults_after(fetch).take(2));
    events.extend(lost_by.map(|period| (period.began, describe_fault(&period.fault))));
    events.sort();
    events.dedup();
    let mut parts = Vec::from_iter(fetch.is_none().then(|| String::from("never fetched")));
    parts.extend(
        events
            .iter()
            .map(|(at, what)| format!("{what} at {}", format_seconds(*at))),
    );
    format!("{input}: {}", parts.join(", "))
}

fn advice(repair: Repair) -> &'static str {
    match repair {
        Repair::CorrectTheRule => {
            "no input has an output: are the topics and fields of the rule right?"
        }
        Repair::StartOffset => {
            "the consumer skipped this record: check auto.offset.reset, calls of seek, and which offsets the service commits"
        }
        Repair::CommitLast => {
            "commit only after the output was acknowledged: wait for each write, check its result, and then commit"
        }
        Repair::CommitExplicitOffsets => {
            "commit only after the output was acknowledged; in librdkafka, auto commit and a plain commit() both commit every record that was polled, even an unfinished one"
        }
        Repair::NoAutoCommit => {
            "commit only after the output was acknowledged; if the consumer uses auto commit, set enable.auto.commit=false"
        }
        Repair::OffsetsInTransaction => {
            "commit the offsets within the transaction: see sendOffsetsToTransaction"
        }
        Repair::FlushOnRevoke => {
            "when partitions are revoked, finish writing the outputs of their records before you commit"
        }
        Repair::FlushOnStop => "on SIGTERM, write all outputs before the last commit",
        Repair::SeekAfterAbort => "if a transaction is aborted, seek back to the committed offsets",
        Repair::AllAcks => {
            "with acks=0, the producer does not learn that a write has failed: set acks=all"
        }
        Repair::SameKey => {
            "Kafka keeps the order only within a partition: give each output the key of its input"
        }
        Repair::IdempotentWrite => {
            "Kafka can deliver a record again: store its id under a unique constraint, and skip the write if the id is already there"
        }
        Repair::OneTransaction => {
            "the service fetched this record again after its restart, but wrote no output; if it skips records that it has marked as seen, write the mark and the output in one transaction, or write the mark after the output"
        }
        Repair::RetryWrite => {
            "if a write fails, repeat it or exit; do not commit its offset or a later one"
        }
        Repair::SkipOnlyBadRecord => "skip only the bad record, not the rest of its batch",
        Repair::Outbox => {
            "keep each record in an outbox table until Kafka has acknowledged it, and repeat a send that has failed or timed out. \
             The test waits for each record only as long as --timeout says"
        }
        Repair::LockRows => {
            "a relay repeats a row after a crash or a timeout, so its rule is usually '->' (at least once); \
             if two instances have sent the same rows, lock the rows, for example with SELECT ... FOR UPDATE SKIP LOCKED"
        }
        Repair::Transactions => {
            "'=>' (exactly once) needs Kafka transactions; if duplicates are acceptable, use '->' (at least once) in the rule"
        }
        Repair::Idempotence => "a later request can overtake a retry: set enable.idempotence=true",
    }
}

fn undecided(matching: &Matching<'_>, doubt: Doubt) -> Finding {
    let rule = matching.rule.to_string();
    let finding = Finding::new(FindingKind::Undecided, &rule, reason(matching, doubt));
    match doubt {
        Doubt::ManualChange => finding
            .detail("repeat the test without that change")
            .detail("if the cluster keeps its data, it remembers the change until `chronik-dev reset`, which deletes all topics"),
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
        Doubt::NoNumber => format!("{input} or {output} has a value that is not a number"),
        Doubt::NoRepeatedKey => {
            "`in order` needs records with the same key, and a TOPIC.FIELD as their id".into()
        }
    }
}
