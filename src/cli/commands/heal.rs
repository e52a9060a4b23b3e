//! `heal`: ends one fault, or all.

use chronik_supervisor::{FaultId, HealScope};
use serde_json::json;

use crate::cli::context::cluster::ClusterNameArgs;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Outcome};
use crate::cli::output::printer::Printer;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev heal",
    after_long_help = "\
Exit codes:
  0  done
  3  a node was not ready in time
  4  a node exited while starting
  5  no active fault has this id
  6  no such cluster, or not running

Examples:
  chronik-dev heal
  chronik-dev heal 2"
)]
pub(crate) struct Args {
    /// The id of the fault, as `faults` lists it. Without an id, all faults end, and every node that is down is started
    #[arg(value_name = "ID")]
    id: Option<u64>,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Ends one fault or all. Fails if the cluster is not running, the id is unknown, or a node does not start.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    block_on(async {
        let handle = args.cluster.choose(printer)?.connect().await?;
        let loss = handle.dir().data_loss_warning();
        let ended = handle
            .heal(args.id.map(FaultId).map_or(HealScope::All, HealScope::One))
            .await?;
        let lines: Vec<String> = ended
            .iter()
            .map(|fault| format!("ended {}", fault.text))
            .collect();
        let text = if lines.is_empty() {
            String::from("no active faults")
        } else {
            lines.join("\n")
        };
        let data = json!({ "ended": ended, "faults": handle.quick_status().await?.faults });
        Ok(Outcome::new(data)
            .with_text(text)
            .with_warnings(loss.into_iter().collect()))
    })
}
