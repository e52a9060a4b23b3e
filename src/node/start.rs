//! Starts a node, runs it, and stops it.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use chronik_client::passwords::BrokerPasswords;
use chronik_model::{BootId, GroupId, MemberId, NodeExit, NodeId, NodeReport, NodeSpec, Service};
use chronik_platform::host;
use chronik_platform::host::net::TcpListener;
use chronik_platform::host::thread;
use chronik_ports::LimitReports;
use chronik_ports::http::{Access, serve};
use futures::future::{join, join_all};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::broker::Broker;
use super::cluster::{
    Cluster, KafkaPortGate, Readiness, ReplicaHost, SharedFenceTimer, StuckGroups,
    monitor_disk_space, purge_metadata_log, reconcile_replicas, run_metadata_contact,
    run_node_maintenance, run_preferred_leaders, run_readiness, run_reassignments, run_recovery,
};
use super::error::FatalError;
use super::identity::{self, StoredIndex};
use super::leadership::{
    AwaitedLeaders, ElectionTriggers, GossipReceiver, GossipSender, LeaderTable, LogEnds,
    hand_over, run_elections,
};
use super::link::Links;
use super::metadata::MetadataApplier;
use super::partition::{CompactionThread, NodeContext};
use super::raft::{GroupEvents, GroupMembership, LogLoss, RaftGroups, ReplicaNodes, is_only_voter};
use super::report::{forward_limit_reports, report};
use super::requests::PeerRequestRouter;
use super::shutdown::ShutdownRequest;
use super::storage::{
    DamagedLog, KeptRecords, LogKind, Storage, StorageError, StorageOptions, VoterCheck,
    is_out_of_space,
};
use super::{http, planted_bugs};
use crate::cluster::confirm_shutdown;

/// How long a stopping node waits for its Raft groups, and then for its peer connections, to shut
/// down. After that it exits anyway.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Used instead of [`SHUTDOWN_TIMEOUT`] after the end of stdin. The node must then exit within a
/// second, including both waits and the last sync, even if its peers do not respond.
const IMMEDIATE_SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(200);

/// Maximum number of [`LogEnds`] messages that wait for the election task. Before an election, the
/// nodes send each other the last log positions of their replicas.
const LOG_ENDS: usize = 256;

/// A running node, with the channels that open its Kafka port and announce its shutdown to its
/// tasks.
struct Node {
    cluster: Cluster,
    storage: Storage,
    events: GroupEvents,
    broker: Broker,
    leaving: watch::Sender<bool>,
    open: watch::Receiver<bool>,
    opened: watch::Sender<bool>,
}

/// Runs the node until it is asked to stop.
///
/// 1. Lock the data directory, check the Kafka port, open and verify the storage.
/// 2. Connect to the peers and start the metadata group. Then start the replicas that metadata
///    assigns to this node.
/// 3. Accept Kafka clients once the node is ready: metadata up to date, partitions with leaders.
/// 4. On a stop request: transfer leaderships (SIGTERM or SIGINT only), close the Kafka port, stop
///    the Raft groups, sync the storage.
///
/// Fails if the node cannot start, the broker stops unexpectedly, or the disk fails.
pub(crate) async fn run_node(
    spec: NodeSpec,
    search_routes: Router,
    mut next_request: impl AsyncFnMut() -> std::io::Result<ShutdownRequest>,
) -> Result<(), FatalError> {
    planted_bugs::plant(&spec);
    let hold = identity::lock_data_dir(&spec).await?;
    // Fail now if the Kafka port is in use. The broker binds it only when the node is ready.
    drop(listen(Service::Kafka, spec.ports.kafka)?);
    let node = start(spec, search_routes).await?;
    let (stop, stopped) = watch::channel(false);
    let broker = node
        .broker
        .clone()
        .run(node.open.clone(), node.opened.clone(), stopped);
    tokio::pin!(broker);
    let request = tokio::select! {
        request = next_request() => {
            request.map_err(|error| FatalError::io("cannot wait for signals", &error))?
        }
        error = &mut broker => return Err(FatalError::precondition(error)),
        failed = node.storage.wait_for_failure() => return Err(disk_failed(&failed)),
        failed = wait_for_fatal_error(&node.events) => return Err(disk_failed(&failed)),
    };
    report(&NodeReport::Leaving);
    node.leaving.send_replace(true);
    node.cluster.links().announce_shutdown();
    tokio::select! {
        () = leave(&node, request, &mut broker, stop) => {}
        _ = next_request() => tracing::warn!("received a second request to stop; exiting at once"),
    }
    drop(hold);
    Ok(())
}

