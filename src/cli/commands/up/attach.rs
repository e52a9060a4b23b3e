//! `up` for a cluster that is running: starts the nodes that are down, as `docker compose up` does.

use std::net::Ipv4Addr;
use std::time::Duration;

use chronik_model::{ClientListener, ClusterSpec, HostPort};
use chronik_project::Project;
use chronik_supervisor::{
    AwaitedNodes, ClusterHandle, ClusterState, ClusterStatus, ControlError, ControlErrorCode,
    LaunchRequest, NodeState, NodeView, Problem, ReplicaReports, SetupStatus,
    check_option_conflicts, find, load_spec,
};
use tokio::time::{Instant, sleep};

use super::{Args, LOOK_AGAIN};
use crate::cli::context::cluster::user_dirs;
use crate::cli::context::duration::millis;
use crate::cli::context::launch::{ReadyCluster, has_majority};
use crate::cli::output::advice::{command, with_advice};
use crate::cli::output::outcome::{CommandResult, Failure, FailureCode};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::tables;

/// One of our own nodes that runs and is not ready after this time waits for the end of a network fault.
/// Without `--timeout`, `up` then gives up.
const DURING_FAULT_TIMEOUT: Duration = Duration::from_secs(3);
/// `--wait none` waits this long for the setup of a cluster that is serving clients under the earlier project file.
const BRIEF_SETUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest wait for a supervisor that has locked a new directory, and has not marked it as a cluster yet.
const MARK_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs `up` on a cluster that is already running: starts exited nodes, resumes paused ones, and waits until the
/// cluster is ready. Fails if `request` conflicts with the cluster's stored configuration, or on a timeout.
pub(super) async fn attach(
    printer: &Printer,
    args: &Args,
    request: &LaunchRequest,
    project: &Project,
) -> CommandResult {
    let began = Instant::now();
    let deadline = began + request.timeout;
    let handle = connect(request).await?;
    check_option_conflicts(&user_dirs(), request)
        .map_err(|error| with_advice(&error, &request.cluster))?;
    if load_spec(&user_dirs(), &request.cluster).is_ok_and(|spec| !request.features.are_in(&spec)) {
        return Err(Failure::usage(
            "the Schema Registry, listeners and users cannot be changed while the cluster runs, and ACLs cannot be turned on or off",
        )
        .hint(format!(
            "{}, then repeat this command",
            command(request.cluster.as_str(), "down")
        )));
    }
    printer.print_progress(format!("cluster {} is already running", request.cluster));
    let before = without_stopping_nodes(&handle, deadline).await?;
    for node in &before.nodes {
        match node.state {
            NodeState::Exited => printer.print_progress(format!("starting {}", node.name)),
            NodeState::Paused => printer.print_progress(format!("resuming {}", node.name)),
            _ => {}
        }
    }
    let loss = handle.dir().data_loss_warning();
    let started = async {
        handle.start_all(project.document()?).await?;
        until_ready(&handle, args, deadline).await
    };
    let mut status = started
        .await
        .map_err(|failure| as_interruption(failure, &before))?;
    status.took_ms = status.took_ms.and(Some(millis(began.elapsed())));
    let warnings = not_ready(&status)
        .chain(unmet(request, &status))
        .chain(dropped_settings(request))
        .chain(loss);
    let mut ready = ReadyCluster::new(status.clone()).await?;
    ready.warnings.extend(warnings);
    Ok(ready.announce(printer))
}

/// Of two simultaneous starts, the second sees the lock of the first before it can find the cluster by its name.
async fn connect(request: &LaunchRequest) -> Result<ClusterHandle, ControlError> {
    let deadline = Instant::now() + MARK_TIMEOUT;
    while find(&user_dirs(), &request.cluster).is_none() && Instant::now() < deadline {
        sleep(LOOK_AGAIN).await;
    }
    ClusterHandle::connect(&user_dirs(), &request.cluster).await
}

