//! Prepares the test of a service that runs in a container.

use chronik_application::crash_test::{
    ContainerCommand, ContainerError, ContainerService, ProjectForwarder,
};
use chronik_project::{OVERRIDE_FILE, Project, default_compose_files};
use chronik_supervisor::escape;

use super::Args;
use crate::cli::context::runtime::block_on;
use crate::cli::output::environment;
use crate::cli::output::outcome::{Exit, Failure, FailureCode};
use crate::cli::output::printer::Printer;

/// `None` unless the command starts a container. Otherwise, this also asks for the listeners that the container needs.
/// Fails if the container cannot be tested now.
pub(super) fn inspect(
    printer: &Printer,
    args: &mut Args,
    project: &mut Project,
) -> Result<Option<ContainerService>, Failure> {
    let Some(command) = ContainerCommand::parse(&args.command)? else {
        if ContainerCommand::is_wrapped(&args.command) {
            printer.warn("warning: the test reaches a container only if the command begins with `docker`; export the variables, and leave out the script, `env` or `sudo`");
        }
        return Ok(None);
    };
    if let Some(containers) = &mut project.containers {
        containers.serve_directly(&command.hosts_of_this_machine());
    }
    let forwarder = forwarder(project);
    let service = block_on(async {
        Ok(ContainerService::inspect(command, forwarder.as_ref(), environment::variable).await?)
    })?;
    if !service.has_forwarder() {
        args.containers.enable_listener(project);
    }
    Ok(Some(service))
}

/// The watchdog cannot report a failure, because it may outlive this process.
pub(super) async fn warn_of_leftovers(
    printer: &Printer,
    service: &ContainerService,
    cluster: &str,
) {
    match service.test_containers(cluster).await {
        Ok(names) if names.is_empty() => {}
        Ok(names) => printer.warn(format!(
            "warning: cannot remove the containers of the test; try `docker rm --force {}`",
            names.join(" ")
        )),
        Err(error) => printer.warn(format!(
            "warning: containers of the test may be left, because {error}"
        )),
    }
}

fn forwarder(project: &Project) -> Option<ProjectForwarder> {
    let containers = project
        .containers
        .as_ref()
        .filter(|containers| !containers.forwarded.kafka.is_empty())?;
    let working = std::env::current_dir().unwrap_or_default();
    // Compose also looks in the directories above.
    let default_files = working
        .ancestors()
        .map(default_compose_files)
        .find(|files| !files.is_empty());
    Some(ProjectForwarder {
        override_file: containers.forwarder_directory.with_file_name(OVERRIDE_FILE),
        directory: containers.forwarder_directory.clone(),
        default_files: default_files.unwrap_or_default(),
        addresses: containers
            .forwarded
            .kafka
            .iter()
            .map(ToString::to_string)
            .collect(),
    })
}

fn hint(error: &ContainerError) -> String {
    match error {
        ContainerError::NotOneService => "name the service to test, as in `docker compose up billing`; its dependencies start with it".into(),
        ContainerError::NoOverride => format!("name your files and the override, as in `docker compose -f compose.yml -f {OVERRIDE_FILE} up billing`"),
        ContainerError::ConflictingContainers(names) => format!("docker stop {}", names.join(" ")),
        ContainerError::OldBroker(name) => format!("if you no longer need its records: docker rm --force {name}"),
        ContainerError::NotForwarded => "if the project's own cluster runs, stop it with `chronik-dev down`; otherwise see the warning above, and `forwarder` in chronik.toml".into(),
        ContainerError::NotReady { service, .. } => format!("`docker compose logs {service}` may say why; `chronik-dev doctor` checks whether containers reach this machine"),
        ContainerError::NotStarted(_) | ContainerError::Command { .. } => "check that Docker runs, and that your command works without the test".into(),
        ContainerError::ForeignForwarder(name) => format!("`docker stop {name}`, or use another network; with Compose, `export COMPOSE_PROJECT_NAME=shop-test` gives this directory its own"),
        ContainerError::Removed | ContainerError::ForwarderStopped => "repeat the test, and leave its containers alone".into(),
        ContainerError::InternalNetwork => "add the service to a network without `internal: true`".into(),
        ContainerError::NoHost(_) => "name a variable with a URL or HOST:PORT, or set two variables such as DB_HOST and DB_PORT".into(),
    }
}

impl From<ContainerError> for Failure {
    fn from(error: ContainerError) -> Self {
        let message = escape(&error.to_string());
        let failure = match error {
            ContainerError::NotOneService
            | ContainerError::NoOverride
            | ContainerError::NoHost(_) => Self::usage(message),
            _ => Self::new(Exit::Precondition, FailureCode::Precondition, message),
        };
        failure.hint(hint(&error))
    }
}
