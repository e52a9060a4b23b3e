//! Explains an input without an output. Either a consumer has begun past the record, or
//! [a commit has passed it](super::passed_record).

use std::time::Duration;

use chronik_report::{Mark, Participant};
use chronik_supervisor::traffic::{CommittedOffset, FetchedRange, Resumption, SentBatch, Traffic};
use chronik_supervisor::{ClientEffect, Fault, FaultApi};

use super::Analysis;
use super::diagnosis::{self, Diagnosis};
use super::faults::{active_faults, has_had_effect, has_lost_broker};
use super::passed_record::PassedRecord;
use super::steps::{StepList, Window, place_of_outputs, step_at};
use super::writes::{CLOSE_WINDOW, WriteKind, ends_the_service, failed_writes};
use crate::TopicUse;
use crate::checks::FirstBatchBySequence;
use crate::checks::matching::{Matching, Occurrence};

pub(super) fn explain<'a>(matching: &'a Matching<'a>, input: Occurrence<'a>) -> Analysis<'a> {
    let commit = matching.times.first_commit_past(input);
    let mut fetches: Vec<_> = matching.times.fetches(input).collect();
    fetches.retain(|fetch| commit.is_none_or(|commit| fetch.at <= commit.at));
    let mut analysis = if input.partition.is_none() {
        unpublished(matching)
    } else if let Some(skipped) = skipped_at_start(matching, input, &fetches) {
        skipped
    } else if let Some(commit) = commit.filter(|_| !fetches.is_empty()) {
        PassedRecord::new(matching, input, fetches, commit).explain()
    } else {
        without_fetch_or_commit(matching, input, &fetches)
    };
    analysis.steps.add_missing_output(matching.rule);
    if matching.pairs().next().is_none() {
        analysis.diagnosis = diagnosis::NO_OUTPUT_AT_ALL;
    }
    analysis
}

/// An output that a store has had, and has lost at `at`.
pub(super) fn explain_vanished<'a>(matching: &'a Matching<'a>, at: Duration) -> Analysis<'a> {
    let since = matching.topics.settled_at.min(at);
    let mut steps = StepList::new(matching.recording, since);
    steps.add_faults(&(since..=at));
    let action = format!(
        "no longer finds the output in {}",
        place_of_outputs(matching.rule)
    );
    steps.add(
        step_at(at, Participant::test(), &action)
            .to(steps.participants.store())
            .marked(Mark::Wrong),
    );
    steps.conclude(diagnosis::VANISHED)
}

/// An input that was committed before its output, although no fault has lost it. The commit is not blamed if the input may
/// have gone on to a later stage in the batch `passed_on`.
pub(super) fn explain_early_commit<'a>(
    matching: &'a Matching<'a>,
    input: Occurrence<'a>,
    passed_on: Option<&SentBatch>,
) -> Analysis<'a> {
    let times = &matching.times;
    let fetch = times.fetches(input).next();
    let mut steps = StepList::new(matching.recording, fetch.map_or_default(|fetch| fetch.at));
    steps.add_fetches(fetch.as_slice());
    if let Some(batch) = passed_on {
        steps.add_ack(
            batch,
            &format!("writes a batch to {}", batch.partition.topic),
        );
    }
    if let Some(commit) = times.first_commit_past(input) {
        steps.add_commit(commit, ", past the record");
        steps.mark(passed_on.is_none().then_some(Mark::TooEarly));
    }
    let outputs = matching.outputs.committed[&input.id].iter();
    if let Some(batch) = outputs
        .filter_map(|output| times.acked_batch(*output))
        .min_by_key(|batch| batch.ended)
    {
        steps.add_ack(
            batch,
            &format!(
                "gets the acknowledgment for the output in {}",
                batch.partition.topic
            ),
        );
    }
    steps.conclude(passed_on.map_or(diagnosis::COMMITTED_FIRST, |_| diagnosis::PASSED_ON))
}

