//! The compose project of the service: reads its files, and starts what the service depends on.

use std::path::PathBuf;
use std::time::Duration;

use chronik_model::defaults::FORWARDER_CHECK;
use tokio::time::{Instant, sleep};

use super::command::ComposeCommand;
use super::compose_config::{ComposeConfig, Condition, SERVICE_LABEL, StartStep, TestedService};
use super::docker::{
    ANSWER_TIMEOUT, CommandPrefix, Container, Docker, HealthStatus, IMAGE_TIMEOUT,
};
use super::{ContainerError, NotReadyReason, ProjectForwarder};

const PROJECT_LABEL: &str = "com.docker.compose.project";
/// Matches the containers of `up`, but not those of `run`.
const NOT_ONE_OFF: &str = "label=com.docker.compose.oneoff=False";
/// A job, such as a migration, may take this long. A health check ends sooner, by its own limits.
const CONDITION_TIMEOUT: Duration = Duration::from_mins(10);
/// A forwarder looks for a new cluster once a second.
const FORWARDER_TIMEOUT: Duration = Duration::from_secs(30);
const CONDITION_POLL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct ComposeProject {
    /// It names all files, with the override.
    pub compose: CommandPrefix,
    pub config: ComposeConfig,
    steps: Vec<StartStep>,
}

impl ComposeProject {
    /// Reads the files, and decides which services to start. Changes no container. Fails if Compose rejects the files, or
    /// if a container would disturb the test.
    pub(super) async fn load(
        command: &ComposeCommand,
        docker: &Docker,
        tested: &TestedService<'_>,
        forwarder: Option<&ProjectForwarder>,
    ) -> Result<Self, ContainerError> {
        let mut compose = command.prefix.clone();
        let mut config = read_config(&compose, tested.name).await?;
        if let Some(forwarder) = forwarder.filter(|_| config.forwarders().next().is_none()) {
            let with_override = add_override(command, forwarder, &config, tested.name).await?;
            let overridden = read_config(&with_override, tested.name).await?;
            // The command may name a file that has nothing to do with the imported one.
            if overridden
                .forwarders()
                .any(|name| config.services.contains_key(name))
            {
                compose = with_override;
                config = overridden;
            }
        }
        let containers = docker.containers(&[project_filter(&config)]).await?;
        let steps = config.plan(tested, &containers)?;
        Ok(Self {
            compose,
            config,
            steps,
        })
    }

    /// The services that the test starts, and stops at its end.
    pub(super) fn services_to_start(&self) -> impl Iterator<Item = &str> {
        self.steps
            .iter()
            .filter(|step| step.starts)
            .map(|step| step.service.as_str())
    }

    /// Starts the services one by one, so that Compose leaves all others alone. Fails if one does not become ready.
    pub(super) async fn start_dependencies(&self, docker: &Docker) -> Result<(), ContainerError> {
        for step in &self.steps {
            if step.starts {
                // A stopped container may have data, but a forwarder has none.
                let keep = (step.condition != Condition::Forwards).then_some("--no-recreate");
                let up = ["up", "--detach", "--no-deps"]
                    .into_iter()
                    .chain(keep)
                    .chain([step.service.as_str()]);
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

    /// The filter of `docker ps` for all containers of the project.
    pub(super) fn filter(&self) -> String {
        project_filter(&self.config)
    }

    /// The filters of `docker ps` for the containers that `up` has made for a service.
    pub(super) fn service_filters(&self, service: &str) -> [String; 3] {
        [
            project_filter(&self.config),
            format!("label={SERVICE_LABEL}={service}"),
            NOT_ONE_OFF.into(),
        ]
    }
}

fn project_filter(config: &ComposeConfig) -> String {
    format!("label={PROJECT_LABEL}={}", config.name)
}

/// With any `-f`, Compose no longer reads its default files, so this names them too. Fails if they do not give `config`,
/// because `COMPOSE_FILE` has named others.
async fn add_override(
    command: &ComposeCommand,
    forwarder: &ProjectForwarder,
    config: &ComposeConfig,
    service: &str,
) -> Result<CommandPrefix, ContainerError> {
    let add_file =
        |prefix: CommandPrefix, file: &PathBuf| prefix.followed_by(["-f", &file.to_string_lossy()]);
    let mut prefix = command.prefix.clone();
    if !command.has_file_option {
        prefix = forwarder.default_files.iter().fold(prefix, add_file);
        if forwarder.default_files.is_empty() || read_config(&prefix, service).await? != *config {
            return Err(ContainerError::NoOverride);
        }
    }
    Ok(add_file(prefix, &forwarder.override_file))
}

/// The services that `up` starts by default, and `service` with its dependencies, which may have a profile.
async fn read_config(
    compose: &CommandPrefix,
    service: &str,
) -> Result<ComposeConfig, ContainerError> {
    let read = async |selected: Option<&str>| {
        let arguments = ["config", "--format", "json"].into_iter().chain(selected);
        let json = compose.run(arguments.clone(), ANSWER_TIMEOUT).await?;
        serde_json::from_str::<ComposeConfig>(&json)
            .map_err(|error| ContainerError::command(&compose.words(arguments), error))
    };
    let mut config = read(None).await?;
    if !config.services.contains_key(service) {
        let selected = read(Some(service)).await?;
        config.services.extend(selected.services);
        config.networks.extend(selected.networks);
    }
    if !config.services.contains_key(service) {
        return Err(ContainerError::NotOneService);
    }
    Ok(config)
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
