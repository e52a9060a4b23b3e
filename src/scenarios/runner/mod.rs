//! Runs a scenario on a cluster. Then heals all faults and cleans up, even after an error or an
//! interrupt.
//!
//! 1. open the history;
//! 2. start the cluster or connect to it;
//! 3. run the phases, until the end, an interrupt or an error;
//! 4. heal all faults;
//! 5. close the history and check it;
//! 6. save the files for the report;
//! 7. remove the cluster.
//!
//! This module prints nothing. The recorder's
//! [`ProgressSnapshot`](super::workload::ProgressSnapshot) shows the progress.

mod agreement;
mod conditions;
mod delays;
mod expectations;
mod final_checks;
mod giving_up;
mod header;
mod load;
mod load_control;
mod moves;
mod readiness;
mod scenario;
mod scenario_run;
mod target;
mod thread_waits;
mod topics;
mod user_settings;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::producer::Acks;
use chronik_model::{Capability, Engine, Invariant, NodeId, Settings, defaults};
use chronik_platform::host;
use chronik_ports::{PlanPolicy, RegistryPort};
use chronik_report::Conclusion;
use chronik_supervisor::{
    ControlError, ControlErrorCode, Features, NodeAction, Selector, UserDirs,
};
pub use expectations::IN_FLIGHT;
use giving_up::give_up;
pub use moves::{Mover, Placement};
pub use readiness::KnownDefects;
pub use scenario::{Need, Scenario};
pub(crate) use scenario_run::Majority;
pub use scenario_run::ScenarioRun;
pub use target::Target;
use target::TargetCluster;
use tokio::sync::watch;
use tokio::time::Instant;

use super::checker::check_history;
use super::error::ScenarioError;
use super::history::{
    EndReason, EnginePromises, Event, FaultKind, InapplicableInvariant, ScenarioEnd,
};
use super::metrics::measure;
use super::nemesis::SimulatedCluster;
use super::report::{self, NodeFiles, RunReport};
use super::workload::{ATTEMPT_TIMEOUT, GroupKind, Leaders, Recorder, RunContext, SilentBrokers};

/// After Ctrl-C, our own cluster may take this long to complete its start. The run can then remove it before it ends.
const INTERRUPTED_START_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub struct RunPlan {
    pub target: Target,
    /// Runs the nodes of [`Target::Fresh`] in place of a supervisor.
    pub simulation: Option<Arc<dyn SimulatedCluster>>,
    /// What the nodes run. It decides the time limits, and which invariants apply.
    pub engine: Engine,
    /// With [`Acks::One`] no producer is idempotent.
    pub acks: Acks,
    /// The directories that contain the user's clusters.
    pub user_dirs: UserDirs,
    /// The number of nodes. `None` for an existing cluster, until [`Self::measure_target`] has reached it.
    pub nodes: Option<usize>,
    /// The round trip time to the slowest broker of an existing cluster; 0 if it is too short to matter.
    pub round_trip: Duration,
    /// The ports of a fresh cluster.
    pub ports: PlanPolicy,
    /// Whether a fresh cluster has relays between clients and nodes.
    pub client_links: bool,
    /// The `--set` values for a fresh cluster.
    pub settings: Settings,
    pub features: Features,
    /// Number of records to send. Scenarios with continuous load wait for this many acks in each
    /// phase.
    pub messages: u64,
    /// Size of each record's value in bytes.
    pub size: usize,
    /// Records a second for each partition. `None` for as many as the cluster carries, up to a default.
    pub rate: Option<u32>,
    /// Shared by the clones of this plan.
    pub known_defects: KnownDefects,
    pub seed: u64,
    /// Duration of the `chaos` scenario.
    pub lasting: Duration,
    /// Median time of a synced write on the nodes' disk, if known.
    pub sync_p50: Option<Duration>,
    /// The command that repeats the run.
    pub repeat: String,
    /// Where to save the history, the logs and the data of a failed run; `None` saves nothing.
    pub keep: Option<ArtifactTarget>,
}

