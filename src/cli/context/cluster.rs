//! The `--cluster` option, and the exit codes of supervisor errors.

use chronik_client::BrokerProfile;
use chronik_model::{Capability, ClusterSpec, NodeId};
use chronik_project::{file_of, refuse_other_project};
use chronik_supervisor::{
    ClusterEntry, ClusterHandle, ClusterName, ControlError, ControlErrorCode, PanicLog, Selector,
    UserDirs, find, list, load_spec, select,
};

use super::project;
use crate::cli::output::advice::{advice, command};
use crate::cli::output::environment;
use crate::cli::output::outcome::{Exit, Failure, FailureCode};
use crate::cli::output::printer::{Format, Printer};

const CLUSTER_VARIABLE: &str = "CHRONIK_CLUSTER";

/// Decides which cluster a command means. Only `--cluster` reaches from one project into another, because
/// `CHRONIK_CLUSTER` stays in a shell after `env`, wherever the user goes.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ClusterNameArgs {
    /// Cluster name [default: $CHRONIK_CLUSTER, that of chronik.toml, or dev]
    #[arg(long, value_name = "NAME")]
    cluster: Option<ClusterName>,
}

impl ClusterNameArgs {
    /// Like [`Self::named_cluster`], for a command that deletes nothing. If the default `dev` does not exist, and
    /// exactly one cluster without a project is running, returns that cluster and tells the user through `printer`.
    pub(crate) fn choose(&self, printer: &Printer) -> Result<Cluster, Failure> {
        let named = self.named_cluster()?;
        if self.is_given()
            || environment::project_file().is_some()
            || find(&user_dirs(), &named.name).is_some()
        {
            return Ok(named);
        }
        // An error is ignored here: the command reads the same directories later and reports it.
        let mut running = clusters().unwrap_or_default();
        running.retain(|entry| entry.dir.is_locked());
        if running.len() != 1 {
            return Ok(named);
        }
        let name = running.remove(0).name;
        refuse_foreign(&name)?;
        if printer.format == Format::Text {
            printer.print_progress(format!(
                "using cluster {name}, the only one that is running"
            ));
        }
        Ok(Cluster { name })
    }

    /// Returns the cluster that `--cluster`, `CHRONIK_CLUSTER` or the project file names, or else `dev`. Fails if that
    /// name is invalid, or if it comes from the variable and the cluster belongs elsewhere.
    pub(crate) fn named_cluster(&self) -> Result<Cluster, Failure> {
        if let Some(name) = self.cluster.clone() {
            return Ok(Cluster { name });
        }
        let Some(text) = environment::variable(CLUSTER_VARIABLE) else {
            return Cluster::of_directory();
        };
        let name = text
            .parse()
            .map_err(|why| Failure::usage(format!("{CLUSTER_VARIABLE}: {why}")))?;
        refuse_foreign(&name)?;
        Ok(Cluster { name })
    }

    /// Like [`Self::named_cluster`], for a command that deletes data. A project may have the name of a cluster without a
    /// project, so this also fails until `up` has taken that cluster over.
    pub(crate) fn cluster_for_deletion(&self) -> Result<Cluster, Failure> {
        let cluster = self.named_cluster()?;
        let name = &cluster.name;
        if self.cluster.is_some() {
            return Ok(cluster);
        }
        // A project may have the default name.
        refuse_foreign(name)?;
        let is_stored = load_spec(&user_dirs(), name).is_ok_and(|spec| !spec.ephemeral);
        let is_unowned = is_stored && file_of(&user_dirs(), name).is_none();
        match environment::project_file() {
            Some(here) if is_unowned && ClusterName::of_project(&here) != *name => {
                let message = format!("cluster {name} was not set up from {}", here.display());
                Err(
                    Failure::new(Exit::Precondition, FailureCode::Precondition, message)
                        .hint(format!("if you mean that cluster, add --cluster {name}")),
                )
            }
            _ => Ok(cluster),
        }
    }

    /// Like [`Self::choose`], but `env` replaces a variable that is left over from another project.
    pub(crate) fn choose_for_export(&self, printer: &Printer) -> Result<Cluster, Failure> {
        self.choose(printer).or_else(|refusal| {
            let name = project::cluster_name()?.ok_or(refusal)?;
            Ok(Cluster { name })
        })
    }

