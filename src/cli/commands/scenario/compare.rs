//! `compare`: runs a scenario and a benchmark on several engines, one after the other.

use chronik_model::{Engine, defaults};
use chronik_platform::ProcessInfo;
use chronik_scenarios::catalog;
use chronik_scenarios::metrics::Metric;
use chronik_scenarios::report::{Report, ScenarioReport};
use chronik_scenarios::runner::{RunPlan, Scenario, Target};
use chronik_supervisor::{ClusterName, LaunchRequest, TerminationSignals, remove_abandoned};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::bar::ProgressLine;
use super::result_collector::failure_of;
use super::run_thread::RunThread;
use crate::cli::commands::bench;
use crate::cli::context::cluster::{Cluster, user_dirs};
use crate::cli::context::engine::{EngineArgs, EnginePaths};
use crate::cli::context::runtime::block_on;
use crate::cli::context::{launch, target};
use crate::cli::output::outcome::{CommandResult, Failure, Outcome, termination_signals};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::Table;
use crate::cli::output::render::tables::or_dash;

const TIMES: [(&str, Metric); 4] = [
    ("formation", Metric::Formation),
    ("failover", Metric::Failover),
    ("gap on graceful stop", Metric::HandoverGap),
    ("rejoin", Metric::Rejoin),
];
/// The best run counts, because a JVM is slow until it has compiled its code.
const BENCH_RUNS: usize = 5;
const COLD_START: &str =
    "This measures a cold start. A JVM becomes several times faster in its first minutes.";

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev compare leader-failover --engine chronik,kafka",
    after_long_help = "\
Each engine gets three tests: the scenario that you name, the scenario graceful-shutdown, and
`bench`. Each test runs on three new nodes. The rate in the table is the best of five runs of
`bench`, and memory is measured after those runs.

Exit codes: the same as for `scenario`. The engine with the worst result decides.

Example:
  chronik-dev compare leader-failover --engine chronik,kafka --engine-home ~/kafka_2.13-4.1.1"
)]
pub(crate) struct Args {
    /// Name of the scenario
    #[arg(value_name = "NAME", value_parser = catalog::find)]
    scenario: Scenario,
    /// Engines to compare: chronik, kafka, chronik-server, or engine files
    #[arg(
        long,
        required = true,
        value_delimiter = ',',
        value_name = "NAME|FILE,...",
        help_heading = "Engine"
    )]
    engine: Vec<String>,
    #[command(flatten)]
    paths: EnginePaths,
}

/// One column of the table.
struct EngineResult {
    name: String,
    report: Report,
    messages_per_s: f64,
    memory_mb: Option<u64>,
}

/// Runs one scenario on each engine. Fails if an engine is not installed or cannot run the scenario.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let mut plans = Vec::new();
    for name in &args.engine {
        let engine = args.paths.load_engine(name)?;
        let plan = RunPlan::new(Target::Fresh(defaults::NODES), engine, user_dirs());
        let runs = args.scenario.check(&plan);
        runs.map_err(|error| Failure::usage(format!("engine {name}: {error}")))?;
        let options = EngineArgs {
            engine: Some(name.clone()),
            paths: args.paths.clone(),
        };
        plans.push((plan, options.command_line_suffix()));
    }
    // Removes the clusters of killed runs. An error is ignored, because old clusters do no harm.
    drop(remove_abandoned(&user_dirs()));
    let results = block_on(async {
        let mut signals = termination_signals()?;
        let mut results = Vec::new();
        for plan in plans {
            results.push(measure(printer, args.scenario, plan, &mut signals).await?);
        }
        Ok(results)
    })?;
    let engines: Value = results.iter().map(EngineResult::json).collect();
    let data = json!({ "scenario": args.scenario.name, "engines": engines });
    let outcome = Outcome::new(data).with_text(table(args.scenario, &results));
    let worst = results
        .iter()
        .map(|result| &result.report)
        .max_by_key(|report| report.conclusion());
    Ok(match worst.and_then(failure_of) {
        Some(failure) => outcome
            .with_warnings(vec![failure.message.clone()])
            .with_error(failure),
        None => outcome,
    })
}