/// The input of a store has no recorded time, so these are the events since the rules last held.
fn unpublished<'a>(matching: &'a Matching<'a>) -> Analysis<'a> {
    let traffic = matching.times.traffic;
    let window = matching.topics.settled_at..=traffic.now;
    let mut steps = StepList::new(matching.recording, *window.start());
    steps.add_faults_and_failures(&window);
    let is_interrupted = active_faults(traffic, &window)
        .any(|period| ends_the_service(period) || !matches!(period.fault, Fault::Application(_)));
    let diagnosis = match lost_by_producer(matching, &window) {
        Some(diagnosis) => diagnosis,
        None if is_interrupted => diagnosis::NOT_SENT_AGAIN,
        None => diagnosis::UNEXPLAINED_LOSS,
    };
    steps.conclude(diagnosis)
}

/// `None` unless a consumer has begun past the record, before any commit had passed it.
fn skipped_at_start<'a>(
    matching: &'a Matching<'a>,
    input: Occurrence<'a>,
    fetches: &[&FetchedRange],
) -> Option<Analysis<'a>> {
    let traffic = matching.times.traffic;
    let next = first_read_past(matching, input, fetches.last().map(|fetch| fetch.at))?;
    let is_first_of_connection = !traffic.fetches.iter().any(|fetch| {
        fetch.connection == next.connection
            && fetch.partition == next.partition
            && fetch.at < next.at
    });
    let resumption = traffic.resumptions.iter().rfind(|resumption| {
        resumption.partition == next.partition
            && resumption.at <= next.at
            && resumption.position == next.offsets.start
    });
    let since = fetches
        .first()
        .map_or(matching.topics.settled_at.min(next.at), |fetch| fetch.at);
    let mut steps = StepList::new(matching.recording, since);
    steps.add_fetches(fetches);
    steps.add_faults_and_failures(&(since..=next.at));
    if fetches.is_empty() {
        steps.add_production(input, next.at, "writes the record");
    }
    let (remark, diagnosis) = match resumption {
        Some(resumption) => (
            format!("; its group has committed {}", resumption.committed),
            of_resumption(resumption),
        ),
        None if is_first_of_connection && traffic.groups().is_empty() => {
            ("; it has no group".into(), diagnosis::STARTED_WITHOUT_GROUP)
        }
        None if is_first_of_connection => (
            "; its group has no offset".into(),
            diagnosis::STARTED_AT_END,
        ),
        None if fetches.is_empty() => (String::new(), diagnosis::UNEXPLAINED_LOSS),
        None => return None,
    };
    steps.add_fetch(
        next,
        &format!(
            "reads from offset {}, past the record{remark}",
            next.offsets.start
        ),
    );
    steps.mark(Some(Mark::Wrong));
    Some(steps.conclude(diagnosis))
}

/// The first fetch that begins past the record, before any commit has passed it. A consumer that has fetched the record at
/// `fetched` goes on past it by itself, so only a fetch after the end of that consumer counts.
fn first_read_past<'a>(
    matching: &Matching<'a>,
    input: Occurrence<'_>,
    fetched: Option<Duration>,
) -> Option<&'a FetchedRange> {
    let traffic = matching.times.traffic;
    let commit = matching.times.first_commit_past(input);
    let mut ends = traffic
        .faults
        .iter()
        .filter(|period| ends_the_service(period));
    let restart = match fetched {
        Some(at) => ends.find(|period| period.began > at)?.began,
        None => Duration::ZERO,
    };
    traffic.fetches.iter().find(|fetch| {
        Some(&fetch.partition) == input.partition
            && fetch.offsets.start > input.offset
            && fetch.at > restart
            && commit.is_none_or(|commit| fetch.at < commit.at)
    })
}

pub(super) fn of_resumption(resumption: &Resumption) -> Diagnosis {
    if resumption.follows_error {
        diagnosis::RESET_AFTER_ERROR
    } else {
        diagnosis::IGNORED_COMMITTED_OFFSET
    }
}