    /// Whether `--cluster` or its variable is set.
    pub(crate) fn is_given(&self) -> bool {
        self.cluster.is_some() || environment::variable(CLUSTER_VARIABLE).is_some()
    }
}

/// The cluster whose variables this process has inherited from `env` or `run`.
pub(crate) fn exported_name() -> Option<ClusterName> {
    environment::variable(CLUSTER_VARIABLE)?.parse().ok()
}

/// Fails if an existing cluster and the working directory do not have the same project, or both none.
fn refuse_foreign(name: &ClusterName) -> Result<(), Failure> {
    let dirs = user_dirs();
    if find(&dirs, name).is_none() || environment::is_cluster_of_run(name) {
        return Ok(());
    }
    let message = match (file_of(&dirs, name), environment::project_file()) {
        (None, None) => return Ok(()),
        (Some(_), Some(here)) if refuse_other_project(&dirs, name, &here).is_ok() => return Ok(()),
        // `up` has not set it up yet.
        (None, Some(_)) if Cluster::of_directory()?.name == *name => return Ok(()),
        (None, Some(here)) => format!("cluster {name} was not set up from {}", here.display()),
        (Some(owner), _) => format!(
            "cluster {name} belongs to another project, {}",
            owner.display()
        ),
    };
    let mut failure = Failure::new(Exit::Precondition, FailureCode::Precondition, message);
    if environment::variable(CLUSTER_VARIABLE).is_some() {
        failure = failure.hint(format!("{CLUSTER_VARIABLE} names it; `unset {CLUSTER_VARIABLE}` selects the cluster of this directory"));
    }
    Err(failure.hint(format!("if you mean that cluster, add --cluster {name}")))
}

/// The cluster that a command acts on.
#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    pub name: ClusterName,
}

impl Cluster {
    /// The cluster of the project file, or else `dev`. Fails if that file yields no valid name, or the name of a cluster
    /// whose project has moved: only the user knows whether this is the same project.
    pub(crate) fn of_directory() -> Result<Self, Failure> {
        let Some(name) = project::cluster_name()? else {
            return Ok(Self {
                name: "dev".parse().expect("the name is valid"),
            });
        };
        let recorded = find(&user_dirs(), &name).and_then(|dir| dir.project_state().ok()?.file);
        let cluster = Self { name };
        let Some(moved) = recorded.filter(|_| file_of(&user_dirs(), &cluster.name).is_none())
        else {
            return Ok(cluster);
        };
        let message = format!(
            "cluster {} was set up from {}, which no longer exists",
            cluster.name,
            moved.display()
        );
        Err(
            Failure::new(Exit::Precondition, FailureCode::Precondition, message)
                .hint(format!(
                    "if that project has moved here, `{}` takes over its data",
                    cluster.command_line("up -d")
                ))
                .hint("otherwise change `name` in chronik.toml"),
        )
    }

    /// Connects to the cluster's supervisor process. Fails if the cluster is not running.
    pub(crate) async fn connect(&self) -> Result<ClusterHandle, Failure> {
        Ok(ClusterHandle::connect(&user_dirs(), &self.name).await?)
    }

    /// Loads the cluster's saved configuration. Fails if the cluster does not exist, or its configuration is unreadable.
    pub(crate) fn spec(&self) -> Result<ClusterSpec, Failure> {
        Ok(load_spec(&user_dirs(), &self.name)?)
    }

    /// Whether no supervisor runs the cluster.
    pub(crate) fn is_stopped(&self) -> bool {
        find(&user_dirs(), &self.name).is_none_or(|directory| !directory.is_locked())
    }

    /// Builds the "cluster is not running" error, with a hint on how to start it.
    pub(crate) fn not_running(&self) -> Failure {
        let message = format!("cluster {:?} is not running", self.name.as_str());
        let error = ControlError::new(ControlErrorCode::NotRunning, message);
        let error = PanicLog::of(&user_dirs(), &self.name).explain(error);
        Failure::from(error).hint(self.command_line("up -d"))
    }

