//! Counts the acked records that replicas and running consumers returned.

use std::collections::BTreeMap;

use chronik_platform::host::HashMap;

use super::gaps::received_records;
use crate::history::{
    ClientKind, History, LoadClient, Records, TopicPartition, ValueRange, ValueSet,
    ValuesFromOffset,
};

/// The number of acked records that every replica returned. `None` if a replica was not read.
pub(super) fn count_replicated(history: &History) -> Option<u64> {
    let counts = acked(history).map(|(partition, acked)| {
        let logs = final_logs(history, partition)?;
        Some(in_all(acked, logs.into_iter().map(|log| values([log]))))
    });
    sum(counts)
}

/// Counts the acked records that are on at least one replica at the end of the scenario. Returns `None` if the log of
/// any replica was not read.
pub(super) fn count_surviving(history: &History) -> Option<u64> {
    let counts = acked(history).map(|(partition, acked)| {
        let anywhere = values(final_logs(history, partition)?);
        Some(acked.intersect(&anywhere).count())
    });
    sum(counts)
}

/// Counts the acked records that were consumed. A record counts only if each type of consumer (standalone, group or
/// read-committed) that read its partition received it. Returns `None` if no consumer ran.
pub(super) fn count_consumed(history: &History) -> Option<u64> {
    let counts = acked(history).filter_map(|(partition, acked)| {
        let mut kinds = BTreeMap::<_, Vec<&Records>>::new();
        for span in history
            .spans
            .iter()
            .filter(|span| span.partition == partition)
        {
            let kind = span.client.kind();
            if let ClientKind::Consumer | ClientKind::GroupReads | ClientKind::ReadCommitted = kind
            {
                let responses = received_records(history, span.client, partition);
                let records = responses.map(|(_, records)| records);
                let replica = match span.client {
                    LoadClient::ReadCommitted(node) => Some(node),
                    _ => None,
                };
                kinds.entry((kind, replica)).or_default().extend(records);
            }
        }
        (!kinds.is_empty()).then(|| in_all(acked, kinds.into_values().map(values)))
    });
    sum(counts.map(Some))
}

/// The acked values of each partition that has any.
fn acked(history: &History) -> impl Iterator<Item = (TopicPartition, ValueSet)> {
    let mut acked = HashMap::<TopicPartition, Vec<ValueRange>>::default();
    for ack in history.attempts.iter().filter(|one| one.is_acked()) {
        acked.entry(ack.partition).or_default().push(ack.values);
    }
    acked
        .into_iter()
        .map(|(partition, values)| (partition, ValueSet::from_ranges(values)))
}

/// The last read of each replica. `None` if a replica was not read.
fn final_logs(history: &History, partition: TopicPartition) -> Option<Vec<&Records>> {
    let logs = history.replicas_of(partition).iter().map(|node| {
        let last = history
            .replicas
            .iter()
            .rfind(|read| read.partition == partition && read.node == *node);
        last.map(|read| &read.records)
    });
    logs.collect()
}

fn values<'a>(all: impl IntoIterator<Item = &'a Records>) -> ValueSet {
    let runs = all.into_iter().flat_map(|records| &records.values);
    ValueSet::from_ranges(runs.copied().map(ValuesFromOffset::range))
}

/// The number of acked values that are in each of the sets.
fn in_all(acked: ValueSet, sets: impl Iterator<Item = ValueSet>) -> u64 {
    sets.fold(acked, |left, set| left.intersect(&set)).count()
}

/// `None` without counts, or if one is missing.
fn sum(counts: impl Iterator<Item = Option<u64>>) -> Option<u64> {
    counts.reduce(|sum, count| Some(sum? + count?))?
}