impl RunPlan {
    /// A plan with the defaults of `chronik-dev scenario` and a random seed.
    pub fn new(target: Target, engine: Engine, user_dirs: UserDirs) -> Self {
        Self {
            nodes: match target {
                Target::Fresh(nodes) => Some(nodes.into()),
                _ => None,
            },
            round_trip: Duration::ZERO,
            ports: PlanPolicy::Random,
            client_links: false,
            target,
            simulation: None,
            engine,
            user_dirs,
            acks: Acks::All,
            settings: Settings::default(),
            features: Features::default(),
            messages: defaults::SCENARIO_MESSAGES,
            size: defaults::SCENARIO_SIZE as usize,
            seed: u64::from(host::random::<u32>()),
            lasting: defaults::CHAOS_LASTS,
            sync_p50: None,
            rate: None,
            known_defects: KnownDefects::default(),
            repeat: String::new(),
            keep: None,
        }
    }

    /// The extra time that clients may go without progress because of network latency: twenty round trips. A consumer
    /// group needs about that many after a fault, to find its coordinator, rebalance, fetch and commit.
    pub(crate) fn latency_allowance(&self) -> Duration {
        20 * self.round_trip
    }

    /// What the engine and the round trip time add to each timeout of a client. A new connection needs
    /// four round trips until its first response.
    fn extra_timeout(&self) -> Duration {
        let request = self.engine.request_timeout(ATTEMPT_TIMEOUT);
        request.saturating_sub(ATTEMPT_TIMEOUT) + 4 * self.round_trip
    }

    /// Returns the reason why the broker under test is allowed to lose acked records with this run's settings, such as
    /// `acks=1`. Returns `None` if no loss is allowed.
    pub fn allowed_loss(&self) -> Option<String> {
        let may_lose = &self.engine.file()?.may_lose;
        let acks = (self.acks == Acks::One).then_some(("acks", "1"));
        self.settings
            .iter()
            .chain(acks)
            .map(|(key, value)| format!("{key}={value}"))
            .find_map(|setting| Some(format!("with {setting}, {}", may_lose.get(&setting)?)))
    }

    fn promises(&self) -> Option<EnginePromises> {
        let file = self.engine.file()?;
        let excepted = file
            .not_applicable
            .iter()
            .map(|(invariant, why)| InapplicableInvariant {
                invariant: *invariant,
                why: why.clone(),
            });
        Some(EnginePromises {
            excepted: excepted.collect(),
            allowed_loss: self.allowed_loss(),
        })
    }
}

/// Where the files of one run are saved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArtifactTarget {
    pub directory: PathBuf,
    /// The run's number in its scenario, from 1.
    pub number: usize,
}

/// The result of a run that ended, whatever its verdict.
#[derive(Debug)]
pub struct RunResult {
    pub report: RunReport,
    /// Errors of the clean-up, one line each, for example that a topic could not be deleted. The
    /// history does not contain them.
    pub warnings: Vec<String>,
}

/// Publishes the recorder of the running scenario, for progress displays.
pub type CurrentRecorder = watch::Sender<Option<Recorder>>;

