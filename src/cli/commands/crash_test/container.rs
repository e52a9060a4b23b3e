//! Prepares the test of a service that runs in a container.

use chronik_application::crash_test::{
    ComposeFiles, ContainerCommand, ContainerError, ContainerService, Obstacle, UserCommands,
};
use chronik_model::rule::{Rule, Side};
use chronik_project::{ImportError, Project, import_merged};
use chronik_supervisor::{ExitWatcher, ForwarderDir, escape};

use super::Args;
use crate::cli::output::environment;
use crate::cli::output::outcome::{Exit, Failure, FailureCode};
use crate::cli::output::printer::Printer;

pub(super) struct PreparedContainer {
    pub service: ContainerService,
    /// It removes the private compose project.
    pub watchdog: Option<ExitWatcher>,
}

/// `None` unless the command starts a container. Otherwise, this also asks for the listeners that the container needs, and
/// adds the broker's settings in a compose file to `project`. Fails if the container cannot be tested.
pub(super) async fn prepare(
    printer: &Printer,
    args: &mut Args,
    project: &mut Project,
) -> Result<Option<PreparedContainer>, Failure> {
    let Some(command) = ContainerCommand::parse(&args.command)? else {
        if ContainerCommand::is_wrapped(&args.command) {
            printer.warn("warning: the test reaches a container only if the command begins with `docker`; export the variables, and leave out the script, `env` or `sudo`");
        }
        return Ok(None);
    };
    let (mut files, watchdog) = ComposeFiles::read(&command, &environment::temp_dir())
        .await?
        .unzip();
    if let Some(files) = &mut files {
        replace_brokers(printer, args, project, files).await?;
        drop_reset_of_own_stack(printer, project);
    } else if let Some(containers) = &mut project.containers {
        containers.serve_directly(&command.hosts_of_this_machine());
    }
    let forwarders = project
        .containers
        .as_ref()
        .filter(|containers| containers.has_forwarder());
    let directory = forwarders.map(|containers| containers.forwarder_directory.clone());
    let files = files.map(|files| (files, user_commands(args, project)));
    let service =
        ContainerService::prepare(command, files, directory, environment::variable).await?;
    if !service.has_forwarder() {
        args.containers.enable_listener(project);
    }
    Ok(Some(PreparedContainer { service, watchdog }))
}

/// A command such as `redis-cli flushall` was written for the user's own stack, and would empty its store.
fn drop_reset_of_own_stack(printer: &Printer, project: &mut Project) {
    let is_for_own_stack = |command: &mut String| {
        !UserCommands::read(None, vec![command.clone()]).reach_private_copy()
    };
    if project.crash_test.reset.take_if(is_for_own_stack).is_some() {
        printer.warn("warning: the test leaves out `reset` of chronik.toml, which may empty your own store; the private copy starts empty");
    }
}

fn user_commands(args: &Args, project: &Project) -> UserCommands {
    let file = &project.crash_test;
    let feed = args.feed_command.as_ref().or(file.feed_command.as_ref());
    let rules = if args.verdict.expect.is_empty() {
        &file.expect
    } else {
        &args.verdict.expect
    };
    let listings = rules
        .iter()
        .flat_map(Rule::sides)
        .filter_map(|side| match side {
            Side::Command(text) => Some(text.clone()),
            Side::Column(column) => column
                .url
                .clone()
                .filter(|url| url.contains("localhost") || url.contains("127.0.0.1")),
            Side::Topic(_) => None,
        });
    let reset = args.reset.as_ref().or(file.reset.as_ref());
    UserCommands::read(feed.cloned(), listings.chain(reset.cloned()).collect())
}

