//! `faults`: lists active faults and when they end.

use crate::cli::context::cluster::ClusterNameArgs;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::{self, Table, tables};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev faults",
    after_long_help = "Exit codes:\n  0  ok\n  6  no such cluster, or not running\n\nExample:\n  chronik-dev faults --json"
)]
pub(crate) struct Args {
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Lists the active faults. Fails if the cluster is not running.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let cluster = args.cluster.choose(printer)?;
    let status = block_on(async { Ok(cluster.connect().await?.status().await?) })?;
    let faults = status.faults;
    let outcome = Outcome::new(render::to_json(&faults));
    if faults.is_empty() {
        printer.print_progress("no active faults");
        return Ok(outcome);
    }
    let mut table = Table::new(&["ID", "FAULT", "ENDS"]);
    for fault in &faults {
        let ends = fault.ends_in_ms.map_or_else(
            || format!("with {}", tables::ending_command(&status.cluster, fault)),
            |ms| format!("in {:.1} s", ms / 1e3),
        );
        table.add_row([fault.id.to_string(), fault.text.clone(), ends]);
    }
    Ok(outcome.with_text(table.text()))
}
