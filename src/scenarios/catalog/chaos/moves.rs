//! The moves of a round: away, then back, elsewhere or cancelled, while the round's faults last.

use std::ops::Range;
use std::time::Duration;

use chronik_model::NodeId;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::round::MOVES_BACK_AT;
use crate::runner::{Mover, Placement};

/// Number of partitions that move in a round.
const PARTITIONS: usize = 4;
/// Number of requests for each of them.
const REQUESTS: usize = 4;
/// Time between two requests, in ms. A move without faults takes about half of the longest one, so a request
/// can meet it in any step.
const PAUSE: Range<u64> = 0..900;
const MAX_REPLICAS: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TimedMove {
    /// From the answer until the next request for this partition.
    pause: Duration,
    broker: NodeId,
    target: Placement,
    request: MoveRequest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MoveRequest {
    Start,
    Cancel,
}

/// Plans random reassignments for a few partitions, and returns one list of requests per partition. `assignments` holds
/// the current replica assignments, grouped by topic.
///
/// If `source_node` names a node, one partition is reassigned to that node alone and then back. This forces its
/// original replicas to copy their data from that node.
pub(super) fn plan_random_moves(
    rng: &mut StdRng,
    nodes: &[NodeId],
    assignments: &[Vec<Placement>],
    source_node: Option<NodeId>,
) -> Vec<Vec<TimedMove>> {
    let partitions: Vec<_> = assignments[..1]
        .iter()
        .chain(assignments[1..].sample(rng, PARTITIONS - 1))
        .filter_map(|topic| topic.choose(rng))
        .collect();
    let requests = |assignments| {
        (0..REQUESTS)
            .map(|number| draw_one(rng, nodes, assignments, number))
            .collect()
    };
    let mut plan: Vec<_> = partitions.iter().copied().map(requests).collect();
    if let Some(source) = source_node {
        plan[0] = away_and_back(partitions[0], source);
    }
    plan
}

fn away_and_back(original: &Placement, node: NodeId) -> Vec<TimedMove> {
    let start = |target| TimedMove {
        pause: MOVES_BACK_AT,
        broker: node,
        target,
        request: MoveRequest::Start,
    };
    vec![
        start(original.with_replicas(&[node])),
        start(original.clone()),
    ]
}

fn draw_one(rng: &mut StdRng, nodes: &[NodeId], original: &Placement, number: usize) -> TimedMove {
    let count = rng.random_range(1..=MAX_REPLICAS);
    let elsewhere: Vec<NodeId> = nodes.sample(rng, count).copied().collect();
    let (request, target) = match rng.random_range(0..3) {
        0 if number % 2 == 1 => (MoveRequest::Cancel, original.clone()),
        1 if number % 2 == 1 => (MoveRequest::Start, original.clone()),
        _ => (MoveRequest::Start, original.with_replicas(&elsewhere)),
    };
    TimedMove {
        pause: Duration::from_millis(rng.random_range(PAUSE)),
        broker: nodes[rng.random_range(0..nodes.len())],
        target,
        request,
    }
}

/// Sends the requests in `plan` that start or cancel reassignments; `plan` has one list per partition. Returns whether
/// a broker listed any reassignment as ongoing. Ignores failed requests, because a broker may be down or a reassignment
/// may end before it is canceled.
pub(super) async fn send_requests(mover: &Mover, plan: &[Vec<TimedMove>]) -> bool {
    let partitions = plan.iter().map(async |requests| {
        let mut has_moved = false;
        for timed in requests {
            let sent = match timed.request {
                MoveRequest::Start => mover.start(timed.broker, &timed.target).await,
                MoveRequest::Cancel => mover.cancel(timed.broker, &timed.target).await,
            };
            let next = tokio::time::sleep(timed.pause);
            if sent.is_ok() {
                has_moved |= mover
                    .wait_for_reassignment(timed.broker, &timed.target, timed.pause)
                    .await;
            }
            next.await;
        }
        has_moved
    });
    futures::future::join_all(partitions).await.contains(&true)
}