/// Waits until the Raft core of any group fails, and returns its error.
async fn wait_for_fatal_error(events: &GroupEvents) -> String {
    let mut alarm = events.fatal.subscribe();
    match alarm.wait_for(Option::is_some).await {
        Ok(what) => what.clone().unwrap_or_default(),
        // Cannot happen: `events` holds the sender, so the channel stays open.
        Err(_) => std::future::pending().await,
    }
}

fn disk_failed(error: &str) -> FatalError {
    FatalError {
        exit: NodeExit::Storage,
        what: format!("the disk failed: {error}"),
        hint: Some("a failed sync is not retried: free disk space or replace the disk, then start the node again".to_owned()),
    }
}

async fn leave(
    node: &Node,
    request: ShutdownRequest,
    broker: impl Future<Output = String>,
    stop: watch::Sender<bool>,
) {
    if request == ShutdownRequest::Graceful {
        planted_bugs::delay_leader_transfer().await;
        // The broker keeps serving clients while leaderships move.
        tokio::pin!(broker);
        let transfers = hand_over(
            node.cluster.groups(),
            node.cluster.links(),
            node.cluster.leaders(),
        );
        tokio::select! {
            _ = join(transfers, confirm_shutdown(&node.cluster)) => {}
            error = &mut broker => tracing::warn!(error, "the Kafka listeners closed before the node had handed over its leaderships"),
        }
        stop.send_replace(true);
        let closed = tokio::time::timeout(Duration::from_secs(1), broker);
        drop(closed.await);
    }
    stop.send_replace(true);
    let groups = node.cluster.groups().all();
    let ended = join_all(groups.iter().map(|group| group.shutdown()));
    let within = match request {
        ShutdownRequest::Graceful => SHUTDOWN_TIMEOUT,
        ShutdownRequest::Immediate => IMMEDIATE_SHUTDOWN_TIMEOUT,
    };
    if tokio::time::timeout(within, ended).await.is_err() {
        tracing::warn!("some replicas did not stop in time; the shutdown continues");
    }
    let closed = tokio::time::timeout(within, node.cluster.links().close());
    if closed.await.is_err() {
        tracing::warn!(
            "the connections to the other nodes did not close in time; the shutdown continues"
        );
    }
    let storage = node.storage.clone();
    let closed = thread::spawn_blocking(move || storage.close()).await;
    match closed {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::error!(%error, "cannot sync the data to disk before stopping"),
        Err(error) => tracing::error!(%error, "cannot close the data files before stopping"),
    }
}

async fn start(spec: NodeSpec, search_routes: Router) -> Result<Node, FatalError> {
    let storage = open_storage(&spec).await?;
    let (log_ends_sender, log_ends) = mpsc::channel(LOG_ENDS);
    let applier = MetadataApplier::default();
    let noop_term = applier.noop_term.subscribe();
    let ticks = watch::Sender::new(0);
    let (context, requests) = connect(&spec, log_ends_sender, &applier, &ticks)?;
    let cluster = Cluster::new(spec, requests.groups.clone(), context.clone());
    let replicas = replica_host(&cluster, &storage)?;
    start_metadata_group(&replicas, applier).await?;
    requests.cluster.send_replace(Some(cluster.clone()));

    let tasks = replicas.tasks.clone();
    let events = replicas.events.clone();
    let leaving = watch::Sender::new(false);
    let triggers = ElectionTriggers {
        log_ends,
        leaving: leaving.subscribe(),
        leader_lost: events.leader_lost.subscribe(),
        ticks: cluster.watch_partition_ticks(),
    };
    let groups = cluster.groups().clone();
    let delay = cluster.spec().settings.election_delay();
    tasks.spawn(run_elections(context.gossip, groups, triggers, delay));
    tasks.spawn(run_node_maintenance(
        cluster.clone(),
        tasks.clone(),
        ticks,
        noop_term,
    ));
    tasks.spawn(release_memory(context.ticks));
    tasks.spawn(forward_limit_reports(LimitReports::subscribe()));
    let fence_timer = SharedFenceTimer::start();
    tasks.spawn(run_metadata_contact(cluster.clone(), fence_timer.clone()));
    let stuck = spawn_replica_tasks(replicas, leaving.subscribe());

    let (ready, ready_seen) = watch::channel(Readiness::NotReady("the node to start".to_owned()));
    let (open, open_seen) = watch::channel(false);
    let (opened, opened_seen) = watch::channel(false);
    let gate = KafkaPortGate {
        open,
        opened: opened_seen,
    };
    tasks.spawn(run_readiness(cluster.clone(), stuck.clone(), gate, ready));
    let broker = Broker::new(cluster.clone(), storage.clone(), fence_timer);
    requests.broker.send_replace(Some(broker.clone()));
    let status = http::StatusSources {
        cluster: cluster.clone(),
        storage: storage.clone(),
        events: events.clone(),
        stuck,
        broker: Arc::clone(broker.stats()),
        ready: ready_seen,
        leaving: leaving.subscribe(),
        started: Instant::now(),
    };
    serve_http(status, search_routes, &tasks)?;
    report(&NodeReport::Bound);
    Ok(Node {
        cluster,
        storage,
        events,
        broker,
        leaving,
        open: open_seen,
        opened,
    })
}

