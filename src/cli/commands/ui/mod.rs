//! `ui`: the live dashboard, also shown by `up --ui`.
//!
//! `model` holds the state and handles messages and keys, and `view` draws the state; both are
//! pure. `shell` has the terminal, the background tasks and the channel between them. The tasks use
//! the same sources as other commands: the supervisor's control socket, the nodes' HTTP ports and
//! their log files. The screen is redrawn only after a change.

mod command;
pub(crate) mod model;
mod shell;
mod view;

use chronik_supervisor::{ControlError, ControlErrorCode, StopOutcome, SupervisorProcess};
use model::QuitChoice;
use shell::{ExitReason, OwnedCluster};
use view::Theme;

use crate::cli::context::cluster::{Cluster, ClusterNameArgs};
use crate::cli::context::launch;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, Outcome, termination_signals};
use crate::cli::output::printer::{Format, Printer};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev ui",
    after_long_help = "\
With single keys, you can stop, kill, pause, restart or isolate the selected node, end all faults,
or run a scenario. The bottom of the screen shows the command that does the same as your key. The
chart of acks counts the committed records of all clients.

`q` quits, and the cluster keeps running.

Exit codes:
  0  quit; the cluster keeps running
  2  no terminal; `status` works without one
  6  no such cluster, or not running

Example:
  chronik-dev ui --cluster orders"
)]
pub(crate) struct Args {
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Shows the dashboard. Fails without a terminal, or if the cluster is not running.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let cluster = args.cluster.choose(printer)?;
    require_terminal(printer, &cluster)?;
    open_dashboard(printer, &cluster)
}

/// Checks that the dashboard can be drawn. Fails unless stdout is a terminal that supports control codes and the output
/// format is text. `cluster` is used only for the error's hint.
pub(crate) fn require_terminal(printer: &Printer, cluster: &Cluster) -> Result<(), Failure> {
    if printer.stdout.can_redraw() && printer.format == Format::Text {
        return Ok(());
    }
    let message = "the dashboard needs a terminal that supports control codes";
    Err(Failure::usage(message).hint(cluster.command_line("status")))
}

/// Opens the terminal dashboard for a running cluster. Closing the dashboard does not stop the cluster. Fails if the
/// cluster is not running, or the terminal is unusable.
pub(crate) fn open_dashboard(printer: &Printer, cluster: &Cluster) -> CommandResult {
    block_on(async {
        // If the cluster is not running, fail before the dashboard takes over the screen.
        cluster.connect().await?;
        shell::run(cluster.name.clone(), theme(printer), None).await?;
        Ok(Outcome::already_printed())
    })
}

/// Opens the terminal dashboard for the cluster that the `up --ui` command has launched. On quitting, the user chooses
/// whether to stop the cluster. Returns an error if the cluster fails, or the terminal is unusable.
pub(crate) async fn run_after_launch(
    printer: &Printer,
    cluster: &Cluster,
    supervisor: SupervisorProcess,
) -> CommandResult {
    let name = cluster.name.clone();
    match shell::run(name, theme(printer), Some(supervisor)).await? {
        ExitReason::Quit(QuitChoice::Detach, Some(owned)) => detach(printer, cluster, *owned).await,
        ExitReason::Quit(QuitChoice::Stop, Some(owned)) => stop(printer, cluster, *owned).await,
        ExitReason::ClusterEnded(Some(error)) => Err((*error).into()),
        ExitReason::Quit(_, None) | ExitReason::ClusterEnded(None) => {
            Ok(Outcome::already_printed())
        }
    }
}

fn theme(printer: &Printer) -> Theme {
    if printer.stdout.is_colored() {
        Theme::Colored
    } else {
        Theme::Plain
    }
}

/// Detaches from the cluster, like `up -d`. Prints the READY line if the cluster was ready.
async fn detach(printer: &Printer, cluster: &Cluster, owned: OwnedCluster) -> CommandResult {
    launch::detach(owned.launched).await?;
    let name = &cluster.name;
    let down = cluster.command_line("down");
    printer.print_progress(format!("cluster {name} keeps running; {down} stops it"));
    let Some(status) = owned.ready else {
        let up = cluster.command_line("up -d");
        printer.print_progress(format!("it is not ready yet; {up} waits for it"));
        return Ok(Outcome::already_printed());
    };
    Ok(launch::ready_outcome(&status))
}

/// Stops the cluster, like the first Ctrl-C in `up`. The next Ctrl-C kills the nodes.
async fn stop(printer: &Printer, cluster: &Cluster, owned: OwnedCluster) -> CommandResult {
    let mut signals = termination_signals()?;
    let name = &cluster.name;
    printer.print_progress(format!(
        "stopping cluster {name}; Ctrl-C kills its nodes at once"
    ));
    let next = async || signals.next().await;
    let stopped = owned.launched.stop_or_kill(next).await?;
    printer.print_progress("all nodes stopped");
    if owned.ready.is_none() {
        let message = "interrupted before it was ready";
        return Err(ControlError::new(ControlErrorCode::Interrupted, message).into());
    }
    Ok(match stopped {
        StopOutcome::Graceful => Outcome::already_printed(),
        StopOutcome::Hurried => Outcome::already_printed().with_exit(Exit::Interrupted),
    })
}
