//! Finds the writes that did not succeed, to Kafka or to a dependency.
//!
//! A failed write cannot be traced to its input. An explanation shows those of the time in which the service had the record.

use std::collections::HashSet;
use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_report::Step;
use chronik_supervisor::traffic::{BatchResult, FaultPeriod, SentBatch, Traffic};
use chronik_supervisor::{ClientEffect, Fault, FaultApi, ServiceFault};

use super::participants::{Participants, kafka};
use super::steps::{Window, step_at};
use crate::Recording;
use crate::outcome::PartitionLog;
use crate::service_history::{DependencyRequest, RequestResult};

/// The longest time between the end of a connection and the record of the kill or exit that has caused it.
pub(super) const CLOSE_WINDOW: Duration = Duration::from_secs(1);
/// The relay passes on a request sooner than this, unless the test holds it.
const MIN_HOLD: Duration = Duration::from_millis(500);

pub(super) struct FailedWrite {
    pub kind: WriteKind,
    pub sent: Duration,
    /// When the service learned of the failure. `None` if it was still waiting when it ended.
    pub noticed: Option<Duration>,
    /// Whether the receiver may have executed the write all the same.
    pub may_be_stored: bool,
    /// For a batch: whether the log has all its records, for example from a retry.
    pub is_stored: bool,
    /// Empty if the step of a fault shows the write.
    pub steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteKind {
    Kafka,
    Dependency,
    /// A dependency has returned an error by itself. That may be routine, such as a conflict with a unique key.
    RefusedByDependency,
}

/// The failed writes that overlap the window, in the order in which they were sent.
pub(super) fn failed_writes(participants: Participants<'_>, window: &Window) -> Vec<FailedWrite> {
    let recording = participants.recording;
    let overlaps = |from: Duration, to: Option<Duration>| {
        from <= *window.end() && to.is_none_or(|to| to >= *window.start())
    };
    let holds = produce_holds(&recording.traffic)
        .filter(|hold| overlaps(hold.began, hold.ended))
        .map(|hold| FailedWrite {
            kind: WriteKind::Kafka,
            sent: hold.began,
            noticed: None,
            may_be_stored: false,
            is_stored: false,
            steps: Vec::new(),
        });
    let failed: Vec<_> = recording
        .traffic
        .batches
        .iter()
        .filter(|batch| {
            overlaps(batch.sent, Some(batch.ended)) && is_failed_output(recording, batch)
        })
        .collect();
    let unstored = unstored_digests(recording, &failed);
    let batches = failed.into_iter().map(|batch| FailedWrite {
        is_stored: batch
            .unacked_hashes()
            .iter()
            .all(|digest| !unstored.contains(digest)),
        ..failed_batch(participants, batch)
    });
    let requests = recording
        .service
        .requests
        .iter()
        .filter(|request| overlaps(request.sent, request.ended) && !request.is_routine)
        .filter_map(|request| failed_request(participants, request));
    let mut all: Vec<_> = holds.chain(batches).chain(requests).collect();
    all.sort_by_key(|write| write.sent);
    all
}

/// The digests of the records of these batches that no log has.
fn unstored_digests(recording: &Recording, batches: &[&SentBatch]) -> HashSet<u64> {
    let mut digests: HashSet<_> = batches
        .iter()
        .flat_map(|batch| batch.unacked_hashes())
        .copied()
        .collect();
    let partitions: HashSet<_> = batches.iter().map(|batch| &batch.partition).collect();
    let logs = partitions
        .into_iter()
        .filter_map(|partition| recording.topics.logs.get(partition));
    for digest in logs
        .flat_map(PartitionLog::committed)
        .flat_map(|batch| &batch.digests)
    {
        digests.remove(digest);
    }
    digests
}

pub(super) fn was_held(request: &DependencyRequest) -> bool {
    request
        .delivered
        .is_some_and(|at| at.saturating_sub(request.sent) > MIN_HOLD)
}

/// A kill, a SIGTERM or an exit.
pub(super) fn ends_the_service(period: &FaultPeriod) -> bool {
    matches!(
        period.fault,
        Fault::Application(ServiceFault::Kill | ServiceFault::Stop | ServiceFault::Exit)
    )
}

fn produce_holds(traffic: &Traffic) -> impl Iterator<Item = &FaultPeriod> {
    traffic.faults.iter().filter(|period| match &period.fault {
        Fault::Client(client) => matches!(
            client.effect,
            ClientEffect::HoldRequests(FaultApi::Produce) | ClientEffect::HoldWrites(_)
        ),
        _ => false,
    })
}

/// With `acks=0`, no batch gets a response. Writes to an input are those of a feeder.
fn is_failed_output(recording: &Recording, batch: &SentBatch) -> bool {
    batch.acked_offset().is_none()
        && batch.acks != 0
        && !recording.traffic.is_manual(batch.client)
        && (recording.is_output(&batch.partition) || !recording.is_input(&batch.partition))
}

/// Whether a connection that ended `at` this time ended with its process, which was still running at `sent`. A commit after
/// the end of the connection shows that the process went on.
fn has_ended_with_service(traffic: &Traffic, sent: Duration, at: Duration) -> bool {
    let end = traffic
        .faults
        .iter()
        .filter(|period| ends_the_service(period) && period.began >= sent)
        .find(|period| period.began.abs_diff(at) <= CLOSE_WINDOW);
    end.is_some_and(|end| {
        !traffic
            .commits
            .iter()
            .any(|commit| (at..end.began).contains(&commit.at))
    })
}

pub(super) fn failed_batch(participants: Participants<'_>, batch: &SentBatch) -> FailedWrite {
    let traffic = &participants.recording.traffic;
    let error = match batch.result {
        BatchResult::Unacked { error, .. } => error,
        BatchResult::Acked { .. } => None,
    };
    let is_held = produce_holds(traffic)
        .any(|hold| hold.began <= batch.sent && hold.ended.is_none_or(|ended| ended >= batch.sent));
    // The relay records a held batch only when its connection ends.
    let sent = if is_held {
        batch.sent.saturating_sub(CLOSE_WINDOW)
    } else {
        batch.sent
    };
    let is_noticed = error.is_some() || !has_ended_with_service(traffic, sent, batch.ended);
    let sends = format!("sends a batch to {}", batch.partition.topic);
    // The step for the hold already says that the service sent this batch, so this step shows only the error.
    let was_just_released = produce_holds(traffic)
        .filter_map(|hold| hold.ended)
        .any(|ended| ended.abs_diff(batch.sent) < MIN_HOLD);
    let action = match error {
        Some(code) if was_just_released => Some(format!(
            "gets {} for a batch to {}",
            ErrorCode(code).name(),
            batch.partition.topic
        )),
        Some(code) => Some(format!("{sends}, and gets {}", ErrorCode(code).name())),
        None if is_held => is_noticed.then(|| "stops waiting for the response".into()),
        None => Some(format!("{sends}, and gets no response")),
    };
    let producer = participants.service_on(batch.connection, batch.sent);
    FailedWrite {
        kind: WriteKind::Kafka,
        sent: batch.sent,
        noticed: is_noticed.then_some(batch.ended),
        may_be_stored: !is_held,
        is_stored: false,
        steps: Vec::from_iter(
            action.map(|action| step_at(batch.sent, producer, &action).to(kafka()).failed()),
        ),
    }
}

/// `None` for a request that has succeeded without a delay.
fn failed_request(
    participants: Participants<'_>,
    request: &DependencyRequest,
) -> Option<FailedWrite> {
    let dependency = participants.dependency(request.port);
    let name = if request.summary.is_empty() {
        "a request"
    } else {
        &request.summary
    };
    let traffic = &participants.recording.traffic;
    let is_noticed = |at: &Duration| match request.result {
        RequestResult::Answered => false,
        RequestResult::NoResponse => !has_ended_with_service(traffic, request.sent, *at),
        _ => true,
    };
    let noticed = request.ended.filter(is_noticed);
    let action = match &request.result {
        RequestResult::NoConnection => format!("cannot connect to {}", dependency.name),
        _ if was_held(request) => format!("sends {name}; the test holds it back"),
        RequestResult::Answered => return None,
        RequestResult::NoResponse if request.delivered.is_none() => {
            let verb = if noticed.is_some() {
                "resets the connection instead"
            } else {
                "holds it back"
            };
            format!("sends {name}; the test {verb}")
        }
        RequestResult::NoResponse => format!("sends {name}, which arrives, but gets no response"),
        RequestResult::Error(text) if text.is_empty() => {
            format!("sends {name}, and gets an error")
        }
        RequestResult::InjectedError(text) => {
            format!("sends {name}; the test fails it with {text:?}")
        }
        RequestResult::Error(text) => {
            format!("sends {name}, and gets {text:?}")
        }
    };
    let mut steps = vec![
        step_at(request.sent, participants.sender_of(request), &action)
            .to(dependency.clone())
            .failed(),
    ];
    if let Some(delivered) = request.delivered.filter(|_| was_held(request)) {
        steps.push(step_at(
            delivered,
            dependency,
            &format!("receives {name} only now"),
        ));
    }
    Some(FailedWrite {
        kind: match request.result {
            RequestResult::Error(_) => WriteKind::RefusedByDependency,
            _ => WriteKind::Dependency,
        },
        sent: request.sent,
        noticed,
        may_be_stored: request.result == RequestResult::NoResponse && request.delivered.is_some(),
        is_stored: false,
        steps,
    })
}
