//! `run -- CMD`: runs a command with an ephemeral cluster.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use serde_json::json;

use super::cluster::user_dirs;
use super::engine::EngineArgs;
use super::outcome::{CommandResult, Exit, Failure, Outcome};
use super::printer::{Format, Printer};
use super::render::progress::describe;
use super::runtime::block_on;
use super::{env, up};
use crate::model::defaults;
use crate::supervisor::{
    ClusterEvent, ClusterName, LaunchRequest, StdoutTarget, SupervisorProcess, locate, sweep,
    user_command,
};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev run -- sh -c 'kcat -b $BOOTSTRAP_SERVERS -L'",
    after_long_help = "\
CMD gets BOOTSTRAP_SERVERS, KAFKA_BOOTSTRAP_SERVERS and the other variables that `env` prints.

Exit codes: that of CMD, or 128 + its signal. If CMD did not run:
  3    the cluster was not ready in time
  4    a node exited while starting
  5    a precondition, or no such command

Example:
  chronik-dev run --nodes 5 -- cargo test"
)]
pub struct Args {
    /// Number of nodes
    #[arg(long, default_value_t = defaults::NODES, value_name = "N",
          value_parser = clap::value_parser!(u16).range(1..=i64::from(defaults::MAX_NODES)))]
    nodes: u16,
    #[command(flatten)]
    engine: EngineArgs,
    /// Command and its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

pub fn run(printer: &Printer, args: &Args) -> CommandResult {
    // Removes the clusters of killed `run` commands. An error is ignored: old clusters do no harm.
    drop(sweep(&user_dirs()));
    block_on(within_cluster(printer, args))
}

async fn within_cluster(printer: &Printer, args: &Args) -> CommandResult {
    let name = ClusterName::unique("run");
    let request = LaunchRequest {
        nodes: Some(args.nodes),
        engine: args.engine.installed()?,
        ..LaunchRequest::ephemeral(name.clone())
    };
    let launched = up::start(&request).await?;
    let (mut launched, status) = up::ready(printer, launched).await?;
    let spec = locate(&user_dirs(), &name)?;
    let stdout = match printer.format {
        Format::Text => StdoutTarget::Stdout,
        Format::Json => StdoutTarget::Stderr,
    };
    let exit = match user_command(&args.command, &env::variables(&spec), stdout) {
        Ok(mut child) => wait(printer, &mut launched, &mut child).await,
        Err(source) => Err(Failure::system(
            format!("cannot run {}", args.command[0].display()),
            &source,
        )),
    };
    launched.stop().await?;
    let exit = exit?;
    let code = exit.code();
    let code = code.unwrap_or_else(|| 128 + exit.signal().unwrap_or_default());
    let data = json!({
        "exit_code": code,
        "formation_ms": status.took_ms,
        "nodes": args.nodes,
    });
    Ok(Outcome::new(data).with_exit(Exit::Child(u8::try_from(code).unwrap_or(u8::MAX))))
}

/// Waits for the command. Reports node failures meanwhile.
///
/// The terminal sends Ctrl-C to the command, too. So this process ignores the signal, and waits
/// until the command exits.
async fn wait(
    printer: &Printer,
    launched: &mut SupervisorProcess,
    child: &mut tokio::process::Child,
) -> Result<ExitStatus, Failure> {
    let failed = |source| Failure::system("cannot wait for the command", &source);
    let mut interrupts = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt())
        .map_err(|source| Failure::system("cannot listen for signals", &source))?;
    loop {
        tokio::select! {
            ended = child.wait() => return ended.map_err(failed),
            _ = interrupts.recv() => {}
            event = launched.next() => match event {
                Some(event @ ClusterEvent::NodeExited { unasked: true, .. }) => {
                    let text = describe(&event, printer.stderr);
                    printer.warn(text.unwrap_or_default());
                }
                Some(_) => {}
                None => {
                    printer.warn("the cluster's supervisor has exited");
                    return child.wait().await.map_err(failed);
                }
            },
        }
    }
}
