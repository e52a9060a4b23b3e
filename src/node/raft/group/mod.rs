//! One Raft group on this node: a wrapper around openraft's handle.

mod compacted;
mod followers;
mod membership;
mod pre_vote;
mod recovery;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, RwLock};

use bytes::Bytes;
use chronik_model::{BootId, GroupId, MemberId, NodeId, Voters};
pub(crate) use membership::{GroupMembership, Members, MembershipChange, ReplicaNodes};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::metrics::RaftDataMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Raft, ReadPolicy, ServerState};
pub(crate) use pre_vote::FIRST_COMMIT_TIMEOUT;
pub(crate) use recovery::RecoveryState;
use tokio::sync::{RwLock as AsyncRwLock, RwLockReadGuard, watch};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::election_stats::{ElectionStats, LastCountedLeader};
use super::network::{FailedAppends, PeerNetworkFactory};
use super::state_machine::{Applier, ApplyResult, GroupStateMachine, NextSnapshotPosition};
use super::store::RaftLogStore;
use super::types::{self, CommittedLeaderId, EntryData, RPC_TIMEOUT, TypeConfig};
use crate::link::Links;
use crate::storage::{GroupLog, LogPosition};

/// The state of a group according to Raft. A new leader does not serve clients yet: it first has to
/// commit an entry of its term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RaftStatus {
    pub term: u64,
    /// `None` while the leader of this term is unknown.
    pub leader: Option<NodeId>,
    /// Whether this node is the leader.
    pub leads: bool,
}

/// An entry that was committed and applied.
#[derive(Debug, Clone)]
pub(crate) struct AppliedEntry {
    pub index: u64,
    pub result: ApplyResult,
}

/// Why a proposal failed, or why its outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WriteError {
    /// The proposal was rejected before the append; nothing was stored.
    #[error("this node is not the leader")]
    NotLeader,
    /// Leadership was lost after the append. The entry may or may not be committed.
    #[error("leadership was lost while the entry was being replicated")]
    Lost,
}

pub(crate) struct RaftGroup {
    id: GroupId,
    me: MemberId,
    nodes: RwLock<Arc<ReplicaNodes>>,
    raft: Raft<TypeConfig, GroupStateMachine>,
    log: GroupLog,
    next_snapshot: NextSnapshotPosition,
    status: watch::Receiver<RaftStatus>,
    first_term: u64,
    tasks: TaskTracker,
    /// Whether an empty log may have lost its entries.
    may_be_lost: AtomicBool,
    closing: Arc<AtomicBool>,
    elections: Arc<ElectionStats>,
    /// When this replica started the first election of a new group.
    initialized_at: OnceLock<Instant>,
    open: AsyncRwLock<AcceptsCalls>,
    links: Links,
    failed_appends: FailedAppends,
    /// The last candidate that this node has voted for, the candidate's boot id, and the time of
    /// the vote.
    last_vote: Mutex<Option<(NodeId, BootId, Instant)>>,
    /// Counts the vote requests that openraft has not answered yet.
    pending_votes: TaskTracker,
    /// Held while a snapshot is installed.
    installing: tokio::sync::Mutex<()>,
}

/// Whether [`RaftGroup::begin_call`] still permits calls into openraft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AcceptsCalls {
    Yes,
    No,
}

/// Held during a call into openraft (see [`RaftGroup::begin_call`]). Shutdown waits for the call.
pub(crate) struct CallGuard<'a> {
    _held: RwLockReadGuard<'a, AcceptsCalls>,
}

/// Whether a replica may have lost log entries together with an earlier disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogLoss {
    /// The replica has had this data directory since it first took part in its group. If its log is empty, it never had entries.
    Impossible,
    /// The group may be older than this data directory, so an empty log may have lost its entries.
    Possible,
}

/// Events that the Raft groups report to their node.
#[derive(Clone)]
pub(crate) struct GroupEvents {
    /// Set to the error when openraft's task for a group has failed. The node must then stop,
    /// because it would still appear to lead the group.
    pub fatal: watch::Sender<Option<String>>,
    /// Changes when a group loses its leader. This wakes the election task.
    pub leader_lost: watch::Sender<u64>,
    pub elections: Arc<ElectionStats>,
}

impl Default for GroupEvents {
    fn default() -> Self {
        Self {
            fatal: watch::Sender::new(None),
            leader_lost: watch::Sender::new(0),
            elections: Arc::default(),
        }
    }
}