/// Does what `init --from` does, but only for this test. The user's own stack keeps its ports and its forwarders.
async fn replace_brokers(
    printer: &Printer,
    args: &Args,
    project: &mut Project,
    files: &mut ComposeFiles,
) -> Result<(), Failure> {
    match import_merged(&files.text(), &files.directory) {
        Ok(setup) => {
            for warning in &setup.warnings {
                printer.warn(format!("warning: {}", escape(warning)));
            }
            let path = files.directory.join(environment::PROJECT_FILE);
            tokio::fs::write(&path, setup.to_toml())
                .await
                .map_err(|source| {
                    Failure::system(format!("cannot write {}", path.display()), &source)
                })?;
            project.complete_from(args.options.load_project_from(Some(path))?);
            files.broker_override = setup.compose_override;
        }
        // The file has forwarders already, or the service takes the broker's address from a variable that the test sets.
        Err(ImportError::NoBroker) => {}
        Err(error) => {
            return Err(Failure::usage(format!(
                "cannot read the compose file: {error}"
            )));
        }
    }
    project.drop_fixed_ports();
    if let Some(containers) = &mut project.containers {
        containers.forwarder_directory = files.directory.join(ForwarderDir::NAME);
    }
    Ok(())
}

/// A database that has exited explains why the service has failed, but a dashboard or a script may not matter.
pub(super) async fn warn_of_failed_services(printer: &Printer, service: &ContainerService) {
    for (name, code) in service.failed_services().await.unwrap_or_default() {
        printer.warn(format!(
            "warning: the compose service {name} has exited with code {code} in the private copy; `docker compose up {name}` may show why"
        ));
    }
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

fn hint(error: &ContainerError) -> String {
    match error {
        ContainerError::NotOneService => "name the service to test, as in `docker compose up billing`; its dependencies start with it".into(),
        ContainerError::NotPrivate { obstacle, .. } => hint_for_obstacle(obstacle).into(),
        ContainerError::Unwritable { .. } | ContainerError::Unreadable { .. } => "set TMPDIR to a directory that you can write to, and that Docker can mount".into(),
        ContainerError::NotForwarded => "if the project's own cluster runs, stop it with `chronik-dev down`; otherwise see the warning above, and `forwarder` in chronik.toml".into(),
        ContainerError::NotReady { service, .. } => format!("`docker compose up {service}` may show why; `chronik-dev doctor` checks whether containers reach this machine"),
        ContainerError::NotStarted(_) | ContainerError::Command { .. } => "check that Docker runs, and that your command works without the test".into(),
        ContainerError::ForeignForwarder(name) => format!("`docker stop {name}`, or use another network"),
        ContainerError::Removed | ContainerError::ForwarderStopped => "repeat the test, and leave its containers alone".into(),
        ContainerError::InternalNetwork => "add the service to a network without `internal: true`".into(),
        ContainerError::Isolated => "stop your stack for the test, or leave out that --dependency".into(),
        ContainerError::NoHost(_) => "name a variable with a URL or HOST:PORT, or set two variables such as DB_HOST and DB_PORT".into(),
    }
}

fn hint_for_obstacle(obstacle: &Obstacle) -> &'static str {
    match obstacle {
        Obstacle::Access(_) | Obstacle::SpecialFile(_) => {
            "remove that for the test, for example with `!reset` in a second compose file that you add with -f"
        }
        Obstacle::PublishedPort { .. } | Obstacle::FixedAddress { .. } => {
            "put the name of the compose service and its own port into that variable, as in db:5432"
        }
        Obstacle::HostGateway { .. } => {
            "stop your stack, or remove that entry of `extra_hosts` for the test"
        }
        Obstacle::HostVariable { .. } => {
            "stop your stack, or set that variable to the name of a compose service"
        }
        Obstacle::OtherBroker { .. } => {
            "put an address such as kafka:9092 into that variable; the test then serves it"
        }
        Obstacle::LargeMount(_) => {
            "mount it with :ro, or mount only the directories that the service needs"
        }
        Obstacle::PortTaken(_) => {
            "stop the container or the program that has the port, or let your command use `docker compose exec -T SERVICE`"
        }
        Obstacle::NamedContainer(_) | Obstacle::ChosenProject => {
            "write `docker compose exec -T SERVICE` in that command, which then reaches the private copy"
        }
    }
}

impl From<ContainerError> for Failure {
    fn from(error: ContainerError) -> Self {
        let message = escape(&error.to_string());
        let failure = match error {
            ContainerError::NotOneService | ContainerError::NoHost(_) => Self::usage(message),
            _ => Self::new(Exit::Precondition, FailureCode::Precondition, message),
        };
        failure.hint(hint(&error))
    }
}
