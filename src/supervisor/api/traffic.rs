//! What the relays have seen of the clients. Times are measured from the start of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{ErrorCode, is_manual_client};
use chronik_model::defaults::MAX_SHOWN_REFUSALS;
use chronik_model::{NodeId, Refusal, TopicId};
use chronik_protocol::records::Record;
use serde::{Deserialize, Serialize};

use super::fault::{Fault, FaultApi, FaultId, KafkaError, RequestFeature};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Traffic {
    /// The start of the cluster, in the unit of record timestamps.
    pub started_ms: i64,
    pub now: Duration,
    pub open_connections: u64,
    /// Events name a client by its index here.
    pub clients: Vec<Client>,
    /// Each attempt to send a batch, in the order of their results.
    pub batches: Vec<SentBatch>,
    /// Fetches that returned records, and the first fetch at each new position.
    pub fetches: Vec<FetchedRange>,
    pub commits: Vec<CommittedOffset>,
    #[serde(default)]
    pub deleted_records: Vec<RecordDeletion>,
    /// All changes since the last `reset`, including those from earlier runs of the cluster.
    #[serde(default)]
    pub manual_changes: BTreeSet<ManualChange>,
    pub resumptions: Vec<Resumption>,
    /// In the order of their results.
    #[serde(default)]
    pub transaction_ends: Vec<TransactionEnd>,
    /// The requests that were delivered after their retries, and that a node has answered.
    #[serde(default)]
    pub late_deliveries: u32,
    pub incidents: Vec<Incident>,
    /// When an open transaction last kept a consumer from getting its offsets (KIP-447).
    pub offsets_unstable_at: Option<Duration>,
    pub faults: Vec<FaultPeriod>,
    /// The faults that have injected an error into a request, after which the client has had no success with such a request.
    /// An ACL may deny that request anyway.
    #[serde(default)]
    pub unconfirmed_faults: BTreeSet<FaultId>,
    /// When clients closed their connections, by the number of the connection.
    pub closed: BTreeMap<u64, Duration>,
    /// Each by its real name, and by the name that its events have got at the deletion.
    pub deleted_topics: BTreeSet<String>,
    pub deleted_logs: Vec<(Partition, DeletedLog)>,
    /// The topics among `deleted_topics` whose deletion has timed out or got no response, each with its id if that is
    /// known. A check removes those that are really gone.
    #[serde(default)]
    pub unconfirmed_deletions: BTreeMap<String, Option<TopicId>>,
    /// Whether a client has asked to change configs. Any topic may then have been compacted for a while.
    #[serde(default)]
    pub has_altered_configs: bool,
    /// Connections with TLS, or with requests that could not be decoded.
    pub unread_connections: u64,
    /// The requests of an unsupported version for which a node has closed the connection, such as `CreateTopics v1`.
    pub refused_requests: BTreeSet<String>,
    /// The requests that our own nodes have refused, because of an ACL or a missing feature.
    #[serde(default)]
    pub refusals: Vec<Refusal>,
    /// How often `reset` has discarded the earlier traffic.
    #[serde(default)]
    pub resets: u32,
    /// Whether one of those resets has discarded produced or fetched records.
    #[serde(default)]
    pub has_discarded_records: bool,
    /// When the recording reached its size limit and stopped.
    pub full_at: Option<Duration>,
}

/// All connections with the same client id.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Client {
    pub id: String,
    pub software: Option<String>,
    pub groups: BTreeSet<String>,
    /// The first assignor in its last JoinGroup request. It reveals some libraries that do not name themselves.
    #[serde(default)]
    pub assignor: Option<String>,
    /// The time of its last fetch or accepted heartbeat.
    pub last_active: Option<Duration>,
    /// The last successful response to each kind of request.
    pub last_success: BTreeMap<FaultApi, Success>,
    /// Whether its last fetch had the isolation level `read_committed`.
    pub reads_committed: bool,
}

