//! A client for a running cluster, used by commands, tests and scenarios.
//!
//! Each call opens its own connection to the control socket. The call fails if the supervisor of
//! another cluster responds, or if the cluster's directory is locked but no supervisor answers.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_client::BrokerProfile;
use chronik_client::admin::metadata;
use chronik_model::defaults::{READY_TIMEOUT, STOP_GRACE};
use chronik_model::{Capability, ClusterSpec, NodeId};
use futures::future::{join_all, try_join_all};
use serde::de::DeserializeOwned;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout_at};

use super::connection::{Connection, is_temporary, peer_pid};
use super::stored_cluster::{find_dir, locked, not_running};
use crate::api::traffic::{Activity, Traffic};
use crate::api::{
    ActionRequest, ActionResult, ActiveFault, ClusterEvent, ClusterName, ClusterStatus, Command,
    ControlError, ControlErrorCode, Fault, HealScope, InjectedFault, NodeAction, NodeView, Problem,
    ProjectDocument, Reaction, Request, Response, RoleHolder, Selector,
};
use crate::probe::wait_until_ports_close;
use crate::relay::peers::link_probe::{self, LinkProbeError};
use crate::state_dir::ClusterDir;
use crate::state_dir::panic_log::PanicLog;
use crate::state_dir::user_dirs::{UserDirs, socket_name};

/// How long a new supervisor may take to bind its socket.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two attempts to connect.
const CONNECT_AGAIN: Duration = Duration::from_millis(5);
/// Timeout of simple requests.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of a probe through a link, which `net slow` may delay.
const LINK_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a request to one of our own nodes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of actions, long enough for a rolling restart of many nodes. The supervisor has a
/// shorter deadline for each node.
const ACTION_TIMEOUT: Duration = Duration::from_mins(10);

/// A client of a supervisor's control socket. Each request fails if the cluster is not running, or if its
/// supervisor rejects the request or does not respond in time.
#[derive(Debug, Clone)]
pub struct ClusterHandle {
    name: ClusterName,
    dir: ClusterDir,
    panics: PanicLog,
    /// The process id of the only supervisor that this handle may reach; `None` for any.
    supervisor: Option<i32>,
}

impl ClusterHandle {
    /// Returns a handle to the supervisor of the named cluster. Fails if the cluster is not running.
    pub async fn connect(user_dirs: &UserDirs, name: &ClusterName) -> Result<Self, ControlError> {
        let dir = find_dir(user_dirs, name)?;
        let handle = Self {
            name: name.clone(),
            dir,
            panics: PanicLog::of(user_dirs, name),
            supervisor: None,
        };
        drop(handle.dial().await?);
        Ok(handle)
    }

    /// Binds the handle to the supervisor process that currently runs the cluster. Fails if there is none.
    ///
    /// If the cluster restarts or another cluster takes its name, later calls fail with "not running".
    pub async fn pinned(self) -> Result<Self, ControlError> {
        let supervisor = peer_pid(self.dial().await?.requests.as_ref());
        Ok(Self { supervisor, ..self })
    }

    /// Whether the supervisor has stopped. Tries to connect to it, and returns true only if that fails with
    /// `NotRunning`.
    pub async fn has_stopped(&self) -> bool {
        let dialed = self.dial().await;
        dialed.is_err_and(|error| error.code == ControlErrorCode::NotRunning)
    }

    pub fn dir(&self) -> &ClusterDir {
        &self.dir
    }

    pub fn panics(&self) -> &PanicLog {
        &self.panics
    }

    /// The current status, including the nodes' partition counts, lag and panics. Fails if the supervisor does not respond.
    pub async fn status(&self) -> Result<ClusterStatus, ControlError> {
        let status = self.request(&Request::Status, ANSWER_TIMEOUT).await?;
        let panics = self.panics.read();
        Ok(ClusterStatus { panics, ..status })
    }

    /// Returns the cluster status without partition counts and lag. The nodes are not queried, so a paused node cannot
    /// delay the call. Fails if the supervisor does not respond.
    pub async fn quick_status(&self) -> Result<ClusterStatus, ControlError> {
        self.request(&Request::Nodes, ANSWER_TIMEOUT).await
    }

    /// Starts the nodes that are down, resumes those that are paused, and requests a setup of `project`. Does not wait:
    /// the status shows the progress. Fails if the cluster is stopping or unreachable, or a node cannot be spawned.
    pub async fn start_all(&self, project: Option<ProjectDocument>) -> Result<(), ControlError> {
        let request = Request::Command(Command::StartAll(project));
        self.request(&request, READY_TIMEOUT).await
    }