impl RaftGroup {
    /// Starts this node's replica of a Raft group. The replica stores its entries in `log` and passes committed ones to
    /// `applier`. Fails if the newest snapshot cannot be restored or openraft does not start.
    pub(crate) async fn start(
        id: GroupId,
        members: GroupMembership,
        log: GroupLog,
        applier: Box<dyn Applier>,
        deps: GroupDeps<'_>,
    ) -> io::Result<Arc<Self>> {
        // Read from the log, because openraft's metrics begin at term 0.
        let first_term = log.state().vote.map_or(0, |vote| vote.term);
        let next_snapshot = NextSnapshotPosition::default();
        let machine = GroupStateMachine::open(log.clone(), applier, Arc::clone(&next_snapshot))?;
        let store = RaftLogStore::new(log.clone());
        let failed_appends = FailedAppends::default();
        let network = PeerNetworkFactory {
            failed_appends: Arc::clone(&failed_appends),
            links: deps.links.clone(),
            group: id,
            log_end: store.watch_last_index(),
            log: log.clone(),
        };
        let raft = Raft::new(members.me.0, types::raft_config(), network, store, machine)
            .await
            .map_err(|fatal| io::Error::other(format!("{id}: {fatal}")))?;
        let closing = Arc::new(AtomicBool::new(false));
        let status = publish_status(&raft, (id, members.me), &deps, Arc::clone(&closing));
        Ok(Arc::new(Self {
            id,
            may_be_lost: AtomicBool::new(members.log_loss == LogLoss::Possible),
            me: members.me,
            nodes: RwLock::new(Arc::new(members.nodes)),
            raft,
            log,
            next_snapshot,
            status,
            first_term,
            tasks: deps.tasks.clone(),
            closing,
            elections: Arc::clone(&deps.signals.elections),
            initialized_at: OnceLock::new(),
            open: AsyncRwLock::new(AcceptsCalls::Yes),
            links: deps.links.clone(),
            failed_appends,
            last_vote: Mutex::default(),
            pending_votes: TaskTracker::new(),
            installing: tokio::sync::Mutex::default(),
        }))
    }

    pub(crate) fn id(&self) -> GroupId {
        self.id
    }

    /// Returns the nodes that vote in this Raft group, according to the newest membership entry in its log. Without
    /// such an entry, returns the nodes that have a replica according to the cluster metadata.
    pub(crate) fn voters(&self) -> Voters {
        let nodes: Vec<NodeId> = self.nodes().all().collect();
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let configurations = metrics.membership_config.membership().get_joint_config();
        let ids = |voters: &BTreeSet<u64>| voters.iter().map(|id| MemberId(*id).node()).collect();
        let configurations: Vec<Vec<NodeId>> = configurations.iter().map(ids).collect();
        if configurations.iter().all(Vec::is_empty) {
            return Voters::uniform(&nodes);
        }
        Voters::new(&nodes, configurations)
    }

    /// Returns the nodes to which the cluster metadata assigns a replica of this Raft group.
    pub(crate) fn nodes(&self) -> Arc<ReplicaNodes> {
        Arc::clone(&self.nodes.read().expect("no holder panics"))
    }

    /// Updates the stored list of the nodes that host this Raft group, after the cluster metadata has changed. Does not
    /// change the Raft membership.
    pub(crate) fn set_nodes(&self, nodes: ReplicaNodes) {
        *self.nodes.write().expect("no holder panics") = Arc::new(nodes);
    }

    /// The nodes that are reported to Kafka clients as this Raft group's replicas, with the preferred leader first.
    pub(crate) fn replicas(&self) -> Vec<NodeId> {
        self.nodes().replicas.clone()
    }

    pub(crate) fn log(&self) -> &GroupLog {
        &self.log
    }

    pub(crate) fn status(&self) -> RaftStatus {
        *self.status.borrow()
    }

    /// The Raft term that this replica had on disk when the process started.
    pub(crate) fn term_at_startup(&self) -> u64 {
        self.first_term
    }

    /// Subscribes to changes of the Raft group's term and leader, as this node sees them.
    pub(crate) fn watch_status(&self) -> watch::Receiver<RaftStatus> {
        self.status.clone()
    }

    /// Submits `data` as a new Raft log entry, and returns a future that completes when the entry is applied. Entries
    /// are appended in the order of the calls.
    ///
    /// The future fails with `NotLeader` if this node does not lead in `term`. The call or the future fails with `Lost`
    /// if it is unknown whether the entry will be committed, as during shutdown.
    pub(crate) async fn propose(
        &self,
        data: Bytes,
        term: u64,
    ) -> Result<impl Future<Output = Result<AppliedEntry, WriteError>> + use<>, WriteError> {
        self.links.record_use();
        let (responder, waiting) = ProgressResponder::complete_only();
        let sent = self
            .raft
            .write(EntryData { bytes: data })
            .with_leader(CommittedLeaderId::new(term))
            .responder(responder)
            .await;
        sent.map_err(|_| WriteError::Lost)?;
        Ok(async move {
            let result = waiting.await.map_err(|_| WriteError::Lost)?;
            let response = result.map_err(|error| match error {
                ClientWriteError::ForwardToLeader(_) => WriteError::NotLeader,
                // The entry was truncated or purged before it was applied here. It may be committed
                // on other nodes.
                _ => WriteError::Lost,
            })?;
            Ok(AppliedEntry {
                index: response.log_id.index(),
                result: response.data,
            })
        })
    }