    /// Loads the cluster's configuration. Fails if it cannot be loaded, or if the cluster's engine lacks `capability`.
    /// `command` is the name of the CLI command that needs the capability, for the error message.
    pub(crate) fn load_spec_requiring(
        &self,
        capability: Capability,
        command: &str,
    ) -> Result<ClusterSpec, Failure> {
        let spec = self.spec()?;
        if spec.engine.has(capability) {
            return Ok(spec);
        }
        let message = format!(
            "`{command}` is not available with engine {}",
            spec.engine.name()
        );
        Err(
            Failure::new(Exit::Precondition, FailureCode::Precondition, message)
                .hint("chronik-dev up -d --cluster OTHER starts a cluster that has it"),
        )
    }

    /// Returns the nodes that `selector` names, or all nodes if it is `None`. Fails if the cluster does not have the
    /// requested nodes. Selecting by role, such as `controller` or `follower`, also fails if the cluster is not running or
    /// no node has the role.
    pub(crate) async fn nodes(
        &self,
        spec: &ClusterSpec,
        selector: Option<&Selector>,
    ) -> Result<Vec<NodeId>, Failure> {
        let Some(selector) = selector else {
            return Ok(spec.node_ids().collect());
        };
        if !selector.needs_role() {
            return Ok(selector.choose(self.name.as_str(), spec.node_count(), None)?);
        }
        let status = self.connect().await?.quick_status().await?;
        let selection = select(selector, &status, &BrokerProfile::of(spec), |_| true).await?;
        Ok(selection.nodes)
    }

    /// Formats a `chronik-dev` command line that runs `subcommand` (including its arguments) on this cluster, to
    /// suggest to the user.
    pub(crate) fn command_line(&self, subcommand: &str) -> String {
        command(self.name.as_str(), subcommand)
    }
}

/// All clusters of this user, running or stopped. Fails if their directory cannot be read.
pub(crate) fn clusters() -> Result<Vec<ClusterEntry>, Failure> {
    let entries = list(&user_dirs());
    entries.map_err(|error| ControlError::from_error(ControlErrorCode::Precondition, &error).into())
}

/// The directories in which this user's clusters store data and sockets.
pub(crate) fn user_dirs() -> UserDirs {
    UserDirs {
        data_home: environment::data_home(),
        runtime: environment::runtime_dir(),
        temp: environment::temp_dir(),
    }
}

impl From<ControlError> for Failure {
    fn from(error: ControlError) -> Self {
        let (exit, code) = match error.code {
            ControlErrorCode::Usage => (Exit::Usage, FailureCode::Usage),
            ControlErrorCode::NotReady => (Exit::NotReady, FailureCode::NotReady),
            ControlErrorCode::NodeDied => (Exit::NodeDied, FailureCode::NodeDied),
            ControlErrorCode::PortTaken => (Exit::Precondition, FailureCode::PortTaken),
            ControlErrorCode::Precondition => (Exit::Precondition, FailureCode::Precondition),
            ControlErrorCode::AlreadyRunning => (Exit::Precondition, FailureCode::AlreadyRunning),
            ControlErrorCode::SetupFailed => (Exit::Precondition, FailureCode::SetupFailed),
            ControlErrorCode::NoCluster => (Exit::NoCluster, FailureCode::NoCluster),
            ControlErrorCode::NotRunning => (Exit::NoCluster, FailureCode::NotRunning),
            ControlErrorCode::Locked => (Exit::Locked, FailureCode::Locked),
            ControlErrorCode::Interrupted => (Exit::Interrupted, FailureCode::Interrupted),
            ControlErrorCode::Bug => (Exit::Bug, FailureCode::Bug),
        };
        let failure = Self::new(exit, code, error.message);
        let failure = error.facts.into_iter().fold(failure, Self::fact);
        let problem = error.problem.as_deref();
        let advice = problem.map(|(cluster, problem)| advice(cluster, problem));
        let failure = error
            .hints
            .into_iter()
            .chain(advice.unwrap_or_default())
            .fold(failure, Self::hint);
        failure.with_details(*error.details)
    }
}
