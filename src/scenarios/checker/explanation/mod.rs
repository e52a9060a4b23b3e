//! Explains a violation by the history of its one record or request, and names the cause if that history shows it.

mod stall;

use std::collections::BTreeSet;

use chronik_client::ErrorCode;
use chronik_model::NodeId;
use chronik_report::{Explanation, Mark, Participant, Role, Step};

pub(super) use self::stall::explain_stall;
use super::findings::{EventKind, RelatedEvent, ViolationLocation};
use super::related_events::{content_at, offset_of};
use crate::Invariant;
use crate::history::{
    FaultKind, History, Micros, ProduceAttempt, ProduceOutcome, Records, ReplicaRead,
    TopicPartition,
};

/// An explanation has this many steps of each kind. The evidence of the violation has more.
const MAX_OF_KIND: usize = 3;

const DURABILITY_FIX: &str = "A leader may acknowledge or return a record only when enough replicas have stored it durably, and \
    only such a replica may become leader. For Apache Kafka, check `acks`, `min.insync.replicas` and \
    `unclean.leader.election.enable`.";
const DEDUPLICATION_FIX: &str = "Each replica must know the last sequence numbers of each producer, also after a failover, and \
    answer a retry with the offset of the first copy (KIP-98).";

/// One offset or one value of a partition.
struct RecordHistory<'a> {
    history: &'a History,
    partition: TopicPartition,
    location: ViolationLocation,
    /// The attempts that may have stored the value, or that were acknowledged at the offset.
    attempts: Vec<&'a ProduceAttempt>,
}

/// A partition's first Metadata response with a new epoch.
struct LeaderChange {
    at: Micros,
    leader: NodeId,
    epoch: i32,
}

/// `events` are the related events of the violation, sorted by time. Without a record or a request, there are no steps.
pub(super) fn explain(
    history: &History,
    invariant: Invariant,
    location: ViolationLocation,
    events: &[RelatedEvent],
) -> Explanation {
    let Some(partition) = location.partition else {
        return Explanation::default();
    };
    let mut explanation = match location
        .moment
        .and_then(|moment| request_at(events, moment))
    {
        Some(request) => Explanation {
            steps: request_steps(history, partition, request, events),
            ..Explanation::default()
        },
        None if location.offset.is_some() || location.value.is_some() => {
            RecordHistory::new(history, partition, location).explain(invariant)
        }
        None => return Explanation::default(),
    };
    add_faults_and_leaders(history, partition, &mut explanation.steps);
    explanation
}

fn broker(node: NodeId) -> Participant {
    Participant::new(Role::Broker, node.to_string())
}

/// All clients share one column, and each sentence names its client.
fn client_step(at: Micros, text: String, node: Option<NodeId>) -> Step {
    Step {
        text,
        to: node.map(broker),
        ..Step::new(Some(at), Participant::new(Role::Client, "clients"), "")
    }
}

fn request_at(events: &[RelatedEvent], moment: Micros) -> Option<&RelatedEvent> {
    events.iter().find(|event| {
        !matches!(
            event.kind,
            EventKind::Fault | EventKind::Leader | EventKind::Replica
        ) && (event.at == moment || event.answered == moment)
    })
}

/// The request that broke the invariant, after the last one of its kind and the last commit.
fn request_steps(
    history: &History,
    partition: TopicPartition,
    request: &RelatedEvent,
    events: &[RelatedEvent],
) -> Vec<Step> {
    let name = history.name_of(partition);
    let step = |event: &RelatedEvent| {
        client_step(
            event.at,
            event.what.replace(&name, "the partition"),
            event.node,
        )
    };
    let mut steps: Vec<_> = BTreeSet::from([request.kind, EventKind::Commit])
        .into_iter()
        .filter_map(|kind| {
            events
                .iter()
                .rfind(|event| event.kind == kind && event.answered < request.at)
        })
        .map(step)
        .collect();
    steps.push(step(request).marked(Mark::Wrong));
    steps
}

