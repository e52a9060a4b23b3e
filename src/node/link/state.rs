//! State that all peer-link tasks of a node share: identity, connections and failure detector.
//!
//! Every event for the detector goes through [`SharedLinks::apply`], which publishes the peer
//! tables in the order of the events.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use chronik_model::{BootId, NodeId, NodeSpec};
use chronik_platform::host::thread;
use prost::Message;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::detector::{Detector, PeerEvent, PeerTable, TimerEffects};
use super::generated::Ping;
use super::hello::{HelloError, LocalIdentity};
use super::peer_link::PeerLink;
use super::tuning;

pub(super) struct SharedLinks {
    pub identity: LocalIdentity,
    /// One entry for every other node of the cluster.
    pub links: BTreeMap<NodeId, PeerLink>,
    pub tasks: TaskSpawner,
    /// Spawns tasks on the thread of the ping connections.
    pub ping_tasks: TaskSpawner,
    /// The last ping, encoded. Every ping connection sends it.
    pub ping: watch::Sender<Bytes>,
    pub peers: watch::Sender<PeerTable>,
    detector: Mutex<Detector>,
    leaving: AtomicBool,
    /// When a task last ran on the node's main threads.
    main_ran_at: Mutex<Instant>,
    last_rejection: Mutex<String>,
    used_at: Mutex<Instant>,
    /// Wakes the timer of the failure detector when the node stops being idle.
    became_active: Notify,
}

/// Spawns tasks that end when `cancel` is cancelled. `Links::close` waits until all of them have
/// ended.
#[derive(Clone)]
pub(super) struct TaskSpawner {
    pub cancel: CancellationToken,
    pub tracker: TaskTracker,
    runtime: Handle,
}

impl TaskSpawner {
    /// A spawner for tasks of the current runtime.
    pub(super) fn new() -> Self {
        Self {
            cancel: CancellationToken::new(),
            tracker: TaskTracker::new(),
            runtime: Handle::current(),
        }
    }

    /// A spawner for tasks of another runtime. They end with those of this spawner.
    fn on(&self, runtime: Handle) -> Self {
        Self {
            runtime,
            ..self.clone()
        }
    }

    /// Returns a child spawner for the tasks of one connection. Canceling the child does not cancel the parent's tasks.
    pub(super) fn child(&self) -> Self {
        Self {
            cancel: self.cancel.child_token(),
            ..self.clone()
        }
    }

    /// The runtime on which the tasks run.
    pub(super) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Spawns `task` on the tokio runtime that serves the connections between nodes. It runs until it finishes or is
    /// canceled.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let cancel = self.cancel.clone();
        let task = cancel.run_until_cancelled_owned(task);
        self.tracker.spawn_on(task, &self.runtime);
    }
}

impl<F> hyper::rt::Executor<F> for TaskSpawner
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, future: F) {
        self.spawn(future);
    }
}

impl SharedLinks {
    /// Creates the state that all peer connections share, and starts the ping thread. `boot_id` identifies this run of
    /// the node process, so that peers can detect a restart.
    ///
    /// Must be called within a tokio runtime. Fails if the ping thread cannot be started.
    pub(super) fn start(spec: &NodeSpec, boot_id: BootId) -> io::Result<Self> {
        let tasks = TaskSpawner::new();
        let ping_runtime = thread::spawn_runtime("pings", tasks.cancel.clone().cancelled_owned())?;
        let ping_tasks = tasks.on(ping_runtime);
        let peers = spec.peers.iter().cloned();
        let links: BTreeMap<NodeId, PeerLink> =
            peers.map(|peer| (peer.id, PeerLink::new(peer))).collect();
        let detector = Detector::new(spec.node, links.keys().copied(), Instant::now());
        Ok(Self {
            identity: LocalIdentity::new(spec, boot_id),
            links,
            tasks,
            ping_tasks,
            ping: watch::Sender::new(Bytes::new()),
            peers: watch::Sender::new(detector.table()),
            detector: Mutex::new(detector),
            leaving: AtomicBool::new(false),
            main_ran_at: Mutex::new(Instant::now()),
            last_rejection: Mutex::default(),
            used_at: Mutex::new(Instant::now()),
            became_active: Notify::new(),
        })
    }

    /// Announces in every ping from now on that this node is shutting down.
    pub(super) fn announce_shutdown(&self) {
        self.leaving.store(true, Ordering::Relaxed);
        self.ping_all(&self.detector());
    }