    /// Tells the supervisor that the caller has applied `project`, so that a setup after a loss of the metadata uses this
    /// version. Has no effect on a cluster that runs without a project. Fails if the cluster is stopping or unreachable.
    pub async fn remember_project(&self, project: ProjectDocument) -> Result<(), ControlError> {
        let request = Request::Command(Command::RememberProject(project));
        self.request(&request, READY_TIMEOUT).await
    }

    /// Waits until the cluster is ready, and returns its status. Fails if that takes longer than `timeout`.
    pub async fn wait_ready(&self, timeout: Duration) -> Result<ClusterStatus, ControlError> {
        let request = Request::WaitReady { timeout };
        self.request(&request, timeout + ANSWER_TIMEOUT).await
    }

    /// Applies `action`, such as a kill or pause, to the selected nodes, and waits until it has taken effect. If
    /// `duration` is set, the action is undone after that time. Fails if `selector` cannot be resolved to nodes, or the
    /// wait times out.
    pub async fn apply_action(
        &self,
        action: NodeAction,
        selector: Selector,
        duration: Option<Duration>,
    ) -> Result<ActionResult, ControlError> {
        let request = Request::Act(ActionRequest {
            action,
            select: selector,
            lasting: duration,
        });
        self.request(&request, ACTION_TIMEOUT).await
    }

    /// Injects a fault and waits until its effect is confirmed. It ends after `duration`, if given, or on
    /// [`Self::heal`]. Fails if the fault is invalid, its precondition is not met, or it has no effect.
    pub async fn inject(
        &self,
        fault: Fault,
        duration: Option<Duration>,
    ) -> Result<InjectedFault, ControlError> {
        let message = format!("cannot {fault}: it is down or already paused");
        let injected = self.inject_all(vec![fault], duration).await?.pop();
        injected.ok_or_else(|| ControlError::new(ControlErrorCode::NotReady, message))
    }

    /// Like [`Self::inject`], for several faults that begin together. None begins if one of them is invalid.
    pub async fn inject_all(
        &self,
        faults: Vec<Fault>,
        lasting: Option<Duration>,
    ) -> Result<Vec<InjectedFault>, ControlError> {
        let request = Request::Inject { faults, lasting };
        self.request(&request, ACTION_TIMEOUT).await
    }

    /// Waits until the cluster has reacted to the faults that are active, and has moved each `watched` role away from a
    /// node that cannot serve it. If the cluster cannot do that, or not in time, the result has a warning.
    pub async fn await_reaction(&self, watched: Vec<RoleHolder>) -> Result<Reaction, ControlError> {
        let request = Request::AwaitReaction(watched);
        self.request(&request, ACTION_TIMEOUT).await
    }

    /// Ends the faults that `scope` selects, waits until the affected nodes are ready, and returns the ended faults.
    /// Fails if `scope` names a fault that is not active, or a node does not start.
    pub async fn heal(&self, scope: HealScope) -> Result<Vec<ActiveFault>, ControlError> {
        self.request(&Request::Heal(scope), ACTION_TIMEOUT).await
    }

    /// Discards the recorded traffic, so that a verdict covers only what follows. Fails if the cluster is not running.
    pub async fn clear_traffic(&self) -> Result<(), ControlError> {
        self.request(&Request::ClearTraffic, ACTION_TIMEOUT).await
    }

    /// Asks the supervisor for a summary of the Kafka client traffic so far. Fails if the cluster is unreachable, or
    /// runs without the relays that record this traffic.
    pub async fn activity(&self) -> Result<Activity, ControlError> {
        self.request(&Request::Activity, ANSWER_TIMEOUT).await
    }

    /// Returns the client traffic recorded by the relays, which are proxies between Kafka clients and nodes. Fails if
    /// the cluster has no such relays, or the recording is unreadable. Also fails after a panic in the cluster, so that no
    /// verdict rests on its recording.
    pub async fn traffic(&self) -> Result<Traffic, ControlError> {
        let path: PathBuf = self.request(&Request::Traffic, READY_TIMEOUT).await?;
        let read = async {
            let bytes = tokio::fs::read(&path).await?;
            tokio::fs::remove_file(&path).await?;
            rmp_serde::from_slice(&bytes).map_err(io::Error::other)
        };
        let traffic = read
            .await
            .map_err(|error| ControlError::from_error(ControlErrorCode::Precondition, &error))?;
        self.panics.require_empty()?;
        Ok(traffic)
    }

    /// Tests the network link between two nodes by sending a probe over it. Fails if the link's address is unknown, the
    /// connection fails, or no response arrives within `timeout`.
    pub async fn probe_link(
        &self,
        from: NodeId,
        to: NodeId,
        timeout: Duration,
    ) -> Result<(), LinkProbeError> {
        let (address, greeting) = link_probe::target(&self.dir, from, to).await?;
        link_probe::check_responds(address, greeting, timeout).await
    }

