//! All scenarios: name, description and phases. `evidence` has what their verdicts need.
//!
//! Each scenario has a file that reads as a list of phases. The steps are methods of
//! [`ScenarioRun`].

mod chaos;
mod clean_startup;
mod disk_damage;
mod disk_full;
mod disk_loss;
mod evidence;
mod graceful_shutdown;
mod leader_failover;
mod metadata_persistence;
mod network_partition;
mod node_failure_recovery;
mod pause_leader;
mod power_loss;
mod quorum_loss;
mod reassignment;
mod retention;
mod rolling_restart;
mod search_after_failover;
mod topic_replication;
mod transactions;

use std::str::FromStr;

use super::error::ScenarioError;
use super::history::FaultKind;
use super::runner::{RunPlan, ScenarioRun, Target};
use super::workload::{LoadProfile, LoadTopic};
use crate::client::producer::Acks;

pub use evidence::complete_older_header;

/// Partitions of a topic that gets load.
const PARTITIONS: u32 = 3;
/// The smallest allowed segment size, so that each partition seals several segments in a run.
pub const SMALL_SEGMENTS: (&str, &str) = ("log.segment.bytes", "1048576");

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scenario {
    CleanStartup,
    TopicReplication,
    NodeFailureRecovery,
    LeaderFailover,
    GracefulShutdown,
    MetadataPersistence,
    NetworkPartition,
    PauseLeader,
    RollingRestart,
    QuorumLoss,
    SearchAfterFailover,
    Transactions,
    DiskLoss,
    DiskDamage,
    PowerLoss,
    DiskFull,
    Retention,
    Reassignment,
    Chaos,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no scenario {word:?}; choose one of {}", names())]
pub struct UnknownScenario {
    pub word: String,
}

fn names() -> String {
    Scenario::ALL.map(Scenario::name).join(", ")
}

impl FromStr for Scenario {
    type Err = UnknownScenario;

    fn from_str(text: &str) -> Result<Self, UnknownScenario> {
        let found = Self::ALL
            .into_iter()
            .find(|scenario| scenario.name() == text);
        found.ok_or_else(|| UnknownScenario {
            word: text.to_owned(),
        })
    }
}

impl Scenario {
    /// The scenarios that `scenario all` runs come first, then those that `--extended` adds.
    pub const ALL: [Self; 19] = [
        Self::CleanStartup,
        Self::TopicReplication,
        Self::NodeFailureRecovery,
        Self::LeaderFailover,
        Self::GracefulShutdown,
        Self::MetadataPersistence,
        Self::NetworkPartition,
        Self::PauseLeader,
        Self::RollingRestart,
        Self::QuorumLoss,
        Self::SearchAfterFailover,
        Self::Transactions,
        Self::DiskLoss,
        Self::DiskDamage,
        Self::PowerLoss,
        Self::DiskFull,
        Self::Retention,
        Self::Reassignment,
        Self::Chaos,
    ];

    /// Number of scenarios that `all` runs: the first ones of [`Self::ALL`].
    pub const USUAL: usize = 7;

    /// Number of scenarios that can also run on an existing cluster: the first ones of
    /// [`Self::ALL`].
    pub const SHARED: usize = 11;

    pub fn name(self) -> &'static str {
        match self {
            Self::CleanStartup => "clean-startup",
            Self::TopicReplication => "topic-replication",
            Self::NodeFailureRecovery => "node-failure-recovery",
            Self::LeaderFailover => "leader-failover",
            Self::GracefulShutdown => "graceful-shutdown",
            Self::MetadataPersistence => "metadata-persistence",
            Self::NetworkPartition => "network-partition",
            Self::PauseLeader => "pause-leader",
            Self::RollingRestart => "rolling-restart",
            Self::QuorumLoss => "quorum-loss",
            Self::SearchAfterFailover => "search-after-failover",
            Self::Transactions => "transactions",
            Self::DiskLoss => "disk-loss",
            Self::DiskDamage => "disk-damage",
            Self::PowerLoss => "power-loss",
            Self::DiskFull => "disk-full",
            Self::Retention => "retention",
            Self::Reassignment => "reassignment",
            Self::Chaos => "chaos",
        }
    }

    /// A one-line description.
    pub fn words(self) -> &'static str {
        match self {
            Self::CleanStartup => "start N nodes; every broker lists all and serves",
            Self::TopicReplication => "write records; every replica gets the same log",
            Self::NodeFailureRecovery => "SIGKILL a follower under load, restart it, catch up",
            Self::LeaderFailover => "SIGKILL the partition leader under load",
            Self::GracefulShutdown => "SIGTERM the leader under load; leadership moves first",
            Self::MetadataPersistence => "stop all, then kill all; topics and offsets survive",
            Self::NetworkPartition => "isolate the leader with a minority, then heal",
            Self::PauseLeader => "SIGSTOP the leader, resume it; it sends no stale ack",
            Self::RollingRestart => "restart each node in turn, under load",
            Self::QuorumLoss => "kill the majority; writes are rejected; restart it",
            Self::SearchAfterFailover => "kill and isolate leaders; search matches the log",
            Self::Transactions => "kill each node; every record is processed exactly once",
            Self::DiskLoss => "restart all, one without its data; kill the complete node",
            Self::DiskDamage => "flip a bit and zero 4 KiB in each class of file, node by node",
            Self::PowerLoss => "kill all and drop unsynced writes; no acked record is lost",
            Self::DiskFull => "fill the leader's disk; the others serve, it catches up",
            Self::Retention => "old segments expire while a follower restarts; no others do",
            Self::Reassignment => "move replicas away and back, with a kill and a cancellation",
            Self::Chaos => "random faults and lost disks during moves and other operations",
        }
    }

    pub fn injects_faults(self) -> bool {
        !matches!(self, Self::CleanStartup | Self::TopicReplication)
    }

    /// Whether the scenario only runs on a new cluster, because it changes the nodes' files or
    /// needs certain cluster settings.
    pub fn needs_own_cluster(self) -> bool {
        self as usize >= Self::SHARED
    }

    /// Settings for a new cluster. Settings of the user take precedence.
    pub fn settings(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Retention => &[SMALL_SEGMENTS, ("log.retention.check.interval.ms", "5000")],
            Self::Chaos => &[SMALL_SEGMENTS, ("log.retention.check.interval.ms", "1000")],
            Self::Transactions | Self::DiskDamage => &[SMALL_SEGMENTS],
            _ => &[],
        }
    }

    /// Why the scenario cannot run with this plan.
    pub fn obstacle(self, plan: &RunPlan) -> Option<&'static str> {
        if self.injects_faults()
            && let Target::Foreign(_, commands) = &plan.target
        {
            let Some(commands) = commands else {
                return Some(
                    "it injects faults, so it needs a cluster of chronik-dev or --fault-commands",
                );
            };
            if let Some(why) = self.faults().iter().find_map(|kind| commands.lacks(*kind)) {
                return Some(why);
            }
        }
        if self.injects_faults() && plan.nodes.is_some_and(|nodes| nodes < 3) {
            return Some("it needs at least three nodes to keep a majority without one");
        }
        if self.needs_own_cluster() && !matches!(plan.target, Target::Fresh(_)) {
            return Some("it needs a new cluster");
        }
        match self {
            Self::QuorumLoss | Self::Transactions if plan.acks == Acks::One => {
                Some("it needs acks=all")
            }
            _ if plan.engine.is_own() => None,
            Self::NetworkPartition => plan.engine.why_no_relays(),
            Self::Reassignment => Some("it depends on the Raft groups of engine chronik"),
            Self::SearchAfterFailover => Some("it needs the search of engine chronik"),
            Self::DiskLoss
            | Self::DiskDamage
            | Self::PowerLoss
            | Self::DiskFull
            | Self::Retention
            | Self::Chaos => Some("it depends on the storage of engine chronik"),
            _ => None,
        }
    }

    /// The faults of a scenario that can run on an existing cluster.
    fn faults(self) -> &'static [FaultKind] {
        match self {
            Self::NodeFailureRecovery | Self::LeaderFailover | Self::QuorumLoss => {
                &[FaultKind::Kill]
            }
            Self::GracefulShutdown | Self::RollingRestart => &[FaultKind::Stop],
            Self::MetadataPersistence => &[FaultKind::Stop, FaultKind::Kill],
            Self::PauseLeader => &[FaultKind::Pause],
            Self::NetworkPartition | Self::SearchAfterFailover => &[FaultKind::Cut],
            _ => &[],
        }
    }

    /// Checks that the scenario can run with this plan.
    pub fn check(self, plan: &RunPlan) -> Result<(), ScenarioError> {
        let unsupported =
            |why| ScenarioError::Unsupported(format!("{} cannot run: {why}", self.name()));
        self.obstacle(plan).map(unsupported).map_or(Ok(()), Err)
    }

    /// Runs the phases.
    pub async fn run(self, run: &mut ScenarioRun) -> Result<(), ScenarioError> {
        match self {
            Self::CleanStartup => clean_startup::execute(run).await,
            Self::TopicReplication => topic_replication::execute(run).await,
            Self::NodeFailureRecovery => node_failure_recovery::execute(run).await,
            Self::LeaderFailover => leader_failover::execute(run).await,
            Self::GracefulShutdown => graceful_shutdown::execute(run).await,
            Self::MetadataPersistence => metadata_persistence::execute(run).await,
            Self::NetworkPartition => network_partition::execute(run).await,
            Self::PauseLeader => pause_leader::execute(run).await,
            Self::RollingRestart => rolling_restart::execute(run).await,
            Self::QuorumLoss => quorum_loss::execute(run).await,
            Self::SearchAfterFailover => search_after_failover::execute(run).await,
            Self::Transactions => transactions::execute(run).await,
            Self::DiskLoss => disk_loss::execute(run).await,
            Self::DiskDamage => disk_damage::execute(run).await,
            Self::PowerLoss => power_loss::execute(run).await,
            Self::DiskFull => disk_full::execute(run).await,
            Self::Retention => retention::execute(run).await,
            Self::Reassignment => reassignment::execute(run).await,
            Self::Chaos => chaos::execute(run).await,
        }
    }
}

