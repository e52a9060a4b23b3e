//! Runs a compose service and what it depends on as a project of its own, beside the user's running stack.
//!
//! ```text
//! files ──▶ needed_services ──▶ obstacles ──▶ private_copy, mounts ──▶ ComposeProject ──▶ proxies
//! ```

mod config;
mod files;
mod mounts;
mod needed_services;
mod obstacles;
mod private_copy;
mod proxies;
mod user_commands;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use chronik_model::defaults::FORWARDER_CHECK;
use serde_json::Value;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

pub(super) use self::config::{ComposeConfig, NetworkConfig};
use self::config::{Condition, StartStep};
pub use self::files::ComposeFiles;
use self::files::write_file;
use self::mounts::{DirectoryCopy, PrivateMounts};
pub use self::obstacles::Obstacle;
use self::private_copy::PrivateCopy;
pub(crate) use self::proxies::Route;
pub use self::user_commands::UserCommands;
use super::command::ContainerCommand;
use super::docker::{CommandPrefix, Container, Docker, HealthStatus, IMAGE_TIMEOUT};
use super::{ContainerError, NotReadyReason};

const PROJECT_LABEL: &str = "com.docker.compose.project";
const SERVICE_LABEL: &str = "com.docker.compose.service";
/// A job, such as a migration, may take this long. A health check ends sooner, by its own limits.
const CONDITION_TIMEOUT: Duration = Duration::from_mins(10);
/// A forwarder looks for a new cluster once a second.
const FORWARDER_TIMEOUT: Duration = Duration::from_secs(30);
const CONDITION_POLL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct ComposeProject {
    /// It names the private project and its file.
    pub compose: CommandPrefix,
    pub config: ComposeConfig,
    /// The name of the tested service.
    tested: String,
    file: PathBuf,
    steps: Vec<StartStep>,
    copies: Vec<DirectoryCopy>,
    /// See [`obstacles::taken_port`].
    pub port_of_running_stack: Option<u16>,
    /// Whether the user's commands dial ports that the project publishes.
    needs_published_ports: bool,
}

impl ComposeProject {
    /// Writes the file of the private project. Starts nothing. `variables` are those that the options of `command` give
    /// the service. Fails if Compose rejects the files, or if the project could change the user's own stack.
    pub(super) async fn prepare(
        command: &ContainerCommand,
        files: ComposeFiles,
        user_commands: &UserCommands,
        variables: &[(String, String)],
    ) -> Result<Self, ContainerError> {
        let tested = command.operands[0].clone();
        let mut content = files.with_override(&tested).await?;
        if command.options.has(&["--no-deps"]) {
            content["services"][&tested]["depends_on"] = Value::Null;
        }
        for (name, value) in variables {
            content["services"][&tested]["environment"][name] = value.replace('$', "$$").into();
        }
        needed_services::keep_needed(&mut content, &tested);
        obstacles::check(command, &content, &files.original)?;
        let kept_ports = obstacles::check_user_commands(command, user_commands, &files.original)?;
        let needs_published_ports = !kept_ports.is_empty();
        let copy = PrivateCopy {
            name: &files.name,
            kept_ports,
            built: &services_to_build(command, &content, &files).await,
            original: &files.original,
        };
        copy.apply(&mut content);
        let mounts = PrivateMounts::new(&files, &tested);
        let (content, copies) = spawn_blocking(move || mounts.apply(content))
            .await
            .expect("replacing the mounts does not panic")?;
        let file = files
            .write(files::PRIVATE_FILE, &content.to_string())
            .await?;
        let config: ComposeConfig = serde_json::from_value(content)
            .map_err(|error| ContainerError::command(&files.compose.words(["config"]), error))?;
        Ok(Self {
            compose: files
                .compose
                .followed_by(["--file", &file.to_string_lossy()]),
            steps: config.start_steps(&tested),
            config,
            tested,
            file,
            copies,
            port_of_running_stack: obstacles::taken_port(&files.original),
            needs_published_ports,
        })
    }

    /// Whether the project works without a route to this machine, and without published ports.
    pub(super) fn can_be_isolated(&self) -> bool {
        !self.needs_published_ports && self.config.forwarders().next().is_some()
    }

    /// Takes the routes to this machine and the internet from all services. Call this before they start.
    pub(super) async fn isolate(&self) -> Result<(), ContainerError> {
        let mut content = self.read_file().await?;
        private_copy::make_networks_internal(&mut content);
        write_file(&self.file, &content.to_string()).await
    }

    async fn read_file(&self) -> Result<Value, ContainerError> {
        let unreadable = |source| ContainerError::Unreadable {
            path: self.file.clone(),
            source,
        };
        let bytes = tokio::fs::read(&self.file).await.map_err(unreadable)?;
        serde_json::from_slice(&bytes).map_err(|error| unreadable(error.into()))
    }

    /// The services other than the tested one, in the order of their starts.
    pub(super) fn services_to_start(&self) -> impl Iterator<Item = &str> {
        self.steps
            .iter()
            .filter(|step| step.starts)
            .map(|step| step.service.as_str())
    }

