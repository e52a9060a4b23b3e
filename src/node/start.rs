//! Starts a node, runs it, and stops it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use chronik_client::passwords::BrokerPasswords;
use chronik_model::{BootId, GroupId, MemberId, NodeExit, NodeId, NodeReport, NodeSpec};
use chronik_ports::LimitReports;
use chronik_ports::http::Access;
use futures::future::{join, join_all};
use tokio::sync::{mpsc, watch};
use tokio_util::task::TaskTracker;

use super::broker::Broker;
use super::cluster::{
    Cluster, FenceTimer, KafkaPortGate, Readiness, monitor_disk_space, purge_metadata_log,
    reconcile_replicas, run_metadata_contact, run_node_maintenance, run_preferred_leaders,
    run_readiness, run_reassignments, run_recovery,
};
use super::error::FatalError;
use super::identity::{self, StoredIndex};
use super::leadership::{
    ElectionTriggers, GossipReceiver, GossipSender, LeaderTable, LogEnds, hand_over, run_elections,
};
use super::link::Links;
use super::metadata::MetadataApplier;
use super::partition::{CompactionThread, NodeContext};
use super::raft::{GroupEvents, GroupMembership, LogLoss, RaftGroups, ReplicaNodes, is_only_voter};
use super::report::report;
use super::requests::PeerRequestRouter;
use super::shutdown::{self, HasParent, ShutdownRequest};
use super::storage::{
    DamagedLog, KeptRecords, LogKind, Storage, StorageError, StorageOptions, VoterCheck,
    is_out_of_space,
};
use super::{http, planted_bugs};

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
pub(crate) async fn run_node(spec: NodeSpec, search_routes: Router) -> Result<(), FatalError> {
    let has_parent = if spec.parent_pid.is_some() {
        HasParent::Yes
    } else {
        HasParent::No
    };
    planted_bugs::plant(&spec);
    let hold = identity::lock_data_dir(&spec).await?;
    check_ports(&spec)?;
    let node = start(spec, search_routes).await?;
    let (stop, stopped) = watch::channel(false);
    let broker = node
        .broker
        .clone()
        .run(node.open.clone(), node.opened.clone(), stopped);
    tokio::pin!(broker);
    let request = tokio::select! {
        request = shutdown::wait_for_shutdown(has_parent) => {
            request.map_err(|error| FatalError::io("cannot wait for signals", &error))?
        }
        error = &mut broker => return Err(FatalError::precondition(error)),
        failed = node.cluster.storage.wait_for_failure() => return Err(disk_failed(&failed)),
        failed = wait_for_fatal_error(&node.cluster) => return Err(disk_failed(&failed)),
    };
    report(&NodeReport::Leaving);
    node.leaving.send_replace(true);
    node.cluster.links.announce_shutdown();
    tokio::select! {
        () = leave(&node, request, &mut broker, stop) => {}
        () = shutdown::wait_for_forced_shutdown(has_parent, request) => tracing::warn!("received a second request to stop; exiting at once"),
    }
    drop(hold);
    Ok(())
}

/// Waits until the Raft core of any group fails, and returns its error.
async fn wait_for_fatal_error(cluster: &Cluster) -> String {
    let mut alarm = cluster.events.fatal.subscribe();
    match alarm.wait_for(Option::is_some).await {
        Ok(what) => what.clone().unwrap_or_default(),
        // Cannot happen: `cluster` holds the sender, so the channel stays open.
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
            &node.cluster.groups,
            &node.cluster.links,
            node.cluster.leaders(),
        );
        tokio::select! {
            _ = join(transfers, node.cluster.confirm_shutdown()) => {}
            error = &mut broker => tracing::warn!(error, "the Kafka listeners closed before the node had handed over its leaderships"),
        }
        stop.send_replace(true);
        let closed = tokio::time::timeout(Duration::from_secs(1), broker);
        drop(closed.await);
    }
    stop.send_replace(true);
    let groups = node.cluster.groups.all();
    let ended = join_all(groups.iter().map(|group| group.shutdown()));
    let within = match request {
        ShutdownRequest::Graceful => SHUTDOWN_TIMEOUT,
        ShutdownRequest::Immediate => IMMEDIATE_SHUTDOWN_TIMEOUT,
    };
    if tokio::time::timeout(within, ended).await.is_err() {
        tracing::warn!("some replicas did not stop in time; the shutdown continues");
    }
    let closed = tokio::time::timeout(within, node.cluster.links.close());
    if closed.await.is_err() {
        tracing::warn!(
            "the connections to the other nodes did not close in time; the shutdown continues"
        );
    }
    let storage = node.cluster.storage.clone();
    let closed = tokio::task::spawn_blocking(move || storage.close()).await;
    match closed {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::error!(%error, "cannot sync the data to disk before stopping"),
        Err(error) => tracing::error!(%error, "cannot close the data files before stopping"),
    }
    node.cluster.tasks.close();
}

