//! The task of a partition replica. It decides whether the replica serves clients, keeps the list
//! of in-sync replicas up to date, and runs the proposer.

use std::io;
use std::sync::Arc;

use chronik_model::configs::TopicConfigs;
use chronik_model::{Bug, NodeId, Settings, defaults};
use tokio::sync::watch;

use super::Offsets;
use super::applier::{AppliedState, SharedProducers};
use super::compaction::{Compaction, CompactionThread};
use super::proposer::{AppendPermission, Proposer};
use crate::leadership::{Announcer, GossipSender, LeaderTable};
use crate::link::PeerTable;
use crate::metadata::{MetadataImage, TopicImage};
use crate::raft::RaftGroup;
use crate::storage::{ProducerClock, RetentionLimits, encode_log_start};
use crate::{now_ms, planted_bugs};

/// Number of ticks (seconds) between two purges of entries that were compacted or deleted. A purge must fall
/// on a tick that an idle node does not skip.
const PURGE_TICKS: u64 = defaults::IDLE_PARTITION_TICKS;

/// The parts of a node that its replicas use.
#[derive(Clone)]
pub(crate) struct NodeContext {
    /// The known leaders of all Raft groups.
    pub leaders: LeaderTable,
    /// Announces to the other nodes which groups this node leads.
    pub gossip: GossipSender,
    /// Shows which peers are up.
    pub peers: watch::Receiver<PeerTable>,
    /// Increases by one every second.
    pub ticks: watch::Receiver<u64>,
    /// The ticks for work that grows with the number of partitions. An idle node skips most of them.
    pub partition_ticks: watch::Sender<u64>,
    pub images: watch::Receiver<Arc<MetadataImage>>,
    /// Whether `images` has caught up since this node started or last lost the metadata group. If not, it
    /// may lack a deletion or a loss of records, so replicas take no appends and coordinators do not load.
    pub is_metadata_current: watch::Sender<bool>,
    pub settings: Arc<Settings>,
    pub compaction: CompactionThread,
}

pub(super) struct Replica {
    group: Arc<RaftGroup>,
    /// The topic when the replica was started. [`Replica::current`] returns its current configs.
    topic: Arc<TopicImage>,
    noop_term: watch::Receiver<u64>,
    offsets: watch::Receiver<Offsets>,
    producers: SharedProducers,
    compaction: Compaction,
    /// The leader epoch; `None` while this replica does not lead.
    leading: watch::Sender<Option<i32>>,
    /// The leader epoch in which appends are accepted; `None` while they are not.
    appending: watch::Sender<Option<i32>>,
    context: NodeContext,
    announcer: Announcer,
    /// The leader's last log index at the latest tick and at the tick before it. A follower that
    /// has not reached the older index is no longer in sync.
    tick_log_ends: [u64; 2],
    /// The number of retention intervals of this node that had passed at the last tick.
    retention_checks: Option<u64>,
    is_purge_due: bool,
    is_retention_due: bool,
}

impl Replica {
    /// Creates this node's replica of one partition of `topic`. `group` is the partition's Raft group. `applied_state`
    /// gives access to the offsets and producer state that result from its applied Raft entries.
    pub(super) fn new(
        group: Arc<RaftGroup>,
        topic: Arc<TopicImage>,
        applied_state: AppliedState,
        context: NodeContext,
    ) -> Self {
        let thread = context.compaction.clone();
        Self {
            announcer: Announcer::new(Arc::clone(&group), context.gossip.clone()),
            compaction: Compaction::new(
                Arc::clone(&group),
                Arc::clone(&applied_state.producers),
                thread,
            ),
            producers: applied_state.producers,
            group,
            topic,
            noop_term: applied_state.noop_term,
            offsets: applied_state.offsets,
            leading: watch::Sender::new(None),
            appending: watch::Sender::new(None),
            context,
            tick_log_ends: [0; 2],
            retention_checks: None,
            is_purge_due: false,
            is_retention_due: false,
        }
    }

    /// Watches the leader epoch; `None` while this replica does not lead.
    pub(super) fn watch_leader_epoch(&self) -> watch::Receiver<Option<i32>> {
        self.leading.subscribe()
    }

    /// Watches the leader epoch in which this replica accepts appends; `None` while it accepts none.
    pub(super) fn watch_appending(&self) -> watch::Receiver<Option<i32>> {
        self.appending.subscribe()
    }

