//! A partition with one real replica, in this process.

use std::collections::BTreeMap;
use std::path::Path;

use chronik_model::{
    BootId, ClusterId, GroupId, MemberId, NodePorts, NodeSpec, Settings, SyncMode, TopicId,
};
use chronik_protocol::records::{BatchBuilder, TransactionResult, records};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::task::TaskTracker;

use super::proposer::{AppendPermission, ProposerEvent};
use super::*;
use crate::leadership::{AwaitedLeaders, GossipSender};
use crate::link::{Links, PeerError, PeerHandler, PeerMethod, RequestBody};
use crate::raft::{
    GroupDeps, GroupEvents, GroupMembership, LogLoss, MembershipChange, ReplicaNodes,
};
use crate::storage::{LogKind, ProducerClock, Storage, StorageOptions};

const ME: NodeId = NodeId(1);
const WAIT: Duration = Duration::from_secs(20);
const PRODUCER: i64 = 7;
/// Small, so that a test fills several segments.
const OPTIONS: StorageOptions = StorageOptions {
    sync: SyncMode::Os,
    wal_bytes: 64 << 10,
    segment_bytes: 4096,
    voter_check: None,
};

struct NoPeers;

impl PeerHandler for NoPeers {
    fn request(
        &self,
        _from: NodeId,
        _method: PeerMethod,
        _group: GroupId,
        _body: RequestBody,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        async { Err(PeerError::Starting) }.boxed()
    }

    fn one_way(&self, _from: NodeId, _method: PeerMethod, _group: GroupId, _payload: Bytes) {}
}

fn spec(directory: &Path) -> NodeSpec {
    NodeSpec {
        cluster_name: "test".to_owned(),
        cluster_id: ClusterId::random(),
        secret: "00".repeat(32),
        awaited_setup: None,
        security: chronik_model::security::Security::default(),
        node: ME,
        parent_pid: None,
        advertised_port: None,
        client_ports: Vec::new(),
        all_ports: Vec::new(),
        ports: NodePorts {
            kafka: 0,
            raft: 0,
            metrics: Some(0),
            search: None,
            ..NodePorts::default()
        },
        peers: Vec::new(),
        data_dir: directory.to_owned(),
        settings: Settings::default(),
    }
}

/// A node that hosts one partition, and leads it.
pub(crate) struct SingleReplica {
    pub partition: Arc<Partition>,
    storage: Storage,
    links: Links,
    _ticks: watch::Sender<u64>,
}

impl SingleReplica {
    pub(crate) async fn start(directory: &Path) -> Self {
        let spec = spec(directory);
        let (storage, _) = Storage::open(directory, OPTIONS).unwrap();
        let links = Links::start(&spec, BootId(1), Arc::new(NoPeers)).unwrap();
        let ticks = watch::Sender::new(0);
        let leaders = LeaderTable::default();
        let context = NodeContext {
            gossip: GossipSender {
                me: ME,
                boot: BootId(1),
                leaders: leaders.clone(),
                awaited: AwaitedLeaders::default(),
                links: links.clone(),
            },
            leaders,
            peers: links.peers(),
            ticks: ticks.subscribe(),
            partition_ticks: watch::Sender::new(0),
            images: watch::Sender::default().subscribe(),
            is_metadata_current: watch::Sender::new(true),
            settings: Arc::new(spec.settings),
            compaction: CompactionThread::start(),
        };
        let partition = start_partition(&storage, context).await;
        let mut appending = partition.watch_appending();
        let led = appending.wait_for(Option::is_some);
        tokio::time::timeout(WAIT, led).await.unwrap().unwrap();
        Self {
            partition,
            storage,
            links,
            _ticks: ticks,
        }
    }

    async fn stop(self) {
        self.partition.raft().shutdown().await;
        self.links.close().await;
        self.storage.close().unwrap();
    }

    /// Appends a transactional batch with one record, whose value is its sequence number.
    async fn write(&self, epoch: i16, sequence: i32) -> Result<i64, ResponseError> {
        let guard = self.partition.transaction_guard(PRODUCER);
        self.write_with(guard, epoch, sequence).await
    }