/// Runs one scenario, and stops early if `interrupt` becomes true. Sets `current_recorder` so that progress displays
/// can follow the run's history. Fails if the run cannot be set up or recorded; a scenario that finds violations still
/// returns `Ok`.
pub async fn run(
    plan: &RunPlan,
    scenario: Scenario,
    mut interrupt: watch::Receiver<bool>,
    current_recorder: &CurrentRecorder,
) -> Result<RunResult, ScenarioError> {
    let began = Instant::now();
    let scenario = scenario.for_engine(&plan.engine);
    let recorder = header::begin_history(plan, scenario).await?;
    let _delays = delays::start_recording(&recorder, plan);
    recorder.set_extra_timeout(plan.extra_timeout());
    let plan = &with_settings(plan, scenario);
    current_recorder.send_replace(Some(recorder.clone()));
    recorder.set_step("starting the cluster");
    let abandoned = async {
        drop(interrupt.wait_for(|stop| *stop).await);
        if plan.engine.is_built_in() && matches!(plan.target, Target::Fresh(_)) {
            tokio::time::sleep(INTERRUPTED_START_TIMEOUT).await;
        }
    };
    let opened = tokio::select! {
        biased;
        () = abandoned => None,
        opened = TargetCluster::open(plan, &recorder) => Some(opened),
    };
    let cluster = match opened {
        Some(Ok(cluster)) => cluster,
        Some(Err(error)) => {
            give_up(&recorder, error, "the cluster starts")?;
            return conclude(&recorder, began, EndReason::GaveUp);
        }
        None => return conclude(&recorder, began, EndReason::Interrupted),
    };
    let context = context(plan, &recorder, &cluster)?;
    let prefix = format!("{}-{:08x}", scenario.name, host::random::<u32>());
    let mut run = ScenarioRun::new(plan, prefix, context, cluster);
    let ended = tokio::select! {
        biased;
        _stopped = interrupt.wait_for(|stop| *stop) => Ok(EndReason::Interrupted),
        ended = run_phases(scenario, &mut run) => ended,
    };
    clean_up(run, (began, ended)).await
}

/// Runs the phases. If the scenario cannot go on, the replicas and the nodes' metadata are still read.
async fn run_phases(scenario: Scenario, run: &mut ScenarioRun) -> Result<EndReason, ScenarioError> {
    let own = matches!(run.plan.target, Target::Fresh(_)) && !scenario.measures_start;
    let phases = async {
        if own {
            run.wait_until_usable().await?;
        }
        (scenario.phases)(run).await?;
        run.record_final_metadata().await
    };
    let Err(error) = phases.await else {
        return Ok(EndReason::Complete);
    };
    give_up(
        &run.context.recorder,
        error,
        "nodes start and stop on request",
    )?;
    run.heal_and_read_cluster().await;
    Ok(EndReason::GaveUp)
}

/// Heals all faults, closes the history, saves the files, removes the cluster and returns the
/// result.
async fn clean_up(
    mut run: ScenarioRun,
    (began, ended): (Instant, Result<EndReason, ScenarioError>),
) -> Result<RunResult, ScenarioError> {
    let recorder = run.context.recorder.clone();
    recorder.set_step("cleaning up");
    let mut warnings = match &mut run.nemesis {
        Some(nemesis) => nemesis.heal_all().await,
        None => Vec::new(),
    };
    run.stop_recording().await;
    if !matches!(run.plan.target, Target::Fresh(_)) {
        warnings.extend(run.delete_all_topics().await);
    }
    run.cluster.record_panics(&recorder);
    let mut result = ended.and_then(|ending| conclude(&recorder, began, ending));
    if let (Ok(ran), Some(keep)) = (&mut result, &run.plan.keep)
        && let Err(error) = keep_files(&run, keep, &mut ran.report).await
    {
        // The error must not hide a violation.
        match ran.report.conclusion {
            Conclusion::Pass => result = Err(ScenarioError::SaveFiles(error)),
            _ => warnings.push(ScenarioError::SaveFiles(error).to_string()),
        }
    }
    if let Ok(ran) = &result
        && let Some(cause) = outside_cause(&run, &ran.report).await
    {
        result = Err(cause.into());
    }
    let closed = run.cluster.close().await;
    warnings.extend(closed.err().map(|error| error.to_string()));
    if let Err(ScenarioError::Command { why, .. }) = &mut result {
        why.extend(warnings.iter().flat_map(|warning| ["\n  then: ", warning]));
    }
    let mut result = result?;
    result.warnings = warnings;
    Ok(result)
}

/// The error for a run that did not pass, if its supervisor has ended meanwhile. Or if it only stalled, and
/// its nodes have no space for more records.
async fn outside_cause(run: &ScenarioRun, report: &RunReport) -> Option<ControlError> {
    let is_unsuccessful = matches!(report.conclusion, Conclusion::Fail | Conclusion::Unknown);
    let handle = run.cluster.handle.as_ref().filter(|_| is_unsuccessful)?;
    if handle.has_stopped().await {
        let message =
            "the cluster's supervisor ended while the scenario ran, so there is no verdict";
        let error = ControlError::new(ControlErrorCode::NotRunning, message);
        return Some(handle.panics().explain(error));
    }
    let is_wait = |invariant| matches!(invariant, Invariant::Progress | Invariant::Expectations);
    if !report.check.violations().all(|one| is_wait(one.invariant)) {
        return None;
    }
    Some(ControlError::unusable_directory(
        &handle.dir().check_space(defaults::LOW_DISK_SPACE).err()?,
    ))
}

