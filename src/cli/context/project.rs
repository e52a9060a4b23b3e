//! Finds and applies the project file, and gives its errors and warnings their exit codes and advice.

use chronik_project::{
    DeclaredState, Mistake, MistakeKind, ProjectError, ProjectSetup, SetupError, SetupWarning,
};
use chronik_supervisor::{
    ClusterName, ControlError, ControlErrorCode, DirectoryError, Problem, ProjectDocument,
    SetupFailure, escape,
};

use super::cluster::{Cluster, user_dirs};
use super::full_disk::{FullDisk, find_full_disk};
use super::target::Target;
use crate::cli::output::environment;
use crate::cli::output::outcome::{Exit, Failure, FailureCode};

/// An error shows this many characters of a line.
const SHOWN_CHARS: usize = 120;

/// The cluster of the current project file; `None` without such a file. Fails if the file yields no valid name.
pub(crate) fn cluster_name() -> Result<Option<ClusterName>, Failure> {
    let Some(path) = environment::project_file() else {
        return Ok(None);
    };
    match chronik_project::cluster_name(&user_dirs(), &path) {
        Err(ProjectError::Mistake(mistake)) => Err(Failure::from(mistake)
            .hint("--cluster names a cluster without the file; `chronik-dev ls` lists them")),
        name => Ok(Some(name?)),
    }
}

/// Applies a project for the supervisor of this process, and returns the warnings. See
/// [`ApplyProject`](chronik_supervisor::ApplyProject).
pub(crate) async fn apply(
    name: ClusterName,
    document: ProjectDocument,
) -> Result<Vec<String>, SetupFailure> {
    let project = DeclaredState::from_document(&document).map_err(|error| SetupFailure {
        error: ControlError::from_error(ControlErrorCode::SetupFailed, &error)
            .with_problem(name.as_str(), Problem::OtherVersion),
        is_temporary: false,
    })?;
    let cluster = Cluster { name };
    let target = Target::from_cluster(cluster.clone()).await;
    let target = target.map_err(|failure| SetupFailure {
        error: setup_error(failure, &cluster),
        is_temporary: true,
    })?;
    match with_lock(&project, &cluster, async |setup| setup.apply().await).await {
        Ok(warnings) => Ok(warnings),
        Err(error) => Err(SetupFailure {
            is_temporary: error.is_temporary(),
            error: setup_error(explain(error, &target).await, &cluster),
        }),
    }
}

/// The form of a failure that the supervisor can send to the command that waits for the setup.
fn setup_error(failure: Failure, cluster: &Cluster) -> ControlError {
    let code = match failure.exit {
        Exit::Usage => ControlErrorCode::Usage,
        Exit::Locked => ControlErrorCode::Locked,
        _ => ControlErrorCode::SetupFailed,
    };
    let is_stored = cluster.spec().is_ok_and(|spec| !spec.ephemeral);
    let without_file = is_stored.then(|| {
        format!(
            "to reach the data without applying the file, start the stopped cluster with `CHRONIK_PROJECT=none {}`",
            cluster.command_line("up -d")
        )
    });
    ControlError {
        facts: failure.facts,
        hints: failure.hints.into_iter().chain(without_file).collect(),
        ..ControlError::new(code, failure.message)
    }
}

/// Runs `work` with the exclusive right to set up the topics of a running cluster, and returns its warnings as text.
pub(crate) async fn with_lock(
    project: &DeclaredState,
    cluster: &Cluster,
    work: impl AsyncFnOnce(ProjectSetup<'_>) -> Result<Vec<SetupWarning>, SetupError>,
) -> Result<Vec<String>, SetupError> {
    let setup = ProjectSetup::lock(project, &user_dirs(), &cluster.name).await?;
    Ok(work(setup).await?.into_iter().map(warning_text).collect())
}

/// Gives the error of a setup its exit code and advice. Names a full disk, because that makes any request fail.
pub(crate) async fn explain(error: SetupError, target: &Target) -> Failure {
    let mut failure = setup_failure(error, target);
    if let Some(cluster) = &target.cluster
        && let Some(FullDisk { cause, hint }) = find_full_disk(cluster).await
    {
        failure.facts.push(cause);
        failure.hints.insert(0, hint);
    }
    failure
}

fn warning_text(warning: SetupWarning) -> String {
    match warning {
        SetupWarning::NeedsReset(difference) => {
            format!("{difference}; `chronik-dev reset` deletes all data and applies the file")
        }
        SetupWarning::Note(text) => text,
    }
}

fn setup_failure(error: SetupError, target: &Target) -> Failure {
    let message = error.to_string();
    match error {
        SetupError::Project(error) => error.into(),
        SetupError::Seed(mistake) => mistake.into(),
        SetupError::Directory(error) => error.into(),
        SetupError::Control(error) => error.into(),
        SetupError::Registry(error) => error.into(),
        SetupError::Request { action, source } => target.admin_failure(action, source),
        SetupError::NoTopic(name) => target.no_topic(&name),
        SetupError::Locked => Failure::new(Exit::Locked, FailureCode::Locked, message)
            .hint("wait for that command, or stop it"),
        SetupError::RegistryOff => {
            Failure::usage(message).hint("start the cluster with --schema-registry")
        }
        SetupError::AutoCreated => {
            Failure::new(Exit::Precondition, FailureCode::Precondition, message)
                .hint("close your clients")
        }
        SetupError::IncompleteReset(cause) => setup_failure(*cause, target)
            .fact("the old topics are deleted")
            .hint("run `chronik-dev reset` again when the cause is gone"),
    }
}

impl From<ProjectError> for Failure {
    fn from(error: ProjectError) -> Self {
        let message = error.to_string();
        match error {
            ProjectError::Mistake(mistake) => mistake.into(),
            ProjectError::Unreadable { source, .. } => {
                Self::system(message, &source).hint("CHRONIK_PROJECT=none ignores it")
            }
            ProjectError::OtherProject { owner, path, .. } => {
                let hint = "change or remove `name` in this file, \
                            and leave out --cluster and CHRONIK_CLUSTER";
                Self::new(Exit::Precondition, FailureCode::Precondition, message)
                    .fact(format!("its file: {}", owner.display()))
                    .fact(format!("this file: {}", path.display()))
                    .hint(hint)
            }
        }
    }
}

impl From<Mistake> for Failure {
    fn from(mistake: Mistake) -> Self {
        let shown: String = mistake.line.trim_end().chars().take(SHOWN_CHARS).collect();
        let failure = Self::usage(escape(&mistake.to_string())).fact(format!(
            "{} | {}",
            mistake.line_number,
            escape(&shown)
        ));
        match mistake.kind {
            MistakeKind::Invalid => failure,
            MistakeKind::UnquotedName => {
                failure.hint(r#"a name with dots needs quotes: [topics."orders.v1"]"#)
            }
            MistakeKind::UntrustedCommand => failure
                .hint("if you trust it, make it yours with chown; CHRONIK_PROJECT=none ignores it"),
        }
    }
}

impl From<DirectoryError> for Failure {
    fn from(error: DirectoryError) -> Self {
        ControlError::from_error(ControlErrorCode::Precondition, &error).into()
    }
}
