//! `down`: stops one cluster or all, and removes the data with `--wipe`.

use chronik_supervisor::{
    ClusterHandle, ClusterName, ControlError, ControlErrorCode, find, load_spec,
};
use serde_json::json;

use crate::cli::context::cluster::{ClusterNameArgs, clusters, user_dirs};
use crate::cli::context::runtime::block_on;
use crate::cli::output::advice::command;
use crate::cli::output::environment;
use crate::cli::output::outcome::{CommandResult, Failure, Outcome};
use crate::cli::output::printer::{Printer, Verbosity};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev down --wipe",
    after_long_help = "\
Exit codes:
  0  stopped
  5  a broker of another engine is still running
  6  no such cluster, or it is not running and --wipe is not given
  8  the cluster directory is locked and its supervisor does not answer

Example:
  chronik-dev down --all"
)]
pub(crate) struct Args {
    #[command(flatten)]
    cluster: ClusterNameArgs,
    /// Stop all clusters of this user
    ///
    /// Together with --wipe, this removes all clusters, including those that are already stopped.
    #[arg(long, conflicts_with = "cluster")]
    all: bool,
    /// Also delete the cluster with all its data
    #[arg(long)]
    wipe: bool,
}

/// Stops the selected clusters. If one cannot be stopped or wiped, tries the rest and then fails.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let names = names(printer, args)?;
    let notes = kept_data_notes(printer, args, &names);
    block_on(async {
        let mut stopped = Vec::new();
        let mut failure = None;
        for name in names {
            match down(printer, args, &name).await {
                Ok(()) => stopped.push(name),
                // With --all, a stopped cluster is not an error. A temporary one may even be gone since it was listed.
                Err(error) if args.all && is_gone(error.code) => {}
                Err(error) if failure.is_some() => printer.warn(error.message),
                Err(error) => failure = Some(error),
            }
        }
        if let Some(error) = failure {
            return Err(notes.into_iter().fold(error.into(), Failure::hint));
        }
        let data = json!({ "clusters": stopped, "wiped": args.wipe });
        Ok(Outcome::new(data).with_warnings(notes))
    })
}

/// `docker compose down -v` deletes the data. Here `-v` is `--verbose`, as in every command.
fn kept_data_notes(printer: &Printer, args: &Args, names: &[ClusterName]) -> Vec<String> {
    if args.wipe || printer.verbosity != Verbosity::Verbose {
        return Vec::new();
    }
    names
        .iter()
        .filter(|name| load_spec(&user_dirs(), name).is_ok_and(|spec| !spec.ephemeral))
        .map(|name| command(name.as_str(), "down --wipe"))
        .map(|wipe| format!("-v means --verbose, so the data is kept; {wipe} deletes it"))
        .collect()
}

fn names(printer: &Printer, args: &Args) -> Result<Vec<ClusterName>, Failure> {
    if args.all {
        return Ok(clusters()?.into_iter().map(|entry| entry.name).collect());
    }
    // `--wipe` deletes data, so it acts only on the cluster that the user named, or on the default one.
    let cluster = if args.wipe {
        args.cluster.cluster_for_deletion()?
    } else {
        args.cluster.choose(printer)?
    };
    Ok(vec![cluster.name])
}

async fn down(printer: &Printer, args: &Args, name: &ClusterName) -> Result<(), ControlError> {
    let ephemeral = load_spec(&user_dirs(), name).is_ok_and(|spec| spec.ephemeral);
    if environment::is_cluster_of_run(name)
        && let Some(dir) = find(&user_dirs(), name)
        && let Err(error) = dir.keep_logs()
    {
        // The command of `run` may still fail. If it does not, `run` removes the logs.
        printer.warn(format!("cannot keep the nodes' logs: {error}"));
    }
    let stopped = match ClusterHandle::connect(&user_dirs(), name).await {
        Ok(handle) if args.wipe => handle.discard().await,
        Ok(handle) => handle.down().await,
        Err(error) => Err(error),
    };
    match stopped {
        Err(error) if args.wipe && is_gone(error.code) => {}
        Err(error) => return Err(error),
        Ok(()) => printer.print_progress(format!("cluster {name} is stopped")),
    }
    if args.wipe {
        match chronik_supervisor::wipe(&user_dirs(), name) {
            // No error: the supervisor removes an ephemeral cluster when it stops.
            Err(error) if ephemeral && error.code == ControlErrorCode::NoCluster => {}
            wiped => wiped?,
        }
        printer.print_progress(format!("cluster {name} is removed"));
    }
    Ok(())
}

/// Whether the error means that the cluster does not exist or was not running. `--wipe` ignores
/// such an error, because the data may still exist.
fn is_gone(code: ControlErrorCode) -> bool {
    matches!(
        code,
        ControlErrorCode::NotRunning | ControlErrorCode::NoCluster
    )
}