    /// Probes the nodes that `status` lists as ready, and marks them as not ready if they do not respond or cannot
    /// reach a majority. If the controller is not ready, marks all other nodes as not ready too. `spec`
    /// has the credentials, and determines the probe timeout.
    ///
    /// This catches recent failures that the supervisor has not noticed yet.
    pub async fn confirm_ready(&self, status: &mut ClusterStatus, spec: &ClusterSpec) {
        let profile = BrokerProfile::of(spec);
        let within = spec.engine.request_timeout(PROBE_TIMEOUT);
        let probes = status.nodes.iter().map(async |node| {
            if !node.is_ready() {
                return node.waiting_for.clone();
            }
            if metadata(&profile.on_loopback(node.ports.kafka), Some(&[]), within)
                .await
                .is_err()
            {
                return Some(format!("a Metadata response on port {}", node.ports.kafka));
            }
            let is_isolated = status.has_link_fault()
                && !self
                    .reaches_majority(node.id, status, within.max(LINK_TIMEOUT))
                    .await;
            is_isolated.then(|| String::from("links to a majority of the nodes"))
        });
        let results = join_all(probes).await;
        for (node, waiting_for) in status.nodes.iter_mut().zip(results) {
            node.waiting_for = waiting_for;
        }
        let is_lost_leader =
            |node: &NodeView| status.leader.as_ref() == Some(&node.name) && !node.is_ready();
        if status.nodes.iter().any(is_lost_leader) {
            for node in status.nodes.iter_mut().filter(|node| node.is_ready()) {
                node.waiting_for = Some(String::from("a new leader"));
            }
        }
    }

    /// Checks that all nodes can reach each other. Fails if an injected network fault separates two nodes. A link that
    /// is only slow passes.
    pub async fn require_links(&self, status: &ClusterStatus) -> Result<(), ControlError> {
        let nodes = status
            .nodes
            .iter()
            .filter(|_| status.has_link_fault())
            .map(|node| node.id);
        let probes = nodes
            .clone()
            .flat_map(|from| nodes.clone().map(move |to| (from, to)))
            .filter(|(from, to)| from != to)
            .map(async |(from, to)| {
                self.probe_link(from, to, LINK_TIMEOUT)
                    .await
                    .map_err(|_why| {
                        let message = format!(
                            "a network fault separates {from} and {to} of cluster {}",
                            self.name
                        );
                        ControlError::new(ControlErrorCode::Precondition, message)
                            .with_problem(self.name.as_str(), Problem::BrokenLink)
                    })
            });
        try_join_all(probes).await.map(drop)
    }

    async fn reaches_majority(
        &self,
        from: NodeId,
        status: &ClusterStatus,
        within: Duration,
    ) -> bool {
        let peers = status.nodes.iter().filter(|peer| peer.id != from);
        let probes = join_all(peers.map(|peer| self.probe_link(from, peer.id, within))).await;
        probes.iter().flatten().count() >= status.nodes.len() / 2
    }

    /// Stops the cluster and waits until its supervisor has exited. Fails if it does not exit in time, or a
    /// broker's port stays open.
    pub async fn down(&self) -> Result<(), ControlError> {
        self.stop_with(Command::Down).await
    }

    /// Like [`Self::down`], but kills the nodes. It is for a cluster whose data the caller deletes.
    pub async fn discard(&self) -> Result<(), ControlError> {
        self.stop_with(Command::Discard).await
    }

    async fn stop_with(&self, command: Command) -> Result<(), ControlError> {
        let mut connection = self.dial().await?;
        let spec = self.dir.load_spec().ok().flatten();
        let grace = spec
            .as_ref()
            .map_or(STOP_GRACE, |spec| spec.engine.down_grace());
        let deadline = Instant::now() + grace + ANSWER_TIMEOUT;
        let request = Request::Command(command);
        match self.exchange(&mut connection, &request, deadline).await {
            // A supervisor without running nodes can exit before it has written its response.
            Err(error) if error.code == ControlErrorCode::NotRunning => {}
            result => result?,
        }
        // Wait until the connection ends: the supervisor has then released its lock and exited.
        let ended = timeout_at(deadline, connection.responses.next()).await;
        ended.map(drop).map_err(|_elapsed| {
            locked(&self.name, self.dir.path(), "its supervisor does not exit")
        })?;
        match spec.filter(|spec| !spec.engine.has(Capability::SingleProcess)) {
            Some(spec) => {
                wait_until_ports_close(&spec.name, || {
                    spec.node_ids()
                        .map(|id| (id, spec.ports.ports_of(id).kafka))
                        .collect()
                })
                .await
            }
            None => Ok(()),
        }
    }

    /// Subscribes to all events from now on. Fails if the supervisor is unreachable.
    pub async fn subscribe(&self) -> Result<ClusterEvents, ControlError> {
        let mut connection = self.dial().await?;
        self.send(&mut connection, &Request::Subscribe).await?;
        Ok(ClusterEvents { connection })
    }

