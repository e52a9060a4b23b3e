//! Runs one seed in this process.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use chronik_model::Engine;
use chronik_platform::host::simulator;
use chronik_report::Conclusion;
use chronik_scenarios::ScenarioError;
use chronik_scenarios::report::{self, Report, ScenarioReport};
use chronik_scenarios::runner::{self, ArtifactTarget, RunPlan, RunResult, Target};
use chronik_supervisor::{ClusterDir, UserDirs};
use tokio::sync::watch;

use crate::cluster::Cluster;
use crate::variant::Variant;
use crate::{Arguments, log};

/// Begins the line with the checksums of the history and the log.
pub(crate) const CHECKSUMS: &str = "checksums:";

/// Returns success if the seed passes. Fails if a setting is invalid, or the files of the run cannot be written.
pub(crate) fn run(seed: u64, arguments: &Arguments) -> Result<ExitCode, Box<dyn Error>> {
    let began = Instant::now();
    let variant = Variant::choose(seed, &arguments.overrides)?;
    let command = arguments.overrides.command(seed);
    println!("seed {seed}: {variant}");
    let mut directory = tempfile::Builder::new()
        .prefix("chronik-simulation-")
        .tempdir()?;
    // All paths are relative, so that the history and the log do not contain the random name.
    std::env::set_current_dir(directory.path())?;
    let advice = advice(directory.path(), &command);
    exit_on_panic(advice.clone());
    log::start(&variant.settings)?;

    let name = variant.scenario.name;
    let result = simulator::run(
        seed,
        variant.machines.count,
        simulate(seed, variant, command),
    )?;
    let passed = result.report.conclusion == Conclusion::Pass;
    let simulated = result.report.took.as_secs_f64();
    let report = Report {
        seed,
        scenarios: vec![ScenarioReport::new(name, vec![result.report])],
        skipped: Vec::new(),
        interrupted: false,
    };
    if !passed {
        print_summary(&report);
    }
    let history = Path::new(name).join("run-1/history.jsonl");
    println!(
        "{CHECKSUMS} history {:08x}, log {:08x}",
        checksum(&history)?,
        checksum(log::FILE)?
    );
    let verdict = report.conclusion().uppercase_name();
    println!(
        "{verdict}: {simulated:.1} s simulated in {:.1} s",
        began.elapsed().as_secs_f64()
    );
    if arguments.keep || !passed {
        report::write(Path::new("."), &report)?;
        directory.disable_cleanup(true);
        println!("{advice}");
    }
    Ok(if passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

async fn simulate(seed: u64, variant: Variant, repeat: String) -> Result<RunResult, ScenarioError> {
    let here = PathBuf::from(".");
    let cluster = Arc::new(Cluster::new(
        ClusterDir::unsupervised(here.clone()),
        variant.machines,
    ));
    let user_dirs = UserDirs {
        data_home: here.clone(),
        runtime: None,
        temp: here.clone(),
    };
    let target = Target::Fresh(variant.machines.count.into());
    let plan = RunPlan {
        simulation: Some(cluster.clone()),
        seed,
        settings: variant.settings,
        rate: Some(variant.rate),
        repeat,
        keep: Some(ArtifactTarget {
            directory: here,
            number: 1,
        }),
        ..RunPlan::new(target, Engine::Own, user_dirs)
    };
    let interrupt = watch::Sender::new(false);
    let progress = watch::Sender::new(None);
    tokio::select! {
        result = runner::run(&plan, variant.scenario, interrupt.subscribe(), &progress) => result,
        () = cluster.run() => unreachable!("the cluster runs until it is dropped"),
    }
}

fn advice(directory: &Path, command: &str) -> String {
    format!("files:  {}\nrepeat: {command}", directory.display())
}

/// Any panic fails the seed, also one that a real node would survive by closing a client's connection.
fn exit_on_panic(advice: String) {
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print_panic(panic);
        println!("FAIL: a panic\n{advice}");
        #[expect(
            clippy::exit,
            reason = "unwinding would run the destructors of simulated processes"
        )]
        std::process::exit(1);
    }));
}

fn print_summary(report: &Report) {
    for line in report::summary(report) {
        println!(
            "{}",
            line.0.into_iter().map(|span| span.text).collect::<String>()
        );
    }
}

fn checksum(file: impl AsRef<Path>) -> std::io::Result<u32> {
    Ok(crc32c::crc32c(&std::fs::read(file)?))
}
