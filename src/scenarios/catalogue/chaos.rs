//! `chaos`: overlapping faults in rounds, under load, all drawn from the seed.
//!
//! A round has kills, pauses, one-way cuts and slow links. At its start one node may lose its disk
//! or have it damaged, and at its end a topic may be deleted and created again. Meanwhile transactions and a
//! group run, [`Operator`]s trigger compaction, retention and deletions, and replicas move to other
//! nodes, also those of the internal topics. They are back before the next round.
//!
//! Within a round only safety is checked, because too few complete nodes may be left to make progress.
//! After each round all replicas must become complete, and writes must be acked, before the next round
//! may damage another disk.

mod moves;

use std::fmt;
use std::time::Duration;

use futures::future::{join, join_all, try_join_all};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

use super::PARTITIONS;
use crate::client::producer::Acks;
use crate::model::NodeId;
use crate::scenarios::error::ScenarioError;
use crate::scenarios::history::{ClientKind, FaultId, FaultKind, Phase, TopicPartition};
use crate::scenarios::nemesis::{FileClass, has_all_classes};
use crate::scenarios::runner::{Placement, ScenarioRun};
use crate::scenarios::workload::{LoadProfile, LoadTopic, Operator, Removal};
use moves::TimedMove;

/// Bytes of a value. It is large, so that the load seals a segment every few seconds.
const SIZE: usize = 2048;

const OVERLAPPING_FAULTS: &str =
    "the faults of a round overlap, and may leave no majority with complete logs";
const MOVING: &str = "replicas move: the node of a read_committed consumer may have none, \
    and a transaction waits for each of its partitions and coordinators in turn";

pub async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = run.movable_topic("orders", PARTITIONS).await?;
    let invoices = run.movable_topic("invoices", 2).await?;
    let payments = run.topic("payments", 1, &[]).await?;
    start_load(run, &orders, &payments, &invoices).await?;
    let mut short_lived = run.topic("short-lived", 1, &[]).await?;
    run.load(&short_lived, LoadProfile::ReducedLoad).await?;
    let mut operators = Removal::ALL
        .map(|removal| Operator::new(&run.context, &run.prefix, removal, run.plan.seed));
    verify(run, &mut operators).await?;
    run.before().await?;

    let (nodes, began) = (run.nodes(), run.now());
    let mut rng = StdRng::seed_from_u64(run.plan.seed);
    let original = movable(run, [&orders, &invoices], &operators).await?;
    let transactional = transactional_clients(&payments, &invoices);
    let mut has_moved = false;
    while run.now().since(began) < run.plan.lasting {
        let round = ChaosRound::draw(&mut rng, &nodes);
        let moves = moves::draw(&mut rng, &nodes, &original, round.copies_from);
        let moving = run.except_gaps(MOVING).only(&transactional);
        has_moved |= run_round(run, &round, &moves, &mut operators).await?;
        run.move_replicas(nodes[0], &original.concat()).await?;
        run.all_complete().await?;
        drop(moving);
        verify(run, &mut operators).await?;
        if let Some(node) = round.deletes_without {
            short_lived = run.create_again(&short_lived, node).await?;
            run.load(&short_lived, LoadProfile::ReducedLoad).await?;
        }
        run.acks("load between two rounds").await?;
    }

    if !has_moved {
        run.not_observed(
            "replicas move during faults",
            String::from("no broker listed a move"),
        );
    }
    try_join_all(
        operators
            .iter_mut()
            .map(|operator| operator.verify_removal(run.limit())),
    )
    .await?;
    run.finish().await?;
    run.read_stable(&invoices).await
}

/// Starts the usual load on `orders`, and transactions that read `payments` and write `invoices`.
async fn start_load(
    run: &mut ScenarioRun,
    orders: &LoadTopic,
    payments: &LoadTopic,
    invoices: &LoadTopic,
) -> Result<(), ScenarioError> {
    // Transactions need acks=all, whatever the other producers use.
    let acks = std::mem::replace(&mut run.context.acks, Acks::All);
    run.load(payments, LoadProfile::ReducedIdempotent).await?;
    run.process(payments, invoices);
    run.context.acks = acks;
    // Only now, so that a transaction holds enough records to catch up after a round.
    run.enlarge_records(SIZE);
    run.load(orders, LoadProfile::ReducedLoad).await
}

