//! Runs Docker's command line, which knows how to reach the user's engine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use chronik_supervisor::shell_output;
use serde::Deserialize;
use tokio::time::timeout;

use super::ContainerError;

/// For a command that only asks the engine, or signals a container.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_mins(1);
/// For a command that may have to pull or build an image.
pub(super) const IMAGE_TIMEOUT: Duration = Duration::from_mins(20);
/// The pause between two looks at a container that starts.
pub(super) const POLL_PAUSE: Duration = Duration::from_millis(50);

/// A program with the options that come before its subcommand.
#[derive(Debug, Clone)]
pub(super) struct CommandPrefix(Vec<String>);

/// `docker`, with the options that choose the engine.
#[derive(Debug, Clone)]
pub(super) struct Docker(pub CommandPrefix);

/// The part of `docker inspect` that the test needs.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Container {
    pub id: String,
    /// With a leading slash.
    name: String,
    pub state: ContainerState,
    pub config: ContainerConfig,
    pub network_settings: NetworkSettings,
    #[serde(default)]
    pub mounts: Vec<ContainerMount>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ContainerMount {
    source: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ContainerState {
    pub running: bool,
    #[serde(default)]
    pub paused: bool,
    /// The time of the last start, in the words of the engine.
    #[serde(default)]
    pub started_at: String,
    pub pid: u32,
    pub exit_code: i32,
    /// Why the engine could not start the container; otherwise empty.
    pub error: String,
    pub health: Option<Health>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Health {
    pub status: HealthStatus,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum HealthStatus {
    Healthy,
    Unhealthy,
    #[serde(other)]
    Starting,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ContainerConfig {
    pub hostname: String,
    pub env: Option<Vec<String>>,
    pub stop_signal: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NetworkSettings {
    pub networks: Option<BTreeMap<String, Endpoint>>,
    /// By a port in the container, such as `5432/tcp`.
    pub ports: Option<BTreeMap<String, Option<Vec<PublishedPort>>>>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Endpoint {
    #[serde(rename = "IPAddress")]
    pub address: String,
    #[serde(rename = "Aliases")]
    pub aliases: Option<Vec<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PublishedPort {
    pub host_port: String,
}

impl CommandPrefix {
    pub(super) fn new(program: &str) -> Self {
        Self(vec![program.to_owned()])
    }

    pub(super) fn followed_by(
        &self,
        arguments: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        Self(self.words(arguments))
    }

    pub(super) fn words(
        &self,
        arguments: impl IntoIterator<Item = impl Into<String>>,
    ) -> Vec<String> {
        self.0
            .iter()
            .cloned()
            .chain(arguments.into_iter().map(Into::into))
            .collect()
    }

    /// Returns the command's stdout. Fails unless it succeeds in time.
    pub(super) async fn run<'a>(
        &self,
        arguments: impl IntoIterator<Item = &'a str>,
        within: Duration,
    ) -> Result<String, ContainerError> {
        let words = self.words(arguments);
        let output = output(&words, within).await?;
        if !output.status.success() {
            return Err(failure(&words, &output));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

impl Docker {
    /// Returns the command's stdout. Fails unless it succeeds in time.
    pub(super) async fn run<'a>(
        &self,
        arguments: impl IntoIterator<Item = &'a str>,
    ) -> Result<String, ContainerError> {
        self.0.run(arguments, ANSWER_TIMEOUT).await
    }

    /// The containers that match all `filters`, also stopped ones.
    pub(super) async fn containers(
        &self,
        filters: &[String],
    ) -> Result<Vec<Container>, ContainerError> {
        let ids = self.run(list_arguments(filters)).await?;
        if ids.trim().is_empty() {
            return Ok(Vec::new());
        }
        let words = self
            .0
            .words(["container", "inspect"].into_iter().chain(ids.lines()));
        let output = output(&words, ANSWER_TIMEOUT).await?;
        // If a container was removed meanwhile, the command fails, but it still prints the others.
        if !output.status.success()
            && !String::from_utf8_lossy(&output.stderr).contains("No such container")
        {
            return Err(failure(&words, &output));
        }
        serde_json::from_slice(&output.stdout)
            .map_err(|error| ContainerError::command(&words, error))
    }

    /// A line of a shell script that runs `subcommand` with the ids that the subcommand `list` prints, if there are any.
    pub(super) fn script_line(&self, list: &[&str], subcommand: &[&str]) -> String {
        let list = quoted(&self.0.words(list.iter().copied()));
        let action = quoted(&self.0.words(subcommand.iter().copied()));
        format!("ids=$({list}); [ -z \"$ids\" ] || {action} $ids\n")
    }
}

fn list_arguments(filters: &[String]) -> impl Iterator<Item = &str> {
    let options = filters.iter().flat_map(|filter| ["--filter", filter]);
    ["ps", "--all", "--quiet", "--no-trunc"]
        .into_iter()
        .chain(options)
}

impl Container {
    pub(super) fn short_name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// Whether it mounts this directory of the host.
    pub(super) fn mounts(&self, directory: &Path) -> bool {
        let directory = directory.canonicalize().ok();
        self.mounts.iter().any(|mount| {
            // Docker Desktop names the files of the host as its virtual machine sees them.
            let source = mount
                .source
                .strip_prefix("/host_mnt")
                .unwrap_or(&mount.source);
            directory.is_some() && Path::new("/").join(source).canonicalize().ok() == directory
        })
    }

    pub(super) fn variable(&self, name: &str) -> Option<&str> {
        let mut entries = self.config.env.iter().flatten();
        entries.find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='))
    }

    /// The TCP ports that its image or its options expose.
    pub(super) fn exposed_ports(&self) -> impl Iterator<Item = u16> {
        let ports = self.network_settings.ports.iter().flat_map(BTreeMap::keys);
        ports.filter_map(|port| port.strip_suffix("/tcp")?.parse().ok())
    }

    /// The port of this machine that leads to `port` in the container.
    pub(super) fn published(&self, port: u16) -> Option<u16> {
        let published = self
            .network_settings
            .ports
            .as_ref()?
            .get(&format!("{port}/tcp"))?;
        published
            .iter()
            .flatten()
            .find_map(|entry| entry.host_port.parse().ok())
    }
}

/// Docker and Compose print their error last.
fn failure(words: &[String], output: &Output) -> ContainerError {
    let stderr = String::from_utf8_lossy(&output.stderr);
    match stderr.lines().rfind(|line| !line.trim().is_empty()) {
        Some(line) => ContainerError::command(words, line),
        None => ContainerError::command(words, output.status),
    }
}

async fn output(words: &[String], within: Duration) -> Result<Output, ContainerError> {
    timeout(
        within,
        shell_output(&format!("exec {}", quoted(words)), &[]),
    )
    .await
    .map_err(|_elapsed| {
        ContainerError::command(
            words,
            format!("it has not ended within {} s", within.as_secs()),
        )
    })?
    .map_err(|error| ContainerError::command(words, error))
}

/// The words as a line for a shell.
pub(super) fn quoted(words: &[String]) -> String {
    shlex::try_join(words.iter().map(String::as_str)).expect("an argument has no NUL")
}
