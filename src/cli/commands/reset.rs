//! `reset`: returns a running cluster to the state of its project file.

use std::path::PathBuf;

use chronik_model::configs::{DefaultValueInputs, broker_keys};
use chronik_model::{ClusterSpec, Settings};
use chronik_project::{Project, refuse_other_project};
use chronik_supervisor::HealScope;
use serde_json::json;

use crate::cli::context::cluster::{Cluster, ClusterNameArgs, user_dirs};
use crate::cli::context::project;
use crate::cli::context::runtime::block_on;
use crate::cli::context::target::Target;
use crate::cli::output::environment;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::format_count;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev reset",
    after_long_help = "\
Ends all faults, aborts open transactions, and deletes all topics, groups and recorded traffic. Then
creates the topics of chronik.toml, and fills them from their seed files. The cluster keeps running
at the same addresses. Close your clients first.

Exit codes:
  0  ok
  2  usage error, or a mistake in the project file; nothing was deleted
  5  no project file, or the broker returned an error
  6  no such cluster, or not running

Example:
  chronik-dev reset"
)]
pub(crate) struct Args {
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Deletes all data of a running cluster, and sets up the topics of its project. Fails before it deletes anything if
/// the project file has a mistake or belongs to another cluster.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let cluster = args.cluster.named_cluster()?;
    let spec = cluster.spec()?;
    let mut project = Project::load(
        project_file(args, &cluster, &spec)?,
        Some(spec.engine.name()),
        &settings_in_effect(&spec),
    )?;
    if spec.ephemeral && spec.client_links.is_some() {
        // The cluster of a fault test was started in this way.
        project.allow_failover();
    }
    let mut warnings = block_on(reset(&project, &cluster))?;
    let wanted = Settings::parse_for(&spec.engine, project.settings.iter().map(String::as_str))
        .unwrap_or_default();
    warnings.extend(wanted.missing_in(&spec.settings).map(|(key, _)| {
        format!("{key} differs from the file, and changes only with `down` and `up`")
    }));
    printer.print_progress(format!(
        "reset cluster {} to {}",
        cluster.name,
        format_count(project.topics.len() as u64, "topic")
    ));
    let topics: Vec<_> = project.topics.keys().collect();
    Ok(Outcome::new(
        json!({ "cluster": cluster.name, "bootstrap": spec.bootstrap(), "topics": topics }),
    )
    .with_warnings(warnings))
}

/// Ends all faults, and replaces the cluster's data. Returns warnings for the user.
async fn reset(project: &Project, cluster: &Cluster) -> Result<Vec<String>, Failure> {
    let target = Target::from_cluster(cluster.clone()).await?;
    let handle = cluster.connect().await?;
    let document = project.document()?;
    if let Some(path) = &project.path {
        refuse_other_project(&user_dirs(), &cluster.name, path)?;
    }
    // This must come before the lock. If disks were lost, the nodes get ready only after a setup by the supervisor.
    handle.heal(HealScope::All).await?;
    let result = project::with_lock(&project.declared_state(), cluster, async |setup| {
        let warnings = setup.reset().await?;
        handle.clear_traffic().await?;
        if let Some(document) = document {
            handle.remember_project(document).await?;
        }
        Ok(warnings)
    })
    .await;
    match result {
        Ok(warnings) => Ok(warnings),
        Err(error) => Err(project::explain(error, &target).await),
    }
}

/// A test may have changed its directory, so the file of an ephemeral cluster counts more than the one found here.
fn project_file(
    args: &Args,
    cluster: &Cluster,
    spec: &ClusterSpec,
) -> Result<Option<PathBuf>, Failure> {
    let own = chronik_project::file_of(&user_dirs(), &cluster.name);
    let here = environment::project_file();
    if spec.ephemeral {
        return Ok(own);
    }
    // A name alone does not give the cluster to this project.
    let is_unrelated = own.is_none() && here.is_some();
    if is_unrelated || (here.is_none() && !args.cluster.is_given()) {
        return Err(Failure::new(
            Exit::Precondition,
            FailureCode::Precondition,
            format!(
                "cluster {} was not set up from a chronik.toml in this directory or above",
                cluster.name
            ),
        )
        .hint(format!(
            "if the cluster is still starting, or the project has moved, run `{}` in the project first",
            cluster.command_line("up -d")
        ))
        .hint(format!(
            "CHRONIK_PROJECT=none chronik-dev reset --cluster {} deletes all data of that cluster",
            cluster.name
        )));
    }
    match here.or(own) {
        Some(file) if !file.exists() => Err(Failure::new(
            Exit::Precondition,
            FailureCode::Precondition,
            format!("the project file {} does not exist", file.display()),
        )
        .hint(format!(
            "restore it, or remove the cluster with `chronik-dev down --wipe --cluster {}`",
            cluster.name
        ))),
        file => Ok(file),
    }
}

/// Includes the defaults, because a setting that was added to the file does not apply before the next start.
fn settings_in_effect(spec: &ClusterSpec) -> Settings {
    let inputs = DefaultValueInputs {
        settings: &spec.settings,
        nodes: spec.node_count(),
        replicas: spec.settings.replication_factor(spec.node_count()),
    };
    let mut settings = spec.settings.clone();
    // The cluster may have more nodes than the file, against whose number a replication factor is checked.
    for key in broker_keys().filter(|key| key.name != "default.replication.factor") {
        // Another engine may have a value that ours refuses. It is in `settings` already.
        drop(settings.set(key.name, &key.default_value(&inputs)));
    }
    settings
}
