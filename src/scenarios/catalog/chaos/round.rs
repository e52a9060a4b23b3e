//! Draws the faults of a round.

use std::time::Duration;

use chronik_model::NodeId;
use chronik_supervisor::{DiskFault, Fault, FileClass, LinkFault, ProcessFault};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

/// Number of faults in a round.
const FAULTS: std::ops::RangeInclusive<usize> = 2..=5;
/// Start of a fault within its round, in ms.
const BEGINS: std::ops::Range<u64> = 0..1500;
/// Duration of a fault, in ms. Some faults are shorter than an election and some are longer.
const LASTS: std::ops::Range<u64> = 100..2000;
/// Delay on a slow link, in ms. Uneven delays decide which of two possible elections comes first.
const SLOW_BY: std::ops::Range<u64> = 20..300;
/// Time of a sync on a slow disk, in ms.
const SYNC_TAKES: std::ops::Range<u64> = 5..50;
/// See [`ChaosRound::copies_from`]. A move without faults has ended by then.
pub(super) const MOVES_BACK_AT: Duration = Duration::from_secs(1);
/// From the request for a move until its source fails, in ms.
const COPY_FAILS_AFTER: std::ops::Range<u64> = 200..1200;

/// A fault with its start and end, both relative to the start of the round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TimedFault {
    pub act: Fault,
    pub begins: Duration,
    pub ends: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ChaosRound {
    /// Sorted by start time.
    pub acts: Vec<TimedFault>,
    /// A slow or full disk for the whole round. It is mostly slow, because a sync that takes no time hides races.
    pub lasting_disk_fault: Fault,
    /// At most one node loses data in a round.
    pub disk: Option<(NodeId, DiskFault)>,
    /// The node that is down while a topic is deleted. `None` if this round deletes no topic.
    pub deletes_without: Option<NodeId>,
    /// A partition moves to this node alone, and back after [`MOVES_BACK_AT`]. Then the node's links are slow,
    /// and it fails at some moment of the copy. Other faults seldom hit a copy, which takes milliseconds.
    pub copies_from: Option<NodeId>,
}

impl ChaosRound {
    /// Chooses random faults for the next round. A node is killed or paused at most once per round.
    pub(super) fn random(rng: &mut StdRng, nodes: &[NodeId]) -> Self {
        let mut free = nodes.to_vec();
        free.shuffle(rng);
        // The node that loses data is the last one, so it is another.
        let disk_fault_node = free[0];
        let disk = rng
            .random_bool(0.5)
            .then(|| free.pop())
            .flatten()
            .map(|node| (node, disk_act(rng)));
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
        let delay = Duration::from_millis(rng.random_range(SYNC_TAKES));
        // A node may refuse to start on a full disk.
        let kill = Fault::Process(disk_fault_node, ProcessFault::Kill);
        let lasting = if rng.random_bool(0.4) && acts.iter().all(|timed| timed.act != kill) {
            DiskFault::Full
        } else {
            DiskFault::Slow(delay)
        };
        Self {
            acts,
            lasting_disk_fault: Fault::Disk(disk_fault_node, lasting),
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
        act: Fault::Process(
            source,
            [ProcessFault::Kill, ProcessFault::Pause][rng.random_range(0..2)],
        ),
        begins: fails_at,
        ends: fails_at + Duration::from_millis(rng.random_range(LASTS)),
    }];
    let until_failure = |act, begins| TimedFault {
        act,
        begins,
        ends: fails_at,
    };
    let absent = rng.random_bool(0.5).then(|| free.pop()).flatten();
    faults.extend(
        absent.map(|node| until_failure(Fault::Process(node, ProcessFault::Kill), Duration::ZERO)),
    );
    for node in nodes.iter().filter(|node| **node != source) {
        let by = Duration::from_millis(rng.random_range(SLOW_BY));
        faults.push(until_failure(
            Fault::Link(LinkFault::slow(source, *node, by)),
            MOVES_BACK_AT,
        ));
    }
    faults
}

fn disk_act(rng: &mut StdRng) -> DiskFault {
    let class = FileClass::ALL[rng.random_range(0..FileClass::ALL.len())];
    let seed = rng.random();
    if rng.random_bool(0.5) {
        DiskFault::Loss
    } else {
        DiskFault::Damage { class, seed }
    }
}

fn timed(rng: &mut StdRng, nodes: &[NodeId], free: &mut Vec<NodeId>) -> TimedFault {
    let begins = rng.random_range(BEGINS);
    let ends = begins + rng.random_range(LASTS);
    let from = rng.random_range(0..nodes.len());
    let to = (from + rng.random_range(1..nodes.len())) % nodes.len();
    let from = nodes[from];
    let to = nodes[to];
    let act = match (rng.random_range(0..4), free.last()) {
        (0, Some(node)) => Fault::Process(*node, ProcessFault::Kill),
        (1, Some(node)) => Fault::Process(*node, ProcessFault::Pause),
        (2, _) => Fault::Link(LinkFault::slow(
            from,
            to,
            Duration::from_millis(rng.random_range(SLOW_BY)),
        )),
        _ => Fault::Link(LinkFault::cut(from, to)),
    };
    if matches!(act, Fault::Process(..)) {
        free.pop();
    }
    TimedFault {
        act,
        begins: Duration::from_millis(begins),
        ends: Duration::from_millis(ends),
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
            .map(|_| ChaosRound::random(&mut rng, &nodes))
            .collect()
    }

    #[test]
    fn the_same_seed_generates_the_same_chaos_rounds() {
        assert_eq!(rounds(1), rounds(1));
        assert_ne!(rounds(1), rounds(2));
    }

    #[test]
    fn no_node_is_killed_or_paused_twice_in_a_round() {
        for round in rounds(3) {
            let acts = round.acts.iter().filter_map(|timed| match timed.act {
                Fault::Process(node, _) => Some(node),
                _ => None,
            });
            let mut nodes: Vec<NodeId> = acts.chain(round.disk.map(|(node, _)| node)).collect();
            let all = nodes.len();
            nodes.sort_unstable();
            nodes.dedup();
            assert_eq!(nodes.len(), all, "{round:?}");
        }
    }
}