/// The time of a successful response, and the node that sent it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Success {
    pub at: Duration,
    pub node: NodeId,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Partition {
    pub topic: Arc<str>,
    pub index: i32,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SentBatch {
    pub client: usize,
    pub connection: u64,
    pub partition: Partition,
    pub crc: u32,
    pub timestamp_ms: i64,
    pub records: u32,
    pub acks: i16,
    pub idempotent: bool,
    pub transactional: bool,
    /// `None` without idempotence.
    pub producer: Option<ProducerEpoch>,
    /// The sequence number of the first record; -1 without idempotence.
    pub sequence: i32,
    /// The [`digest`] of the first record. `None` if no log has to keep the batch: it has no record that can be decoded,
    /// or its topic was deleted without a copy.
    pub first_digest: Option<u64>,
    pub sent: Duration,
    pub ended: Duration,
    pub result: BatchResult,
}

/// A log as it was when a client asked to delete its topic.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct DeletedLog {
    /// From the log start offset to the high watermark.
    pub offsets: Range<i64>,
    pub batches: Vec<Bytes>,
    /// Whether batches may have been stored after the copy.
    pub has_later_writes: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchResult {
    Acked {
        offset: i64,
    },
    Unacked {
        /// `None` without a response.
        error: Option<i16>,
        /// The [`digest`] of each record. A checksum would not be enough, because many clients
        /// build new batches for a retry.
        digests: Vec<u64>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProducerEpoch {
    pub id: i64,
    pub epoch: i16,
}

/// An EndTxn request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TransactionEnd {
    pub producer: ProducerEpoch,
    /// False for an abort.
    pub is_commit: bool,
    /// Whether a successful response came.
    pub is_acked: bool,
    /// Whether a fault has delivered it after its retry.
    pub is_late: bool,
    pub connection: u64,
    /// When the previous request of this connection arrived.
    pub idle_since: Duration,
    pub sent: Duration,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FetchedRange {
    pub client: usize,
    pub connection: u64,
    pub partition: Partition,
    pub offsets: Range<i64>,
    /// Without the markers of transactions.
    pub records: u64,
    pub at: Duration,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CommittedOffset {
    pub client: usize,
    pub group: Arc<str>,
    pub partition: Partition,
    pub offset: i64,
    pub transactional: bool,
    /// When the request arrived.
    pub at: Duration,
}

/// A request of the browser page or of a command, with the name of its topic or group. It counts even if it has failed,
/// because a change may be made although its response is lost.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ManualChange {
    Produce(String),
    EmptyTopic(String),
    DeleteTopic(String),
    ResetGroup(String),
    DeleteGroup(String),
}

/// The result of a DeleteRecords request for one partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RecordDeletion {
    pub partition: Partition,
    pub log_start_offset: i64,
    pub at: Duration,
}

/// The first fetch of a partition after a consumer has asked for the offset that its group has committed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Resumption {
    pub client: usize,
    pub group: Arc<str>,
    pub partition: Partition,
    pub committed: i64,
    /// The offset of the fetch.
    pub position: i64,
    /// Whether the consumer got an error in place of `committed`, and did not ask again.
    pub follows_error: bool,
    /// Whether the consumer got `position` from ListOffsets, as it does for `auto.offset.reset`.
    pub is_listed: bool,
    pub at: Duration,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Incident {
    pub client: usize,
    pub at: Duration,
    pub kind: IncidentKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum IncidentKind {
    /// A request of this kind got this error code.
    Error(FaultApi, i16),
    /// A produce request got no response.
    NoResponse,
    /// The client joined a new generation of its group.
    Rebalance,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FaultPeriod {
    pub id: FaultId,
    pub fault: Fault,
    pub began: Duration,
    pub ended: Option<Duration>,
    /// How long the cluster needed for a new leader, if that was measured.
    pub election: Option<Duration>,
}

/// A summary that is cheap to poll.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Activity {
    /// See [`Traffic::resets`].
    pub resets: u32,
    /// See [`Traffic::manual_changes`].
    pub manual_changes: BTreeSet<ManualChange>,
    /// The interval in the latest ConsumerGroupHeartbeat response (KIP-848).
    pub heartbeat_interval: Option<Duration>,
    /// Records that were produced or fetched so far.
    pub records: u64,
    /// The partition of the latest of them.
    pub partition: Option<Partition>,
    /// The client faults that have hit as many requests as their counts allow.
    pub used_faults: Vec<FaultId>,
    /// The client fault that has most recently hit a request.
    pub last_hit: Option<FaultId>,
    /// See [`Traffic::late_deliveries`].
    pub late_deliveries: u32,
    /// The fetched ones of `records`.
    pub fetched: u64,
    /// Connections so far. They are numbered from 1.
    pub connections: u64,
    pub open_connections: u64,
    /// By topic: the highest number of a connection that has fetched it.
    pub newest_readers: BTreeMap<Arc<str>, u64>,
    /// The topics that Metadata requests have named, whether they exist or not.
    pub requested_topics: BTreeSet<String>,
    /// The commits so far that have changed an offset.
    pub commits: u64,
    /// The APIs that have had a successful response.
    pub steps: BTreeSet<FaultApi>,
    /// The features that those requests had.
    pub features: BTreeSet<(FaultApi, RequestFeature)>,
    /// The transactional id in the latest EndTxn request.
    pub transactional_id: Option<String>,
    /// The longest `transaction.timeout.ms` of a transactional producer so far.
    pub transaction_timeout: Option<Duration>,
    /// The shortest rebalance timeout of a group member so far. Most clients send their `max.poll.interval.ms` as that.
    pub rebalance_timeout: Option<Duration>,
    /// The responses with an error so far, injected or not.
    pub errors: BTreeMap<FaultApi, u64>,
    /// How often clients have registered with each transactional id and group instance id, by the step that does so.
    pub fencing_ids: BTreeMap<FaultApi, BTreeMap<String, u64>>,
}

/// Hashes a record's key and value. Leaves out the timestamp and the headers, because a client may change them when it
/// resends the record.
pub fn digest(record: &Record) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&record.key, &record.value).hash(&mut hasher);
    hasher.finish()
}

impl Traffic {
    /// The [`Self::refused_requests`], unless a node has explained its refusals itself.
    pub fn unexplained_refusals(&self) -> impl Iterator<Item = &String> {
        self.refused_requests
            .iter()
            .filter(|_| self.refusals.is_empty())
    }

    /// Whether an ACL has denied the batch, or may have. With `acks=0`, no response says which batches a denial has hit.
    pub fn may_have_been_denied(&self, batch: &SentBatch) -> bool {
        if batch.acks != 0 {
            return batch.was_denied();
        }
        let names_topic = |refusal: &Refusal| matches!(refusal, Refusal::Denied(denial) if denial.needed.pattern.name == *batch.partition.topic);
        // A full list may lack the denial of this topic.
        self.refusals.len() >= MAX_SHOWN_REFUSALS || self.refusals.iter().any(names_topic)
    }

    /// The highest log start offset that a DeleteRecords request has set for `partition`, or 0 if there was none.
    pub fn deleted_below(&self, partition: &Partition) -> i64 {
        self.deleted_records
            .iter()
            .filter(|deletion| deletion.partition == *partition)
            .map(|deletion| deletion.log_start_offset)
            .fold(0, i64::max)
    }

    /// Whether the client with this index makes manual changes. See [`is_manual_client`].
    pub fn is_manual(&self, client: usize) -> bool {
        self.clients
            .get(client)
            .is_some_and(|client| is_manual_client(&client.id))
    }

    /// Discards the requests from before this time. The clients and the faults stay.
    pub fn discard_before(&mut self, time: Duration) {
        self.batches.retain(|batch| batch.sent >= time);
        self.fetches.retain(|fetch| fetch.at >= time);
        self.commits.retain(|commit| commit.at >= time);
        self.resumptions.retain(|resumption| resumption.at >= time);
        self.transaction_ends.retain(|end| end.sent >= time);
        self.incidents.retain(|incident| incident.at >= time);
    }

    /// The consumer groups that clients have joined or committed offsets to.
    pub fn groups(&self) -> BTreeSet<&str> {
        let joined = self.clients.iter().flat_map(|client| &client.groups);
        let committed = self.commits.iter().map(|commit| &*commit.group);
        joined.map(String::as_str).chain(committed).collect()
    }

    /// Converts a Kafka record timestamp to the time since the traffic recording started. An earlier timestamp becomes
    /// zero.
    pub fn time_since_start(&self, timestamp_ms: i64) -> Duration {
        Duration::from_millis(timestamp_ms.saturating_sub(self.started_ms).max(0) as u64)
    }
}

impl Resumption {
    /// Whether the consumer has begun at the start or the end of the log, in place of its committed offset.
    pub fn has_jumped(&self) -> bool {
        self.is_listed && self.position != self.committed
    }
}

impl Activity {
    /// The records that brokers have accepted so far.
    pub fn produced_records(&self) -> u64 {
        self.records - self.fetched
    }

    /// Whether clients have sent a request for which Kafka could have returned this error.
    pub fn could_get(&self, error: KafkaError) -> bool {
        let has_feature = error
            .only
            .is_none_or(|feature| self.features.contains(&(error.api, feature)));
        let can_happen = error
            .situation
            .required_request()
            .is_none_or(|api| self.steps.contains(&api));
        self.steps.contains(&error.api) && has_feature && can_happen
    }
}

impl SentBatch {
    /// The base offset; `None` if the batch was not acked.
    pub fn acked_offset(&self) -> Option<i64> {
        match self.result {
            BatchResult::Acked { offset } => Some(offset),
            BatchResult::Unacked { .. } => None,
        }
    }

    /// Whether an ACL has kept the batch from its partition.
    pub fn was_denied(&self) -> bool {
        const DENIALS: [ErrorCode; 2] = [
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ];
        match self.result {
            BatchResult::Unacked { error, .. } => {
                error.is_some_and(|code| DENIALS.contains(&ErrorCode(code)))
            }
            BatchResult::Acked { .. } => false,
        }
    }

    /// Returns the hashes of the batch's records if the broker did not ack the batch, and an empty slice if it did.
    pub fn unacked_hashes(&self) -> &[u64] {
        match &self.result {
            BatchResult::Acked { .. } => &[],
            BatchResult::Unacked { digests, .. } => digests,
        }
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.index)
    }
}
