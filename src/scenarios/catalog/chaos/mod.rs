//! `chaos`: overlapping faults in rounds, under load, all drawn from the seed.
//!
//! A round has kills, pauses, one-way cuts, slow links and a slow or full disk. At its start one node may lose its disk
//! or have it damaged, and at its end a topic may be deleted and created again. Meanwhile transactions, a
//! static, a cooperative and a KIP-848 group run beside many idle consumers,
//! [`Operator`]s trigger compaction, retention and deletions, and replicas move to other
//! nodes, also those of the internal topics. They are back before the next round. The internal topics are compacted
//! every few seconds, and the ACLs change.
//!
//! Within a round only safety is checked, because too few complete nodes may be left to make progress.
//! After each round all replicas must become complete, and writes must be acked, before the next round
//! may damage another disk.

mod acls;
mod moves;
mod other_engines;
mod round;
mod schemas;

use std::time::Duration;

use acls::AclWriter;
use chronik_client::producer::Acks;
use chronik_model::{Capability, NodeId, Settings};
use chronik_supervisor::{DiskFault, Fault, LinkFault, has_all_kinds};
use futures::future::{OptionFuture, join, join_all, join3, try_join_all};
use moves::TimedMove;
use rand::SeedableRng;
use rand::rngs::StdRng;
use round::{ChaosRound, TimedFault};
use schemas::SchemaWriter;

use super::{PARTITIONS, SMALL_SEGMENTS};
use crate::error::ScenarioError;
use crate::history::{ClientKind, FaultKind, FaultNumber, MinimumEvidence, TopicPartition};
use crate::runner::{Majority, Need, Placement, Scenario, ScenarioRun};
use crate::workload::{GroupKind, IdleConsumers, LoadProfile, LoadTopic, Operator, Removal};

const NAME: &str = "chaos";
const SUMMARY: &str = "overlaps random faults while replicas, topics and ACLs change";
const REQUIREMENT: &str = "The cluster recovers after each set of faults.";

pub const SCENARIO: Scenario = Scenario {
    faults: &[
        FaultKind::Kill,
        FaultKind::Pause,
        FaultKind::Cut,
        FaultKind::Slow,
        FaultKind::DiskSlow,
        FaultKind::DiskFull,
        FaultKind::DiskLoss,
        FaultKind::DiskDamage,
    ],
    needs: &[
        Need::NewCluster,
        Need::SchemaRegistry,
        Need::Engine(Capability::Storage),
    ],
    settings: &[
        SMALL_SEGMENTS,
        ("log.retention.check.interval.ms", "1000"),
        ("group.consumer.session.timeout.ms", "6000"),
        (Settings::AUTHORIZER, Settings::STANDARD_AUTHORIZER),
    ],
    clients: &[
        (ClientKind::PlainProducer, 0),
        (ClientKind::Consumer, 0),
        (ClientKind::GroupReads, 0),
        (ClientKind::GroupCommits, 0),
        (ClientKind::ReadCommitted, 1),
        (ClientKind::GroupReads, 2),
        (ClientKind::GroupCommits, 2),
        (ClientKind::GroupReads, 3),
        (ClientKind::GroupCommits, 3),
    ],
    on_other_engines: Some(&other_engines::SCENARIO),
    evidence: |_, _| MinimumEvidence::with_faults(2),
    ..Scenario::new(NAME, SUMMARY, REQUIREMENT, |run| Box::pin(execute(run)))
};

/// Bytes of a value. It is large, so that the load seals a segment every few seconds.
const SIZE: usize = 2048;

/// In this many rounds a new member joins each group. More members would only add load.
const ROUNDS_WITH_NEW_MEMBER: usize = 3;
/// The faults of a round can make all its requests for moves fail, and on a busy machine one round fills a short run.
/// So a run continues past its duration, up to this many rounds, until a replica has moved.
const MAX_ROUNDS_WITHOUT_MOVE: usize = 6;

const INTERNAL_TOPICS: [&str; 2] = ["__consumer_offsets", "__transaction_state"];

const OLD_METADATA: &str = "a node without a link to the controller waits for new metadata";
const CUT_FOLLOWER: &str =
    "a follower without a link to its leader has no new records for its read_committed consumer";
