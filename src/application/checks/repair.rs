//! Finds the cause of a loss in the recorded traffic. A loss without a visible cause gets no advice.

use std::time::Duration;

use chronik_supervisor::traffic::{CommittedOffset, IncidentKind, Traffic};
use chronik_supervisor::{DependencyFault, Fault, ServiceFault};

use super::lost::FirstBatchBySequence;
use super::matching::{Matching, Occurrence};
use super::problem::Repair;
use super::stuck::median_interval;

/// Commits that are usually this far apart may come from auto commit, which has 5 s by default. Slow batches look the same.
const TIMER_INTERVAL: Duration = Duration::from_secs(3);

/// `None` if the traffic does not show a cause.
pub(super) fn repair(matching: &Matching<'_>, input: Occurrence<'_>) -> Option<Repair> {
    if matching.pairs().next().is_none() {
        return Some(Repair::CorrectTheRule);
    }
    if input.partition.is_none() {
        return Some(Repair::Outbox);
    }
    let batches = &matching.times.traffic.batches;
    let sequences = FirstBatchBySequence::new(batches.iter());
    if batches.iter().any(|batch| sequences.is_reuse(batch)) {
        // The finding about the producer has the cause.
        return None;
    }
    if is_lost_without_ack(matching, input) {
        return Some(Repair::AllAcks);
    }
    repair_of_write(matching, input).or_else(|| repair_of_consumer(matching, input))
}

/// Whether the service writes its outputs with `acks=0`, and a broker has failed since the fetch of `input`.
fn is_lost_without_ack(matching: &Matching<'_>, input: Occurrence<'_>) -> bool {
    let traffic = matching.times.traffic;
    let mut batches = traffic.batches.iter();
    let has_no_acks =
        batches.any(|batch| batch.acks == 0 && matching.recording.is_output(&batch.partition));
    let fetch = matching.times.fetches(input).last();
    let mut faults = fetch
        .into_iter()
        .flat_map(|fetch| matching.times.faults_after(fetch));
    has_no_acks && faults.any(|period| matches!(period.fault, Fault::Process(..)))
}

/// The cause of a loss that follows a bad input, or a fault of a dependency.
fn repair_of_write(matching: &Matching<'_>, input: Occurrence<'_>) -> Option<Repair> {
    if !matching.topics.bad_inputs.is_empty() {
        return Some(Repair::SkipOnlyBadRecord);
    }
    let times = &matching.times;
    let committed = times.first_commit_past(input)?.at;
    let mut faults = times
        .traffic
        .faults
        .iter()
        .filter(|period| period.began < committed);
    let is_restart = |fault: &Fault| {
        matches!(
            fault,
            Fault::Application(ServiceFault::Kill | ServiceFault::Exit)
        )
    };
    let restart = faults
        .clone()
        .next_back()
        .filter(|period| is_restart(&period.fault));
    let cause = faults.rfind(|period| !is_restart(&period.fault))?;
    let Fault::Application(ServiceFault::Dependency(_, fault)) = cause.fault else {
        return None;
    };
    let mut later = times
        .traffic
        .faults
        .iter()
        .filter(|period| period.began >= cause.began);
    if later.any(|period| matches!(period.fault, Fault::Client(_))) {
        // The fault of the dependency has only caused a dead letter, and the fault of a request has hit that.
        return None;
    }
    if let Some(restart) = restart {
        let fetches = times.fetches(input).next()?.at..times.fetches(input).last()?.at;
        return fetches
            .contains(&restart.began)
            .then_some(Repair::OneTransaction);
    }
    let is_hold = matches!(
        fault,
        DependencyFault::HoldMessage(_)
            | DependencyFault::HoldResponse(_)
            | DependencyFault::HoldAll
    );
    (!is_hold).then_some(Repair::RetryWrite)
}

fn repair_of_consumer(matching: &Matching<'_>, input: Occurrence<'_>) -> Option<Repair> {
    let Some(fetch) = matching.times.fetches(input).last() else {
        return Some(Repair::StartOffset);
    };
    // After a kill, the next instance started beyond this input.
    let committed = matching
        .times
        .first_commit_past(input)
        .map(|commit| commit.at);
    let never_commits = matching.times.traffic.commits.is_empty();
    let mut faults = matching.times.faults_after(fetch);
    if faults.any(|period| {
        period.fault == Fault::Application(ServiceFault::Kill)
            && (never_commits || Some(period.began) < committed)
    }) {
        return Some(Repair::StartOffset);
    }
    let traffic = matching.times.traffic;
    let has_error = |until| {
        traffic.incidents.iter().any(|incident| {
            matches!(incident.kind, IncidentKind::Error(..))
                && (fetch.at..until).contains(&incident.at)
        })
    };
    if matching
        .times
        .first_commit_past(input)
        .is_some_and(|commit| commit.transactional && has_error(commit.at))
    {
        return Some(Repair::SeekAfterAbort);
    }
    // A SIGTERM may have been for another instance.
    let on_stop = traffic
        .closed
        .contains_key(&fetch.connection)
        .then_some(Repair::FlushOnStop);
    // A service may still fetch after its SIGTERM.
    let earlier = traffic
        .faults
        .iter()
        .rfind(|period| period.began < fetch.at);
    if earlier.is_some_and(|period| period.fault == Fault::Application(ServiceFault::Stop))
        && matching
            .times
            .faults_after(fetch)
            .next()
            .is_some_and(|period| period.fault == Fault::Application(ServiceFault::Exit))
    {
        return on_stop;
    }
    if matching.times.rebalance_after(fetch).is_some() {
        return Some(Repair::FlushOnRevoke);
    }
    Some(match matching.times.faults_after(fetch).next()?.fault {
        Fault::Application(ServiceFault::Stop) => on_stop?,
        Fault::Application(ServiceFault::SecondInstance | ServiceFault::ExtraMember) => {
            Repair::FlushOnRevoke
        }
        _ => early_commit_repair(traffic, matching.times.first_commit_past(input)?),
    })
}

/// The repair for a commit that has passed an input before its output was stored.
fn early_commit_repair(traffic: &Traffic, commit: &CommittedOffset) -> Repair {
    let first_fetch = traffic.fetches.iter().find(|fetch| fetch.records > 0);
    let commits = traffic
        .commits
        .iter()
        .filter(|other| other.partition == commit.partition);
    let times: Vec<_> = first_fetch
        .map(|fetch| fetch.at)
        .into_iter()
        .chain(commits.map(|other| other.at))
        .collect();
    let software = traffic.clients[commit.client]
        .software
        .as_deref()
        .unwrap_or_default();
    if median_interval(&times) >= TIMER_INTERVAL {
        Repair::NoAutoCommit
    } else if software.contains("rdkafka") || software.contains("confluent-kafka") {
        Repair::CommitExplicitOffsets
    } else {
        Repair::CommitLast
    }
}