/// After NOT_RUNNING, `up` starts the cluster again. That must not undo a `down` that came after this `up`.
fn as_interruption(failure: Failure, before: &ClusterStatus) -> Failure {
    let was_running = before.took_ms.is_some() && before.state != ClusterState::Stopping;
    if !was_running || failure.code != FailureCode::NotRunning {
        return failure;
    }
    let message = format!("cluster {} was stopped before it was ready", before.cluster);
    ControlError::new(ControlErrorCode::Interrupted, message).into()
}

/// A node that is stopping can be started only after it has exited.
async fn without_stopping_nodes(
    handle: &ClusterHandle,
    deadline: Instant,
) -> Result<ClusterStatus, Failure> {
    loop {
        let status = handle.quick_status().await?;
        let is_stopping = |node: &NodeView| node.state == NodeState::Stopping;
        if !status.nodes.iter().any(is_stopping) || Instant::now() > deadline {
            return Ok(status);
        }
        sleep(LOOK_AGAIN).await;
    }
}

async fn until_ready(
    handle: &ClusterHandle,
    args: &Args,
    mut deadline: Instant,
) -> Result<ClusterStatus, Failure> {
    let began = Instant::now();
    let name = args.cluster.named_cluster()?.name;
    // The dashboard shows what is not ready.
    let wait = if args.ui {
        AwaitedNodes::None
    } else {
        args.wait
    };
    loop {
        let mut status = handle.quick_status().await?;
        let required = wait.required_count(status.nodes.len());
        if required > 0 {
            let setup_began = Instant::now();
            status = after_running_setup(handle, status).await?;
            deadline += setup_began.elapsed();
        }
        if let Some(SetupStatus::Failed { error }) = status.setup {
            return Err((*error).into());
        }
        let seems_ready = status.ready_nodes() >= required;
        if seems_ready && required > 0 {
            // A supervisor that is starting may still change the credentials.
            let spec = load_spec(&user_dirs(), &name)?;
            handle.confirm_ready(&mut status, &spec).await;
        }
        let is_ready =
            status.took_ms.is_some() && status.ready_nodes() >= required && status.is_set_up();
        let skips_setup =
            required == 0 && (!has_majority(&status) || began.elapsed() > BRIEF_SETUP_TIMEOUT);
        if is_ready || skips_setup {
            return Ok(status);
        }
        if status.state == ClusterState::Stopping {
            return Err(
                ControlError::new(ControlErrorCode::NotRunning, "the cluster is stopping").into(),
            );
        }
        let can_run = status.nodes.iter().filter(|node| !node.died).count();
        if let Some(node) = status
            .nodes
            .iter()
            .find(|node| node.died)
            .filter(|_| can_run < required)
        {
            return Err(node.start_error(&status.cluster).into());
        }
        let is_starting = status
            .nodes
            .iter()
            .any(|node| node.state == NodeState::Starting);
        let gives_up = status.lasting_link_fault().is_some()
            && !is_starting
            && !seems_ready
            && args.timeout.is_none()
            && status.engine.is_none()
            && began.elapsed() > DURING_FAULT_TIMEOUT;
        if Instant::now() > deadline || gives_up {
            return Err(too_few_ready(&status).await);
        }
        sleep(LOOK_AGAIN).await;
    }
}

/// Waits while the supervisor applies the project, and returns the status after that. The wait needs no deadline, because
/// each request of the setup has one. Fails if the supervisor does not respond.
async fn after_running_setup(
    handle: &ClusterHandle,
    mut status: ClusterStatus,
) -> Result<ClusterStatus, Failure> {
    while status.setup == Some(SetupStatus::Running) {
        sleep(LOOK_AGAIN).await;
        status = handle.quick_status().await?;
    }
    Ok(status)
}

/// One line for each node that is not ready.
fn not_ready(status: &ClusterStatus) -> impl Iterator<Item = String> {
    status
        .nodes
        .iter()
        .filter(|node| !node.is_ready())
        .map(|node| format!("{}: {}", node.name, tables::node_state(node).1))
}