const OVERLAPPING_FAULTS: &str =
    "the faults of a round overlap, and may leave no majority with complete logs";
const MOVE_EXPECTATION: &str = "replicas move during faults";
const MOVING: &str = "replicas move: the node of a read_committed consumer may have none, \
    and a transaction waits for each of its partitions and coordinators in turn";

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = run.create_movable_topic("orders", PARTITIONS).await?;
    let invoices = run.create_movable_topic("invoices", 2).await?;
    let payments = run.create_topic("payments", 1, &[]).await?;
    start_server_assigned_group(run).await?;
    let idle = IdleConsumers::start(&run.context, run.create("idle", 1, &[]).await?);
    let mut group_kinds = [GroupKind::Static, GroupKind::Cooperative];
    group_kinds.rotate_left(run.plan.seed as usize % 2);
    run.context.group_kind = group_kinds[0];
    start_load(run, &orders, &payments, &invoices).await?;
    run.start_offset_polling(&orders);
    run.context.group_kind = group_kinds[1];
    let mut short_lived = run.create_topic("short-lived", 1, &[]).await?;
    run.start_load(&short_lived, LoadProfile::ReducedLoad)
        .await?;
    let mut operators = Removal::ALL
        .map(|removal| Operator::new(&run.context, &run.prefix, removal, run.plan.seed));
    verify(run, &mut operators).await?;
    let mut schemas = SchemaWriter::start(run).await?;
    let mut acls = AclWriter::start(run).await?;
    run.begin_initial_phase().await?;
    let [.., deleting] = &mut operators;
    create_again_behind_cut(run, deleting, &mut acls, &invoices).await?;

    let nodes = run.nodes();
    let began = run.now();
    let mut rng = StdRng::seed_from_u64(run.plan.seed);
    let original = movable(run, [&orders, &invoices], &operators).await?;
    compact_internal_topics_often(run).await?;
    let transactional = transactional_clients(&payments, &invoices);
    let mut has_moved = false;
    for number in 0.. {
        let needs_move = !has_moved && number < MAX_ROUNDS_WITHOUT_MOVE;
        if run.now().since(began) >= run.plan.lasting && !needs_move {
            break;
        }
        if number < ROUNDS_WITH_NEW_MEMBER {
            run.rebalance();
        }
        let round = ChaosRound::random(&mut rng, &nodes);
        let moves = moves::plan_random_moves(&mut rng, &nodes, &original, round.copies_from);
        let moving = run.allow_stalls(MOVING).restrict_to(&transactional);
        let operations = join3(
            OptionFuture::from(schemas.as_mut().map(SchemaWriter::run)),
            acls.run(),
            join_all(operators.iter_mut().map(Operator::run)),
        );
        has_moved |= Box::pin(run_round(run, &round, &moves, operations)).await?;
        run.move_replicas(nodes[0], &original.concat()).await?;
        run.await_full_replication().await?;
        drop(moving);
        verify(run, &mut operators).await?;
        if let Some(node) = round.deletes_without {
            short_lived = run.recreate_topic(&short_lived, node).await?;
            run.start_load(&short_lived, LoadProfile::ReducedLoad)
                .await?;
        }
        run.wait_for_acks("load between two rounds").await?;
        run.wait_for_offsets(&orders).await?;
    }

    if !has_moved {
        run.record_unchecked(MOVE_EXPECTATION, String::from("no broker listed a move"));
    }
    verify_removals(run, &mut operators).await?;
    verify_schemas_and_acls(run, schemas, acls).await?;
    idle.wake(run.progress_timeout()).await?;
    run.finish().await?;
    run.read_committed_records(&invoices).await
}

/// The group hands a partition over before the other load starts. Only an acked commit of the former owner proves that an
/// assignment came too early, and under load that commit may time out.
async fn start_server_assigned_group(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let shipments = run.create_topic("shipments", PARTITIONS, &[]).await?;
    run.context.group_kind = GroupKind::ServerAssigned;
    run.start_load(&shipments, LoadProfile::GroupOnly).await?;
    run.add_member_and_settle(&shipments).await
}

