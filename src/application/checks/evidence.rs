//! A PASS needs evidence: a complete recording, traffic, ids that can be compared, and a hit by each fault.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_supervisor::traffic::{FaultPeriod, Traffic};
use chronik_supervisor::{ClientEffect, ClientFault, DiskFault, Fault};

use super::matching::Matching;
use super::problem::{Doubt, RunProblem};
use crate::Recording;

/// The longest time between the record of a kill and the end of the connections that it closes.
const CLOSE_WINDOW: Duration = Duration::from_secs(1);
/// The default of librdkafka's `reconnect.backoff.max.ms`.
const RECONNECT_BACKOFF: Duration = Duration::from_secs(10);

/// Returns the reasons why a recorded application run is not enough for a pass: an incomplete recording, no traffic, a
/// failed or interrupted command, or a fault that affected no traffic.
pub(crate) fn check(recording: &Recording) -> Vec<RunProblem<'_>> {
    let Recording {
        traffic, options, ..
    } = recording;
    let unread = traffic.unread_connections;
    let is_silent = traffic
        .batches
        .iter()
        .all(|batch| traffic.is_manual(batch.client) || traffic.may_have_been_denied(batch))
        && traffic.fetches.iter().all(|fetch| fetch.records == 0);
    let was_reset = options.covers_whole_command && traffic.has_discarded_records;
    let problems = [
        (unread > 0).then_some(RunProblem::UnreadConnections(unread)),
        traffic.full_at.map(RunProblem::RecordingFull),
        was_reset.then_some(RunProblem::ResetByCommand),
        (is_silent && !was_reset).then_some(RunProblem::NoTraffic),
        options
            .failed_with
            .map(|code| RunProblem::CommandFailed { code }),
        options
            .interrupted_with
            .map(|code| RunProblem::CommandInterrupted { code }),
    ];
    let doubtful = recording.doubtful_faults();
    let missed = options.faults.iter().filter(|requested| {
        !traffic.faults.iter().any(|period| {
            requested.injections.contains(&period.id) && has_met_traffic(period, recording)
        })
    });
    problems
        .into_iter()
        .flatten()
        .chain(
            traffic
                .unexplained_refusals()
                .map(|name| RunProblem::RefusedRequest(name)),
        )
        .chain(traffic.refusals.iter().map(RunProblem::Refused))
        .chain(
            traffic
                .unconfirmed_deletions
                .keys()
                .map(|topic| RunProblem::UnconfirmedDeletion(topic)),
        )
        .chain(missed.map(|requested| {
            if requested.injections.iter().any(|id| doubtful.contains(id)) {
                RunProblem::DoubtfulHit(requested.fault)
            } else {
                RunProblem::NoHit(requested.fault)
            }
        }))
        .collect()
}

/// Whether a fault can have affected the application. A request that a fault holds up may end after it.
/// Writes to the input of a rule are those of a feeder.
fn has_met_traffic(period: &FaultPeriod, recording: &Recording) -> bool {
    let traffic = &recording.traffic;
    let during = period.began
        ..period
            .ended
            .unwrap_or(traffic.now)
            .saturating_add(RECONNECT_BACKOFF);
    let mut batches = traffic.batches.iter().filter(|batch| {
        during.contains(&batch.ended)
            && !traffic.is_manual(batch.client)
            && !traffic.may_have_been_denied(batch)
            && (recording.is_output(&batch.partition) || !recording.is_input(&batch.partition))
    });
    match period.fault {
        Fault::Client(ClientFault {
            effect: ClientEffect::DeliverLate(_),
            ..
        }) => traffic.late_deliveries > 0,
        // These are recorded only when they hit.
        Fault::Client(_) => !recording.doubtful_faults().contains(&period.id),
        Fault::Application(_) => has_closed_connection(period.began, traffic),
        // A full disk affects only the writes that it rejects.
        Fault::Disk(_, DiskFault::Full) => batches.any(|batch| batch.acked_offset().is_none()),
        Fault::Process(..) | Fault::Link(_) | Fault::Disk(..) => {
            let mut fetches = traffic.fetches.iter();
            batches.next().is_some()
                || fetches.any(|fetch| during.contains(&fetch.at) && fetch.records > 0)
        }
    }
}

/// Whether a connection that has produced or fetched ended around this time. A service may survive the kill of its
/// command, for example in a container.
fn has_closed_connection(at: Duration, traffic: &Traffic) -> bool {
    let producing = traffic
        .batches
        .iter()
        .map(|batch| (batch.client, batch.connection, batch.sent));
    let mut uses = producing.chain(
        traffic
            .fetches
            .iter()
            .map(|fetch| (fetch.client, fetch.connection, fetch.at)),
    );
    let last_kill = traffic
        .faults
        .iter()
        .rfind(|period| period.began < at && matches!(period.fault, Fault::Application(_)));
    // A client whose connection has survived a kill is not the command, even if it has newer connections.
    let survivors: BTreeSet<_> = uses
        .clone()
        .filter(|(_, connection, used)| {
            last_kill.is_some_and(|kill| {
                *used < kill.began
                    && traffic.closed.get(connection)
                        > Some(&kill.began.saturating_add(CLOSE_WINDOW))
            })
        })
        .map(|(client, ..)| client)
        .collect();
    uses.any(|(client, connection, _)| {
        !survivors.contains(&client)
            && traffic
                .closed
                .get(&connection)
                .is_some_and(|closed| closed.abs_diff(at) <= CLOSE_WINDOW)
    })
}

/// Checks whether there is enough data to judge one of the user's `--expect` rules, such as `in -> out`. `matching`
/// holds the rule with its input and output records. Returns `None` if there is enough, or else the reason, such as an
/// empty input.
pub(super) fn check_rule(matching: &Matching<'_>) -> Option<Doubt> {
    let Matching {
        rule,
        inputs,
        outputs,
        ..
    } = matching;
    if inputs.unreadable > 0 {
        Some(Doubt::UnreadableInput)
    } else if inputs.committed.is_empty() {
        Some(Doubt::NoInput)
    } else if rule.exactly_once && outputs.unreadable > 0 {
        Some(Doubt::UnreadableOutput)
    } else if inputs.lacks_records
        || (outputs.lacks_records && (rule.exactly_once || rule.in_order))
    {
        Some(Doubt::RemovedRecords)
    } else if !rule.exactly_once && matching.has_ambiguous_ids() {
        Some(Doubt::RepeatedIds)
    } else {
        matching.merged_input().map(|_| Doubt::SharedOutput)
    }
}