fn without_fetch_or_commit<'a>(
    matching: &'a Matching<'a>,
    input: Occurrence<'a>,
    fetches: &[&FetchedRange],
) -> Analysis<'a> {
    let traffic = matching.times.traffic;
    let commit = matching.times.first_commit_past(input);
    let since = fetches
        .first()
        .map(|fetch| fetch.at)
        .or(commit.map(|commit| commit.at));
    let since = since.unwrap_or(matching.topics.settled_at);
    let mut steps = StepList::new(matching.recording, since);
    steps.add_fetches(fetches);
    steps.add_faults_and_failures(&(since..=traffic.now));
    let Some(commit) = commit else {
        let writes = failed_writes(steps.participants, &(since..=traffic.now));
        let has_failed = writes.iter().any(|write| {
            write.noticed.is_some()
                && !write.is_stored
                && write.kind != WriteKind::RefusedByDependency
        });
        return steps.conclude(if has_failed && !fetches.is_empty() {
            diagnosis::WENT_ON_AFTER_FAILURE
        } else {
            diagnosis::UNEXPLAINED_LOSS
        });
    };
    let (remark, diagnosis) = if is_start_position(traffic, commit) {
        steps.add_production(input, commit.at, "writes the record");
        (
            " as its start, before it has fetched anything",
            diagnosis::STARTED_AT_END,
        )
    } else {
        (
            ", without having fetched the record",
            diagnosis::COMMITTED_BEYOND_FETCH,
        )
    };
    steps.add_commit(commit, remark);
    steps.mark(Some(Mark::Wrong));
    steps.conclude(diagnosis)
}

/// Whether an instance has made this commit before it got any record of the partition. Spring Kafka commits the position
/// at which a consumer without a committed offset begins.
fn is_start_position(traffic: &Traffic, commit: &CommittedOffset) -> bool {
    let mut ends = traffic
        .faults
        .iter()
        .filter(|period| ends_the_service(period));
    let started = ends
        .rfind(|period| period.began < commit.at)
        .map_or_default(|period| period.began);
    let since_start = started..commit.at;
    let has_fetched = traffic.fetches.iter().any(|fetch| {
        fetch.partition == commit.partition && fetch.records > 0 && since_start.contains(&fetch.at)
    });
    let has_resumed = traffic.resumptions.iter().any(|resumption| {
        resumption.partition == commit.partition && since_start.contains(&resumption.at)
    });
    !has_fetched && !has_resumed
}

/// The cause if the producer could not know that its write was lost.
pub(super) fn lost_by_producer(matching: &Matching<'_>, window: &Window) -> Option<Diagnosis> {
    let traffic = matching.times.traffic;
    let sequences = FirstBatchBySequence::new(traffic.batches.iter());
    let mut outputs = traffic
        .batches
        .iter()
        .filter(|batch| matching.recording.is_output(&batch.partition));
    if outputs.any(|batch| window.contains(&batch.sent) && sequences.is_reuse(batch)) {
        return Some(diagnosis::REUSED_SEQUENCE);
    }
    let has_fault_with = |effect| has_had_effect(traffic, &effect, window);
    let has_hit_all_topics = has_lost_broker(traffic, window)
        || has_fault_with(ClientEffect::HoldRequests(FaultApi::Produce));
    let may_have_lost_write = |topic: &str, topic_use| {
        let is_held = has_fault_with(ClientEffect::HoldWrites(topic.to_owned()));
        let mut outputs = matching.rule.outputs.iter();
        match topic_use {
            TopicUse::Output => {
                outputs.any(|side| side.topic(|name| name == topic) == Some(topic))
                    && (is_held || has_hit_all_topics)
            }
            // The output may not depend on this topic, so only a fault at the topic itself shows the cause.
            TopicUse::Intermediate | TopicUse::MayBeReadByCommand => is_held,
        }
    };
    let mut topics = matching.recording.topics_without_acks().into_iter();
    topics
        .any(|(topic, topic_use)| {
            may_have_lost_write(topic, topic_use)
                && has_sent_without_acks(traffic, topic, *window.start())
        })
        .then_some(diagnosis::SENT_WITHOUT_ACKS)
}

/// Whether the service has sent a batch with `acks=0` to the topic between `since` and its next exit or kill. The relay
/// records a held batch only when the hold or the connection ends.
fn has_sent_without_acks(traffic: &Traffic, topic: &str, since: Duration) -> bool {
    let mut faults = traffic.faults.iter();
    let end = faults.find(|period| ends_the_service(period) && period.began > since);
    let until = end.map_or(traffic.now, |period| period.began + CLOSE_WINDOW);
    traffic.batches.iter().any(|batch| {
        batch.acks == 0 && *batch.partition.topic == *topic && (since..=until).contains(&batch.sent)
    })
}
