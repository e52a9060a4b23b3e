//! Injects faults into a cluster on other machines, with the shell commands of `--fault-commands`.
//!
//! A fault is proven when a connection from before the command gets no answer. A new connection
//! would prove nothing, because Kubernetes replaces a killed pod by itself.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use chronik_client::CallError;
use chronik_client::admin::{self, Admin};
use chronik_model::defaults::FAULT_COMMAND_TIMEOUT;
use chronik_model::template::{LineError, Template, parse_toml, time_limit};
use chronik_model::{Engine, NodeId, show_duration};
use chronik_platform::sync_time::unnamed_file;
use chronik_supervisor::wait::{poll_until, unmet};
use chronik_supervisor::{ExitWatcher, escape, run_shell_command};
use futures::future::join_all;
use serde::Deserialize;
use tokio::time::timeout;

use crate::error::ScenarioError;
use crate::history::FaultKind;
use crate::workload::Brokers;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// An error shows this many bytes of a command's stderr.
const MAX_STDERR_BYTES: usize = 1024;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CommandFile {
    kill: Option<Template>,
    stop: Option<Template>,
    start: Option<Template>,
    pause: Option<Template>,
    resume: Option<Template>,
    /// The limit for each command, and then again for its effect.
    #[serde(default = "default_timeout", deserialize_with = "time_limit")]
    timeout: Duration,
}

fn default_timeout() -> Duration {
    FAULT_COMMAND_TIMEOUT
}

pub struct FaultCommands {
    file: CommandFile,
    output_dir: PathBuf,
    on_command: Box<dyn Fn(&str) + Send + Sync>,
}

impl fmt::Debug for FaultCommands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

impl FaultCommands {
    /// Parses the `--fault-commands` file, which holds the user's commands to kill, stop, start, pause and resume a
    /// broker. Fails on invalid TOML or an unknown placeholder.
    ///
    /// `on_command` is called with each command before it runs. `output_dir` is a directory for the commands' output.
    pub fn parse(
        text: &str,
        output_dir: PathBuf,
        on_command: impl Fn(&str) + Send + Sync + 'static,
    ) -> Result<Self, LineError> {
        let file: CommandFile = parse_toml(text)?;
        let all = [
            &file.kill,
            &file.stop,
            &file.start,
            &file.pause,
            &file.resume,
        ];
        for command in all.into_iter().flatten() {
            command.check(text, &["id", "host", "port"])?;
        }
        let on_command = Box::new(on_command);
        Ok(Self {
            file,
            output_dir,
            on_command,
        })
    }

    /// Checks that the user configured two commands for the fault `kind`: one to inject it and one to undo it. Returns
    /// an error message if either is missing, and `None` otherwise.
    pub(crate) fn missing_command_error(&self, kind: FaultKind) -> Option<&'static str> {
        self.fault_and_undo(kind).err()
    }

    /// The command of a fault, and its undo.
    fn fault_and_undo(&self, kind: FaultKind) -> Result<(&Template, &Template), &'static str> {
        let file = &self.file;
        let (fault, undo, why) = match kind {
            FaultKind::Kill => (
                &file.kill,
                &file.start,
                "it needs the commands kill and start",
            ),
            FaultKind::Stop => (
                &file.stop,
                &file.start,
                "it needs the commands stop and start",
            ),
            FaultKind::Pause => (
                &file.pause,
                &file.resume,
                "it needs the commands pause and resume",
            ),
            _ => return Err("it cuts links, which needs a cluster of chronik-dev"),
        };
        fault.as_ref().zip(undo.as_ref()).ok_or(why)
    }

    async fn run(&self, command: &str) -> Result<(), ScenarioError> {
        (self.on_command)(command);
        self.execute(command)
            .await
            .map_err(|error| command_error(command, &error))
    }

    /// stderr is a file, because a broker that the command starts would keep a pipe open.
    async fn execute(&self, command: &str) -> io::Result<()> {
        let stderr = unnamed_file(&self.output_dir)?;
        let limit = self.file.timeout;
        let how = match timeout(limit, run_shell_command(command, stderr.try_clone()?)).await {
            Ok(Ok(status)) if status.success() => return Ok(()),
            Ok(status) => status?.to_string(),
            Err(_elapsed) => format!("it did not end within {}", show_duration(limit)),
        };
        let mut printed = [0; MAX_STDERR_BYTES];
        let length = stderr.read_at(&mut printed, 0)?;
        Err(io::Error::other(
            match String::from_utf8_lossy(&printed[..length]).trim() {
                "" => how,
                printed => format!("{how}; {}", escape(printed)),
            },
        ))
    }
}

fn command_error(command: &str, error: &impl ToString) -> ScenarioError {
    ScenarioError::Command {
        command: command.to_owned(),
        why: error.to_string(),
    }
}