    /// Reports an event about `peer` to the failure detector, then pings or reconnects as the detector requests.
    /// Returns whether the event caused an update of this node's table of peer states.
    pub(super) fn apply(&self, peer: NodeId, event: PeerEvent) -> bool {
        let mut detector = self.detector();
        let effects = detector.handle_event(peer, Instant::now(), event);
        if effects.publish {
            self.publish(&mut detector);
        }
        if effects.ping {
            self.ping_all(&detector);
        }
        drop(detector);
        if effects.redial
            && let Some(link) = self.links.get(&peer)
        {
            link.redial.notify_one();
        }
        effects.publish
    }

    /// Logs why a peer's handshake (HELLO) was rejected. Consecutive identical errors are logged only once, because the
    /// peer keeps retrying.
    pub(super) fn log_rejection(&self, error: &HelloError) {
        let error = error.to_string();
        let mut last = self.last_rejection.lock().expect("no holder panics");
        if *last != error {
            tracing::warn!(error, "rejected a connection to the Raft port");
            *last = error;
        }
    }

    /// Runs forever and records a timestamp once per ping interval, to show that the main tokio runtime is not stalled.
    /// Logs a warning if the timer fires late by [`tuning::NOTED_LATENESS`] or more.
    pub(super) async fn watch_main_threads(&self) {
        loop {
            let due = Instant::now() + self.detector().ping_interval();
            tokio::time::sleep_until(due).await;
            let late = due.elapsed();
            if late >= tuning::NOTED_LATENESS {
                tracing::warn!(
                    late_ms = late.as_millis() as u64,
                    "the node's event loop was stalled, for example by a pause or a busy machine"
                );
            }
            *self.main_ran_at() = Instant::now();
        }
    }

    fn main_ran_at(&self) -> MutexGuard<'_, Instant> {
        let main_ran_at = self.main_ran_at.lock();
        main_ran_at.expect("no holder of this lock panics")
    }

    /// Drives the failure detector: sends pings to the peers, and checks whether their pings are overdue. Runs forever,
    /// on the thread that serves the ping connections.
    pub(super) async fn run_timer(&self) {
        loop {
            let next = self.wake().next;
            let _due_or_active = tokio::time::timeout_at(next, self.became_active.notified()).await;
        }
    }

    fn wake(&self) -> TimerEffects {
        let mut detector = self.detector();
        let wake = detector.on_tick(Instant::now());
        if wake.publish {
            self.publish(&mut detector);
        }
        if wake.ping {
            self.ping_all(&detector);
        }
        wake
    }

    /// Locks the failure detector.
    pub(super) fn detector(&self) -> MutexGuard<'_, Detector> {
        self.detector.lock().expect("the detector does not panic")
    }

    /// Keeps this node from becoming idle, and through its pings all others.
    pub(super) fn record_use(&self) {
        *self.used_at.lock().expect("no holder panics") = Instant::now();
        self.stay_active(&mut self.detector());
    }

    /// Keeps only this node from becoming idle.
    pub(super) fn stay_active(&self, detector: &mut Detector) {
        if detector.stay_active(Instant::now()) {
            self.became_active.notify_one();
        }
    }

    fn publish(&self, detector: &mut Detector) {
        self.stay_active(detector);
        self.peers.send_if_modified(|table| {
            let new = detector.table();
            log_changes(table, &new);
            let changed = *table != new;
            *table = new;
            changed
        });
    }

    /// Sends a ping to every peer, unless this node's main threads are stuck.
    fn ping_all(&self, detector: &Detector) {
        if self.main_ran_at().elapsed() >= tuning::STUCK_AFTER {
            return;
        }
        let ping = Ping {
            boot: self.identity.boot.0,
            leaving: self.leaving.load(Ordering::Relaxed),
            ping_senders: self.and_self(detector.ping_senders()),
            reached: self.and_self(detector.reachable_peers()),
            lateness_ms: detector.reported_delay().as_millis() as u64,
            in_use: self.used_at.lock().expect("no holder panics").elapsed() < tuning::IN_USE_FOR,
        };
        self.ping.send_replace(Bytes::from(ping.encode_to_vec()));
    }

    /// The ids of `peers` and of this node, in ascending order.
    fn and_self(&self, peers: impl Iterator<Item = NodeId>) -> Vec<u64> {
        let me = self.identity.node.0;
        let mut ids: Vec<u64> = peers.map(|id| id.0).collect();
        ids.insert(ids.partition_point(|id| *id < me), me);
        ids
    }
}

fn log_changes(old: &PeerTable, new: &PeerTable) {
    for (id, state) in &new.peers {
        let was_alive = old.peers.get(id).is_some_and(|old| old.alive);
        match (was_alive, state.alive) {
            (true, false) => {
                let reason = state.reason.as_deref().unwrap_or("no ping in time");
                tracing::info!(peer = %id, reason, "peer is down");
            }
            (false, true) => tracing::info!(peer = %id, "peer is up"),
            _ => {}
        }
    }
}