    /// Runs this partition replica until its Raft group shuts down. While the replica leads, `proposer` appends the
    /// producers' batches to the Raft log. Also tracks leader changes and runs periodic work.
    pub(super) async fn run(mut self, mut proposer: Proposer) {
        let mut status = self.group.watch_status();
        let mut peers = self.context.peers.clone();
        let mut ticks = self.context.partition_ticks.subscribe();
        let mut is_metadata_current = self.context.is_metadata_current.subscribe();
        let mut noop_term = self.noop_term.clone();
        let mut progress = self.group.watch_progress();
        let mut append_permission = None;
        loop {
            let catching_up =
                self.announcer.leads() && self.announcer.isr().len() < self.group.replicas().len();
            let alive = tokio::select! {
                work = proposer.next(append_permission) => {
                    let Some(work) = work else { break };
                    if let Some(permission) = &mut append_permission {
                        permission.min_isr = self.min_isr();
                    }
                    proposer.handle_event(work, append_permission).await;
                    self.publish(append_permission, &proposer);
                    continue;
                }
                changed = status.changed() => changed.is_ok(),
                changed = noop_term.changed() => changed.is_ok(),
                changed = peers.changed() => changed.is_ok(),
                changed = is_metadata_current.changed() => changed.is_ok(),
                changed = ticks.changed() => { self.tick(*ticks.borrow()); changed.is_ok() }
                alive = progress.changed(), if catching_up => alive,
            };
            if !alive {
                break;
            }
            self.refresh();
            let now = self.append_permission();
            if append_permission.is_some()
                && now.map(|now| now.term) != append_permission.map(|was| was.term)
            {
                proposer.fail_waiters();
            }
            append_permission = now;
            self.publish(append_permission, &proposer);
        }
        self.publish(None, &proposer);
        self.step_down();
        proposer.fail_waiters();
    }

    /// The term in which this replica leads and may serve clients. `None` if it does not lead, or
    /// if another node has announced a later term. openraft may not know that term yet, for example
    /// if the new leader's messages do not reach this node.
    fn serving_term(&self) -> Option<u64> {
        let status = self.group.status();
        if self.context.leaders.term(self.group.id()) > status.term {
            return None;
        }
        let committed = *self.noop_term.borrow() == status.term
            || planted_bugs::planted(Bug::ServeBeforeOwnCommit);
        (status.leads && committed).then_some(status.term)
    }

    /// Updates `appending`. After an interruption, waits until no earlier batch is in flight: a
    /// coordinator then loads its log, and must not miss a record that it has written itself.
    fn publish(&self, permission: Option<AppendPermission>, proposer: &Proposer) {
        let epoch = permission.map(|permission| permission.term as i32);
        self.appending.send_if_modified(|old| {
            let epoch = epoch.filter(|_| *old == epoch || !proposer.is_draining());
            let changed = *old != epoch;
            *old = epoch;
            changed
        });
    }

    /// Permits appends while this replica leads and reaches a majority.
    fn append_permission(&self) -> Option<AppendPermission> {
        let term = self.serving_term()?;
        let is_current =
            *self.context.is_metadata_current.borrow() || planted_bugs::appends_without_majority();
        if !is_current || planted_bugs::is_leader_delayed(self.group.id(), term) {
            return None;
        }
        let voters = self.group.voters();
        let peers = self.context.peers.borrow();
        let reaches = peers.reaches_majority(self.group.node_id(), &voters)
            || planted_bugs::appends_without_majority();
        let isr = self.announcer.isr().len();
        (reaches && isr > 0).then(|| AppendPermission {
            term,
            isr,
            min_isr: self.min_isr(),
            loss: self.context.images.borrow().loss(self.group.id()),
        })
    }

    fn min_isr(&self) -> usize {
        let (image, topic) = self.current();
        let broker = (self.group.node_id(), &*self.context.settings);
        let configs = image.topic_configs(&topic, broker);
        configs.min_insync_replicas(self.group.nodes().replication_factor)
    }

    /// The current metadata, and the topic with its current configs.
    fn current(&self) -> (Arc<MetadataImage>, Arc<TopicImage>) {
        let image = Arc::clone(&self.context.images.borrow());
        let topic = image.topic(&self.topic.name);
        let topic = topic.filter(|topic| topic.id == self.topic.id);
        let topic = Arc::clone(topic.unwrap_or(&self.topic));
        (image, topic)
    }

