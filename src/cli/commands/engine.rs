//! `engine show`, and the options with which other commands choose an engine.

use std::path::Path;

use chronik_model::engine::BUILT_IN;
use chronik_supervisor::exec_engine;
use clap::builder::PossibleValuesParser;
use serde_json::json;

use crate::cli::context::engine::read;
use crate::cli::output::outcome::{CommandResult, Failure, Outcome};

const EXAMPLE: &str = "Example:\n  chronik-dev engine show kafka > my-broker.toml";
const LONG_HELP: &str = "\
Exit codes:
  0  ok
  2  no such engine

Example:
  chronik-dev engine show kafka > my-broker.toml
  chronik-dev up --engine ./my-broker.toml";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLE, after_long_help = LONG_HELP)]
pub(crate) struct Args {
    #[command(subcommand)]
    what: EngineCommand,
}

#[derive(Debug, clap::Subcommand)]
enum EngineCommand {
    /// Print a built-in engine file, which you can adapt to your broker
    #[command(after_help = EXAMPLE, after_long_help = LONG_HELP)]
    Show {
        /// Name of the engine
        #[arg(value_parser = PossibleValuesParser::new(BUILT_IN.map(|(name, _)| name)))]
        name: String,
    },
}

/// Prints the file that defines an engine (a broker implementation). Fails if it is missing or invalid.
pub(crate) fn run(args: &Args) -> CommandResult {
    let EngineCommand::Show { name } = &args.what;
    let text = read(name)?.source.text;
    Ok(Outcome::new(json!({ "name": name, "file": text })).with_text(text))
}

/// Replaces this process with the external broker described in the file `spec`. Returns only if that fails.
pub(crate) fn exec(spec: &Path) -> CommandResult {
    let Err(source) = exec_engine(spec);
    Err(Failure::system("cannot start the engine", &source))
}
