//! `metadata-persistence`: stops and starts all nodes, then kills and starts them.
//!
//! Topics, configs, partitions, records and committed group offsets must be the same afterwards.
//! Between the restarts the cluster gets new writes, because a kill can only lose recent writes.

use std::collections::BTreeMap;

use chronik_client::admin::{Admin, ConfigEntry};
use chronik_supervisor::wait::{Unmet, poll_until, unmet};

use super::PARTITIONS;
use crate::error::ScenarioError;
use crate::history::{Event, FaultKind, MinimumEvidence};
use crate::runner::{Majority, Scenario, ScenarioRun};
use crate::workload::{LoadProfile, LoadTopic, committed_offsets};

pub const SCENARIO: Scenario = Scenario {
    is_extended: false,
    faults: &[FaultKind::Stop, FaultKind::Kill],
    evidence: |_, _| MinimumEvidence::with_faults(2).with_expectations(EXPECTATIONS),
    ..Scenario::new(
        "metadata-persistence",
        "restarts all nodes after SIGTERM, and after SIGKILL",
        "Topics, configs, records and group offsets survive.",
        |run| Box::pin(execute(run)),
    )
};

/// Before each of the two restarts the load ends. After each, topics, configs and offsets are compared.
const EXPECTATIONS: u32 = 2 * (1 + 3);
const CONFIGS: [(&str, &str); 2] = [
    ("retention.ms", "86400000"),
    ("max.message.bytes", "700000"),
];

/// The state that must survive the restarts.
#[derive(Debug, PartialEq, Eq)]
struct PersistedState {
    /// The replicas of each partition, by topic name.
    topics: BTreeMap<String, Vec<Vec<u64>>>,
    configs: BTreeMap<String, Vec<ConfigEntry>>,
    committed: BTreeMap<u32, Option<i64>>,
}

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = run.create_topic("orders", PARTITIONS, &[]).await?;
    let invoices = run.create_topic("invoices", 1, &CONFIGS).await?;
    run.start_load(&orders, LoadProfile::FullLoad).await?;
    run.start_load(
        &invoices,
        LoadProfile::Exactly(run.plan.messages.div_ceil(10)),
    )
    .await?;
    run.begin_initial_phase().await?;
    let nodes = run.nodes();

    run.end_all_load().await?;
    let before = remember(run, &orders).await?;
    run.step("stopping all nodes");
    run.enter_fault_phase(Majority::Lost);
    let stop = run.nemesis()?.stop(&nodes).await?;
    run.end_fault(stop).await?;
    compare(run, &orders, &before, "after all nodes were stopped").await?;

    run.start_load(&orders, LoadProfile::FullLoad).await?;
    run.wait_for_acks("load between the restarts").await?;
    run.end_all_load().await?;
    let before = remember(run, &orders).await?;
    run.step("killing all nodes");
    let kill = run.nemesis()?.kill(&nodes).await?;
    run.end_fault(kill).await?;
    compare(run, &orders, &before, "after all nodes were killed").await?;

    run.start_load(&orders, LoadProfile::FullLoad).await?;
    run.finish().await
}

async fn compare(
    run: &ScenarioRun,
    orders: &LoadTopic,
    before: &PersistedState,
    when: &str,
) -> Result<(), ScenarioError> {
    for topic in &run.topics {
        run.wait_poll_until_synced(&topic.name, topic.partitions)
            .await?;
    }
    let now = remember(run, orders).await?;
    let differs = |was: &dyn std::fmt::Debug, is: &dyn std::fmt::Debug| {
        let was = format!("{was:?}");
        let is = format!("{is:?}");
        if was == is {
            return Ok(());
        }
        Err(unmet!("before {was}; now {is}"))
    };
    let promises = [
        (
            "topics and partitions",
            differs(&before.topics, &now.topics),
        ),
        ("configs", differs(&before.configs, &now.configs)),
        (
            "committed offsets",
            differs(&before.committed, &now.committed),
        ),
    ];
    for (what, kept) in promises {
        run.expect(&format!("{what} are unchanged {when}"), kept);
    }
    Ok(())
}

async fn remember(run: &ScenarioRun, orders: &LoadTopic) -> Result<PersistedState, ScenarioError> {
    poll_until(
        "the cluster returns its topics, configs and offsets",
        run.progress_timeout(),
        async || ask(run, orders).await,
    )
    .await
    .map_err(ScenarioError::from)
}

async fn ask(run: &ScenarioRun, orders: &LoadTopic) -> Result<PersistedState, Unmet> {
    let views = run.fetch_metadata().await?;
    let (_, view) = views.first().ok_or("there are no nodes")?;
    let topics = view.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter();
        let replicas = |nodes: &[chronik_model::NodeId]| nodes.iter().map(|node| node.0).collect();
        let partitions = partitions.map(|partition| replicas(&partition.replicas));
        (topic.name.clone(), partitions.collect())
    });
    let addr = run
        .context
        .brokers
        .values()
        .next()
        .ok_or("there are no nodes")?
        .clone();
    let admin = Admin::connect(&addr, run.timeout()).await?;
    let mut configs = BTreeMap::new();
    for topic in &run.topics {
        let own = admin.topic_configs(&topic.name).await;
        configs.insert(topic.name.to_string(), own?);
    }
    let offsets = committed_offsets(&run.context.recorder, &addr, orders).await?;
    let committed = offsets
        .iter()
        .map(|committed| (committed.partition.1, committed.offset))
        .collect();
    for offset in offsets {
        run.record(Event::Committed(offset));
    }
    Ok(PersistedState {
        topics: topics.collect(),
        configs,
        committed,
    })
}