/// The clients that process `input` in transactions, and those that read the results.
fn transactional_clients(
    input: &LoadTopic,
    output: &LoadTopic,
) -> Vec<(ClientKind, TopicPartition)> {
    let processors = input.all().flat_map(|partition| {
        [ClientKind::GroupReads, ClientKind::GroupCommits].map(|kind| (kind, partition))
    });
    let readers = output
        .all()
        .map(|partition| (ClientKind::ReadCommitted, partition));
    processors.chain(readers).collect()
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
        .chain(["__consumer_offsets", "__transaction_state"])
        .chain(never_deleted.map(|operator| operator.topic.as_str()));
    try_join_all(names.map(async |name| run.placements(&[name]).await)).await
}

async fn verify(run: &ScenarioRun, operators: &mut [Operator]) -> Result<(), ScenarioError> {
    run.step("reading the topics whose records are removed");
    let verified = operators
        .iter_mut()
        .map(|operator| operator.verify(run.limit()));
    try_join_all(verified).await.map(drop)
}

/// Returns whether replicas have moved.
async fn run_round(
    run: &mut ScenarioRun,
    round: &ChaosRound,
    moves: &[Vec<TimedMove>],
    operators: &mut [Operator],
) -> Result<bool, ScenarioError> {
    run.phase(Phase::During, false);
    let overlapping = run.except_gaps(OVERLAPPING_FAULTS);
    // First, because the disk of a partition's only replica must not be lost.
    if let Some((node, act)) = round.disk {
        break_disk(run, node, act).await?;
    }
    let client = run.mover();
    let (injected, has_moved) = tokio::select! {
        ended = join(inject_and_revert(run, round), moves::request(&client, moves)) => ended,
        _never = join_all(operators.iter_mut().map(Operator::run)) => unreachable!("operators run until they are dropped"),
    };
    injected?;
    drop(overlapping);
    run.phase(Phase::During, true);
    Ok(has_moved)
}

/// Runs a round until its last fault has ended.
async fn inject_and_revert(run: &mut ScenarioRun, round: &ChaosRound) -> Result<(), ScenarioError> {
    let began = run.now();
    let mut waiting = round.acts.iter().copied().peekable();
    let mut at_work: Vec<(Duration, FaultId)> = Vec::new();
    loop {
        let ending = at_work.iter().map(|(ends, _)| *ends).min();
        let beginning = waiting.peek().map(|timed| timed.begins);
        let Some(next) = ending.into_iter().chain(beginning).min() else {
            return Ok(());
        };
        run.until_after(began, next).await?;
        if beginning == Some(next)
            && let Some(timed) = waiting.next()
        {
            let fault = begin(run, timed).await?;
            at_work.push((timed.ends, fault));
        } else if let Some(place) = at_work.iter().position(|(ends, _)| *ends == next) {
            let (_, fault) = at_work.swap_remove(place);
            run.nemesis()?.end_early(fault).await?;
        }
    }
}

async fn begin(run: &mut ScenarioRun, timed: TimedFault) -> Result<FaultId, ScenarioError> {
    let lasts = timed.ends.saturating_sub(timed.begins).as_millis();
    run.step(&format!("{} for {lasts} ms", timed.act));
    let nemesis = run.nemesis()?;
    match timed.act {
        ChaosFault::Kill(node) => nemesis.begin_early(FaultKind::Kill, node).await,
        ChaosFault::Pause(node) => nemesis.begin_early(FaultKind::Pause, node).await,
        ChaosFault::Cut(from, to) => nemesis.cut(from, to).await,
        ChaosFault::Slow(a, b, by) => nemesis.slow(a, b, by).await,
    }
}

