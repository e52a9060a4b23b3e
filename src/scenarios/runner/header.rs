//! Begins the history of a run with what its verdict needs, and what it was run on.

use chronik_client::producer::Acks;
use chronik_model::SyncMode;
use chronik_platform::host;

use super::{ArtifactTarget, RunPlan, Scenario, target, with_settings};
use crate::error::ScenarioError;
use crate::history::{Header, MinimumEvidence, RecordingError, VERSION, millis};
use crate::report;
use crate::workload::{HistorySink, Recorder};

/// Fails if the scenario cannot run on the cluster, or the history cannot be written.
pub(super) async fn begin_history(
    plan: &RunPlan,
    scenario: Scenario,
) -> Result<Recorder, ScenarioError> {
    let nodes = target::nodes(plan).await?;
    plan.check_stored_settings()?;
    scenario.check(&RunPlan {
        nodes: Some(nodes.len()),
        ..plan.clone()
    })?;
    let settings = [
        ("messages", plan.messages.to_string()),
        ("size", plan.size.to_string()),
        ("seed", plan.seed.to_string()),
    ];
    let rate = plan.rate.map(|rate| ("rate", rate.to_string()));
    let acks = (plan.acks == Acks::One).then(|| ("acks", String::from("1")));
    let settings = settings
        .into_iter()
        .chain(rate)
        .chain(broker_settings(plan))
        .chain(acks)
        .chain(machine(plan))
        .map(|(key, value)| (key.to_owned(), value));
    let whole = with_settings(plan, scenario);
    let set = whole
        .settings
        .iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let header = Header {
        version: VERSION,
        scenario: scenario.name.to_owned(),
        seed: plan.seed,
        // Only 53 bits, because JavaScript cannot represent larger integers exactly.
        run: host::random::<u64>() >> 11,
        target: plan.target.to_string(),
        repeat: plan.repeat.clone(),
        minimum: MinimumEvidence {
            each: plan
                .records_to_seal_segments()
                .filter(|_| !scenario.measures_start)
                .unwrap_or(0),
            ..scenario.minimum_evidence(nodes.len(), plan)
        },
        engine: plan.promises(),
        untested: plan.untested_settings(scenario, nodes.len()),
        limits: scenario.gap_limits(&plan.engine, plan.latency_allowance()),
        skipped: scenario.inapplicable_invariants(&plan.target, nodes.len()),
        nodes,
        settings: settings.chain(set).collect(),
    };
    let sink: HistorySink = match &plan.keep {
        Some(ArtifactTarget { directory, number }) => {
            let file = report::create_history(directory, scenario.name, *number);
            Box::new(file.map_err(RecordingError::Write)?)
        }
        None => Box::new(std::io::sink()),
    };
    Ok(Recorder::begin(sink, header).map_err(RecordingError::Write)?)
}

/// The time of a synced write, the load average and the round trip time, if known. They can explain slow results.
fn machine(plan: &RunPlan) -> impl Iterator<Item = (&'static str, String)> {
    let sync = plan.sync_p50;
    let sync = sync.map(|sync| ("sync_p50_ms", format!("{:.3}", millis(sync))));
    let load = chronik_platform::load_average()
        .filter(|_| plan.simulation.is_none())
        .map(|load| ("load_average", format!("{load:.2}")));
    let round_trip = Some(plan.round_trip)
        .filter(|time| !time.is_zero())
        .map(|time| ("round_trip_ms", format!("{:.0}", millis(time))));
    sync.into_iter().chain(load).chain(round_trip)
}

/// The engine, its version and its syncs, if the run knows them.
fn broker_settings(plan: &RunPlan) -> impl Iterator<Item = (&'static str, String)> {
    let version = plan
        .engine
        .version()
        .filter(|_| plan.target.is_supervised());
    let sync = plan
        .sync_mode()
        .filter(|_| plan.settings.get(SyncMode::KEY).is_none());
    let all = [
        ("engine", plan.engine.file().map(|file| &*file.name)),
        ("engine_version", version),
        (SyncMode::KEY, sync.map(SyncMode::name)),
    ];
    all.into_iter()
        .filter_map(|(name, value)| Some((name, value?.to_owned())))
}
