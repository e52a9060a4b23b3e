//! A service that runs in a container.
//!
//! The user's command is not run as it is, because a signal would hit only Docker's client. The test derives a command for
//! each instance from it, and labels the containers. It touches no other container: a compose service runs in a private
//! copy of its project.
//!
//! ```text
//! command ──▶ ContainerService ─┬▶ compose     starts the forwarder and the database, in a project of their own
//!                               ├▶ host_view   finds the database from this machine
//!                               └▶ launcher    starts and signals the instances
//! ```

mod command;
mod compose;
mod docker;
mod forwarders;
mod host_view;
mod launcher;
mod options;
mod processes;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use chronik_model::{ClientListener, ClusterSpec, DOCKER_HOST, HostPort, without_passwords};
use chronik_supervisor::ExitWatcher;
use tokio::task::spawn_blocking;

pub use self::command::ContainerCommand;
use self::command::PUBLISH_OPTIONS;
pub(super) use self::compose::Route;
pub use self::compose::{ComposeFiles, Obstacle, UserCommands};
use self::compose::{ComposeProject, NetworkConfig};
use self::docker::quoted;
pub use self::host_view::{HostRoute, HostView};
pub(super) use self::launcher::{BOOTSTRAP_VARIABLES, ContainerLauncher};

/// The containers of a test have this label, with the name of its cluster.
const TEST_LABEL: &str = "dev.chronik.crash-test";
/// A large volume takes long to remove.
const CLEANUP_TIMEOUT: Duration = Duration::from_mins(5);

#[derive(Debug, thiserror::Error)]
pub enum ContainerError {
    #[error("the command must name exactly one service of the compose file")]
    NotOneService,
    #[error("cannot isolate the service {service} from your own stack: it {obstacle}")]
    NotPrivate { service: String, obstacle: Obstacle },
    #[error("cannot write {}: {source}", path.display())]
    Unwritable { path: PathBuf, source: io::Error },
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("the forwarders of the compose network do not lead to the cluster of the test")]
    NotForwarded,
    #[error(
        "the forwarder {0} belongs to another directory, and would lead the service to the cluster of that directory"
    )]
    ForeignForwarder(String),
    #[error(
        "a forwarder was stopped during the test, which cut the service off from the cluster, so there is no verdict"
    )]
    ForwarderStopped,
    #[error("the compose service {service} {reason}")]
    NotReady {
        service: String,
        reason: NotReadyReason,
    },
    #[error("another program has removed the container of the service during the test")]
    Removed,
    /// This is the message of the engine.
    #[error("cannot start the container: {0}")]
    NotStarted(String),
    #[error(
        "the service is only in internal networks, so it cannot reach the relay of a dependency"
    )]
    InternalNetwork,
    #[error(
        "your own stack is running, so the private copy has no route to a dependency outside its project"
    )]
    Isolated,
    #[error("{0} holds only a port, so the test cannot point the container at its relay")]
    NoHost(String),
    #[error("`{command}` has failed: {reason}")]
    Command { command: String, reason: String },
}

#[derive(Debug, thiserror::Error)]
pub enum NotReadyReason {
    #[error("has exited with code {0}")]
    Exited(i32),
    #[error("is unhealthy")]
    Unhealthy,
    #[error("has no health check")]
    NoHealthCheck,
    #[error("is not ready after {} s", .0.as_secs())]
    TimedOut(Duration),
}

impl ContainerError {
    fn command(words: &[String], reason: impl Display) -> Self {
        Self::Command {
            command: without_passwords(&quoted(words)),
            reason: reason.to_string(),
        }
    }
}

#[derive(Debug)]
pub struct ContainerService {
    command: ContainerCommand,
    /// `None` for `docker run`.
    project: Option<ComposeProject>,
    /// The directory that the forwarders to the cluster of the test mount.
    forwarder_directory: Option<PathBuf>,
    /// The variables that the compose file and the options set. Those of the image are not known.
    environment: BTreeMap<String, String>,
}

impl ContainerService {
    /// Prepares the private project, if the command has compose `files`, and starts nothing. `lookup` returns a variable of
    /// this process. Fails if Docker does not answer, or if the test could change the user's own stack.
    pub async fn prepare(
        mut command: ContainerCommand,
        files: Option<(ComposeFiles, UserCommands)>,
        forwarder_directory: Option<PathBuf>,
        lookup: fn(&str) -> Option<String>,
    ) -> Result<Self, ContainerError> {
        command.docker.run(["version"]).await?;
        let options = command.clone();
        let option_variables = spawn_blocking(move || options.read_environment(lookup))
            .await
            .unwrap_or_default();
        let mut project = None;
        let mut environment = BTreeMap::new();
        if let Some((files, user_commands)) = files {
            if !user_commands.has_feed() {
                // The user's own stack may have these ports.
                command.options.remove(&PUBLISH_OPTIONS);
            }
            let prepared =
                ComposeProject::prepare(&command, files, &user_commands, &option_variables).await?;
            environment = prepared.config.environment_of(&command.operands[0]);
            project = Some(prepared);
        }
        environment.extend(option_variables);
        Ok(Self {
            command,
            project,
            forwarder_directory,
            environment,
        })
    }

    /// Whether this is a compose service whose broker has been replaced.
    pub fn has_forwarder(&self) -> bool {
        self.project
            .as_ref()
            .is_some_and(|project| project.config.forwarders().next().is_some())
    }

    /// The compose services that [`Self::start_dependencies`] starts.
    pub fn services_to_start(&self) -> Vec<&str> {
        self.project
            .iter()
            .flat_map(ComposeProject::services_to_start)
            .collect()
    }