    /// Returns a guard that prevents leftover faults: when the guard is dropped or this process exits, the supervisor
    /// ends all faults. [`FaultGuard::keep_faults`] cancels that cleanup. Fails if the supervisor does not respond.
    pub async fn fault_guard(&self) -> Result<FaultGuard, ControlError> {
        let mut connection = self.dial().await?;
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        self.exchange::<()>(&mut connection, &Request::Guard, deadline)
            .await?;
        Ok(FaultGuard {
            handle: self.clone(),
            connection,
        })
    }

    async fn request<T: DeserializeOwned>(
        &self,
        request: &Request,
        within: Duration,
    ) -> Result<T, ControlError> {
        let mut connection = self.dial().await?;
        let deadline = Instant::now() + within;
        self.exchange(&mut connection, request, deadline).await
    }

    async fn exchange<T: DeserializeOwned>(
        &self,
        connection: &mut Connection,
        request: &Request,
        deadline: Instant,
    ) -> Result<T, ControlError> {
        self.send(connection, request).await?;
        let line = timeout_at(deadline, connection.responses.next()).await;
        let silent = |why: &str| locked(&self.name, self.dir.path(), why);
        let line = line.map_err(|_elapsed| silent("its supervisor does not answer"))?;
        let Ok(Some(line)) = line else {
            return Err(self
                .not_running()
                .with_detail("its supervisor has just exited"));
        };
        let response: Response<T> = serde_json::from_str(&line).map_err(|_| {
            silent("its supervisor may be another version of chronik-dev")
                .with_problem(self.name.as_str(), Problem::OtherVersion)
        })?;
        let Response {
            cluster, directory, ..
        } = &response;
        if cluster != self.name.as_str() || Path::new(directory) != self.dir.path() {
            let why = format!("the supervisor of cluster {cluster} in {directory} answered");
            return Err(silent(&why));
        }
        response.result
    }

    async fn send(
        &self,
        connection: &mut Connection,
        request: &Request,
    ) -> Result<(), ControlError> {
        let line = serde_json::to_string(request).expect("a request is plain data") + "\n";
        let sent = connection.requests.write_all(line.as_bytes()).await;
        sent.map_err(|error| {
            self.not_running()
                .with_detail(format!("caused by: {error}"))
        })
    }

    /// Connects. A supervisor that holds the lock may not have bound its socket yet, so this
    /// retries.
    async fn dial(&self) -> Result<Connection, ControlError> {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        loop {
            let error = match self.connect_once().await {
                Ok(stream) if self.supervisor.is_some() && self.supervisor != peer_pid(&stream) => {
                    return Err(self
                        .not_running()
                        .with_detail("another supervisor has taken its place"));
                }
                Ok(stream) => return Ok(Connection::new(stream)),
                Err(error) => error,
            };
            if !self.dir.is_locked() {
                return Err(self.not_running());
            }
            if Instant::now() > deadline || !is_temporary(&error) {
                let locked = locked(&self.name, self.dir.path(), "no supervisor answers");
                return Err(locked.with_detail(format!("caused by: {error}")));
            }
            sleep(CONNECT_AGAIN).await;
        }
    }

    fn not_running(&self) -> ControlError {
        self.panics.explain(not_running(&self.name))
    }

    async fn connect_once(&self) -> io::Result<UnixStream> {
        let path = self.dir.socket_path()?;
        // The path is empty while the supervisor writes it. A copy of a directory has the path of the original.
        if !path.ends_with(socket_name(self.name.as_str(), self.dir.path())) {
            return Err(io::ErrorKind::NotFound.into());
        }
        UnixStream::connect(path).await
    }
}

/// A connection to the supervisor. When it is closed, the supervisor reverts all faults.
#[derive(Debug)]
pub struct FaultGuard {
    handle: ClusterHandle,
    connection: Connection,
}

impl FaultGuard {
    /// Keeps the injected faults active after this guard is gone. Without this call, dropping the guard ends them.
    /// Fails if the supervisor does not respond.
    pub async fn keep_faults(mut self) -> Result<(), ControlError> {
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let connection = &mut self.connection;
        let released = self
            .handle
            .exchange(connection, &Request::Release, deadline);
        released.await
    }
}

#[derive(Debug)]
pub struct ClusterEvents {
    connection: Connection,
}

impl ClusterEvents {
    /// The next event; `None` if the supervisor has exited.
    pub async fn next(&mut self) -> Option<ClusterEvent> {
        let line = self.connection.responses.next().await.ok()??;
        let response: Response<ClusterEvent> = serde_json::from_str(&line).ok()?;
        response.result.ok()
    }
}