/// Starts the usual load on `orders`, and transactions that read `payments` and write `invoices`.
async fn start_load(
    run: &mut ScenarioRun,
    orders: &LoadTopic,
    payments: &LoadTopic,
    invoices: &LoadTopic,
) -> Result<(), ScenarioError> {
    let protocols = run.transaction_protocols().await?;
    // Transactions need acks=all, whatever the other producers use.
    let acks = std::mem::replace(&mut run.context.acks, Acks::All);
    run.start_load(payments, LoadProfile::ReducedIdempotent)
        .await?;
    run.start_processors(payments, invoices, protocols);
    run.context.acks = acks;
    // Only now, so that a transaction holds enough records to catch up after a round.
    run.enlarge_records(SIZE);
    run.start_load(orders, LoadProfile::ReducedLoad).await
}

/// The clients that process `input` in transactions, and those that read the results.
fn transactional_clients(
    input: &LoadTopic,
    output: &LoadTopic,
) -> Vec<(ClientKind, TopicPartition)> {
    let processors = input.all_partitions().flat_map(|partition| {
        [ClientKind::GroupReads, ClientKind::GroupCommits].map(|kind| (kind, partition))
    });
    let readers = output
        .all_partitions()
        .map(|partition| (ClientKind::ReadCommitted, partition));
    processors.chain(readers).collect()
}

/// By default, the internal topics are compacted once a minute, which is longer than most runs.
async fn compact_internal_topics_often(run: &ScenarioRun) -> Result<(), ScenarioError> {
    let configs = [("segment.ms", "3000"), ("delete.retention.ms", "1000")];
    for topic in INTERNAL_TOPICS {
        run.alter_configs(topic, &configs).await?;
    }
    Ok(())
}

/// The present replicas of the topics that move, by topic.
async fn movable(
    run: &ScenarioRun,
    loaded: [&LoadTopic; 2],
    operators: &[Operator],
) -> Result<Vec<Vec<Placement>>, ScenarioError> {
    let never_deleted = operators
        .iter()
        .filter(|operator| operator.removal != Removal::DeleteTopic);
    let names = loaded
        .map(|topic| &*topic.name)
        .into_iter()
        .chain(INTERNAL_TOPICS)
        .chain(never_deleted.map(|operator| operator.topic.as_str()));
    try_join_all(names.map(async |name| run.placements(&[name]).await)).await
}

async fn verify_schemas_and_acls(
    run: &ScenarioRun,
    schemas: Option<SchemaWriter>,
    mut acls: AclWriter,
) -> Result<(), ScenarioError> {
    if let Some(mut schemas) = schemas {
        schemas.verify(run).await?;
    }
    acls.verify(run).await
}

async fn verify_removals(
    run: &ScenarioRun,
    operators: &mut [Operator],
) -> Result<(), ScenarioError> {
    let verified = operators
        .iter_mut()
        .map(|operator| operator.verify_removal(run.progress_timeout()));
    try_join_all(verified).await.map(drop)
}

async fn verify(run: &ScenarioRun, operators: &mut [Operator]) -> Result<(), ScenarioError> {
    run.step("reading the topics whose records are removed");
    let verified = operators
        .iter_mut()
        .map(|operator| operator.verify(run.progress_timeout()));
    try_join_all(verified).await.map(drop)
}

