//! All scenarios. Each has a file with its [`Scenario`] value, and a function that reads as a list of
//! phases. The steps are methods of [`ScenarioRun`].

pub mod chaos;
pub mod clean_startup;
pub mod disk_damage;
pub mod disk_full;
pub mod disk_loss;
pub mod graceful_shutdown;
pub mod late_commit;
pub mod leader_failover;
pub mod lost_responses;
pub mod metadata_persistence;
pub mod network_partition;
pub mod node_failure_recovery;
pub mod pause_leader;
pub mod power_loss;
pub mod quorum_loss;
pub mod reassignment;
pub mod retention;
pub mod rolling_restart;
pub mod search_after_failover;
pub mod topic_replication;
pub mod transactions;
pub mod unclean_election;

use super::error::ScenarioError;
use super::runner::{Need, Scenario, ScenarioRun};
use super::workload::{LoadProfile, LoadTopic};

/// In the order in which `scenario all` runs them.
pub static ALL: &[Scenario] = &[
    clean_startup::SCENARIO,
    topic_replication::SCENARIO,
    node_failure_recovery::SCENARIO,
    leader_failover::SCENARIO,
    graceful_shutdown::SCENARIO,
    metadata_persistence::SCENARIO,
    network_partition::SCENARIO,
    pause_leader::SCENARIO,
    rolling_restart::SCENARIO,
    quorum_loss::SCENARIO,
    search_after_failover::SCENARIO,
    transactions::SCENARIO,
    lost_responses::SCENARIO,
    late_commit::SCENARIO,
    unclean_election::SCENARIO,
    disk_loss::SCENARIO,
    disk_damage::SCENARIO,
    power_loss::SCENARIO,
    disk_full::SCENARIO,
    retention::SCENARIO,
    reassignment::SCENARIO,
    chaos::SCENARIO,
];

/// Partitions of a topic that gets load.
const PARTITIONS: u32 = 3;
/// The smallest allowed segment size, so that each partition seals several segments in a run.
pub const SMALL_SEGMENTS: (&str, &str) = ("log.segment.bytes", "1048576");

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no scenario {word:?}; choose one of {}", ALL.iter().map(|one| one.name).collect::<Vec<_>>().join(", "))]
pub struct UnknownScenario {
    pub word: String,
}

/// The scenario with this name. Fails for an unknown name, with a list of all names.
pub fn find(name: &str) -> Result<Scenario, UnknownScenario> {
    ALL.iter()
        .find(|scenario| scenario.name == name)
        .copied()
        .ok_or_else(|| UnknownScenario {
            word: name.to_owned(),
        })
}

/// The scenarios that do not need a new cluster.
pub fn for_existing_cluster() -> Vec<Scenario> {
    ALL.iter()
        .copied()
        .filter(|scenario| !scenario.needs.contains(&Need::NewCluster))
        .collect()
}

/// Creates a topic, puts load on it, and waits for acks before the first fault.
async fn load_orders(
    run: &mut ScenarioRun,
    clients: LoadProfile,
) -> Result<LoadTopic, ScenarioError> {
    let orders = run.create_topic("orders", PARTITIONS, &[]).await?;
    run.start_load(&orders, clients).await?;
    run.begin_initial_phase().await?;
    Ok(orders)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::{RunPlan, Target};

    #[test]
    fn every_scenario_is_found_by_its_name() {
        for scenario in ALL {
            assert_eq!(find(scenario.name), Ok(*scenario));
        }
        let error = find("nothing").unwrap_err().to_string();
        assert!(error.contains("leader-failover"), "{error}");
    }

    fn markdown_table(selected: impl Fn(&Scenario) -> bool) -> String {
        let rows = ALL.iter().filter(|scenario| selected(scenario));
        let rows: Vec<String> = rows
            .map(|scenario| {
                format!(
                    "| `{}` | {} | {} |",
                    scenario.name, scenario.summary, scenario.requirement
                )
            })
            .collect();
        format!(
            "| scenario | what it does | what must happen |\n|---|---|---|\n{}",
            rows.join("\n")
        )
    }

    #[test]
    fn the_scenarios_page_matches_the_catalog() {
        const START: &str = "<!-- generated: scenarios -->";
        const END: &str = "<!-- end -->";
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/anomalies.md");
        let page = std::fs::read_to_string(path).unwrap();
        let (before, rest) = page.split_once(START).unwrap();
        let (_, after) = rest.split_once(END).unwrap();
        let basic = markdown_table(|scenario| !scenario.is_extended);
        let extended = markdown_table(|scenario| scenario.is_extended);
        let expected = format!(
            "{before}{START}\n\n`scenario all` runs these:\n\n{basic}\n\n\
             `scenario all --extended` adds these:\n\n{extended}\n\n{END}{after}"
        );
        if page != expected {
            std::fs::write(path, expected).unwrap();
            panic!("docs/anomalies.md was out of date, and has been written again");
        }
    }

    #[test]
    fn scenarios_that_inject_faults_reject_external_and_single_node_clusters() {
        let dirs = chronik_supervisor::UserDirs {
            data_home: "/".into(),
            runtime: None,
            temp: "/".into(),
        };
        let plan = |target| RunPlan::new(target, chronik_model::Engine::Own, dirs.clone());
        let foreign = plan(Target::Foreign(Vec::new(), None));
        for scenario in ALL {
            let fits = scenario.check(&foreign).is_ok();
            assert_eq!(fits, !scenario.injects_faults(), "{scenario:?}");
            let small = scenario.check(&plan(Target::Fresh(1))).is_ok();
            assert_eq!(small, !scenario.injects_faults(), "{scenario:?}");
        }
    }
}