/// Creates a topic, puts load on it, and waits for acks before the first fault.
async fn load_orders(
    run: &mut ScenarioRun,
    clients: LoadProfile,
) -> Result<LoadTopic, ScenarioError> {
    let orders = run.topic("orders", PARTITIONS, &[]).await?;
    run.load(&orders, clients).await?;
    run.before().await?;
    Ok(orders)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_is_found_by_its_name() {
        for scenario in Scenario::ALL {
            assert_eq!(scenario.name().parse(), Ok(scenario));
        }
        let error = "nothing".parse::<Scenario>().unwrap_err().to_string();
        assert!(error.contains("leader-failover"), "{error}");
    }

    #[test]
    fn nothing_of_a_foreign_cluster_is_broken() {
        let dirs = crate::supervisor::UserDirs {
            data_home: "/".into(),
            runtime: None,
            temp: "/".into(),
        };
        let plan = |target| RunPlan::new(target, crate::model::Engine::Own, dirs.clone());
        let foreign = plan(Target::Foreign(Vec::new(), None));
        for scenario in Scenario::ALL {
            let fits = scenario.check(&foreign).is_ok();
            assert_eq!(fits, !scenario.injects_faults(), "{scenario:?}");
            let small = scenario.check(&plan(Target::Fresh(1))).is_ok();
            assert_eq!(small, !scenario.injects_faults(), "{scenario:?}");
        }
    }
}