/// Copies the nodes' logs. If the run did not pass, kills the nodes and copies their data, too.
///
/// Copies nothing from a cluster that was not started for the run.
async fn keep_files(
    run: &ScenarioRun,
    keep: &ArtifactTarget,
    report: &mut RunReport,
) -> std::io::Result<()> {
    let mut node_files = NodeFiles::default();
    if let (Some(handle), Target::Fresh(nodes)) = (&run.cluster.handle, &run.plan.target) {
        if report.conclusion != Conclusion::Pass {
            // An error means that a node is already down, which is fine.
            drop(
                handle
                    .apply_action(NodeAction::Kill, Selector::All, None)
                    .await,
            );
        }
        let dir = handle.dir();
        for node in (1..=u64::from(*nodes)).map(NodeId) {
            node_files.logs.push((node, dir.node_log(node)));
            node_files.data.push((node, dir.node_data(node)));
        }
    }
    report::save_node_files(&keep.directory, keep.number, report, &node_files)
}

/// Adds the settings that the scenario needs, except those that the user has set. Removes those that it cannot run with.
fn with_settings(plan: &RunPlan, scenario: Scenario) -> RunPlan {
    let mut plan = plan.clone();
    plan.settings = plan.usable_settings();
    plan.client_links |= scenario.faults.contains(&FaultKind::Client);
    if scenario.needs.contains(&Need::SchemaRegistry) {
        plan.features.registry = Some(RegistryPort::Planned);
    }
    let uses_all_nodes = scenario.needs.contains(&Need::ReplicasOnAllNodes);
    let replicas = match plan.target {
        Target::Fresh(nodes @ 5..) if uses_all_nodes && plan.engine.has(Capability::RaftGroups) => {
            Some(nodes.to_string())
        }
        _ => None,
    };
    let keys = [
        "default.replication.factor",
        "offsets.topic.replication.factor",
        "transaction.state.log.replication.factor",
    ];
    let replicas = keys
        .into_iter()
        .filter_map(|key| Some((key, replicas.as_deref()?)));
    let own = scenario
        .settings
        .iter()
        .filter(|_| plan.engine.has(Capability::OwnSettings));
    for (key, value) in own.copied().chain(replicas) {
        if plan.settings.iter().all(|(known, _)| known != key) {
            let set = plan.settings.set(key, value);
            set.expect("a scenario's own settings are valid");
        }
    }
    plan
}

fn context(
    plan: &RunPlan,
    recorder: &Recorder,
    cluster: &TargetCluster,
) -> Result<RunContext, ScenarioError> {
    if cluster.brokers.is_empty() {
        return Err(ScenarioError::Unsupported(format!(
            "{} has no broker",
            plan.target
        )));
    }

    Ok(RunContext {
        recorder: recorder.clone(),
        brokers: cluster.brokers.clone(),
        leaders: Leaders::default(),
        silent: SilentBrokers::default(),
        acks: plan.acks,
        rate: plan.rate,
        group_kind: GroupKind::Eager,
        run: recorder.with_history(|history| history.header.run),
    })
}

/// Closes the history, checks it and computes the metrics.
fn conclude(
    recorder: &Recorder,
    began: Instant,
    how: EndReason,
) -> Result<RunResult, ScenarioError> {
    let at = recorder.now();
    recorder.record(Event::End(ScenarioEnd { at, how }));
    let history = recorder.finish()?;
    let check = check_history(&history);
    let metrics = measure(&history);
    Ok(RunResult {
        report: RunReport::new(&history, check, metrics, began.elapsed()),
        warnings: Vec::new(),
    })
}
