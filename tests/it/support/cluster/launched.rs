//! Starts a cluster with `up` and removes it with `down --wipe`, even if the test fails.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use chronik_model::{NodeId, NodePorts};
use chronik_supervisor::{ClusterHandle, ClusterStatus, UserDirs};

use super::{Data, NODES};
use crate::support::command::CommandResult;
use crate::support::output::print_line;
use crate::support::user::User;

/// Number of port bases to try before the test fails.
const TRIES: usize = 20;
/// Timeout for the processes to exit after `down`.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A running cluster. Dropping it stops the cluster and removes its data.
pub(super) struct LaunchedCluster {
    user: User,
    name: String,
    base: String,
    data: Data,
    settings: Vec<String>,
    ports: Vec<NodePorts>,
    logs: Vec<PathBuf>,
}

impl LaunchedCluster {
    /// Starts a cluster on the first free port base.
    pub(super) async fn begin(data: Data, settings: &[&str]) -> Self {
        let mut refused = None;
        for _ in 0..TRIES {
            let base = crate::support::user::base();
            let mut launched = Self {
                user: User::new(),
                name: format!("it-{}-{base}", std::process::id()),
                base,
                data,
                settings: settings.iter().map(ToString::to_string).collect(),
                ports: Vec::new(),
                logs: Vec::new(),
            };
            let ran = launched.up().await;
            if ran.error_code() == "PORT_TAKEN" {
                refused = Some(ran);
                continue;
            }
            launched.learn(ran);
            return launched;
        }
        panic!("no port base is free: {refused:?}");
    }

    /// Runs `up` with the same arguments each time.
    pub(super) async fn up(&self) -> CommandResult {
        let home = self.user.path("home");
        let mut words = vec!["up", "-d", "--nodes", "3", "--port-base", &self.base];
        words.extend(["--cluster", &self.name]);
        for setting in &self.settings {
            words.extend(["--set", setting]);
        }
        match self.data {
            Data::Ephemeral => words.push("--ephemeral"),
            Data::Kept => words.extend(["--data-dir", home.to_str().expect("the path is UTF-8")]),
        }
        self.user.call(&words).await
    }

    pub(super) async fn run(&self, words: &str) -> CommandResult {
        let mut words: Vec<&str> = words.split_whitespace().collect();
        words.extend(["--cluster", &self.name]);
        self.user.call(&words).await
    }

    pub(super) async fn handle(&self) -> ClusterHandle {
        let dirs = UserDirs {
            data_home: self.user.path("data"),
            runtime: Some(self.user.path("run")),
            temp: self.user.path("tmp"),
        };
        let name = self.name.parse().expect("the name is valid");
        ClusterHandle::connect(&dirs, &name).await.unwrap()
    }

    pub(super) fn ports(&self, node: NodeId) -> NodePorts {
        self.ports[node.position()]
    }

    pub(super) fn port_base(&self) -> u16 {
        self.base.parse().expect("the base is a port")
    }

    pub(super) fn log(&self, node: NodeId) -> String {
        let log = std::fs::read(&self.logs[node.position()]).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    fn learn(&mut self, up: CommandResult) {
        let status: ClusterStatus =
            serde_json::from_value(up.data()).expect("up returns what status returns");
        self.ports = status.nodes.iter().map(|node| node.ports).collect();
        self.logs = (status.nodes.iter())
            .map(|node| PathBuf::from(&node.log))
            .collect();
    }

    /// The pids of this cluster, supervisor first.
    fn processes(&self) -> Vec<u32> {
        let ran = self
            .user
            .call_blocking(&["status", "--cluster", &self.name]);
        let Ok(status) = serde_json::from_value::<ClusterStatus>(ran.envelope["data"].clone())
        else {
            return Vec::new();
        };
        let nodes = status.nodes.iter().filter_map(|node| node.pid);
        std::iter::once(status.supervisor_pid)
            .chain(nodes)
            .collect()
    }

    /// Copies the nodes' logs to the target directory after a failed test.
    fn keep_logs(&self) {
        let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(&self.name);
        if std::fs::create_dir_all(&kept).is_err() {
            return;
        }
        for (node, log) in NODES.iter().zip(&self.logs) {
            // Errors are ignored: the printed directory shows which logs were copied.
            let _ = std::fs::copy(log, kept.join(format!("{node}.log")));
        }
        print_line(&format!("the nodes' logs are kept in {}", kept.display()));
    }
}

impl Drop for LaunchedCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.keep_logs();
        }
        let processes = self.processes();
        let ran = self
            .user
            .call_blocking(&["down", "--wipe", "--cluster", &self.name]);
        let left = left_over(&processes);
        if let Some(supervisor) = left.first() {
            end(*supervisor);
        }
        // A second panic would abort the process before it prints the test report.
        if !std::thread::panicking() && !self.ports.is_empty() {
            assert!(left.is_empty(), "{left:?} still run after {ran}");
            assert!(matches!(ran.code, Some(0 | 6)), "{ran}");
        }
    }
}

/// Returns the processes that still run at the deadline.
fn left_over(processes: &[u32]) -> Vec<u32> {
    let give_up = Instant::now() + EXIT_TIMEOUT;
    loop {
        let alive = |pid: &u32| crate::support::user::runs(pid.cast_signed()) && is_ours(*pid);
        let left: Vec<u32> = processes.iter().copied().filter(alive).collect();
        if left.is_empty() || Instant::now() > give_up {
            return left;
        }
        std::thread::park_timeout(Duration::from_millis(5));
    }
}

/// Whether a process runs our binary.
fn is_ours(pid: u32) -> bool {
    let ours = crate::support::user::processes_with(|words, _| words.contains("chronik-dev"));
    ours.contains(&pid.cast_signed())
}

/// Kills a supervisor that did not exit. Its nodes exit with it.
fn end(pid: u32) {
    let pid = nix::unistd::Pid::from_raw(pid as i32);
    // It may have exited since.
    let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL);
}
