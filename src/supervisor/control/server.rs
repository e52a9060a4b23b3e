//! Serves the control socket, with one task per connection. These tasks forward commands to the
//! supervisor's event loop, which makes all decisions.
//!
//! The socket is bound as soon as the directory is locked. So a client can connect while the
//! cluster is being prepared, and waits in the backlog.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chronik_model::defaults::CHECK_FILES_EVERY;
use chronik_model::show_duration;
use chronik_ports::ACCEPT_PAUSE;
use chronik_ports::panics::contain_async;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::broadcast;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::{act, injector, reaction};
use crate::actor::context::ControlContext;
use crate::api::{
    ClusterName, ClusterState, ClusterStatus, ControlError, ControlErrorCode, HealScope, NodeState,
    Problem, Request, Response,
};
use crate::probe;
use crate::process::lines::Lines;
use crate::relay::kafka::no_client_links;
use crate::relay::kafka::recorder::SharedRecorder;
use crate::startup::error::StartError;
use crate::state_dir::user_dirs::{UserDirError, UserDirs};
use crate::state_dir::{ClusterDir, TRAFFIC_PREFIX};

/// Maximum number of connections. More clients wait in the backlog.
const MAX_CONNECTIONS: usize = 64;
/// A request may have a project with all its seeds.
const MAX_REQUEST_BYTES: usize = 2 << 30;
/// A client that does not read a response within this time is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// The bound socket of a cluster. Dropping it removes its file.
#[derive(Debug)]
pub(crate) struct ControlSocket {
    listener: UnixListener,
    path: PathBuf,
    user_dirs: UserDirs,
    name: ClusterName,
    dir: ClusterDir,
}

impl ControlSocket {
    /// Binds the Unix socket on which the supervisor receives commands, and stores its path in `dir`. The caller must
    /// hold the cluster's lock, because an existing socket file is treated as stale.
    ///
    /// Fails if there is no usable directory for the socket, or on an I/O error.
    pub(crate) fn bind(
        user_dirs: &UserDirs,
        name: &ClusterName,
        dir: &ClusterDir,
    ) -> Result<Self, StartError> {
        let path = user_dirs.socket_path(name.as_str(), dir.path())?;
        let listener = listen_at(&path).map_err(|source| UserDirError::Io {
            path: path.clone(),
            source,
        })?;
        let socket = Self {
            listener,
            path,
            user_dirs: user_dirs.clone(),
            name: name.clone(),
            dir: dir.clone(),
        };
        dir.set_socket(&socket.path)?;
        Ok(socket)
    }

    /// Binds again if the socket, the file with its path or the marker was removed, for example at a logout. After
    /// an error, the next call tries again.
    async fn restore(&mut self) {
        let user_dirs = self.user_dirs.clone();
        let name = self.name.clone();
        let dir = self.dir.clone();
        let path = self.path.clone();
        let bound = tokio::task::spawn_blocking(move || {
            let is_found = dir.has_marker_file()
                && path.exists()
                && dir.socket_path().is_ok_and(|stored| stored == path);
            (!is_found && dir.may_have_spec()).then(|| {
                dir.create_marker()?;
                Self::bind(&user_dirs, &name, &dir)
            })
        });
        if let Ok(Some(Ok(new))) = bound.await {
            if self.path == new.path {
                // The file belongs to the new socket now.
                self.path.clear();
            }
            *self = new;
        }
    }

    /// Serves requests on the supervisor's control socket until this future is dropped. Starts to accept connections
    /// once the cluster status lists the nodes, so that no client sees an empty cluster.
    pub(crate) async fn serve(mut self, mut context: ControlContext) {
        let has_nodes = |status: &Arc<ClusterStatus>| !status.nodes.is_empty();
        if context.status.wait_for(has_nodes).await.is_err() {
            return;
        }
        let mut connections = JoinSet::new();
        let mut checks = interval(CHECK_FILES_EVERY);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            while connections.len() >= MAX_CONNECTIONS {
                connections.join_next().await;
            }
            tokio::select! {
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, _)) => drop(connections.spawn(serve_client(stream, context.clone()))),
                    Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
                },
                Some(_) = connections.join_next() => {}
                _ = checks.tick() => self.restore().await,
            }
        }
    }
}

fn listen_at(path: &Path) -> io::Result<UnixListener> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

impl Drop for ControlSocket {
    fn drop(&mut self) {
        // An error does not matter: the next supervisor removes the file too.
        drop(std::fs::remove_file(&self.path));
    }
}

async fn serve_client(stream: UnixStream, context: ControlContext) {
    let (read, write) = stream.into_split();
    let mut client = Client {
        requests: Lines::with_limit(read, MAX_REQUEST_BYTES),
        responses: write,
        guarded: false,
        context,
    };
    contain_async(client.listen()).await;
    if client.guarded {
        // After an error, `status` shows the faults that remain.
        drop(injector::heal(&mut client.context, HealScope::All).await);
    }
}