    /// Starts a watchdog that removes the instances of the test on `cluster`, also if this process is killed. Fails if its
    /// shell cannot start.
    pub fn start_watchdog(&self, cluster: &str) -> io::Result<ExitWatcher> {
        let list = ["ps", "--all", "--quiet", "--filter", &test_filter(cluster)];
        let pass = self
            .command
            .docker
            .script_line(&list, &["rm", "--force", "--volumes"]);
        // The second pass finds a container that the engine was still creating during the first.
        ExitWatcher::with_cleanup(&pass.repeat(2), CLEANUP_TIMEOUT)
    }

    /// The names of the containers of the test on `cluster`. Fails if Docker does not answer.
    pub async fn test_containers(&self, cluster: &str) -> Result<Vec<String>, ContainerError> {
        let filter = self
            .project
            .as_ref()
            .map_or_else(|| test_filter(cluster), ComposeProject::filter);
        let containers = self.command.docker.containers(&[filter]).await?;
        Ok(containers
            .iter()
            .map(|container| container.short_name().to_owned())
            .collect())
    }

    /// Starts what a compose service depends on. Fails if the container could not
    /// reach the cluster, or a service does not become ready.
    pub async fn start_dependencies(&self, spec: &ClusterSpec) -> Result<HostView, ContainerError> {
        self.check_forwarders(spec).await?;
        let interface = self.listener(spec)?.interface();
        let docker = &self.command.docker;
        let mut servers = Vec::new();
        let mut project_variables = Vec::new();
        let route = self.route_to_host(interface);
        if let Some(project) = &self.project {
            if matches!(route, HostRoute::Isolated(_)) {
                project.isolate().await?;
            }
            project.start_dependencies(docker).await?;
            servers = project.wait_for_servers(docker).await?;
            project_variables.extend(project.command_variables());
        }
        let networks = self.networks();
        let mut neighbors = Vec::new();
        for network in &networks {
            let filters = [format!("network={network}"), "status=running".into()];
            neighbors.extend(docker.containers(&filters).await?);
        }
        let mut host_aliases = self.command.hosts_of_this_machine();
        host_aliases.push(DOCKER_HOST.into());
        Ok(HostView {
            environment: self.environment.clone(),
            servers,
            project_variables,
            neighbors,
            networks,
            host_aliases,
            can_reach_container_ips: !interface.is_loopback(),
            route,
        })
    }

    /// `interface` is the address at which the connections of containers arrive. If it is on loopback, this machine reaches
    /// the containers only through published ports, which an internal network does not have.
    fn route_to_host(&self, interface: Ipv4Addr) -> HostRoute {
        let Some(project) = &self.project else {
            return HostRoute::Open;
        };
        let networks = self.compose_networks().unwrap_or_default();
        if !networks.is_empty() && networks.iter().all(|network| network.internal) {
            return HostRoute::InternalNetwork;
        }
        match project.port_of_running_stack {
            None => HostRoute::Open,
            Some(port) if project.can_be_isolated() && !interface.is_loopback() => {
                HostRoute::Isolated(port)
            }
            Some(port) => HostRoute::OpenToRunningStack(port),
        }
    }

    /// The other services of the private compose project that have exited with an error, each with its exit code. Fails if
    /// Docker does not answer.
    pub async fn failed_services(&self) -> Result<BTreeMap<String, i32>, ContainerError> {
        match &self.project {
            Some(project) => project.failed_services(&self.command.docker).await,
            None => Ok(BTreeMap::new()),
        }
    }

    /// Makes the names of the servers in `routes` lead the service to their relays. Fails if a proxy does not start.
    pub(super) async fn route_through_relays(
        &self,
        routes: &[Route],
    ) -> Result<(), ContainerError> {
        match &self.project {
            Some(project) => {
                project
                    .route_through_relays(&self.command.docker, routes)
                    .await
            }
            None => Ok(()),
        }
    }

    /// The listener through which the container reaches the cluster. A compose service uses its
    /// forwarder, on the listener that its variables name, because each has its own security protocol. Any other container
    /// gets the listener that advertises no name of the project.
    pub(super) fn listener<'a>(
        &self,
        spec: &'a ClusterSpec,
    ) -> Result<&'a ClientListener, ContainerError> {
        let is_named = |address: &HostPort| {
            self.environment
                .values()
                .flat_map(|value| value.split([',', '/', ' ', '=']))
                .any(|word| word == address.to_string())
        };
        let mut usable = spec
            .containers
            .iter()
            .filter(|listener| listener.forwarder.is_some() == self.has_forwarder());
        let chosen = if self.has_forwarder() {
            usable
                .clone()
                .find(|listener| listener.dialed.kafka.iter().any(is_named))
                .or(usable.next())
        } else {
            usable.min_by_key(|listener| listener.dialed.kafka.len())
        };
        chosen.ok_or(ContainerError::NotForwarded)
    }

    /// The command that creates the container of an instance. See [`ContainerCommand::run_arguments`].
    fn run_command(&self, number: u32, added: Vec<String>) -> Vec<String> {
        let prefix = self
            .project
            .as_ref()
            .map_or(&self.command.docker.0, |project| &project.compose);
        prefix.words(self.command.run_arguments(number, added))
    }

    /// The names of the networks that the container joins.
    fn networks(&self) -> Vec<String> {
        match self.compose_networks() {
            Some(networks) => networks
                .iter()
                .map(|network| network.name.clone())
                .collect(),
            None => self.command.networks(),
        }
    }

    fn compose_networks(&self) -> Option<Vec<&NetworkConfig>> {
        Some(
            self.project
                .as_ref()?
                .config
                .networks_of(&self.command.operands[0]),
        )
    }
}

fn test_filter(cluster: &str) -> String {
    format!("label={TEST_LABEL}={cluster}")
}