/// Starts the tasks that start, recover and move replicas. Returns what the recovery publishes.
fn spawn_replica_tasks(
    replicas: ReplicaHost,
    leaving: watch::Receiver<bool>,
) -> watch::Receiver<StuckGroups> {
    let tasks = replicas.tasks.clone();
    let cluster = replicas.cluster.clone();
    let (stuck, stuck_seen) = watch::channel(StuckGroups::new());
    tasks.spawn(run_recovery(
        cluster.clone(),
        replicas.disk_loss.clone(),
        stuck,
    ));
    tasks.spawn(monitor_disk_space(
        cluster.clone(),
        replicas.storage.clone(),
    ));
    tasks.spawn(reconcile_replicas(replicas));
    tasks.spawn(purge_metadata_log(cluster.clone()));
    tasks.spawn(run_reassignments(cluster.clone()));
    tasks.spawn(run_preferred_leaders(cluster, leaving));
    stuck_seen
}

fn serve_http(
    status: http::StatusSources,
    search_routes: Router,
    tasks: &TaskTracker,
) -> Result<(), FatalError> {
    let spec = status.cluster.spec();
    let no_port = || FatalError::precondition(String::from("the spec has no metrics port"));
    let metrics = listen(Service::Metrics, spec.ports.metrics.ok_or_else(no_port)?)?;
    if let Some(port) = spec.ports.search {
        let search = listen(Service::Search, port)?;
        tasks.spawn(serve(search, search_routes, search_access(spec)));
    }
    tasks.spawn(serve(metrics, http::router(status), Access::default()));
    Ok(())
}

async fn release_memory(mut ticks: watch::Receiver<u64>) {
    while ticks.changed().await.is_ok() {
        // This fails only while the runtime shuts down.
        drop(thread::spawn_blocking(chronik_platform::release_unused_memory).await);
    }
}

/// Connects to the peers.
fn connect(
    spec: &NodeSpec,
    log_ends: mpsc::Sender<(NodeId, LogEnds)>,
    metadata: &MetadataApplier,
    ticks: &watch::Sender<u64>,
) -> Result<(NodeContext, Arc<PeerRequestRouter>), FatalError> {
    let boot = BootId(host::random());
    let leaders = LeaderTable::default();
    let awaited = AwaitedLeaders::default();
    let requests = Arc::new(PeerRequestRouter {
        groups: RaftGroups::default(),
        gossip: GossipReceiver {
            leaders: leaders.clone(),
            awaited: awaited.clone(),
            log_ends,
        },
        cluster: watch::Sender::new(None),
        broker: watch::Sender::new(None),
    });
    let links = Links::start(spec, boot, Arc::<PeerRequestRouter>::clone(&requests))
        .map_err(|error| FatalError::io("cannot bind the peer port", &error))?;
    let context = NodeContext {
        peers: links.peers(),
        gossip: GossipSender {
            me: spec.node,
            boot,
            leaders: leaders.clone(),
            awaited,
            links,
        },
        leaders,
        ticks: ticks.subscribe(),
        partition_ticks: watch::Sender::new(0),
        images: metadata.image.subscribe(),
        is_metadata_current: watch::Sender::new(false),
        settings: Arc::new(spec.settings.clone()),
        compaction: CompactionThread::start(),
    };
    Ok((context, requests))
}