struct Client {
    requests: Lines<OwnedReadHalf>,
    responses: OwnedWriteHalf,
    /// Whether all faults are reverted when the client disconnects.
    guarded: bool,
    context: ControlContext,
}

impl Client {
    /// Serves requests until the client disconnects.
    async fn listen(&mut self) {
        while let Ok(Some(line)) = self.requests.next().await {
            let served = match serde_json::from_str(&line) {
                Ok(Request::Subscribe) => self.send_events().await,
                Ok(request) => {
                    let result = self.serve(request).await;
                    self.respond(result).await
                }
                Err(error) => {
                    let message = format!("invalid request: {error}");
                    let error = ControlError::new(ControlErrorCode::Usage, message).with_problem(
                        &self.context.current_status().cluster,
                        Problem::OtherVersion,
                    );
                    self.respond::<()>(Err(error)).await
                }
            };
            if served.is_err() {
                return;
            }
        }
    }

    async fn serve(&mut self, request: Request) -> Result<Value, ControlError> {
        let context = &mut self.context;
        match request {
            Request::Status => {
                let mut status = context.current_status();
                probe::add_node_details(&mut status, &context.profile).await;
                Ok(json!(status))
            }
            Request::Nodes => Ok(json!(context.current_status())),
            Request::Act(request) => Ok(json!(act::act(context, &request).await?)),
            Request::Command(command) => Ok(json!(context.command(command).await?)),
            Request::WaitReady { timeout } => Ok(json!(context.wait_ready(timeout).await?)),
            Request::Activity => Ok(json!(context.traffic()?.lock().activity())),
            Request::ClearTraffic => Ok(json!(context.clear_traffic().await?)),
            Request::Traffic => Ok(json!(context.write_traffic().await?)),
            Request::Inject { faults, lasting } => {
                Ok(json!(injector::inject(context, faults, lasting).await?))
            }
            Request::AwaitReaction(watched) => Ok(json!(reaction::wait(context, &watched).await)),
            Request::Heal(scope) => Ok(json!(injector::heal(context, scope).await?)),
            Request::Guard | Request::Release => {
                self.guarded = request == Request::Guard;
                Ok(Value::Null)
            }
            Request::Subscribe => unreachable!("a subscription is served by `listen`"),
        }
    }

    async fn respond<T: Serialize>(&mut self, result: Result<T, ControlError>) -> io::Result<()> {
        let response = {
            let status = self.context.status.borrow();
            Response {
                cluster: status.cluster.clone(),
                directory: status.directory.clone(),
                result,
            }
        };
        let line = serde_json::to_string(&response)? + "\n";
        timeout(WRITE_TIMEOUT, self.responses.write_all(line.as_bytes())).await?
    }

    async fn send_events(&mut self) -> io::Result<()> {
        let mut cluster_events = self.context.cluster_events.subscribe();
        loop {
            match cluster_events.recv().await {
                Ok(event) => self.respond(Ok(event)).await?,
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => return Ok(()),
            }
        }
    }
}

impl ControlContext {
    fn traffic(&self) -> Result<&SharedRecorder, ControlError> {
        let traffic = self.traffic.as_ref();
        traffic.ok_or_else(|| no_client_links(&self.status.borrow().cluster))
    }

    async fn clear_traffic(&self) -> Result<(), ControlError> {
        if let Some(traffic) = &self.traffic {
            traffic.lock().clear();
        }
        let dir = self.dir.clone();
        let cleared = tokio::task::spawn_blocking(move || dir.clear_manual_changes()).await;
        cleared
            .map_err(|_| Self::shutdown_error())?
            .map_err(|error| {
                let message = format!("cannot delete the list of manual changes: {error}");
                ControlError::new(ControlErrorCode::Precondition, message)
            })
    }

    async fn write_traffic(&self) -> Result<String, ControlError> {
        let recorder = self.traffic()?.clone();
        let path = format!(
            "{}/{TRAFFIC_PREFIX}{:08x}",
            self.status.borrow().directory,
            rand::random::<u32>()
        );
        let written = tokio::task::spawn_blocking(move || {
            let traffic = recorder.lock().snapshot();
            let bytes = rmp_serde::to_vec(&traffic).expect("traffic is plain data");
            if let Err(error) = std::fs::write(&path, bytes) {
                drop(std::fs::remove_file(&path));
                return Err(ControlError::new(
                    ControlErrorCode::Precondition,
                    format!("cannot write {path}: {error}"),
                ));
            }
            Ok(path)
        });
        written.await.map_err(|_| Self::shutdown_error())?
    }

    async fn wait_ready(&mut self, within: Duration) -> Result<ClusterStatus, ControlError> {
        // Waits for nodes that are starting, but not for nodes that are down.
        let formed = |status: &Arc<ClusterStatus>| {
            let starting = status
                .nodes
                .iter()
                .any(|node| node.state == NodeState::Starting);
            let stopping = status.state == ClusterState::Stopping;
            stopping || (status.state != ClusterState::Starting && !starting)
        };
        let waited = timeout(within, self.status.wait_for(formed))
            .await
            .map(|status| status.map(drop));
        let status = self.current_status();
        match (waited, status.state) {
            (Ok(Ok(())), ClusterState::Ready | ClusterState::Degraded) => Ok(status),
            (Err(_elapsed), _) => Err(not_ready(&status, within)),
            _ => Err(ControlError::new(
                ControlErrorCode::NotRunning,
                "the cluster is stopping",
            )),
        }
    }
}

