//! The record of everything that a scenario did and observed.
//!
//! The checker, the metrics and the reports only use a [`History`], so a stored history gives the
//! same verdict as the live run. [`Recording`] keeps a history in memory and appends each event to
//! a file, which [`read_history`] reads. A history holds observations, not conclusions. All times
//! are microseconds of one monotonic clock.
//!
//! ```text
//! {"header":{"version":1,...}}          scenario, seed, cluster, minimum evidence
//! {"topic":{...}} {"produce":{...}} ... one event a line, in the order of recording
//! {"closed":{"lines":n,"crc32c":c}}     the file is complete
//! ```
//!
//! If the last line is missing, the scenario did not end normally, or the file was truncated. The
//! file can still be read, but the verdict on its history is never "passed".

mod check;
mod event;
mod fault;
mod file;
mod header;
mod requests;
#[cfg(test)]
mod tests;
mod transaction;
mod value;

use crate::model::NodeId;

pub use check::EventError;
pub use event::{
    ClientId, EndReason, Event, Expectation, ExpectationResult, Healed, LogEnd, MetadataSeen,
    Micros, Milestone, NodeChange, NodeEvent, PartitionSeen, Phase, PhaseMark, ScenarioEnd, Topic,
    TopicDeleted, TopicPartition, TopicSeen, ValueId, ValueRange, ValueSet, millis,
};
pub use fault::{Fault, FaultBegan, FaultEnded, FaultId, FaultKind, FaultProven};
pub use file::{HistoryError, Recording, RecordingError, read_history};
pub use header::{
    EnginePromises, Header, InapplicableInvariant, LEAST_ACKS, MinimumEvidence, VERSION,
};
pub use requests::{
    AssignmentId, BatchIdentity, Commit, CommitOutcome, CommittedOffset, LeaderEpochStart,
    ProduceAttempt, ProduceOutcome, Read, ReadAnswer, Records, ReplicaRead, SearchRead,
    UnexpectedKind, UnexpectedRecord, ValuesFromOffset,
};
pub use transaction::{StableRead, Transaction, TransactionOutcome};
pub use value::{MIN_VALUE_LEN, ParsedValue, ValueHeader, encode_value, parse_value, topic_hash};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    pub header: Header,
    /// A topic's index in this list is its number in all events.
    pub topics: Vec<Topic>,
    pub deleted: Vec<TopicDeleted>,
    /// Produce requests, sorted by the time of the response.
    pub attempts: Vec<ProduceAttempt>,
    /// Fetches, sorted by the time of the response.
    pub reads: Vec<Read>,
    /// The log of each replica, read at the end of the scenario.
    pub replicas: Vec<ReplicaRead>,
    pub searches: Vec<SearchRead>,
    /// Transactions, sorted by the time of the response.
    pub transactions: Vec<Transaction>,
    pub stable_reads: Vec<StableRead>,
    /// Offset commits, sorted by the time of the response.
    pub commits: Vec<Commit>,
    /// Responses to OffsetFetch.
    pub committed: Vec<CommittedOffset>,
    /// Responses to Metadata.
    pub metadata: Vec<MetadataSeen>,
    pub log_ends: Vec<LogEnd>,
    pub faults: Vec<Fault>,
    /// Starts, ready reports and exits of the node processes.
    pub nodes: Vec<NodeEvent>,
    pub phases: Vec<PhaseMark>,
    /// Results of the scenario's own expectations.
    pub expectations: Vec<Expectation>,
    /// Events at which the measurement of a metric ends.
    pub milestones: Vec<Milestone>,
    /// The time of the last [`Healed`] event. `None` if the faults were never healed.
    pub healed: Option<Micros>,
    /// `None` in an incomplete history.
    pub end: Option<ScenarioEnd>,
    /// Number of values sent and records read so far.
    records: u64,
}

impl History {
    pub fn new(header: Header) -> Self {
        Self {
            header,
            ..Self::default()
        }
    }

    /// Adds an event. Fails if it contradicts itself or the events before it.
    pub fn push(&mut self, event: Event) -> Result<(), EventError> {
        check::check(self, &event)?;
        self.add(event);
        Ok(())
    }

    /// Adds an event that is known to be valid.
    fn add(&mut self, event: Event) {
        self.records += check::records_in(&event);
        match event {
            Event::Topic(topic) => self.topics.push(topic),
            Event::TopicDeleted(deleted) => self.deleted.push(deleted),
            Event::Produce(attempt) => self.attempts.push(attempt),
            Event::Read(read) => self.reads.push(read),
            Event::Replica(replica) => self.replicas.push(replica),
            Event::Search(search) => self.searches.push(search),
            Event::Transaction(transaction) => self.transactions.push(transaction),
            Event::StableRead(read) => self.stable_reads.push(read),
            Event::Commit(commit) => self.commits.push(commit),
            Event::Committed(committed) => self.committed.push(committed),
            Event::Metadata(seen) => self.metadata.push(seen),
            Event::LogEnd(end) => self.log_ends.push(end),
            Event::FaultBegan(began) => self.faults.push(Fault {
                began,
                proven: None,
                ended: None,
            }),
            Event::FaultProven(proven) => {
                let fault = self.fault_mut(proven.fault);
                fault.proven = Some(proven);
            }
            Event::FaultEnded(ended) => self.fault_mut(ended.fault).ended = Some(ended.at),
            Event::Node(node) => self.nodes.push(node),
            Event::Phase(mark) => self.phases.push(mark),
            Event::Expectation(expectation) => self.expectations.push(expectation),
            Event::Milestone(milestone) => self.milestones.push(milestone),
            Event::Healed(healed) => self.healed = Some(healed.at),
            Event::End(end) => self.end = Some(end),
        }
    }

    /// The name of a partition, for example `orders-0`.
    pub fn name_of(&self, partition: TopicPartition) -> String {
        match self.topics.get(partition.0 as usize) {
            Some(topic) => format!("{}-{}", topic.name, partition.1),
            None => format!("topic {}-{}", partition.0, partition.1),
        }
    }

    /// The replicas of a partition. Empty if the history does not have the partition.
    pub fn replicas_of(&self, partition: TopicPartition) -> &[NodeId] {
        let topic = self.topics.get(partition.0 as usize);
        topic
            .and_then(|topic| topic.partitions.get(partition.1 as usize))
            .map_or(&[], Vec::as_slice)
    }

    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        let topics = self.topics.iter().enumerate();
        topics.flat_map(|(number, topic)| {
            (0..topic.partitions.len())
                .map(move |partition| TopicPartition(number as u32, partition as u32))
        })
    }

    /// The Metadata responses that list a partition, each with the partition's entry.
    pub fn metadata_of(
        &self,
        partition: TopicPartition,
    ) -> impl Iterator<Item = (&MetadataSeen, &PartitionSeen)> {
        let topic = self.topics.get(partition.0 as usize);
        self.metadata.iter().filter_map(move |response| {
            let name = &topic?.name;
            let topic = response.topics.iter().find(|topic| topic.name == *name)?;
            let mut partitions = topic.partitions.iter();
            Some((response, partitions.find(|it| it.partition == partition.1)?))
        })
    }

    pub fn is_deleted(&self, topic: u32) -> bool {
        self.deleted.iter().any(|deleted| deleted.topic == topic)
    }

    fn fault_mut(&mut self, fault: FaultId) -> &mut Fault {
        let mut faults = self.faults.iter_mut();
        let known = faults.rfind(|known| known.began.fault == fault);
        known.expect("an event of an unknown fault was rejected")
    }
}