async fn measure(
    printer: &Printer,
    scenario: Scenario,
    (mut plan, options): (RunPlan, String),
    signals: &mut TerminationSignals,
) -> Result<EngineResult, Failure> {
    let name = plan.engine.name().to_owned();
    let seed = plan.seed;
    let mut chosen = vec![scenario, catalog::graceful_shutdown::SCENARIO];
    chosen.dedup();
    let mut scenarios = Vec::new();
    for scenario in chosen {
        plan.repeat = format!(
            "chronik-dev scenario {} --seed {seed}{options}",
            scenario.name
        );
        let title = format!("{name}: {}", scenario.name);
        let mut bar = ProgressLine::new(printer);
        let stop = watch::Sender::new(false);
        let ran = RunThread::start(plan.clone(), scenario, stop.clone())?
            .finish(&title, &mut bar, signals, || Ok(()))
            .await?;
        let interrupted = *stop.borrow();
        if interrupted {
            return Err(Failure::interrupted());
        }
        scenarios.push(ScenarioReport::new(title, vec![ran.report]));
    }
    printer.print_progress(format!("{name}: bench"));
    let (messages_per_s, memory_mb) = tokio::select! {
        measured = rate_and_memory(printer, plan.engine) => measured?,
        () = signals.next() => return Err(Failure::interrupted()),
    };
    let report = Report {
        seed,
        scenarios,
        skipped: Vec::new(),
        interrupted: false,
    };
    Ok(EngineResult {
        name,
        report,
        messages_per_s,
        memory_mb,
    })
}

/// Records per second, and the resident memory of the largest node.
async fn rate_and_memory(printer: &Printer, engine: Engine) -> Result<(f64, Option<u64>), Failure> {
    let name = ClusterName::unique("compare");
    let request = LaunchRequest {
        timeout: engine.ready_timeout(),
        engine: Some(engine),
        ..LaunchRequest::ephemeral(name.clone())
    };
    let mut launched = launch::start(&request).await?;
    let status = launched.wait_ready(|_| ()).await?;
    let target = target::Target::from_cluster(Cluster { name }).await?;
    let mut best = 0.0_f64;
    for _ in 0..BENCH_RUNS {
        best = best.max(
            bench::run_with_defaults(printer, &target)
                .await?
                .messages_per_second(),
        );
    }
    let memory = |pid| Some(ProcessInfo::of(pid)?.resident_mib());
    let memory = status
        .nodes
        .iter()
        .filter_map(|node| memory(node.pid?))
        .max();
    launch::stop(printer, launched).await;
    Ok((best.round(), memory))
}

impl EngineResult {
    /// The value of the first scenario that measured it.
    fn millis(&self, metric: Metric) -> Option<f64> {
        self.report
            .scenarios
            .iter()
            .find_map(|report| report.reported_run().metrics.value(metric))
    }

    fn json(&self) -> Value {
        let mut data = json!({
            "engine": self.name,
            "verdict": self.report.conclusion().name(),
            "messages_per_s": self.messages_per_s,
            "memory_mb": self.memory_mb,
        });
        for (_, metric) in TIMES {
            data[metric.key()] = json!(self.millis(metric));
        }
        data
    }
}

fn table(scenario: Scenario, results: &[EngineResult]) -> String {
    let mut headers = vec![scenario.name];
    headers.extend(results.iter().map(|result| result.name.as_str()));
    let mut table = Table::new(&headers);
    let mut row = |label: &str, cell: &dyn Fn(&EngineResult) -> Option<String>| {
        let cells = results.iter().map(cell).map(or_dash);
        table.add_row([label.to_owned()].into_iter().chain(cells));
    };
    row("verdict", &|result| {
        Some(result.report.conclusion().uppercase_name())
    });
    for (label, metric) in TIMES {
        row(label, &|result| {
            Some(format!("{:.2} s", result.millis(metric)? / 1e3))
        });
    }
    row("records per second", &|result| {
        Some(result.messages_per_s.to_string())
    });
    row("memory per node", &|result| {
        Some(format!("{} MB", result.memory_mb?))
    });
    format!("{}\n\n{COLD_START}", table.text())
}