/// Damages or removes the data of one node. A node that does not have a file of each [`FileClass`]
/// yet, for example no sealed segment, loses its whole disk instead of being damaged.
async fn break_disk(
    run: &mut ScenarioRun,
    node: NodeId,
    act: DiskFault,
) -> Result<(), ScenarioError> {
    let nemesis = run.nemesis()?;
    let kill = nemesis.kill(&[node]).await?;
    let dir = nemesis.handle()?.dir().node_data(node);
    let whole = has_all_classes(&dir).unwrap_or(false);
    let (fault, what) = match act {
        DiskFault::Damage(class, seed) if whole => {
            let fault = nemesis.damage_disk(node, class, seed).await?;
            (fault, format!("damage the {class} of {node}"))
        }
        DiskFault::Damage(..) | DiskFault::Lose => {
            let fault = nemesis.lose_disk(node).await?;
            (fault, format!("remove the disk of {node}"))
        }
    };
    nemesis.end_early(kill).await?;
    nemesis.end_early(fault).await?;
    run.step(&what);
    Ok(())
}

/// Number of faults in a round.
const FAULTS: std::ops::RangeInclusive<usize> = 2..=5;
/// Start of a fault within its round, in ms.
const BEGINS: std::ops::Range<u64> = 0..1500;
/// Duration of a fault, in ms. Some faults are shorter than an election and some are longer.
const LASTS: std::ops::Range<u64> = 100..2000;
/// Delay on a slow link, in ms. Uneven delays decide which of two possible elections comes first.
const SLOW_BY: std::ops::Range<u64> = 20..300;
/// See [`ChaosRound::copies_from`]. A move without faults has ended by then.
const MOVES_BACK_AT: Duration = Duration::from_secs(1);
/// From the request for a move until its source fails, in ms.
const COPY_FAILS_AFTER: std::ops::Range<u64> = 200..1200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChaosFault {
    Kill(NodeId),
    Pause(NodeId),
    /// Drops all data from the first node to the second.
    Cut(NodeId, NodeId),
    Slow(NodeId, NodeId, Duration),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    Lose,
    /// The seed chooses the damaged position.
    Damage(FileClass, u64),
}

/// A fault with its start and end, both relative to the start of the round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimedFault {
    pub act: ChaosFault,
    pub begins: Duration,
    pub ends: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChaosRound {
    /// Sorted by start time.
    pub acts: Vec<TimedFault>,
    /// At most one node loses data in a round.
    pub disk: Option<(NodeId, DiskFault)>,
    /// The node that is down while a topic is deleted. `None` if this round deletes no topic.
    pub deletes_without: Option<NodeId>,
    /// A partition moves to this node alone, and back after [`MOVES_BACK_AT`]. Then the node's links are slow,
    /// and it fails at some moment of the copy. Other faults seldom hit a copy, which takes milliseconds.
    pub copies_from: Option<NodeId>,
}

impl ChaosRound {
    /// Draws the next round. A node is killed or paused at most once per round.
    pub fn draw(rng: &mut StdRng, nodes: &[NodeId]) -> Self {
        let mut free = nodes.to_vec();
        free.shuffle(rng);
        let disk = rng.random_bool(0.5).then(|| free.pop()).flatten();
        let disk = disk.map(|node| (node, disk_act(rng)));
        let copies_from = rng.random_bool(0.4).then(|| free.pop()).flatten();
        let mut acts = copies_from.map_or_else(Vec::new, |source| {
            faults_of_copy(rng, nodes, source, &mut free)
        });
        for _ in 0..rng.random_range(FAULTS) {
            acts.push(timed(rng, nodes, &mut free));
        }
        acts.sort_by_key(|timed| timed.begins);
        let deletes = rng.random_bool(0.3);
        let without = nodes.choose(rng).copied();
        Self {
            acts,
            disk,
            copies_from,
            deletes_without: without.filter(|_| deletes),
        }
    }
}