/// The nodes of one run, with the undo commands that are still due.
#[derive(Debug, Clone)]
pub struct RemoteNodes {
    commands: Arc<FaultCommands>,
    brokers: Brokers,
    /// The timeout of a request to a broker.
    timeout: Duration,
    /// These run the undo commands if this process is killed.
    watchers: Arc<tokio::sync::Mutex<BTreeMap<NodeId, ExitWatcher>>>,
}

impl RemoteNodes {
    /// Creates a handle that injects faults into `brokers` by running the user's shell `commands`. `engine` determines
    /// the timeout of requests to the brokers.
    pub fn new(commands: Arc<FaultCommands>, brokers: Brokers, engine: &Engine) -> Self {
        Self {
            commands,
            brokers,
            timeout: engine.request_timeout(ANSWER_TIMEOUT),
            watchers: Arc::default(),
        }
    }

    /// Connects to each node before a fault, so that [`Self::inject`] can check that the fault took effect. Fails if a
    /// broker does not respond.
    pub async fn connect(&self, nodes: &[NodeId]) -> Result<Vec<(NodeId, Admin)>, CallError> {
        let mut connections = Vec::new();
        for node in nodes {
            let admin = Admin::connect(&self.brokers[node], self.timeout).await?;
            admin.metadata(Some(&[])).await?;
            connections.push((*node, admin));
        }
        Ok(connections)
    }

    /// Injects a fault into all `nodes` concurrently, by running the command that the user configured for this kind of
    /// fault. Then verifies through each node's `Admin` client that the node stops responding, and returns a
    /// description of what was observed. Fails if a command fails or a node keeps responding.
    pub async fn inject(
        &self,
        kind: FaultKind,
        nodes: &[(NodeId, Admin)],
    ) -> Result<String, ScenarioError> {
        let proofs = nodes
            .iter()
            .map(|(node, admin)| self.inject_one(kind, *node, admin));
        let proofs: Result<Vec<_>, _> = join_all(proofs).await.into_iter().collect();
        Ok(proofs?.join("; "))
    }

    async fn inject_one(
        &self,
        kind: FaultKind,
        node: NodeId,
        admin: &Admin,
    ) -> Result<String, ScenarioError> {
        let [command, undo] = self.filled(kind, node)?;
        let limit = self.commands.file.timeout;
        let watcher = ExitWatcher::with_cleanup(&undo, limit)
            .map_err(|error| command_error(&undo, &error))?;
        self.watchers.lock().await.insert(node, watcher);
        self.commands.run(&command).await?;
        let proof = poll_until("it has an effect", limit, async || {
            match admin.metadata(Some(&[])).await {
                Ok(_) => Err(unmet!("{node} still answers")),
                Err(error) => Ok(format!("{node} does not answer: {error}")),
            }
        });
        proof.await.map_err(|error| command_error(&command, &error))
    }

    /// Ends a fault of the given `kind` on all `nodes` concurrently. For each node, runs the undo command that the user
    /// configured, then waits until the broker responds. Fails if a command fails or a broker does not respond in time;
    /// the other nodes are still handled.
    pub async fn undo(&self, kind: FaultKind, nodes: &[NodeId]) -> Result<(), ScenarioError> {
        let undone = nodes.iter().map(|node| self.undo_one(kind, *node));
        join_all(undone).await.into_iter().collect()
    }

    async fn undo_one(&self, kind: FaultKind, node: NodeId) -> Result<(), ScenarioError> {
        let [_, undo] = self.filled(kind, node)?;
        // Only a command that was interrupted runs again.
        if self.watchers.lock().await.contains_key(&node) {
            let undone = self.commands.run(&undo).await;
            let watcher = self.watchers.lock().await.remove(&node);
            if let Some(watcher) = watcher {
                watcher.cancel().await;
            }
            undone?;
        }
        poll_until(
            "the broker answers again",
            self.commands.file.timeout,
            async || {
                let view = admin::metadata(&self.brokers[&node], Some(&[]), self.timeout).await;
                view.map(drop).map_err(|error| unmet!("{node}: {error}"))
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// The command of a fault and its undo, for one node.
    fn filled(&self, kind: FaultKind, node: NodeId) -> Result<[String; 2], ScenarioError> {
        let pair = self.commands.fault_and_undo(kind);
        let (fault, undo) = pair.map_err(|why| ScenarioError::Unsupported(why.to_owned()))?;
        let value = |name: &str| match name {
            "host" => self.brokers[&node].socket.ip().to_string(),
            "port" => self.brokers[&node].socket.port().to_string(),
            _ => node.0.to_string(),
        };
        Ok([fault.fill(value), undo.fill(value)])
    }
}