    async fn write_with(
        &self,
        guard: TransactionGuard,
        epoch: i16,
        sequence: i32,
    ) -> Result<i64, ResponseError> {
        let mut batch = BatchBuilder::new()
            .producer(PRODUCER, epoch, sequence)
            .transactional();
        batch.push(1, None, Some(sequence.to_string().as_bytes()), &[]);
        let appended = self
            .partition
            .append_in_transaction(batch.build(), guard, WAIT)
            .await?;
        Ok(appended.base_offset)
    }

    async fn end(&self, epoch: i16, result: TransactionResult) -> Result<(), ResponseError> {
        self.end_once(epoch, result, None).await
    }

    /// Writes a marker for the transaction whose result is stored at the offset `outcome`.
    async fn end_once(
        &self,
        epoch: i16,
        result: TransactionResult,
        outcome: Option<i64>,
    ) -> Result<(), ResponseError> {
        let marker = Marker {
            producer_id: PRODUCER,
            producer_epoch: epoch,
            coordinator_epoch: 1,
            result,
            outcome,
        };
        self.partition.write_marker(marker, WAIT).await
    }

    /// The values that a `read_committed` consumer gets, which skips what the broker lists.
    async fn committed(&self) -> Vec<String> {
        let read = self
            .partition
            .read_isolated(0, usize::MAX, Isolation::ReadCommitted);
        let batches = records::split(read.await.unwrap()).unwrap();
        let end = self.partition.offsets().last_stable;
        let aborted = self.partition.aborted_transactions().between(0, end);
        let mut values = Vec::new();
        for batch in batches {
            let header = BatchHeader::parse(&batch).unwrap();
            if header.is_control() || aborted.iter().any(|aborted| aborted.contains(&header)) {
                continue;
            }
            let found = records(&batch).unwrap().into_iter();
            values.extend(
                found.map(|record| String::from_utf8_lossy(&record.value.unwrap()).into_owned()),
            );
        }
        values
    }
}

async fn start_partition(storage: &Storage, context: NodeContext) -> Arc<Partition> {
    let id = GroupId::partition(TopicId(uuid::Uuid::from_u128(7)), 0);
    let topic = Arc::new(TopicImage {
        name: "a".to_owned(),
        id: id.topic,
        created_at: 0,
        partitions: Vec::new(),
        next_producer_id: 0,
        configs: BTreeMap::new(),
    });
    let log = storage.open_log(id, LogKind::Records).unwrap();
    let is_new = log.state().last.is_none();
    let (machine, applied) = PartitionApplier::new(log.clone());
    let members = GroupMembership {
        me: MemberId::new(ME, 0),
        nodes: ReplicaNodes::fixed(vec![ME]),
        log_loss: LogLoss::Impossible,
    };
    let deps = GroupDeps {
        links: &context.gossip.links,
        signals: &GroupEvents::default(),
        tasks: &TaskTracker::new(),
    };
    let group = RaftGroup::start(id, members, log, Box::new(machine), deps);
    let group = group.await.unwrap();
    let partition = Partition::start(topic, Arc::clone(&group), applied, context);
    if is_new {
        group.initialize().await;
    } else {
        group.start_election().await;
    }
    partition
}

pub(crate) fn directory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").unwrap_or_else(|_| tempfile::tempdir().unwrap())
}

#[tokio::test]
async fn read_committed_returns_transactional_records_only_after_the_commit() {
    let directory = directory();
    let node = SingleReplica::start(directory.path()).await;
    assert_eq!(node.write(0, 0).await, Ok(0));
    assert_eq!(node.write(0, 1).await, Ok(1));
    let offsets = node.partition.offsets();
    assert_eq!((offsets.last_stable, offsets.high_watermark), (0, 2));
    assert_eq!(node.committed().await, [] as [String; 0]);
    let mut moved = node.partition.watch_offsets();
    moved.mark_unchanged();
    node.end(0, TransactionResult::Commit).await.unwrap();
    assert!(moved.has_changed().unwrap());
    assert_eq!(node.committed().await, ["0", "1"]);
    assert_eq!(node.write(0, 2).await, Ok(3));
    node.end(0, TransactionResult::Abort).await.unwrap();
    assert_eq!(node.partition.offsets().last_stable, 5);
    assert_eq!(node.committed().await, ["0", "1"]);
    node.stop().await;
}