    /// Updates `leading` and the in-sync replicas, and announces changes to the other nodes.
    fn refresh(&mut self) {
        let Some(term) = self.serving_term() else {
            return self.step_down();
        };
        if !self.announcer.leads() {
            self.tick_log_ends = [0; 2];
        }
        let isr = self.current_isr();
        self.leading.send_replace(Some(term as i32));
        self.announcer.announce_leadership(term, isr);
    }

    fn step_down(&mut self) {
        self.leading.send_replace(None);
        self.announcer.step_down();
    }

    /// Returns the reachable replicas that are in sync. A replica that was in sync may lack the
    /// entries of the last one to two seconds. Any other replica must have all committed entries.
    ///
    /// When a leadership starts, all reachable replicas count as in sync, because the new leader
    /// does not know their logs yet. If it counted only itself, it would reject batches that can be
    /// committed.
    fn current_isr(&self) -> Vec<NodeId> {
        let peers = self.context.peers.borrow();
        let matched = self.group.match_indexes();
        let committed = self.group.committed();
        let in_sync = |voter: &NodeId| {
            if *voter == self.group.node_id() {
                return true;
            }
            let at = matched.get(voter).copied().unwrap_or(0);
            let enough = if !self.announcer.leads() || self.announcer.isr().contains(voter) {
                self.tick_log_ends[1].min(committed)
            } else {
                committed
            };
            peers.reaches(self.group.node_id(), *voter) && at >= enough
        };
        self.group.replicas().into_iter().filter(in_sync).collect()
    }

    /// Runs at each partition tick. If this replica leads, updates the log end that it announces to the other
    /// nodes. Continues compaction, and expires producers and records when that is due.
    fn tick(&mut self, count: u64) {
        self.announcer.update_log_end();
        let log_end = self.group.log().state().last.map_or(0, |last| last.index);
        self.tick_log_ends = [log_end, self.tick_log_ends[0]];
        let (image, topic) = self.current();
        let settings = Arc::clone(&self.context.settings);
        let configs = image.topic_configs(&topic, (self.group.node_id(), &settings));
        let term = self.append_permission().map(|permission| permission.term);
        let stable = self.offsets.borrow().last_stable;
        let clock = ProducerClock {
            now_ms: now_ms(),
            expiration_ms: settings.producer_id_expiration().as_millis() as i64,
        };
        if let Some(term) = term
            && self
                .producers
                .read()
                .expect("no holder panics")
                .needs_time_entry(clock)
        {
            self.group.propose_in_task(clock.encode(), term);
        }
        let checks = count / settings.retention_check_ms().div_ceil(1000);
        self.is_retention_due |= self
            .retention_checks
            .replace(checks)
            .is_some_and(|before| checks > before)
            || planted_bugs::planted(Bug::RetentionTooEarly);
        self.is_purge_due |= self.is_retention_due || count.is_multiple_of(PURGE_TICKS);
        // A pass still needs the segments that it has not replaced yet.
        if self.is_purge_due && !self.compaction.is_running() {
            let limits = self.retention_limits(&configs);
            self.is_purge_due = false;
            self.is_retention_due = false;
            if let Err(error) = self.purge(limits, term) {
                tracing::warn!(partition = %self.group.id(), %error, "cannot delete the records that are past their retention");
            }
        }
        self.compaction.tick(&configs, term, stable);
    }

    fn retention_limits(&self, configs: &TopicConfigs<'_>) -> RetentionLimits {
        let (retention_ms, retention_bytes) =
            if self.is_retention_due && configs.has_delete_policy() {
                (
                    configs.retention_ms(),
                    planted_bugs::kept_bytes(configs.retention_bytes()),
                )
            } else {
                (-1, -1)
            };
        RetentionLimits {
            now_ms: now_ms(),
            retention_ms,
            retention_bytes,
        }
    }

    /// `term` is set while this replica accepts appends.
    fn purge(&self, limits: RetentionLimits, term: Option<u64>) -> io::Result<()> {
        let log = self.group.log();
        let high_watermark = self.offsets.borrow().high_watermark;
        log.assign_missing_timestamps(limits.now_ms);
        let expired = log.expired_end(limits).filter(|end| *end <= high_watermark);
        if let (Some(end), Some(term)) = (expired, term) {
            self.group.propose_in_task(encode_log_start(end), term);
        }
        log.expire_compacted(limits)?;
        if let Some(upto) = log.retention_point(limits, self.group.applied_index()) {
            let group = Arc::clone(&self.group);
            self.group.spawn(async move { group.purge(upto).await });
        }
        Ok(())
    }
}