    /// Proposes `data` as a Raft entry of `term`, without waiting for the result. The entry can be lost without notice,
    /// for example when the leader changes. Use this only for entries that would then be proposed again.
    pub(crate) fn propose_in_task(self: &Arc<Self>, data: Bytes, term: u64) {
        let group = Arc::clone(self);
        self.spawn(async move {
            let Some(guard) = group.begin_call().await else {
                return;
            };
            let proposed = group.propose(data, term).await;
            drop(guard);
            if let Ok(commit) = proposed {
                drop(commit.await);
            }
        });
    }

    /// Returns a guard that makes [`RaftGroup::shutdown`] wait. Hold it during a call that must end before the shutdown.
    /// Returns `None` once the group is shutting down.
    ///
    /// Never hold the guard while waiting for a commit. If the followers have already stopped, as after a topic
    /// deletion, the shutdown would wait forever. This node could then not start or stop any other replica.
    pub(crate) async fn begin_call(&self) -> Option<CallGuard<'_>> {
        let open = self.open.read().await;
        (*open == AcceptsCalls::Yes).then_some(CallGuard { _held: open })
    }

    /// Returns the log index that must be applied before a read is up to date (Raft's ReadIndex). Fails with
    /// `NotLeader` unless a majority confirms that this node leads, and with `Lost` on a timeout or shutdown.
    pub(crate) async fn read_index(&self) -> Result<u64, WriteError> {
        let guard = self.begin_call().await.ok_or(WriteError::Lost)?;
        self.read_index_locked(&guard).await
    }

    /// Confirms that this node leads, and returns the log index that must be applied before a linearizable read. Fails
    /// with `NotLeader` if leadership is not confirmed, and with `Lost` on a timeout or shutdown.
    ///
    /// Use this if you already hold a `CallGuard`, the lock that delays the Raft group's shutdown.
    /// [`RaftGroup::read_index`] would take that lock again, which can deadlock.
    pub(crate) async fn read_index_locked(
        &self,
        _guard: &CallGuard<'_>,
    ) -> Result<u64, WriteError> {
        let read = self.raft.get_read_log_id(ReadPolicy::ReadIndex);
        let read = tokio::time::timeout(RPC_TIMEOUT, read).await;
        match read.map_err(|_| WriteError::Lost)? {
            Ok((read, _)) => Ok(read.log_id().index()),
            Err(RaftError::APIError(_)) => Err(WriteError::NotLeader),
            Err(RaftError::Fatal(_)) => Err(WriteError::Lost),
        }
    }

    /// The last index known to be replicated to each follower; empty if this node does not lead.
    pub(crate) fn match_indexes(&self) -> BTreeMap<NodeId, u64> {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .replication
            .iter()
            .flatten()
            .map(|(node, id)| {
                (
                    MemberId(*node).node(),
                    id.as_ref().map_or(0, openraft::LogId::index),
                )
            })
            .collect()
    }

    /// Returns a handle that waits for changes in replication progress after this call.
    pub(crate) fn watch_progress(&self) -> ReplicationProgress {
        let mut metrics = self.raft.data_metrics();
        // Marks the current value as seen, so that only later changes wake the receiver.
        metrics.borrow_and_update();
        ReplicationProgress(metrics)
    }

    /// The last index that this node knows to be committed.
    pub(crate) fn committed(&self) -> u64 {
        let metrics = self.raft.data_metrics();
        let committed = metrics.borrow_watched().local_committed;
        committed.map_or(0, |id| id.index())
    }

    /// The index of the last Raft entry that this replica has applied; 0 if it has applied none.
    pub(crate) fn applied_index(&self) -> u64 {
        let metrics = self.raft.data_metrics();
        let applied = metrics.borrow_watched().last_applied;
        applied.map_or(0, |id| id.index())
    }

    /// Waits until at least `count` replicas, including this node's, have the log entry at `index`. Returns `None` if
    /// the Raft group shuts down first. This node must be the leader and already have the entry.
    pub(crate) async fn wait_replicated(&self, index: u64, count: usize) -> Option<()> {
        let mut metrics = self.raft.data_metrics();
        loop {
            metrics.borrow_and_update();
            let matched = self.match_indexes();
            let has = |node: &&NodeId| {
                **node == self.node_id() || matched.get(node).is_some_and(|at| *at >= index)
            };
            if self.replicas().iter().filter(has).count() >= count {
                return Some(());
            }
            metrics.changed().await.ok()?;
        }
    }

    /// Asks openraft to remove the log entries up to and including `last_entry`, which must be the last entry of a
    /// closed segment.
    ///
    /// openraft removes only entries that a snapshot covers, so this first triggers a snapshot at `last_entry`. If the
    /// snapshot takes longer than `RPC_TIMEOUT`, returns without removing anything.
    pub(crate) async fn purge(&self, last_entry: LogPosition) {
        *self.next_snapshot.lock().expect("no holder panics") = Some(last_entry);
        drop(self.raft.trigger().snapshot().await);
        let mut snapshot = self.raft.watch_snapshot_progress();
        let target = Some(types::log_id(last_entry));
        let reached = snapshot.wait_until_ge(&target);
        if tokio::time::timeout(RPC_TIMEOUT, reached).await.is_ok() {
            drop(self.raft.trigger().purge_log(last_entry.index).await);
            // openraft keeps the entries of a pending append request. Without its backoff, a request to a node that is down
            // fails at once, and releases them.
            drop(self.raft.trigger().reset_backoff(None).await);
        }
    }

    /// Runs `task` as one of this node's background tasks. Stopping the Raft group does not cancel it.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task);
    }

    /// Stops this node's replica of the Raft group, once the running calls into openraft have finished. Its files stay
    /// on disk. A shutdown error is only logged.
    pub(crate) async fn shutdown(&self) {
        self.closing.store(true, Ordering::Relaxed);
        *self.open.write().await = AcceptsCalls::No;
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(partition = %self.id, %error, "the replica did not shut down cleanly");
        }
    }

    /// The id of this node.
    pub(crate) fn node_id(&self) -> NodeId {
        self.me.node()
    }

    /// Returns the underlying openraft handle.
    pub(crate) fn raft(&self) -> &Raft<TypeConfig, GroupStateMachine> {
        &self.raft
    }
}