/// Adds the faults and the new leaders between the first step and the last one, and sorts the steps.
fn add_faults_and_leaders(history: &History, partition: TopicPartition, steps: &mut Vec<Step>) {
    let times = steps.iter().filter_map(|step| step.at);
    let (Some(from), Some(to)) = (times.clone().min(), times.max()) else {
        return;
    };
    let mut faults: Vec<_> = history
        .faults
        .iter()
        .filter(|fault| fault.overlaps(from, to))
        .collect();
    // A fault that only delays must not take the place of one that stops a node or destroys data.
    faults.sort_by_key(|fault| matches!(fault.began.kind, FaultKind::Slow | FaultKind::DiskSlow));
    for fault in faults.into_iter().take(MAX_OF_KIND) {
        let until = fault
            .ended
            .map_or_default(|ended| format!(", until {ended}"));
        steps.push(Step {
            to: fault.began.nodes.first().copied().map(broker),
            ..Step::new(
                Some(fault.began.at),
                Participant::test(),
                &format!("injects the fault '{fault}'{until}"),
            )
        });
    }
    let changes =
        leader_changes(history, partition).filter(|change| (from..=to).contains(&change.at));
    for LeaderChange { at, leader, epoch } in changes.take(MAX_OF_KIND) {
        steps.push(Step::new(
            Some(at),
            broker(leader),
            &format!("is the leader in epoch {epoch}"),
        ));
    }
    steps.sort_by_key(|step| step.at);
}

fn leader_changes(
    history: &History,
    partition: TopicPartition,
) -> impl Iterator<Item = LeaderChange> {
    let mut newest = None;
    history
        .metadata_of(partition)
        .filter_map(move |(response, seen)| {
            let leader = seen.leader.filter(|_| newest < Some(seen.epoch))?;
            newest = Some(seen.epoch);
            Some(LeaderChange {
                at: response.at,
                leader,
                epoch: seen.epoch,
            })
        })
}

impl<'a> RecordHistory<'a> {
    fn new(history: &'a History, partition: TopicPartition, location: ViolationLocation) -> Self {
        let has_value = |attempt: &ProduceAttempt| {
            location
                .value
                .is_some_and(|value| attempt.values.position(value).is_some())
        };
        let is_at_offset = |attempt: &ProduceAttempt| {
            let offsets = attempt.acked_offset().zip(attempt.last_offset());
            attempt.partition == partition
                && offsets
                    .zip(location.offset)
                    .is_some_and(|((first, last), offset)| (first..=last).contains(&offset))
        };
        let all: Vec<_> = history
            .attempts
            .iter()
            .filter(|attempt| has_value(attempt) || is_at_offset(attempt))
            .collect();
        // The attempts that got an error matter only if there are no others.
        let mut attempts = all.clone();
        attempts.retain(|attempt| {
            attempt.is_acked()
                || matches!(attempt.outcome, ProduceOutcome::Unknown { code: None, .. })
        });
        if attempts.is_empty() {
            attempts = all;
        }
        // The first attempts show how the record was stored, and the last one how that ended.
        if attempts.len() > MAX_OF_KIND {
            attempts.drain(MAX_OF_KIND - 1..attempts.len() - 1);
        }
        Self {
            history,
            partition,
            location,
            attempts,
        }
    }