#[tokio::test]
async fn a_partition_leader_shuts_down_without_waiting_for_uncommitted_raft_entries() {
    let directory = directory();
    let node = SingleReplica::start(directory.path()).await;
    let group = Arc::clone(node.partition.raft());
    let term = group.status().term;
    let absent = MemberId::new(NodeId(2), 0);
    let members = group.committed_members(term).await.unwrap();
    let add = MembershipChange::AddLearners([absent].into());
    group.change_members(&members, &add, term).await.unwrap();
    let members = group.committed_members(term).await.unwrap();
    let last_index = || group.log().state().last.unwrap().index;
    let before = last_index();

    // Both tasks run before openraft's, so the entry is still uncommitted when the absent node becomes a
    // voter. In the other order, openraft would reject the entry.
    group.propose_in_task(
        ProducerClock {
            now_ms: 1,
            expiration_ms: 1,
        }
        .encode(),
        term,
    );
    let promote = MembershipChange::SetVoters([group.member(), absent].into());
    let changing = Arc::clone(&group);
    group.spawn(async move { drop(changing.change_members(&members, &promote, term).await) });
    let appended = async {
        while last_index() < before + 2 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(WAIT, appended).await.unwrap();

    let stopped = tokio::time::timeout(WAIT, node.stop()).await;
    assert!(stopped.is_ok(), "the shutdown waits for the commit");
    assert_eq!(group.committed(), before);
}

#[tokio::test]
async fn a_partition_remembers_its_open_and_aborted_transactions_after_a_restart() {
    let directory = directory();
    let node = SingleReplica::start(directory.path()).await;
    node.write(0, 0).await.unwrap();
    node.end(0, TransactionResult::Abort).await.unwrap();
    node.write(0, 1).await.unwrap();
    // Full segments, so that the restart begins with a stored state.
    for _ in 0..20 {
        let mut batch = BatchBuilder::new();
        batch.push(1, None, Some(&[b'x'; 1000]), &[]);
        let appended = node.partition.append(batch.build(), Acks::All, WAIT);
        appended.await.unwrap();
    }
    let before = node.partition.producers_state();
    assert_eq!(before[0].transaction_start, Some(2));
    node.stop().await;

    let node = SingleReplica::start(directory.path()).await;
    assert!(
        node.partition
            .raft()
            .log()
            .newest_snapshot()
            .unwrap()
            .is_some()
    );
    assert_eq!(node.partition.offsets().last_stable, 2);
    assert_eq!(node.partition.producers_state(), before);
    assert_eq!(node.committed().await, [] as [String; 0]);
    node.end(0, TransactionResult::Commit).await.unwrap();
    let committed = node.committed().await;
    assert_eq!((committed.len(), committed[0].as_str()), (21, "1"));
    node.stop().await;
}

#[tokio::test]
async fn a_partition_rejects_writes_from_a_fenced_producer_with_invalid_producer_epoch() {
    let directory = directory();
    let node = SingleReplica::start(directory.path()).await;
    let early = node.partition.transaction_guard(PRODUCER);
    node.write(0, 0).await.unwrap();
    let open = node.partition.transaction_guard(PRODUCER);
    // Its successor has epoch 1, and the coordinator has aborted the transaction.
    node.end(1, TransactionResult::Abort).await.unwrap();
    let fenced = Err(ResponseError::InvalidProducerEpoch);
    assert_eq!(node.write_with(open, 0, 1).await, fenced);
    let late = Err(ResponseError::NotEnoughReplicas);
    assert_eq!(node.write_with(early, 1, 0).await, late);
    assert_eq!(node.write(1, 0).await, Ok(2));
    assert_eq!(
        node.end(0, TransactionResult::Commit).await,
        fenced.map(drop)
    );
    node.end(1, TransactionResult::Commit).await.unwrap();
    node.end(1, TransactionResult::Commit).await.unwrap();
    assert_eq!(node.committed().await, ["0"]);
    node.stop().await;
}

#[tokio::test]
async fn a_duplicate_commit_marker_does_not_commit_the_producers_next_transaction() {
    let directory = directory();
    let node = SingleReplica::start(directory.path()).await;
    node.write(0, 0).await.unwrap();
    let commit = || node.end_once(1, TransactionResult::Commit, Some(5));
    commit().await.unwrap();
    node.write(1, 0).await.unwrap();
    node.write(1, 1).await.unwrap();
    let end = node.partition.offsets().log_end;
    commit().await.unwrap();
    assert_eq!(node.partition.offsets().log_end, end);
    assert_eq!(node.committed().await, ["0"]);
    let aborted = node.end_once(2, TransactionResult::Abort, Some(9));
    aborted.await.unwrap();
    assert_eq!(node.committed().await, ["0"]);
    node.stop().await;
}

fn append() -> AppendRequest {
    let mut batch = BatchBuilder::new();
    batch.push(0, None, Some(b"value"), &[]);
    let batch = batch.build();
    AppendRequest {
        header: BatchHeader::parse(&batch).unwrap(),
        batch,
        source: BatchSource::Producer,
        acks: Acks::All,
        reply: oneshot::channel().0,
    }
}

#[tokio::test]
async fn an_append_times_out_and_is_tracked_as_rejected_if_the_append_queue_stays_full() {
    let (queue, _appends) = mpsc::channel(1);
    let last_rejection = LastRejection::default();
    let soon = Instant::now() + Duration::from_millis(10);
    let first = enqueue(&queue, &last_rejection, append(), soon).await;
    assert_eq!((first, last_rejection.is_recent()), (Ok(()), false));
    let second = enqueue(&queue, &last_rejection, append(), soon).await;
    let timed_out = Err(ResponseError::RequestTimedOut);
    assert_eq!((second, last_rejection.is_recent()), (timed_out, true));
}

/// A coordinator loads its log when its node accepts appends again. Batches from before the
/// interruption have to be in the log by then, or never.
#[tokio::test]
async fn an_in_flight_append_still_commits_after_its_producer_got_a_not_leader_error() {
    let directory = directory();
    let node = SingleReplica::start(directory.path()).await;
    let partition = &node.partition;
    let group = node.partition.raft();
    let (_queue, appends) = mpsc::channel(1);
    let mut proposer = Proposer::new(
        Arc::clone(&partition.topic),
        Arc::clone(group),
        Arc::clone(&partition.producers),
        (appends, LastRejection::default()),
    );
    let permission = Some(AppendPermission {
        loss: crate::metadata::RecordLoss::default(),
        term: group.status().term,
        isr: 1,
        min_isr: 1,
    });
    let (reply, response) = oneshot::channel();
    let arrived = ProposerEvent::Arrived(AppendRequest { reply, ..append() });
    proposer.handle_event(arrived, permission).await;
    assert!(!proposer.is_draining());
    proposer.fail_waiters();
    assert!(proposer.is_draining());
    let unknown = response.await.unwrap();
    assert_eq!(unknown, Err(ResponseError::NotLeaderOrFollower));
    let completed = proposer.next(permission).await.unwrap();
    proposer.handle_event(completed, permission).await;
    assert!(!proposer.is_draining());
    assert_eq!(partition.offsets().high_watermark, 1);
    node.stop().await;
}

#[tokio::test]
async fn the_max_timestamp_lookup_ignores_deleted_records() {
    let dir = tempfile::tempdir().unwrap();
    let node = SingleReplica::start(dir.path()).await;
    let newest = |below| {
        node.partition
            .max_timestamp(below)
            .unwrap()
            .map(|hit| (hit.offset, hit.timestamp))
    };
    assert_eq!(newest(0), None, "an empty partition");
    for timestamps in [&[100, 10][..], &[50]] {
        let mut batch = BatchBuilder::new();
        for timestamp in timestamps {
            batch.push(*timestamp, None, Some(b"value"), &[]);
        }
        let appended = node.partition.append(batch.build(), Acks::All, WAIT);
        appended.await.unwrap();
    }
    assert_eq!(newest(3), Some((0, 100)));
    let delete = |offset| node.partition.delete_records(offset, node.links.peers());
    assert_eq!(delete(1).await, Ok(1));
    assert_eq!(newest(3), Some((2, 50)));
    assert_eq!(delete(3).await, Ok(3));
    assert_eq!(newest(3), None, "all records are deleted");
    node.stop().await;
}
