//! The command line. Only this module reads arguments and the environment, prints and exits.
//!
//! `arguments` lists the commands, and each has a module in `commands`. `context` has what they share,
//! and `output` their results as text or JSON. Exit codes and the JSON output of `--json` are a stable
//! interface (see `output::outcome`). The supervisor, not this module, decides what happens to a cluster.

mod arguments;
mod commands;
mod context;
mod output;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;

use arguments::Arguments;
use chronik_supervisor::{reset_inherited_signals, run_as_init};
use clap::FromArgMatches;

use self::context::{open_files, panics};
use self::output::outcome::Exit;
use self::output::printer::Printer;
use self::output::render;

/// Runs the command in this process's arguments and returns its exit code; 70 after a panic.
pub(crate) fn main() -> ExitCode {
    panics::watch_command();
    let exit = catch_unwind(AssertUnwindSafe(execute)).unwrap_or(Exit::Bug.code());
    ExitCode::from(exit)
}

fn execute() -> u8 {
    open_files::raise_limit();
    // These calls fail only for an invalid signal.
    drop(reset_inherited_signals());
    // If no child can be started, this process runs the command itself.
    if std::process::id() == 1
        && let Ok(code) = run_as_init()
    {
        return code;
    }
    let matches = arguments::parse(std::env::args_os().collect());
    let parsed = matches.and_then(|matches| {
        let name = matches.subcommand_name().unwrap_or_default().to_owned();
        Ok((Arguments::from_arg_matches(&matches)?, name))
    });
    let (arguments, name) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return render::usage::print(&error),
    };
    let printer = Printer::new(&arguments.global, name);
    let result = arguments::dispatch(&printer, arguments.command);
    render::print_result(&printer, panics::check_command().and(result))
}