/// Fails early if the Kafka port is in use. The broker binds it only when the node is ready.
fn check_ports(spec: &NodeSpec) -> Result<(), FatalError> {
    match chronik_ports::bind_loopback(spec.ports.kafka) {
        Ok(_) => Ok(()),
        Err(error) => Err(FatalError::precondition(error.to_string())),
    }
}

async fn start(spec: NodeSpec, search_routes: Router) -> Result<Node, FatalError> {
    let no_port = || FatalError::precondition(String::from("the spec has no metrics port"));
    let metrics_port = spec.ports.metrics.ok_or_else(no_port)?;
    let (log_ends_sender, log_ends) = mpsc::channel(LOG_ENDS);
    let applier = MetadataApplier::default();
    let noop_term = applier.noop_term.subscribe();
    let ticks = watch::Sender::new(0);
    let (cluster, requests) = connect(spec, log_ends_sender, &applier, &ticks)?;
    start_metadata_group(&cluster, applier).await?;
    requests.cluster.send_replace(Some(cluster.clone()));
    let tasks = cluster.tasks.clone();
    let leaving = watch::Sender::new(false);
    let triggers = ElectionTriggers {
        log_ends,
        leaving: leaving.subscribe(),
        leader_lost: cluster.events.leader_lost.subscribe(),
        ticks: cluster.context.partition_ticks.subscribe(),
    };
    let gossip = cluster.context.gossip.clone();
    let groups = cluster.groups.clone();
    let delay = cluster.spec().settings.election_delay();
    tasks.spawn(run_elections(gossip, groups, triggers, delay));
    tasks.spawn(run_node_maintenance(cluster.clone(), ticks, noop_term));
    spawn_background_work(&cluster, leaving.subscribe());
    let (ready, ready_seen) = watch::channel(Readiness::NotReady("the node to start".to_owned()));
    let (open, open_seen) = watch::channel(false);
    let (opened, opened_seen) = watch::channel(false);
    let gate = KafkaPortGate {
        open,
        opened: opened_seen,
    };
    tasks.spawn(run_readiness(cluster.clone(), gate, ready));
    let broker = Broker::new(cluster.clone());
    requests.broker.send_replace(Some(broker.clone()));
    let status = http::StatusSources {
        cluster: cluster.clone(),
        broker: Arc::clone(broker.stats()),
        ready: ready_seen,
        leaving: leaving.subscribe(),
        started: Instant::now(),
    };
    serve(
        metrics_port,
        &tasks,
        http::router(status),
        Access::default(),
    )?;
    if let Some(port) = cluster.spec().ports.search {
        serve(port, &tasks, search_routes, search_access(cluster.spec()))?;
    }
    report(&NodeReport::Bound);
    Ok(Node {
        cluster,
        broker,
        leaving,
        open: open_seen,
        opened,
    })
}

fn spawn_background_work(cluster: &Cluster, leaving: watch::Receiver<bool>) {
    let tasks = &cluster.tasks;
    tasks.spawn(crate::report::forward_limit_reports(
        LimitReports::subscribe(),
    ));
    tasks.spawn(run_recovery(cluster.clone()));
    tasks.spawn(reconcile_replicas(cluster.clone()));
    tasks.spawn(purge_metadata_log(cluster.clone()));
    tasks.spawn(release_memory(cluster.context.ticks.clone()));
    tasks.spawn(monitor_disk_space(cluster.clone()));
    tasks.spawn(run_metadata_contact(cluster.clone()));
    tasks.spawn(run_reassignments(cluster.clone()));
    tasks.spawn(run_preferred_leaders(cluster.clone(), leaving));
}

async fn release_memory(mut ticks: watch::Receiver<u64>) {
    while ticks.changed().await.is_ok() {
        // This fails only while the runtime shuts down.
        drop(tokio::task::spawn_blocking(chronik_platform::release_unused_memory).await);
    }
}

