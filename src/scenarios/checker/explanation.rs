//! Reduces the events around a violation to the history of its one record or request, and names the cause if they show it.

use std::mem::discriminant;

use chronik_model::NodeId;
use chronik_report::{Explanation, Mark, Participant, Role, Step};

use super::findings::{EventKind, RelatedEvent, ViolationLocation};
use crate::Invariant;
use crate::history::{History, Micros, ProduceAttempt};

/// An explanation has this many events of each kind. The evidence of the violation has more.
const MAX_OF_KIND: usize = 3;

const DURABILITY_FIX: &str = "A leader may acknowledge a record only when enough replicas have stored it durably, and only such a \
    replica may become leader. For Apache Kafka, check `acks`, `min.insync.replicas` and `unclean.leader.election.enable`.";
const DEDUPLICATION_FIX: &str = "Each replica must know the last sequence numbers of each producer, also after a failover, and \
    answer a retry with the offset of the first copy (KIP-98).";

/// `events` are the related events of the violation, sorted by time.
pub(super) fn explain(
    history: &History,
    invariant: Invariant,
    location: ViolationLocation,
    events: &[RelatedEvent],
) -> Explanation {
    let attempts: Vec<_> = history
        .attempts
        .iter()
        .filter(|attempt| {
            location
                .value
                .is_some_and(|value| attempt.values.position(value).is_some())
        })
        .collect();
    let kept = deciding_events(events, location.moment);
    let marked = marked_event(invariant, location, &kept);
    let steps = kept.iter().enumerate().map(|(index, event)| Step {
        mark: marked
            .filter(|(marked, _)| *marked == index)
            .map(|(_, mark)| mark),
        ..step(event)
    });
    let (cause, fix) = match invariant {
        Invariant::AckedIsDurable => {
            cause_of_loss(&attempts, events).map(|cause| (cause, DURABILITY_FIX))
        }
        Invariant::NoDuplicate => {
            cause_of_duplicate(&attempts, events).map(|cause| (cause, DEDUPLICATION_FIX))
        }
        _ => None,
    }
    .unzip();
    Explanation {
        record: record_name(history, location),
        steps: steps.collect(),
        cause,
        fix: fix.map(String::from),
        client_fixes: Vec::new(),
    }
}

fn record_name(history: &History, location: ViolationLocation) -> Option<String> {
    let partition = history.name_of(location.partition?);
    match (location.value, location.offset) {
        (Some(value), _) => Some(format!("{value} of {partition}")),
        (None, Some(offset)) => Some(format!("offset {offset} of {partition}")),
        (None, None) => None,
    }
}

/// Of each kind, keeps the events closest to the violation. Of the reads with the same result, only the first one counts.
fn deciding_events(events: &[RelatedEvent], moment: Option<Micros>) -> Vec<&RelatedEvent> {
    let first_write = events
        .iter()
        .find(|event| matches!(event.kind, EventKind::Write { .. }));
    let center = moment
        .or(first_write.map(|write| write.at))
        .unwrap_or_default();
    let mut kept = Vec::<&RelatedEvent>::new();
    let mut nearest: Vec<_> = events.iter().collect();
    nearest.sort_by_key(|event| event.at.0.abs_diff(center.0));
    for event in nearest {
        let mut alike = kept
            .iter()
            .filter(|other| discriminant(&other.kind) == discriminant(&event.kind));
        let is_repetition = moment.is_none()
            && matches!(event.kind, EventKind::Read { .. })
            && alike.clone().any(|other| other.kind == event.kind);
        if !is_repetition && alike.nth(MAX_OF_KIND - 1).is_none() {
            kept.push(event);
        }
    }
    // The cause of a loss names the last leader and its replica.
    let last_leader = events.iter().rfind(|event| event.kind == EventKind::Leader);
    let its_replica = last_leader.and_then(|leader| {
        events.iter().rfind(|event| {
            matches!(event.kind, EventKind::Replica { .. }) && event.node == leader.node
        })
    });
    kept.extend(last_leader.into_iter().chain(its_replica));
    kept.sort();
    kept.dedup();
    kept
}

/// The index of the event that shows the violation.
fn marked_event(
    invariant: Invariant,
    location: ViolationLocation,
    events: &[&RelatedEvent],
) -> Option<(usize, Mark)> {
    let find = |is_wanted: &dyn Fn(&RelatedEvent) -> bool| {
        events.iter().position(|event| is_wanted(event))
    };
    let at_moment = || {
        let is_request =
            |event: &RelatedEvent| !matches!(event.kind, EventKind::Fault | EventKind::Leader);
        find(&|event| {
            is_request(event)
                && location
                    .moment
                    .is_some_and(|moment| moment == event.at || moment == event.answered)
        })
    };
    match invariant {
        Invariant::AckedIsDurable if location.value.is_some() => {
            find(&|event| event.kind == EventKind::Replica { value_offset: None })
                .map(|index| (index, Mark::Wrong))
        }
        Invariant::NoDuplicate if location.value.is_some() => {
            let is_acked =
                |event: &&RelatedEvent| event.kind == EventKind::Write { is_acked: true };
            events
                .iter()
                .rposition(is_acked)
                .map(|index| (index, Mark::Duplicate))
        }
        _ => at_moment().map(|index| (index, Mark::Wrong)),
    }
}

fn step(event: &RelatedEvent) -> Step {
    let node = event
        .node
        .map(|node| Participant::new(Role::Broker, node.to_string()));
    let client = Participant::new(Role::Client, "clients");
    let (from, to) = match (event.kind, node) {
        (EventKind::Leader, Some(node)) => (node, None),
        (EventKind::Fault | EventKind::Replica { .. }, node) => (Participant::test(), node),
        (_, node) => (client, node),
    };
    Step {
        at: Some(event.at),
        from,
        to,
        text: event.what.clone(),
        has_failed: event.kind == EventKind::Write { is_acked: false },
        mark: None,
        log: Vec::new(),
    }
}

fn cause_of_loss(attempts: &[&ProduceAttempt], events: &[RelatedEvent]) -> Option<String> {
    let acked = attempts.iter().find(|attempt| attempt.is_acked())?;
    let lacks_record = |node: NodeId| {
        let last_read = events.iter().rfind(|event| {
            matches!(event.kind, EventKind::Replica { .. }) && event.node == Some(node)
        });
        last_read.is_some_and(|read| read.kind == EventKind::Replica { value_offset: None })
    };
    let last_leader = events
        .iter()
        .rfind(|event| event.kind == EventKind::Leader)?
        .node?;
    let sender = acked.broker;
    if !lacks_record(last_leader) {
        return None;
    }
    Some(if last_leader == sender {
        format!(
            "{sender} acknowledged the record, and leads the partition at the end, but does not have the record."
        )
    } else {
        format!(
            "{sender} acknowledged the record, but {last_leader}, which leads the partition at the end, does not have it."
        )
    })
}

fn cause_of_duplicate(attempts: &[&ProduceAttempt], events: &[RelatedEvent]) -> Option<String> {
    let [first, .., retry] = attempts else {
        return None;
    };
    let acked_at = retry.acked_offset()?;
    let has_earlier_copy = events.iter().any(|event| {
        matches!(event.kind, EventKind::Replica { value_offset: Some(offset) } if offset < acked_at)
    });
    (has_earlier_copy && first.identity.is_some() && first.identity == retry.identity).then(|| {
        format!(
            "An earlier attempt was stored. The producer repeated it with the same sequence number, and {} stored that retry as a new batch.",
            retry.broker
        )
    })
}
