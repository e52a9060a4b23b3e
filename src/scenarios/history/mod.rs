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
mod delays;
mod event;
mod fault;
mod file;
mod header;
mod progress;
mod requests;
#[cfg(test)]
mod tests;
mod transaction;
mod value;
mod value_id;

use std::ops::Range;

pub use check::EventError;
use chronik_model::NodeId;
pub use chronik_model::{Micros, millis};
pub use delays::{
    DelaySource, LoadReduction, LostTime, MachineDelay, Timeliness, time_limit_extension,
};
pub use event::{
    ClientId, EndReason, Event, Expectation, ExpectationResult, Healed, LogEnd, MetadataSeen,
    Milestone, NO_EPOCH, NodeChange, NodeEvent, PartitionSeen, Phase, PhaseMark, ScenarioEnd,
    StartCondition, Topic, TopicDeleted, TopicPartition, TopicSeen,
};
pub use fault::{FaultBegan, FaultEnded, FaultKind, FaultNumber, FaultProven, RecordedFault};
pub use file::{HistoryError, Recording, RecordingError, read_history};
pub use header::{
    EnginePromises, Header, InapplicableInvariant, LEAST_ACKS, MinimumEvidence, UntestedSetting,
    VERSION,
};
pub use progress::{ClientKind, ClientSpan, GapException, GapLimits, LoadClient, MemberLost};
pub use requests::{
    AssignmentId, BatchIdentity, Commit, CommitOutcome, CommittedOffset, LeaderEpochStart,
    ProduceAttempt, ProduceOutcome, Read, ReadAnswer, Records, ReplicaRead, SearchRead,
    UnexpectedKind, UnexpectedRecord, ValuesFromOffset,
};
pub use transaction::{StableRead, Transaction, TransactionOutcome};
pub use value::{MIN_VALUE_LEN, ParsedValue, ValueHeader, encode_value, parse_value, topic_hash};
pub use value_id::{ValueId, ValueRange, ValueSet};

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
    /// Responses to ListOffsets.
    pub listed_ends: Vec<LogEnd>,
    pub faults: Vec<RecordedFault>,
    /// Starts, ready reports and exits of the node processes.
    pub nodes: Vec<NodeEvent>,
    pub phases: Vec<PhaseMark>,
    /// Results of the scenario's own expectations.
    pub expectations: Vec<Expectation>,
    /// Events at which the measurement of a metric ends.
    pub milestones: Vec<Milestone>,
    pub spans: Vec<ClientSpan>,
    pub exceptions: Vec<GapException>,
    pub lost_members: Vec<MemberLost>,
    pub delays: Vec<MachineDelay>,
    pub reductions: Vec<LoadReduction>,
    pub known_defects: Vec<StartCondition>,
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

    /// Appends an event to the history of a test run. Fails if the event is impossible: for example, it names an
    /// unknown partition, or its response is earlier than its request.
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
            Event::ListedEnd(end) => self.listed_ends.push(end),
            Event::FaultBegan(began) => self.faults.push(RecordedFault {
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
            Event::ClientSpan(span) => self.spans.push(span),
            Event::GapException(exception) => self.exceptions.push(exception),
            Event::MemberLost(lost) => self.lost_members.push(lost),
            Event::MachineDelay(delay) => self.delays.push(delay),
            Event::LoadReduction(reduction) => self.reductions.push(reduction),
            Event::KnownDefect { condition } => self.known_defects.push(condition),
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

    /// All partitions of all recorded topics, including deleted topics.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.topics.iter().enumerate().flat_map(|(number, topic)| {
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
        let lifetime = self.lifetime(partition.0);
        self.metadata.iter().filter_map(move |response| {
            let name = &topic.filter(|_| lifetime.contains(&response.at))?.name;
            let topic = response.topics.iter().find(|topic| topic.name == *name)?;
            let mut partitions = topic.partitions.iter();
            Some((
                response,
                partitions.find(|entry| entry.partition == partition.1)?,
            ))
        })
    }

    /// The time in which a topic's name stands for this topic, and not for another one of that name.
    fn lifetime(&self, topic: u32) -> Range<Micros> {
        let reused = self.topics.get(topic as usize).filter(|own| {
            self.topics[..topic as usize]
                .iter()
                .any(|other| other.name == own.name)
        });
        reused.map_or(Micros(0), |own| own.at)..self.deleted_at(topic).unwrap_or(Micros::MAX)
    }

    /// When the topic with this index in `self.topics` was deleted. `None` if it was not.
    pub fn deleted_at(&self, topic_index: u32) -> Option<Micros> {
        let deleted = self
            .deleted
            .iter()
            .find(|deleted| deleted.topic == topic_index);
        deleted.map(|deleted| deleted.at)
    }

    /// Whether `topic` was deleted during the scenario run. Topics are numbered from 0, in the order in which the
    /// history recorded them.
    pub fn is_deleted(&self, topic: u32) -> bool {
        self.deleted_at(topic).is_some()
    }

    /// Whether `time` is at or after the time when all faults were healed. False if they never were.
    pub(crate) fn is_after_healing(&self, time: Micros) -> bool {
        self.healed.is_some_and(|healed| time >= healed)
    }

    /// If true, the run has waited only briefly for each replica.
    pub(crate) fn has_known_replication_defect(&self) -> bool {
        self.known_defects.contains(&StartCondition::Replication)
    }

    /// The wait or the error after which the run was given up, if it was.
    pub(crate) fn ending_expectation(&self) -> Option<&Expectation> {
        self.end.filter(|end| end.how == EndReason::GaveUp)?;
        self.expectations.iter().rfind(|one| one.began.is_some())
    }

    /// Whether no fault had begun at `time`.
    pub(crate) fn is_before_faults(&self, time: Micros) -> bool {
        self.faults
            .first()
            .is_none_or(|fault| time < fault.began.at)
    }

    fn fault_mut(&mut self, fault: FaultNumber) -> &mut RecordedFault {
        let known = self
            .faults
            .iter_mut()
            .rfind(|known| known.began.fault == fault);
        known.expect("an event of an unknown fault was rejected")
    }
}