/// Opens the storage and connects to the peers.
fn connect(
    spec: NodeSpec,
    log_ends: mpsc::Sender<(NodeId, LogEnds)>,
    metadata: &MetadataApplier,
    ticks: &watch::Sender<u64>,
) -> Result<(Cluster, Arc<PeerRequestRouter>), FatalError> {
    let boot = BootId(rand::random());
    let stored_index = |name| StoredIndex::read(&spec.data_dir, name, spec.settings.sync_mode());
    let disk_loss = stored_index(identity::DISK_LOSS)?;
    let last_move = stored_index(identity::LAST_MOVE)?;
    let storage = open_storage(&spec)?;
    let groups = RaftGroups::default();
    let leaders = LeaderTable::default();
    let requests = Arc::new(PeerRequestRouter {
        groups: groups.clone(),
        gossip: GossipReceiver {
            leaders: leaders.clone(),
            log_ends,
        },
        cluster: watch::Sender::new(None),
        broker: watch::Sender::new(None),
    });
    let links = Links::start(&spec, boot, Arc::<PeerRequestRouter>::clone(&requests))
        .map_err(|error| FatalError::io("cannot bind the peer port", &error))?;
    let cluster = Cluster {
        boot,
        storage,
        groups,
        events: GroupEvents::default(),
        context: NodeContext {
            gossip: GossipSender {
                me: spec.node,
                boot,
                leaders: leaders.clone(),
                links: links.clone(),
            },
            leaders,
            peers: links.peers(),
            ticks: ticks.subscribe(),
            partition_ticks: watch::Sender::new(0),
            images: metadata.image.subscribe(),
            is_metadata_current: watch::Sender::new(false),
            settings: Arc::new(spec.settings.clone()),
            compaction: CompactionThread::start(),
        },
        links,
        tasks: TaskTracker::new(),
        disk_loss,
        last_move,
        last_added: stored_index(identity::LAST_ADDED)?,
        partitions: Arc::default(),
        producer_ids: Arc::default(),
        stuck: Arc::default(),
        initializer_queue: Arc::default(),
        acl_lease_end: Arc::default(),
        fence_timer: Arc::new(FenceTimer::new(std::time::Instant::now()).into()),
        spec: Arc::new(spec),
    };
    Ok((cluster, requests))
}

async fn start_metadata_group(
    cluster: &Cluster,
    applier: MetadataApplier,
) -> Result<(), FatalError> {
    let log = cluster
        .storage
        .open_log(GroupId::METADATA, LogKind::Opaque)
        .map_err(|error| storage_failed(&error))?;
    planted_bugs::record_startup_index(log.state().last.map(|last| last.index));
    let members = GroupMembership {
        me: MemberId::new(cluster.spec.node, 0),
        nodes: ReplicaNodes::fixed(cluster.spec.node_ids()),
        log_loss: LogLoss::of_metadata(log.state().vote),
    };
    let group = cluster
        .start_group(GroupId::METADATA, members, log, Box::new(applier))
        .await
        .map_err(|error| FatalError::io("cannot start the replica of the metadata log", &error))?;
    cluster.groups.insert(group);
    Ok(())
}

fn search_access(spec: &NodeSpec) -> Access {
    let passwords = BrokerPasswords::new(&spec.all_ports, &spec.security, &spec.settings);
    Access::for_records(&spec.security, Arc::new(passwords))
}

fn serve(port: u16, tasks: &TaskTracker, routes: Router, access: Access) -> Result<(), FatalError> {
    let listeners = chronik_ports::bind_loopback(port)
        .map_err(|error| FatalError::precondition(error.to_string()))?;
    tasks.spawn(chronik_ports::http::serve(listeners, routes, access));
    Ok(())
}

fn open_storage(spec: &NodeSpec) -> Result<Storage, FatalError> {
    let options = StorageOptions {
        sync: spec.settings.sync_mode(),
        wal_bytes: spec.settings.wal_bytes(),
        segment_bytes: spec.settings.segment_bytes(),
        voter_check: Some(VoterCheck {
            node: spec.node,
            is_only_voter,
        }),
    };
    let (storage, damage) =
        Storage::open(&spec.data_dir, options).map_err(|error| storage_failed(&error))?;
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