/// Cuts the link from the controller to a coordinator while a topic is created again. The coordinator must not
/// use the old topic's offsets, and all groups must work again before the link does. The random faults seldom
/// leave a coordinator with a majority but without new metadata.
async fn create_again_behind_cut(
    run: &mut ScenarioRun,
    operator: &mut Operator,
    acls: &mut AclWriter,
    invoices: &LoadTopic,
) -> Result<(), ScenarioError> {
    let leader = run.metadata_leader().await?;
    let mut nodes = operator.coordinators(leader).await?;
    nodes.retain(|node| *node != leader);
    if nodes.is_empty() {
        nodes = run.nodes_except(&[leader]);
    }
    let node = nodes[(run.plan.seed / 2) as usize % nodes.len()];
    run.step(&format!(
        "creating a topic again while the link from {leader} to {node} is cut"
    ));
    run.enter_fault_phase(Majority::Kept);
    let _exception = run.allow_stalls(OLD_METADATA);
    let readers: Vec<_> = invoices
        .all_partitions()
        .map(|partition| (ClientKind::ReadCommitted, partition))
        .collect();
    run.blocked = Some(run.allow_stalls(CUT_FOLLOWER).restrict_to(&readers));
    let cut = run
        .nemesis()?
        .inject(Fault::Link(LinkFault::cut(leader, node)))
        .await?;
    // The node behind the cut must not answer with its old ACLs, so no answer is the right one.
    let (created, _unanswered) = join(
        operator.recreate_topic_via(leader, run.progress_timeout()),
        acls.change_and_check(leader),
    )
    .await;
    created?;
    run.wait_for_acks("load while the link is cut").await?;
    run.end_fault(cut).await?;
    run.blocked = None;
    run.await_full_replication().await
}

/// Returns whether replicas have moved.
async fn run_round(
    run: &mut ScenarioRun,
    round: &ChaosRound,
    moves: &[Vec<TimedMove>],
    operations: impl Future,
) -> Result<bool, ScenarioError> {
    run.enter_fault_phase(Majority::Lost);
    let overlapping = run.allow_stalls(OVERLAPPING_FAULTS);
    let disk_fault = run
        .nemesis()?
        .inject(round.lasting_disk_fault.clone())
        .await?;
    // Before the moves, because the disk of a partition's only replica must not be lost.
    if let Some((node, act)) = round.disk {
        break_disk(run, node, act).await?;
    }
    let client = run.reassignment_client();
    let (injected, has_moved) = tokio::select! {
        ended = join(inject_and_revert(run, round), moves::send_requests(&client, moves)) => ended,
        _never = operations => unreachable!("operators run until they are dropped"),
    };
    injected?;
    run.nemesis()?.end(disk_fault).await?;
    drop(overlapping);
    run.enter_fault_phase(Majority::Kept);
    Ok(has_moved)
}

/// Runs a round until its last fault has ended.
async fn inject_and_revert(run: &mut ScenarioRun, round: &ChaosRound) -> Result<(), ScenarioError> {
    let began = run.now();
    let mut waiting = round.acts.iter().peekable();
    let mut at_work: Vec<(Duration, FaultNumber)> = Vec::new();
    loop {
        let ending = at_work.iter().map(|(ends, _)| *ends).min();
        let beginning = waiting.peek().map(|timed| timed.begins);
        let Some(next) = ending.into_iter().chain(beginning).min() else {
            return Ok(());
        };
        run.wait_until_elapsed(began, next).await?;
        if beginning == Some(next)
            && let Some(timed) = waiting.next()
        {
            let fault = begin(run, timed).await?;
            at_work.push((timed.ends, fault));
        } else if let Some(place) = at_work.iter().position(|(ends, _)| *ends == next) {
            let (_, fault) = at_work.swap_remove(place);
            run.nemesis()?.end_without_waiting(fault).await?;
        }
    }
}

async fn begin(run: &mut ScenarioRun, timed: &TimedFault) -> Result<FaultNumber, ScenarioError> {
    let lasts = timed.ends.saturating_sub(timed.begins).as_millis();
    run.step(&format!("{} for {lasts} ms", timed.act));
    run.nemesis()?.inject(timed.act.clone()).await
}

/// Damages or removes the data of one node. A node that does not have a file of each class
/// yet, for example no sealed segment, loses its whole disk instead of being damaged.
async fn break_disk(
    run: &mut ScenarioRun,
    node: NodeId,
    act: DiskFault,
) -> Result<(), ScenarioError> {
    let nemesis = run.nemesis()?;
    let kill = nemesis.kill(&[node]).await?;
    let dir = nemesis.dir()?.node_data(node);
    let whole = has_all_kinds(&dir).unwrap_or(false);
    let fault = Fault::Disk(node, if whole { act } else { DiskFault::Loss });
    let what = fault.to_string();
    let fault = nemesis.inject(fault).await?;
    nemesis.end_without_waiting(kill).await?;
    nemesis.end_without_waiting(fault).await?;
    run.step(&what);
    Ok(())
}