fn replica_host(cluster: &Cluster, storage: &Storage) -> Result<ReplicaHost, FatalError> {
    let spec = cluster.spec();
    let stored_index = |name| StoredIndex::read(&spec.data_dir, name, spec.settings.sync_mode());
    Ok(ReplicaHost {
        cluster: cluster.clone(),
        storage: storage.clone(),
        events: GroupEvents::default(),
        tasks: TaskTracker::new(),
        disk_loss: stored_index(identity::DISK_LOSS)?,
        last_move: stored_index(identity::LAST_MOVE)?,
        last_added: stored_index(identity::LAST_ADDED)?,
    })
}

async fn start_metadata_group(
    replicas: &ReplicaHost,
    applier: MetadataApplier,
) -> Result<(), FatalError> {
    let log = replicas
        .storage
        .open_log(GroupId::METADATA, LogKind::Opaque)
        .map_err(|error| storage_failed(&error))?;
    planted_bugs::record_startup_index(log.state().last.map(|last| last.index));
    let spec = replicas.cluster.spec();
    let members = GroupMembership {
        me: MemberId::new(spec.node, 0),
        nodes: ReplicaNodes::fixed(spec.node_ids()),
        log_loss: LogLoss::of_metadata(log.state().vote),
    };
    let group = replicas
        .start_group(GroupId::METADATA, members, log, Box::new(applier))
        .await
        .map_err(|error| FatalError::io("cannot start the replica of the metadata log", &error))?;
    replicas.cluster.groups().insert(group);
    Ok(())
}

fn search_access(spec: &NodeSpec) -> Access {
    let passwords = BrokerPasswords::new(&spec.all_ports, &spec.security, &spec.settings);
    Access::for_records(&spec.security, Arc::new(passwords))
}

fn listen(service: Service, port: u16) -> Result<Vec<TcpListener>, FatalError> {
    chronik_ports::bind_for_node(service, port)
        .map_err(|error| FatalError::precondition(error.to_string()))
}

async fn open_storage(spec: &NodeSpec) -> Result<Storage, FatalError> {
    let options = StorageOptions {
        sync: spec.settings.sync_mode(),
        wal_bytes: spec.settings.wal_bytes(),
        segment_bytes: spec.settings.segment_bytes(),
        voter_check: Some(VoterCheck {
            node: spec.node,
            is_only_voter,
        }),
    };
    let directory = spec.data_dir.clone();
    let opened = thread::spawn_blocking(move || Storage::open(&directory, options)).await;
    let opened = opened.expect("a panic has ended the process");
    let (storage, damage) = opened.map_err(|error| storage_failed(&error))?;
    for DamagedLog { group, what, kept } in &damage {
        tracing::error!(partition = %group, what, kept_records = ?kept, "found a damaged log");
        // The metadata is not loaded yet, so the topic's name is unknown.
        let name = if group.is_metadata() {
            "the cluster's metadata".to_owned()
        } else {
            format!("partition {} of topic id {}", group.partition, group.topic)
        };
        let text = match kept {
            KeptRecords::All => {
                format!("a file of {name} is damaged; no record is lost")
            }
            KeptRecords::Before(offset) => {
                format!(
                    "the log of {name} is damaged from offset {offset} on; the node copies the rest from another replica, if there is one"
                )
            }
            KeptRecords::AllBut(gaps) => {
                let gaps: Vec<_> = gaps
                    .iter()
                    .map(|gap| format!("{} to {}", gap.start, gap.end - 1))
                    .collect();
                format!(
                    "the only replica of {name} is damaged; the records at offsets {} are lost",
                    gaps.join(", ")
                )
            }
        };
        report(&NodeReport::Notice { text });
    }
    Ok(storage)
}

fn storage_failed(error: &StorageError) -> FatalError {
    let exit = match error {
        StorageError::Refused(_) => NodeExit::Precondition,
        StorageError::Io { .. } => NodeExit::Storage,
    };
    let is_full = matches!(error, StorageError::Io { source, .. } if is_out_of_space(source));
    FatalError {
        exit,
        what: error.to_string(),
        hint: is_full.then(|| "free disk space, then start the node again".to_owned()),
    }
}