async fn too_few_ready(status: &ClusterStatus) -> Failure {
    let message = format!(
        "cluster {} is running, but only {} of its {} nodes are ready",
        status.cluster,
        status.ready_nodes(),
        status.nodes.len()
    );
    let error = ControlError::new(ControlErrorCode::NotReady, message);
    let mut error = not_ready(status).fold(error, ControlError::with_detail);
    if status.lasting_link_fault().is_some() {
        let heal = command(&status.cluster, "heal");
        error = error.hint(format!("{heal} ends all faults"));
    }
    let reports = ReplicaReports::request(status).await;
    if !reports.stuck_groups().is_empty() {
        let repair = command(&status.cluster, "repair");
        error = error.hint(format!(
            "{repair} shows what is lost, without changing anything"
        ));
    }
    error
        .with_problem(&status.cluster, Problem::ActionTimeout)
        .into()
}

/// Returns a warning if the running cluster does not use the requested settings or direct links.
/// The warning contains the commands that restart the cluster with them.
fn unmet(request: &LaunchRequest, status: &ClusterStatus) -> Option<String> {
    let spec = load_spec(&user_dirs(), &request.cluster).ok()?;
    let words = missing_options(request, &spec).join(" ");
    (!words.is_empty()).then(|| {
        let down = command(&status.cluster, "down");
        let up = command(&status.cluster, &format!("up -d {words}"));
        format!("{words} does not apply to a running cluster; {down}, then {up}")
    })
}

/// Returns a warning for each setting of the running cluster that the next start will drop.
fn dropped_settings(request: &LaunchRequest) -> Vec<String> {
    let stored = load_spec(&user_dirs(), &request.cluster).map(|spec| spec.settings);
    request
        .dropped_settings(&stored.unwrap_or_default())
        .into_iter()
        .map(|key| {
            format!("{key} is not in chronik.toml, so it applies only until the cluster stops")
        })
        .collect()
}

/// The settings, links and engine of `request` that the cluster lacks, as options of the command line.
pub(super) fn missing_options(request: &LaunchRequest, spec: &ClusterSpec) -> Vec<String> {
    let sets = request.settings.missing_in(&spec.settings);
    let mut words: Vec<String> = sets
        .map(|(key, value)| format!("--set {key}={value}"))
        .collect();
    if request.client_links && spec.client_links.is_none() {
        words.push("--client-links".into());
    }
    let is_open = |asked: &&ClientListener| {
        spec.containers
            .iter()
            .any(|open| is_served_by(asked, open, spec))
    };
    if let Some(asked) = request.containers.iter().find(|asked| !is_open(asked)) {
        words.push(format!("--listen-containers={}", asked.interface()));
    } else if request.containers.is_empty() && !spec.containers.is_empty() && !spec.ephemeral {
        words.push("--listen-containers=false".into());
    }
    if request
        .engine
        .as_ref()
        .is_some_and(|engine| *engine != spec.engine)
    {
        words.push("--engine ENGINE".into());
    }
    words
}

fn is_served_by(asked: &ClientListener, open: &ClientListener, spec: &ClusterSpec) -> bool {
    // The start has dropped these addresses with a notice, and a restart would do so again.
    let is_occupied = |port| {
        open.forwarder.is_none() && open.address == Ipv4Addr::LOCALHOST && spec.ports.contains(port)
    };
    let has_kafka =
        |address: &HostPort| open.dialed.kafka.contains(address) || is_occupied(address.port);
    let has_registry = |address| {
        open.dialed.schema_registry.contains(address) || spec.ports.nodes[0].registry.is_none()
    };
    asked.interface() == open.interface()
        && asked.forwarder.is_some() == open.forwarder.is_some()
        && asked.host == open.host
        && asked.dialed.kafka.iter().all(has_kafka)
        && asked.dialed.schema_registry.iter().all(has_registry)
}
