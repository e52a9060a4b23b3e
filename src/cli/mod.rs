//! The command line. Only this module reads arguments and the environment, prints and exits.
//!
//! Each command has its own file. `arguments` lists the commands, `printer` prints their messages,
//! `outcome` has their results, and `render` turns results into text or JSON. Exit codes and the
//! JSON output of `--json` are a stable interface (see `outcome`). The supervisor, not this module,
//! decides what happens to a cluster.

mod advice;
mod arguments;
mod bench;
mod client_options;
mod cluster;
mod cluster_options;
mod completions;
mod consume;
mod doctor;
mod down;
mod duration;
mod engine;
mod env;
mod environment;
mod faults;
mod logs;
mod ls;
mod metrics;
mod net;
mod node;
mod nodes;
mod open_files;
mod outcome;
mod ports;
mod printer;
mod produce;
mod render;
mod repair;
mod run;
mod runtime;
mod scenario;
mod search;
mod status;
mod supervise;
mod target;
mod topic;
mod ui;
mod up;
mod verdict;
mod verify;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};

use arguments::{Arguments, Command};
use outcome::{CommandResult, Exit};
use printer::Printer;

use crate::supervisor::{NodeAction, reset_inherited_signals, run_as_init};

pub fn main() -> ExitCode {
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
    let matches = environment::without_empty_variables(Arguments::command()).try_get_matches();
    let parsed = matches.and_then(|matches| {
        down::check_conflict(&matches)?;
        let name = matches.subcommand_name().unwrap_or_default().to_owned();
        Ok((Arguments::from_arg_matches(&matches)?, name))
    });
    let (arguments, name) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return render::usage::print(&error),
    };
    let printer = Printer::new(&arguments.global, name);
    let result = dispatch(&printer, arguments.command);
    render::conclude(&printer, result)
}

fn dispatch(printer: &Printer, command: Command) -> CommandResult {
    match command {
        Command::Up(args) => up::run(printer, &args),
        Command::Down(args) => down::run(printer, &args),
        Command::Status(args) => status::run(printer, &args),
        Command::Ls(args) => ls::run(printer, &args),
        Command::Ports(args) => ports::run(printer, &args),
        Command::Logs(args) => logs::run(printer, &args),
        Command::Kill(args) => nodes::kill(printer, &args),
        Command::Stop(args) => nodes::run_timed(printer, NodeAction::Stop, &args),
        Command::Start(args) => nodes::run_untimed(printer, NodeAction::Start, &args),
        Command::Restart(args) => nodes::run_untimed(printer, NodeAction::Restart, &args),
        Command::Pause(args) => nodes::run_timed(printer, NodeAction::Pause, &args),
        Command::Resume(args) => nodes::run_untimed(printer, NodeAction::Resume, &args),
        Command::Net(args) => net::run(printer, &args),
        Command::Faults(args) => faults::run(printer, &args),
        Command::Env(args) => env::run(printer, &args),
        Command::Run(args) => run::run(printer, &args),
        Command::Scenario(args) => scenario::run(printer, &args),
        Command::Compare(args) => scenario::compare::run(printer, &args),
        Command::Engine(args) => engine::run(&args),
        Command::ExecEngine { spec } => engine::exec(&spec),
        Command::Verdict(args) => verdict::run(printer, &args),
        Command::Doctor(args) => doctor::run(printer, &args),
        Command::Repair(args) => repair::run(printer, &args),
        Command::Bench(args) => bench::run(printer, &args),
        Command::Topic(args) => topic::run(printer, &args),
        Command::Produce(args) => produce::run(printer, &args),
        Command::Consume(args) => consume::run(printer, &args),
        Command::Search(args) => search::run(printer, &args),
        Command::Ui(args) => ui::run(printer, &args),
        Command::Metrics(args) => metrics::run(printer, &args),
        Command::Verify(args) => verify::run(printer, &args),
        Command::Completions(args) => completions::run(printer, &args, &Arguments::command()),
        Command::Version => Ok(arguments::version()),
        Command::Node(args) => node::run(printer, &args),
        Command::Supervise => supervise::run(printer),
    }
}
