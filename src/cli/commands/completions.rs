//! `completions SHELL`: prints a shell completion script.

use clap_complete::Shell;
use serde_json::json;

use crate::cli::output::outcome::{CommandResult, Outcome};
use crate::cli::output::printer::Printer;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev completions bash > ~/.local/share/bash-completion/completions/chronik-dev",
    after_long_help = "Exit codes:\n  0  ok\n  2  unknown shell\n\nExample:\n  chronik-dev completions zsh > ~/.zfunc/_chronik-dev"
)]
pub(crate) struct Args {
    /// Shell to complete commands in
    shell: Shell,
}

/// Generates the completion script for a shell. Never fails.
#[expect(clippy::unnecessary_wraps, reason = "every command has this shape")]
pub(crate) fn run(_: &Printer, args: &Args, command: &clap::Command) -> CommandResult {
    let mut command = shown(command);
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "chronik-dev", &mut script);
    let script = String::from_utf8_lossy(&script).into_owned();
    Ok(Outcome::new(json!({ "script": script })).with_text(script))
}

/// Removes hidden commands. Otherwise completion scripts would offer them.
fn shown(command: &clap::Command) -> clap::Command {
    let shown = command.get_subcommands().filter(|sub| !sub.is_hide_set());
    clap::Command::new("chronik-dev")
        .version(env!("CARGO_PKG_VERSION"))
        .propagate_version(true)
        .disable_help_subcommand(true)
        .args(command.get_arguments().cloned())
        .subcommands(shown.cloned())
}
