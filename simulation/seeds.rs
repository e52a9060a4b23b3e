//! Runs many seeds. Each gets a process of its own, because a simulation leaks the memory of the nodes that it kills.

use std::error::Error;
use std::ops::Range;
use std::process::ExitCode;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use tokio::process::Command;

use crate::one_seed::CHECKSUMS;
use crate::{Arguments, Overrides};

/// A seed takes seconds. After this much real time, it is in an endless loop or a deadlock.
const SEED_TIMEOUT: Duration = Duration::from_mins(10);

struct SeedOutput {
    has_passed: bool,
    text: String,
}

impl SeedOutput {
    fn checksums(&self) -> Option<&str> {
        self.text.lines().find(|line| line.starts_with(CHECKSUMS))
    }
}

/// Runs one seed on each core, and returns success if all pass. Fails if a process cannot be started.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(
    seeds: Range<u64>,
    arguments: &Arguments,
) -> Result<ExitCode, Box<dyn Error>> {
    let count = seeds.end - seeds.start;
    let mut outputs = stream::iter(seeds)
        .map(async |seed| {
            check_seed(seed, arguments)
                .await
                .map(|output| (seed, output))
        })
        .buffer_unordered(std::thread::available_parallelism()?.get());
    let mut failed = Vec::new();
    while let Some((seed, output)) = outputs.try_next().await? {
        println!("{}", output.text);
        if !output.has_passed {
            failed.push(seed);
        }
    }
    if failed.is_empty() {
        println!("all {count} seeds passed");
        return Ok(ExitCode::SUCCESS);
    }
    failed.sort_unstable();
    println!("{} of {count} seeds did not pass:", failed.len());
    for seed in failed {
        println!("  {}", arguments.overrides.command(seed));
    }
    Ok(ExitCode::FAILURE)
}

async fn check_seed(seed: u64, arguments: &Arguments) -> std::io::Result<SeedOutput> {
    let first = run_seed(seed, &arguments.overrides).await?;
    if !arguments.twice || !first.has_passed {
        return Ok(first);
    }
    let second = run_seed(seed, &arguments.overrides).await?;
    if second.checksums() == first.checksums() {
        return Ok(first);
    }
    Ok(SeedOutput {
        has_passed: false,
        text: format!(
            "{}FAIL: the second run differs from the first\n{}",
            first.text, second.text
        ),
    })
}

async fn run_seed(seed: u64, overrides: &Overrides) -> std::io::Result<SeedOutput> {
    #[expect(clippy::disallowed_methods, reason = "this program has no supervisor")]
    let mut command = Command::new(std::env::current_exe()?);
    command.args(overrides.options(seed)).kill_on_drop(true);
    let Ok(output) = tokio::time::timeout(SEED_TIMEOUT, command.output()).await else {
        return Ok(SeedOutput {
            has_passed: false,
            text: format!("seed {seed}\nFAIL: it has not ended within {SEED_TIMEOUT:?}\n"),
        });
    };
    let output = output?;
    Ok(SeedOutput {
        has_passed: output.status.success(),
        text: String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    })
}