    fn explain(&self, invariant: Invariant) -> Explanation {
        let mut writes: Vec<_> = self
            .attempts
            .iter()
            .map(|attempt| self.write_step(attempt))
            .collect();
        let mut reads = self.read_steps();
        let mut replicas = self.replica_steps();
        let (cause, fix) = match invariant {
            Invariant::AckedIsDurable if let Some(cause) = self.cause_of_loss() => {
                replicas[0].mark = Some(Mark::Wrong);
                Some((cause, DURABILITY_FIX))
            }
            Invariant::NoDuplicate if let Some(cause) = self.cause_of_duplicate() => {
                writes[self.attempts.len() - 1].mark = Some(Mark::Duplicate);
                Some((cause, DEDUPLICATION_FIX))
            }
            Invariant::OneOffsetOneValue if let Some(cause) = self.cause_of_overwrite(&reads) => {
                reads[1].mark = Some(Mark::Wrong);
                Some((cause, DURABILITY_FIX))
            }
            _ => None,
        }
        .unzip();
        let place = self.location.value.map_or_else(
            || format!("offset {}", self.location.offset.unwrap_or_default()),
            |value| value.to_string(),
        );
        Explanation {
            record: Some(format!(
                "{place} of {}",
                self.history.name_of(self.partition)
            )),
            steps: [writes, reads, replicas].concat(),
            fix: fix.map(String::from),
            cause,
            client_fixes: Vec::new(),
        }
    }

    fn write_step(&self, attempt: &ProduceAttempt) -> Step {
        let position = self
            .location
            .value
            .and_then(|value| attempt.values.position(value));
        let result = match (&attempt.outcome, position) {
            (ProduceOutcome::Ok { base }, Some(position)) => {
                format!("an ack at offset {}", base + position)
            }
            (ProduceOutcome::Ok { .. }, None) => "an ack at the same offset".into(),
            (ProduceOutcome::OkWithoutOffset { .. }, _) => "an ack without an offset".into(),
            _ => attempt
                .code()
                .map_or_else(|| "no response".into(), |code| ErrorCode(code).to_string()),
        };
        let record = if position.is_some() {
            "the record"
        } else {
            "another record"
        };
        let text = format!(
            "{} sends {record} to {}, and gets {result}",
            attempt.client, attempt.broker
        );
        Step {
            has_failed: !attempt.is_acked(),
            ..client_step(attempt.sent, text, Some(attempt.broker))
        }
    }

    /// What these records have at the offset, or else where they have the value.
    fn finding_in(&self, records: &Records) -> Option<String> {
        let at_offset = self.location.offset.and_then(|offset| {
            Some(format!(
                "{} at offset {offset}",
                content_at(records, offset)?
            ))
        });
        at_offset.or_else(|| {
            Some(format!(
                "{} at offset {}",
                self.location.value?,
                offset_of(records, self.location.value)?
            ))
        })
    }

    /// The first read with each result.
    fn read_steps(&self) -> Vec<Step> {
        let mut results = BTreeSet::new();
        let reads = self
            .history
            .reads
            .iter()
            .filter(|read| read.partition == self.partition);
        let mut steps: Vec<_> = reads
            .filter_map(|read| {
                let found = self
                    .finding_in(read.records()?)
                    .filter(|found| results.insert(found.clone()))?;
                Some(client_step(
                    read.answered,
                    format!("{} reads {found} from {}", read.client, read.broker),
                    Some(read.broker),
                ))
            })
            .take(MAX_OF_KIND)
            .collect();
        steps.sort_by_key(|step| step.at);
        steps
    }