    /// Builds the missing images, copies the mounted directories, and starts the other services one by one. Fails if one
    /// does not become ready.
    pub(super) async fn start_dependencies(&self, docker: &Docker) -> Result<(), ContainerError> {
        if self.config.has_builds() {
            self.compose.run(["build"], IMAGE_TIMEOUT).await?;
        }
        for copy in &self.copies {
            copy.fill_volume(docker, &self.label()).await?;
        }
        for step in &self.steps {
            if step.starts {
                let up = ["up", "--detach", "--no-deps", &step.service];
                self.compose.run(up, IMAGE_TIMEOUT).await?;
            }
            self.wait_for(docker, step).await?;
        }
        Ok(())
    }

    async fn wait_for(&self, docker: &Docker, step: &StartStep) -> Result<(), ContainerError> {
        let limit = if step.condition == Condition::Forwards {
            FORWARDER_TIMEOUT
        } else {
            CONDITION_TIMEOUT
        };
        let deadline = Instant::now() + limit;
        let filters = self.service_filters(&step.service);
        let not_ready = |reason| ContainerError::NotReady {
            service: step.service.clone(),
            reason,
        };
        loop {
            let mut are_ready = true;
            for container in docker.containers(&filters).await? {
                are_ready &= is_met(step.condition, docker, &container)
                    .await
                    .map_err(not_ready)?;
            }
            if are_ready {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(not_ready(NotReadyReason::TimedOut(limit)));
            }
            sleep(CONDITION_POLL).await;
        }
    }

    /// The services other than the tested one that have exited with an error, each with its exit code.
    pub(super) async fn failed_services(
        &self,
        docker: &Docker,
    ) -> Result<BTreeMap<String, i32>, ContainerError> {
        let mut failed = BTreeMap::new();
        for name in self.services_to_start() {
            for Container { state, .. } in docker.containers(&self.service_filters(name)).await? {
                if !state.running && state.exit_code != 0 {
                    failed.insert(name.to_owned(), state.exit_code);
                }
            }
        }
        Ok(failed)
    }

    /// The variables that make `docker compose` in the user's commands mean this project.
    pub(super) fn command_variables(&self) -> [(String, String); 2] {
        [
            ("COMPOSE_PROJECT_NAME".into(), self.config.name.clone()),
            ("COMPOSE_FILE".into(), self.file.display().to_string()),
        ]
    }

    /// All containers and volumes of the project have this label, so that the watchdog finds them.
    fn label(&self) -> String {
        format!("{PROJECT_LABEL}={}", self.config.name)
    }

    /// The filter of `docker ps` for all containers of the project.
    pub(super) fn filter(&self) -> String {
        format!("label={}", self.label())
    }

    fn service_filters(&self, service: &str) -> [String; 2] {
        [self.filter(), format!("label={SERVICE_LABEL}={service}")]
    }
}

/// As `docker compose up` does, the test builds an image only if it is missing, or if the user asks for that.
async fn services_to_build(
    command: &ContainerCommand,
    content: &Value,
    files: &ComposeFiles,
) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (name, service) in services(content).filter(|(_, service)| service["build"].is_object()) {
        let image = private_copy::image_of(name, &files.original);
        let is_requested = command.options.has(&["--build"]) || service["pull_policy"] == "build";
        if is_requested
            || command
                .docker
                .run(["image", "inspect", &image])
                .await
                .is_err()
        {
            names.insert(name.clone());
        }
    }
    names
}

/// The services in the output of `docker compose config`, with their names.
fn services(content: &Value) -> impl Iterator<Item = (&String, &Value)> {
    content["services"].as_object().into_iter().flatten()
}

/// The items of a list; none for any other value.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The output of `docker compose config` is a compose file again, in which `$$` stands for `$`.
fn unescaped(text: &str) -> String {
    text.replace("$$", "$")
}

/// Fails if the container will never meet the condition.
async fn is_met(
    condition: Condition,
    docker: &Docker,
    container: &Container,
) -> Result<bool, NotReadyReason> {
    let state = &container.state;
    match condition {
        Condition::Started => Ok(true),
        Condition::Completed if state.running => Ok(false),
        Condition::Completed if state.exit_code == 0 => Ok(true),
        Condition::Forwards if state.running => {
            let check = ["exec", &container.id].into_iter().chain(FORWARDER_CHECK);
            Ok(docker.run(check).await.is_ok())
        }
        Condition::Healthy if state.running => {
            match state.health.as_ref().map(|health| &health.status) {
                Some(HealthStatus::Healthy) => Ok(true),
                Some(HealthStatus::Starting) => Ok(false),
                Some(HealthStatus::Unhealthy) => Err(NotReadyReason::Unhealthy),
                None => Err(NotReadyReason::NoHealthCheck),
            }
        }
        _ => Err(NotReadyReason::Exited(state.exit_code)),
    }
}