/// Half of the time, another node misses both moves, and returns with its old log when the source fails.
fn faults_of_copy(
    rng: &mut StdRng,
    nodes: &[NodeId],
    source: NodeId,
    free: &mut Vec<NodeId>,
) -> Vec<TimedFault> {
    let fails_at = MOVES_BACK_AT + Duration::from_millis(rng.random_range(COPY_FAILS_AFTER));
    let mut faults = vec![TimedFault {
        act: [ChaosFault::Kill(source), ChaosFault::Pause(source)][rng.random_range(0..2)],
        begins: fails_at,
        ends: fails_at + Duration::from_millis(rng.random_range(LASTS)),
    }];
    let until_failure = |act, begins| TimedFault {
        act,
        begins,
        ends: fails_at,
    };
    let absent = rng.random_bool(0.5).then(|| free.pop()).flatten();
    faults.extend(absent.map(|node| until_failure(ChaosFault::Kill(node), Duration::ZERO)));
    for node in nodes.iter().filter(|node| **node != source) {
        let by = Duration::from_millis(rng.random_range(SLOW_BY));
        faults.push(until_failure(
            ChaosFault::Slow(source, *node, by),
            MOVES_BACK_AT,
        ));
    }
    faults
}

fn disk_act(rng: &mut StdRng) -> DiskFault {
    let class = FileClass::ALL[rng.random_range(0..FileClass::ALL.len())];
    let seed = rng.random();
    if rng.random_bool(0.5) {
        DiskFault::Lose
    } else {
        DiskFault::Damage(class, seed)
    }
}

fn timed(rng: &mut StdRng, nodes: &[NodeId], free: &mut Vec<NodeId>) -> TimedFault {
    let begins = rng.random_range(BEGINS);
    let ends = begins + rng.random_range(LASTS);
    let from = rng.random_range(0..nodes.len());
    let to = (from + rng.random_range(1..nodes.len())) % nodes.len();
    let (from, to) = (nodes[from], nodes[to]);
    let act = match (rng.random_range(0..4), free.last()) {
        (0, Some(node)) => ChaosFault::Kill(*node),
        (1, Some(node)) => ChaosFault::Pause(*node),
        (2, _) => ChaosFault::Slow(from, to, Duration::from_millis(rng.random_range(SLOW_BY))),
        _ => ChaosFault::Cut(from, to),
    };
    if matches!(act, ChaosFault::Kill(_) | ChaosFault::Pause(_)) {
        free.pop();
    }
    TimedFault {
        act,
        begins: Duration::from_millis(begins),
        ends: Duration::from_millis(ends),
    }
}

impl fmt::Display for ChaosFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(node) => write!(f, "kill {node}"),
            Self::Pause(node) => write!(f, "pause {node}"),
            Self::Cut(from, to) => write!(f, "cut {from}..{to}"),
            Self::Slow(a, b, by) => write!(f, "slow {a}={b} by {} ms", by.as_millis()),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    fn rounds(seed: u64) -> Vec<ChaosRound> {
        let mut rng = StdRng::seed_from_u64(seed);
        let nodes = [1, 2, 3].map(NodeId);
        (0..100)
            .map(|_| ChaosRound::draw(&mut rng, &nodes))
            .collect()
    }

    #[test]
    fn a_seed_repeats_its_rounds() {
        assert_eq!(rounds(1), rounds(1));
        assert_ne!(rounds(1), rounds(2));
    }

    #[test]
    fn no_process_is_ended_or_stopped_twice_in_a_round() {
        for round in rounds(3) {
            let acts = round.acts.iter().filter_map(|timed| match timed.act {
                ChaosFault::Kill(node) | ChaosFault::Pause(node) => Some(node),
                ChaosFault::Cut(..) | ChaosFault::Slow(..) => None,
            });
            let mut nodes: Vec<NodeId> = acts.chain(round.disk.map(|(node, _)| node)).collect();
            let all = nodes.len();
            nodes.sort_unstable();
            nodes.dedup();
            assert_eq!(nodes.len(), all, "{round:?}");
        }
    }
}