/// The error of a start that took too long, with what each node waits for.
fn not_ready(status: &ClusterStatus, within: Duration) -> ControlError {
    let within = show_duration(within);
    let message = format!("cluster {} is not ready after {within}", status.cluster);
    let waits = status.nodes.iter().filter_map(|node| {
        let on = node.waiting_for.as_ref()?;
        Some(format!("last status: {} waits for {on}", node.name))
    });
    let error = ControlError::new(ControlErrorCode::NotReady, message);
    waits.fold(error, ControlError::with_detail)
}

#[cfg(test)]
mod tests {
    use chronik_model::Engine;
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::ClusterHandle;
    use crate::api::{ActionRequest, LaunchRequest, NodeAction};
    use crate::startup::prepare::claim_directory;

    fn picture(nodes: &[Value]) -> Arc<ClusterStatus> {
        let status = json!({
            "cluster": "dev", "state": "starting", "cluster_id": uuid::Uuid::nil(),
            "leader": null, "term": null, "took_ms": null, "phases": [], "bootstrap": "",
            "nodes": nodes, "faults": [], "direct": false, "ephemeral": false,
            "supervisor_pid": 1, "directory": "/d", "page_port": 9095,
        });
        Arc::new(serde_json::from_value(status).unwrap())
    }

    fn starting() -> Value {
        json!({
            "id": 1, "name": "node-1", "state": "starting", "pid": 1, "role": null,
            "restarts": 0, "ports": {"kafka": 1, "raft": 2, "metrics": 3, "search": null},
            "data_dir": "", "log": "", "waiting_for": null, "exit": null, "died": false,
            "term": null, "applied": null, "load": null,
        })
    }

    fn user_dirs_in(root: &Path) -> UserDirs {
        UserDirs {
            data_home: root.to_owned(),
            runtime: Some(root.to_owned()),
            temp: root.to_owned(),
        }
    }

    #[tokio::test]
    async fn only_a_request_to_stop_succeeds_if_the_supervisor_exits_before_it_responds() {
        let root = tempfile::tempdir().unwrap();
        let user_dirs = user_dirs_in(root.path());
        let request = LaunchRequest::new("dev".parse().unwrap());
        let claimed = claim_directory(&user_dirs, &request).unwrap();
        let socket = ControlSocket::bind(&user_dirs, &request.cluster, claimed.dir()).unwrap();
        let mut server = JoinSet::new();
        server.spawn(async move {
            while let Ok((stream, _)) = socket.listener.accept().await {
                Lines::new(stream).next().await.unwrap();
            }
        });
        let handle = ClusterHandle::connect(&user_dirs, &request.cluster)
            .await
            .unwrap();
        let error = handle.start_all(None).await.unwrap_err();
        assert_eq!(error.code, ControlErrorCode::NotRunning);
        handle.down().await.unwrap();
    }

    #[tokio::test]
    async fn the_control_server_delays_requests_until_the_node_list_is_known() {
        let root = tempfile::tempdir().unwrap();
        let user_dirs = user_dirs_in(root.path());
        let request = LaunchRequest::new("dev".parse().unwrap());
        let claimed = claim_directory(&user_dirs, &request).unwrap();
        let socket = ControlSocket::bind(&user_dirs, &request.cluster, claimed.dir()).unwrap();
        let path = claimed.dir().socket_path().unwrap();
        let (view, seen) = watch::channel(picture(&[]));
        let context = ControlContext {
            profile: chronik_client::BrokerProfile::anonymous(),
            engine: Engine::Own,
            program: PathBuf::new(),
            election_delay: Duration::ZERO,
            traffic: None,
            dir: claimed.dir().clone(),
            probes: Arc::default(),
            events: mpsc::channel(1).0,
            status: seen,
            cluster_events: broadcast::channel(1).0,
        };
        let mut server = JoinSet::new();
        server.spawn(socket.serve(context));
        let (read, mut write) = UnixStream::connect(&path).await.unwrap().into_split();
        let kill = ActionRequest {
            action: NodeAction::Kill,
            select: "7".parse().unwrap(),
            lasting: None,
        };
        let request = serde_json::to_string(&Request::Act(kill)).unwrap() + "\n";
        write.write_all(request.as_bytes()).await.unwrap();
        for _ in 0..1_000 {
            // A server that does not wait for the nodes would respond now.
            tokio::task::yield_now().await;
        }
        view.send_replace(picture(&[starting()]));
        let response = Lines::new(read).next().await.unwrap().unwrap();
        let response: Response<Value> = serde_json::from_str(&response).unwrap();
        let message = "there is no node-7 in a cluster of 1 nodes";
        assert_eq!(response.result.unwrap_err().message, message);
    }
}