pub(crate) struct ReplicationProgress(WatchReceiverOf<TypeConfig, RaftDataMetrics<TypeConfig>>);

impl ReplicationProgress {
    /// Waits until the replication progress changes. Returns `false` if the Raft group has shut down.
    pub(crate) async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}

pub(crate) struct GroupDeps<'a> {
    pub links: &'a Links,
    pub signals: &'a GroupEvents,
    pub tasks: &'a TaskTracker,
}

/// Publishes the few values of openraft's metrics that are needed here, so that watchers wake only
/// when one of these changes. `closing` is set when the group shuts down.
fn publish_status(
    raft: &Raft<TypeConfig, GroupStateMachine>,
    (id, me): (GroupId, MemberId),
    deps: &GroupDeps<'_>,
    closing: Arc<AtomicBool>,
) -> watch::Receiver<RaftStatus> {
    let mut metrics = raft.server_metrics();
    let events = deps.signals.clone();
    let mut last = LastCountedLeader::default();
    let first = RaftStatus::of(&metrics.borrow_watched(), me);
    last.count_change(first, me.node(), &events.elections);
    let (sender, receiver) = watch::channel(first);
    deps.tasks.spawn(async move {
        while metrics.changed().await.is_ok() {
            let now = RaftStatus::of(&metrics.borrow_watched(), me);
            last.count_change(now, me.node(), &events.elections);
            let old = *sender.borrow();
            if old != now {
                sender.send_replace(now);
            }
            if now.leads && old != now {
                tracing::info!(partition = %id, term = now.term, "elected as the leader");
            } else if old.leads && !now.leads {
                tracing::info!(partition = %id, term = now.term, "no longer the leader");
            }
            if now.leader.is_none() {
                events.leader_lost.send_modify(|count| *count += 1);
            }
        }
        sender.send_modify(|last| (last.leads, last.leader) = (false, None));
        // The node must stop if openraft's task has failed. Otherwise it would be a leader that
        // replicates nothing, or a voter that does not respond.
        if !closing.load(Ordering::Relaxed) {
            let error = format!("the replication of {id} ended with an error");
            events.fatal.send_replace(Some(error));
        }
    });
    receiver
}

impl RaftStatus {
    fn of(metrics: &openraft::metrics::RaftServerMetrics<TypeConfig>, me: MemberId) -> Self {
        let leader = metrics
            .current_leader
            .filter(|id| *id != recovery::NO_CANDIDATE);
        Self {
            term: metrics.vote.leader_id.term,
            leader: leader.map(|id| MemberId(id).node()),
            leads: metrics.state == ServerState::Leader && leader == Some(me.0),
        }
    }
}
