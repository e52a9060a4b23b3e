//! Runs scenarios on real nodes with a simulated clock, network and scheduler. A seed repeats a run exactly.
//!
//! `cargo simulate` builds and starts this program. docs/design/simulation.md explains it.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "this is a command"
)]

#[cfg(not(simulation))]
compile_error!("build this with `cargo simulate`, and without the variable RUSTFLAGS");

mod cluster;
mod log;
mod node;
mod one_seed;
mod seeds;
mod variant;

use std::process::ExitCode;

use chronik_scenarios::catalog;
use chronik_scenarios::runner::Scenario;
use clap::Parser;

/// Runs scenarios on simulated machines. The seed chooses the scenario, the cluster, the load and the faults.
#[derive(Debug, Parser)]
#[command(name = "cargo simulate")]
struct Arguments {
    /// The first seed [default: a random one]
    #[arg(long)]
    seed: Option<u64>,
    /// The number of consecutive seeds to run, each in a process of its own
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    runs: Option<u64>,
    /// Run each seed twice, and fail if the histories or the logs differ
    #[arg(long, requires = "runs")]
    twice: bool,
    /// Keep the files of a seed that passes, too
    #[arg(long, conflicts_with = "runs")]
    keep: bool,
    #[command(flatten)]
    overrides: Overrides,
}

/// Choices that the seed would otherwise make.
#[derive(Debug, Clone, clap::Args)]
struct Overrides {
    /// Run this scenario, whatever the seed chooses
    #[arg(long, value_parser = catalog::find)]
    scenario: Option<Scenario>,
    /// A broker setting, such as node.debug=true or bug=late-leader
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl Overrides {
    /// The options that repeat `seed` with these overrides.
    fn options(&self, seed: u64) -> Vec<String> {
        let scenario = self
            .scenario
            .map(|scenario| format!("--scenario={}", scenario.name));
        let settings = self.set.iter().map(|setting| format!("--set={setting}"));
        std::iter::once(format!("--seed={seed}"))
            .chain(scenario)
            .chain(settings)
            .collect()
    }

    fn command(&self, seed: u64) -> String {
        format!("cargo simulate {}", self.options(seed).join(" "))
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seed = arguments
        .seed
        .unwrap_or_else(|| rand::random::<u32>().into());
    let result = match arguments.runs {
        None => one_seed::run(seed, &arguments),
        Some(runs) => seeds::run(seed..seed.saturating_add(runs), &arguments),
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::from(2)
    })
}