    /// The last read of each replica.
    fn replicas(&self) -> Vec<&'a ReplicaRead> {
        let mut nodes = BTreeSet::new();
        let newest_first = self.history.replicas.iter().rev();
        let mut replicas: Vec<_> = newest_first
            .filter(|replica| replica.partition == self.partition && nodes.insert(replica.node))
            .collect();
        replicas.sort_by_key(|replica| replica.node);
        replicas
    }

    fn has_record(&self, replica: &ReplicaRead) -> bool {
        offset_of(&replica.records, self.location.value).is_some()
    }

    /// One step for all replicas with the same result. Those without the record come first.
    fn replica_steps(&self) -> Vec<Step> {
        let result = |replica: &ReplicaRead| {
            self.finding_in(&replica.records)
                .unwrap_or_else(|| "no such record".into())
        };
        let mut replicas = self.replicas();
        replicas.sort_by_cached_key(|replica| (self.has_record(replica), result(replica)));
        replicas
            .chunk_by(|replica, next| result(replica) == result(next))
            .map(|alike| {
                let nodes: Vec<_> = alike
                    .iter()
                    .map(|replica| replica.node.to_string())
                    .collect();
                let action = format!("finds {} on {}", result(alike[0]), nodes.join(", "));
                Step::new(Some(alike[0].ended), Participant::test(), &action)
                    .to(broker(alike[0].node))
            })
            .collect()
    }

    fn cause_of_loss(&self) -> Option<String> {
        let value = self.location.value?;
        let acked = self
            .attempts
            .iter()
            .find(|attempt| attempt.is_acked() && attempt.values.position(value).is_some())?;
        let sender = acked.broker;
        let successor = leader_changes(self.history, self.partition)
            .find(|change| change.at > acked.sent && change.leader != sender);
        let leader = successor.map_or(sender, |change| change.leader);
        let replica = self
            .replicas()
            .into_iter()
            .find(|replica| replica.node == leader)?;
        (!self.has_record(replica)).then(|| {
            if leader == sender {
                format!("{sender} acknowledged the record, but does not have it at the end.")
            } else {
                format!("{sender} acknowledged the record. {leader} was the next leader, and does not have it.")
            }
        })
    }

    fn cause_of_duplicate(&self) -> Option<String> {
        let [first, .., retry] = self.attempts[..] else {
            return None;
        };
        let acked_at = retry.acked_offset()?;
        let mut copies = self
            .replicas()
            .into_iter()
            .filter_map(|replica| offset_of(&replica.records, self.location.value));
        (copies.any(|offset| offset < acked_at) && first.identity.is_some() && first.identity == retry.identity).then(|| {
            format!(
                "An earlier attempt was stored. The producer repeated it with the same sequence number, and {} stored that retry as a new batch.",
                retry.broker
            )
        })
    }

    /// `reads` have different results.
    fn cause_of_overwrite(&self, reads: &[Step]) -> Option<String> {
        let [first, second, ..] = reads else {
            return None;
        };
        let old = first.to.as_ref()?;
        let new = second.to.as_ref().filter(|new| *new != old)?;
        let has_taken_over = leader_changes(self.history, self.partition)
            .any(|change| Some(change.at) > first.at && broker(change.leader) == *new);
        has_taken_over.then(|| format!("{} returned a record that its successor {} did not keep. The offset went to another record.", old.name, new.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::tests::history_builder::{
        HistoryBuilder, committed, fault, idempotent, lost,
    };

    #[test]
    fn the_explanation_of_a_record_and_of_a_request_matches_its_snapshot() {
        let retried = HistoryBuilder::new()
            .send(idempotent(1, 10, lost()))
            .send(idempotent(1, 20_000, ProduceOutcome::Ok { base: 1 }));
        let rewound = HistoryBuilder::new()
            .acked(1, 0)
            .acked(2, 1)
            .event(committed(Some(2), 30_000))
            .event(committed(Some(1), 40_000));
        let violations = [
            HistoryBuilder::new()
                .acked(1, 0)
                .acked(2, 1)
                .event(fault(0, FaultKind::DiskSlow, 1, Micros(21)))
                .event(fault(1, FaultKind::DiskSlow, 2, Micros(22)))
                .event(fault(2, FaultKind::DiskSlow, 3, Micros(23)))
                .event(fault(3, FaultKind::Kill, 1, Micros(5_000)))
                .copies(&[1])
                .violation(Invariant::AckedIsDurable),
            retried.copies(&[1, 1]).violation(Invariant::NoDuplicate),
            rewound
                .copies(&[1, 2])
                .violation(Invariant::CommittedOffsets),
        ];
        let texts =
            violations.map(|violation| format!("# {}\n{}", violation.what, violation.explanation));
        insta::assert_snapshot!(texts.join("\n"));
    }
}
