//! The checks of an application. Each file states one rule, and compares the traffic with the topics without any I/O.

pub(crate) mod amount;
mod counts;
pub(crate) mod disturbances;
mod duplicates;
mod early_commit;
mod evidence;
mod fetches;
mod lost;
pub(crate) mod manual_changes;
pub(crate) mod matching;
mod missing_output;
mod offset_set;
mod order;
pub(crate) mod problem;
mod producer;
pub(crate) mod record_times;
mod resumption;
mod stuck;
mod torn_transaction;
mod unacked;
mod waiting;
mod weak_settings;

use chronik_model::millis;
pub(crate) use evidence::check as check_run;
pub(crate) use lost::FirstBatchBySequence;
use serde::Serialize;
pub(crate) use stuck::median_interval;

use self::fetches::Fetches;
use self::matching::Matching;
use self::problem::{ClientProblem, Doubt, RuleProblem};
use self::producer::{Producer, StoredRecords};
use super::Recording;

#[derive(Debug, Clone, Default, Serialize)]
pub struct ClientSummary {
    pub client_id: String,
    pub software: Option<String>,
    pub groups: Vec<String>,
    /// Records that were sent, without retries.
    pub produced: u64,
    pub acked: u64,
    /// Records that were fetched, without those that were fetched again.
    pub consumed: u64,
    pub consumed_again: u64,
    /// The longest time for which a partition had records to send, and got no ack during a fault.
    pub outage_ms: Option<f64>,
    /// The index of that fault.
    pub outage_fault: Option<usize>,
}

pub(crate) struct CheckedClient<'a> {
    pub summary: ClientSummary,
    pub problems: Vec<ClientProblem<'a>>,
}

/// Checks each Kafka client in the recorded traffic for problems such as duplicates, skipped offsets and stalls. Yields
/// one result per client, in the order of `recording.traffic.clients`.
pub(crate) fn check_clients(recording: &Recording) -> impl Iterator<Item = CheckedClient<'_>> {
    let fetches = Fetches::new(&recording.traffic, &recording.topics);
    let mut stored = StoredRecords::new(&recording.traffic, &recording.topics);
    let acks = lost::AcksByOffset::new(&recording.traffic);
    let ends = torn_transaction::RequestedEnds::new(&recording.traffic);
    Producer::all(recording).into_iter().map(move |producer| {
        let mut problems = Vec::new();
        if recording.traffic.is_manual(producer.client) {
            // The page sends each record once, and shows the result to its user. So only the cluster can be at fault.
            problems.push(lost::check_deleted(&producer, &acks));
            problems.extend(lost::check(&producer, &acks));
        } else {
            problems.extend([
                duplicates::check(&producer, &mut stored),
                fetches.consumed_again(producer.client),
                resumption::check(&recording.traffic, producer.client),
                stuck::check(recording, producer.client),
                lost::check_deleted(&producer, &acks),
            ]);
            problems.extend(fetches.skipped_offsets(producer.client));
            problems.extend(unacked::check(&producer, &stored, recording));
            problems.extend(lost::check(&producer, &acks));
            problems.extend(torn_transaction::check(&producer, &ends));
            problems.extend(weak_settings::check(&producer));
        }
        CheckedClient {
            summary: summary(&producer, &stored, &fetches),
            problems: problems.into_iter().flatten().collect(),
        }
    })
}

/// Compares an application's output records with its input records. Returns the problems found, such as missing,
/// repeated or reordered outputs.
pub(crate) fn check_rule<'a>(matching: &Matching<'a>) -> Vec<RuleProblem<'a>> {
    if manual_changes::find(matching).is_some() {
        let mut problems = missing_output::check_skipped_after_error(matching);
        problems.push(RuleProblem::Undecided(Doubt::ManualChange));
        return problems;
    }
    if matching.rule.amount.is_some() {
        return Vec::from_iter(amount::check(matching));
    }
    let mut problems = missing_output::check(matching);
    problems.extend(counts::find_duplicates(matching));
    problems.extend(counts::find_several_outputs(matching));
    problems.extend(counts::find_orphan_outputs(matching));
    problems.extend(order::check(matching));
    problems.extend(early_commit::check(matching));
    problems.extend(evidence::check_rule(matching).map(RuleProblem::Undecided));
    problems
}

fn summary(
    producer: &Producer<'_>,
    stored: &StoredRecords<'_>,
    fetches: &Fetches<'_>,
) -> ClientSummary {
    let client = &producer.traffic.clients[producer.client];
    let consumer = &fetches.by_client[producer.client];
    let acked = producer
        .batches
        .iter()
        .filter(|batch| batch.acked_offset().is_some())
        .map(|batch| u64::from(batch.records))
        .sum();
    let never_acked = producer.last_attempts(|digest| stored.acked.get(digest) != Some(&true));
    let (outage, outage_fault) = producer.longest_ack_wait().unzip();
    ClientSummary {
        client_id: client.id.clone(),
        software: client.software.clone(),
        groups: client.groups.iter().cloned().collect(),
        acked,
        produced: never_acked.iter().map(|part| part.records).sum::<u64>() + acked,
        consumed: consumer.new_records,
        consumed_again: consumer.repeated_records,
        outage_ms: outage.map(millis),
        outage_fault,
    }
}

fn non_empty<T>(items: impl IntoIterator<Item = T>) -> Option<Vec<T>> {
    Some(Vec::from_iter(items)).filter(|all| !all.is_empty())
}
