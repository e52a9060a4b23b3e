//! `scenario`: runs fault scenarios and checks the result.

mod arguments;
mod bar;
mod drive;
mod result_collector;
mod run_thread;

use std::path::Path;
use std::sync::Arc;

pub(crate) use arguments::Args;
use chronik_client::{BrokerProfile, bootstrap};
use chronik_model::{Capability, Engine, Settings};
use chronik_platform::sync_time;
use chronik_scenarios::runner::{RunPlan, Target};
use chronik_scenarios::{FaultCommands, catalog};
use chronik_supervisor::{load_spec, remove_abandoned};
use serde_json::json;

use crate::cli::context::cluster::{Cluster, user_dirs};
use crate::cli::context::engine;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Failure, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::{Style, Table};

/// Runs the selected scenarios, or lists all with `--list`. Fails if the arguments do not fit the cluster, a
/// run cannot be completed, or a report cannot be written.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    if args.list {
        return Ok(list(printer.stdout));
    }
    args.remove_old_reports()?;
    let engine = engine(printer, args)?;
    let target = block_on(target(printer, args, &engine))?;
    let mut plan = RunPlan::new(target, engine, user_dirs());
    plan.acks = args.acks;
    plan.features = args.options.features(&plan.engine)?;
    plan.ports = args.options.ports(plan.ports);
    plan.settings = settings(args, &plan)?;
    plan.messages = args.messages;
    plan.rate = args.rate;
    plan.size = args.size as usize;
    plan.seed = args.seed.unwrap_or(plan.seed);
    // Mistakes in the arguments are reported before a cluster that does not answer.
    args.chaos_duration(&args.selected_scenarios(&plan)?)?;
    args.check_outputs()?;
    let target = plan.target.clone();
    let refused = |error| drive::to_failure(&target, error);
    block_on(async { plan.measure_target().await.map_err(refused) })?;
    let chosen = args.selected_scenarios(&plan)?;
    chosen
        .iter()
        .try_for_each(|scenario| scenario.check(&plan))
        .map_err(refused)?;
    plan.lasting = args.chaos_duration(&chosen)?;
    // Removes the clusters of killed runs. An error is ignored, because old clusters do no harm.
    drop(remove_abandoned(&user_dirs()));
    plan.sync_p50 = plan
        .synced_directory()
        .and_then(|disk| sync_time::sync_p50(&disk).ok());
    block_on(drive::run_scenarios(printer, args, plan, chosen))
}

fn settings(args: &Args, plan: &RunPlan) -> Result<Settings, Failure> {
    match &plan.target {
        Target::Fresh(_) => args.options.settings(&plan.engine, None),
        Target::Foreign(..) => args
            .options
            .check_against(None)
            .map(|()| Settings::default()),
        Target::Named(name) => {
            let spec = load_spec(&user_dirs(), name)?;
            args.options.check_against(Some(&spec))?;
            // Only the settings of another engine can allow a loss.
            Ok(if spec.engine.has(Capability::OwnSettings) {
                Settings::default()
            } else {
                spec.settings
            })
        }
    }
}

fn engine(printer: &Printer, args: &Args) -> Result<Engine, Failure> {
    let name = args.options.engine.engine.as_deref();
    if let Some(cluster) = &args.cluster {
        let engine = Cluster {
            name: cluster.clone(),
        }
        .spec()?
        .engine;
        if let Some(name) = name
            && engine::load_remote(name)?.name() != engine.name()
        {
            let message = format!(
                "cluster {cluster} runs engine {}, not {name}",
                engine.name()
            );
            return Err(Failure::usage(message).hint("leave out --engine"));
        }
        return Ok(engine);
    }
    if args.bootstrap.is_none() {
        return Ok(args
            .options
            .engine
            .selected_engine(printer)?
            .unwrap_or_default());
    }
    let default = if args.fault_commands.is_some() {
        "kafka"
    } else {
        Engine::OWN_NAME
    };
    engine::load_remote(name.unwrap_or(default))
}

async fn target(printer: &Printer, args: &Args, engine: &Engine) -> Result<Target, Failure> {
    if let Some(name) = &args.cluster {
        return Ok(Target::Named(name.clone()));
    }
    let Some(list) = &args.bootstrap else {
        return Ok(Target::Fresh(
            args.options.nodes.unwrap_or_else(|| engine.default_nodes()),
        ));
    };
    let mut profile = BrokerProfile::anonymous();
    profile.max_versions = engine.max_versions();
    let addrs = bootstrap::parse(list, &profile)
        .await
        .map_err(|error| Failure::usage(format!("--bootstrap: {error}")))?;
    let commands = args
        .fault_commands
        .as_deref()
        .map(|file| fault_commands(printer.clone(), file));
    Ok(Target::Foreign(addrs, commands.transpose()?.map(Arc::new)))
}

fn fault_commands(printer: Printer, file: &Path) -> Result<FaultCommands, Failure> {
    let name = file.display();
    let text = std::fs::read_to_string(file)
        .map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))?;
    // Erases the progress line, which is drawn again below the command.
    let erase = if printer.draws_progress() {
        "\r\u{1b}[2K"
    } else {
        ""
    };
    let on_command =
        move |command: &str| printer.warn(printer.event_line(&format!("{erase}$ {command}")));
    FaultCommands::parse(&text, user_dirs().temp, on_command).map_err(|error| {
        Failure::usage(format!("{name}, {error}"))
            .hint(r#"a line looks like this: kill = "docker kill kafka-{id}""#)
    })
}

fn list(style: Style) -> Outcome {
    let data: Vec<_> = catalog::ALL
        .iter()
        .map(|scenario| {
            json!({
                "name": scenario.name,
                "what": scenario.summary,
                "in": if scenario.is_extended { "extended" } else { "all" },
                "needs_faults": scenario.injects_faults(),
            })
        })
        .collect();
    let mut table = Table::new(&["SCENARIO", "PART OF", "WHAT IT DOES"]);
    for scenario in catalog::ALL {
        let part_of = if scenario.is_extended {
            "all --extended"
        } else {
            "all"
        };
        table.add_row([
            style.cyan(scenario.name),
            style.dim(part_of),
            scenario.summary.to_owned(),
        ]);
    }
    let text = table.text();
    Outcome::new(json!(data)).with_text(text)
}
