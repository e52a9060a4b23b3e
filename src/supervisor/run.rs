//! Runs a supervisor from start to end.
//!
//! 1. Claim the directory.
//! 2. Bind the control socket.
//! 3. Lease the ports.
//! 4. Start the relays, the Schema Registry and the browser page.
//! 5. Run the actor until no node is running.
//! 6. Remove an ephemeral cluster, and release the ports.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::passwords::BrokerPasswords;
use chronik_model::ClusterSpec;
use chronik_ports::http::{self, Access, Router};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{broadcast, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::actor::{ApplyProject, Event, Supervisor, SupervisorExit};
use super::api::{ClusterEvent, LaunchRequest};
use super::control::server::ControlSocket;
use super::process::spawn::{Spawner, assert_main_thread};
use super::process::termination_signals::TerminationSignals;
use super::relay::kafka::ClientRelays;
use super::relay::peers::Relays;
use super::startup::error::StartError;
use super::startup::prepare::{PreparedCluster, claim_directory, prepare, remove_if_new};
use super::state_dir::log_rotation::rotate_logs;
use super::state_dir::panic_log::PanicLog;
use super::state_dir::user_dirs::UserDirs;

/// How many events a slow listener may lag behind before it misses some.
const MAX_EVENT_LAG: usize = 4096;
/// Signals within this time count as one. `timeout` and other programs signal both the process and
/// its group, and no user presses Ctrl-C twice that fast.
const ONE_PRESS: Duration = Duration::from_millis(50);

/// What the program gives to the supervisor that it runs.
pub struct SupervisorSetup {
    pub user_dirs: UserDirs,
    pub spawner: Spawner,
    /// Builds the routes of the page's port. Search and the page are Kafka clients, which this crate does not know.
    pub page_routes: fn(&ClusterSpec) -> Router,
    /// The setup of a project is a Kafka client too.
    pub apply_project: ApplyProject,
}

fn system(doing: &'static str) -> impl FnOnce(io::Error) -> StartError {
    move |source| StartError::System { doing, source }
}

/// Starts a cluster and supervises it until it stops. Must be called on the main thread, because nodes die with the
/// thread that spawned them. Fails if the async runtime or the cluster's directory, ports or relays cannot be set up.
///
/// `event_listener` consumes the cluster's events, and is awaited before this function returns. The future
/// `launcher_exit` should complete when the launching process exits; the cluster then stops.
pub fn supervise<L, W>(
    setup: SupervisorSetup,
    request: &LaunchRequest,
    event_listener: impl FnOnce(broadcast::Receiver<ClusterEvent>) -> L,
    launcher_exit: W,
) -> Result<SupervisorExit, StartError>
where
    L: Future<Output = ()> + Send + 'static,
    W: Future<Output = ()> + Send + 'static,
{
    assert_main_thread();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(system("start the runtime"))?;
    // `block_on` runs its future on this thread, so the main thread spawns all nodes.
    runtime.block_on(async {
        let (cluster_events, receiver) = broadcast::channel(MAX_EVENT_LAG);
        let mut listeners = JoinSet::new();
        listeners.spawn(event_listener(receiver));
        let exit = run(setup, request, cluster_events, launcher_exit).await;
        listeners.join_next().await;
        exit
    })
}

/// Starts the cluster that `request` describes, and supervises it until it stops. The caller passes a `launcher_exit`
/// future that completes when the launching process exits; the supervisor then stops the cluster.
///
/// Fails if the signal handlers, the cluster's directory, the ports or the relays cannot be set up. Also fails if a
/// temporary cluster's directory cannot be removed after the stop.
pub(crate) async fn run(
    setup: SupervisorSetup,
    request: &LaunchRequest,
    cluster_events: broadcast::Sender<ClusterEvent>,
    launcher_exit: impl Future<Output = ()> + Send + 'static,
) -> Result<SupervisorExit, StartError> {
    let began = Instant::now();
    let user_dirs = &setup.user_dirs;
    let termination_signals = TerminationSignals::listen().map_err(system("listen for signals"))?;
    // Ctrl-Z must not stop the relays. tokio's handler stays installed, so the signal is ignored
    // from here on.
    let suspend = SignalKind::from_raw(nix::sys::signal::SIGTSTP as i32);
    drop(signal(suspend).map_err(system("listen for signals"))?);
    let claimed = claim_directory(user_dirs, request)?;
    let last_panic = PanicLog::of(user_dirs, &request.cluster).start_again();
    let socket = match ControlSocket::bind(user_dirs, &request.cluster, claimed.dir()) {
        Ok(socket) => socket,
        Err(error) => return Err(remove_if_new(claimed, error)),
    };
    let mut prepared = prepare(user_dirs, claimed, request).await?;
    prepared.notices.extend(last_panic);
    let removed = prepared.claimed.wait_for_removal();

    announce(&cluster_events, &prepared);
    let relays = (!prepared.spec.direct)
        .then(|| Relays::start(&prepared.spec.ports, &prepared.spec.engine))
        .transpose()
        .map_err(system("start the relays"))?;
    let spec = prepared.spec.clone();
    let dir = prepared.claimed.dir().clone();
    let clients = ClientRelays::start(&spec, &dir).map_err(system("start the relays"))?;
    let supervisor = Supervisor::new(
        prepared,
        (relays, clients),
        (setup.spawner.clone(), setup.apply_project),
        (request, began),
        cluster_events.clone(),
    );
    let mut helpers = start_http_servers(&setup, &spec, supervisor.watch_registry_gate())?;
    if !spec.ephemeral {
        let logs = spec.node_ids().map(|node| dir.node_log(node));
        helpers.spawn(rotate_logs(logs.collect()));
    }
    let context = supervisor.context();
    helpers.spawn(forward(termination_signals, context.events.clone()));
    helpers.spawn(send_after(
        launcher_exit,
        Event::LauncherGone,
        context.events.clone(),
    ));
    helpers.spawn(send_after(
        removed,
        Event::DirectoryRemoved,
        context.events.clone(),
    ));
    helpers.spawn(socket.serve(context));
    let (exit, removed) = supervisor.run().await;
    let last = match &exit {
        SupervisorExit::Failed(error) => ClusterEvent::Failed {
            trouble: error.clone(),
        },
        _ => ClusterEvent::Stopped,
    };
    drop(cluster_events.send(last));
    helpers.shutdown().await;
    removed.map_err(StartError::Remove)?;
    Ok(exit)
}

/// Serves the Schema Registry, if the cluster has one, and the browser page.
fn start_http_servers(
    setup: &SupervisorSetup,
    spec: &ClusterSpec,
    registry_gate: watch::Receiver<bool>,
) -> Result<JoinSet<()>, StartError> {
    let spawner = setup.spawner.clone();
    let trial = Box::new(move |bundle: &[u8]| spawner.try_schema(bundle));
    let registry = chronik_registry::server::start(spec, trial, registry_gate)
        .map_err(system("start the Schema Registry"))?;
    let mut servers = JoinSet::from_iter(registry);
    let mut listeners = chronik_ports::bind_loopback(spec.ports.page)?;
    let passwords = Arc::new(BrokerPasswords::new(
        &spec.ports.nodes,
        &spec.security,
        &spec.node_settings(),
    ));
    let mut access = Access::for_records(&spec.security, passwords.clone());
    if let Some(listener) = spec
        .containers
        .iter()
        .find(|listener| listener.published_base().is_some())
    {
        listeners.push(chronik_ports::bind_address(
            (listener.address, spec.ports.page).into(),
        )?);
        access = Access::for_records_beside(&listener.security, &spec.security, passwords);
        access.container_hosts = Some(spec.container_hosts());
    }
    servers.spawn(http::serve(listeners, (setup.page_routes)(spec), access));
    Ok(servers)
}

fn announce(cluster_events: &broadcast::Sender<ClusterEvent>, prepared: &PreparedCluster) {
    let starting = ClusterEvent::Starting {
        cluster: prepared.spec.name.clone(),
        nodes: prepared.spec.node_count(),
        directory: prepared.claimed.dir().path().to_owned(),
    };
    let notices = prepared
        .notices
        .iter()
        .cloned()
        .map(|text| ClusterEvent::Notice { text });
    for event in std::iter::once(starting).chain(notices) {
        // This fails only if there are no listeners.
        drop(cluster_events.send(event));
    }
}

async fn send_after(happens: impl Future<Output = ()>, event: Event, events: mpsc::Sender<Event>) {
    happens.await;
    // This fails only if the supervisor's event loop has ended already.
    drop(events.send(event).await);
}

async fn forward(mut termination_signals: TerminationSignals, events: mpsc::Sender<Event>) {
    let mut last: Option<Instant> = None;
    loop {
        termination_signals.next().await;
        if last.is_some_and(|last| last.elapsed() < ONE_PRESS) {
            continue;
        }
        last = Some(Instant::now());
        if events.send(Event::Interrupt).await.is_err() {
            return;
        }
    }
}
