//! Finds a free port plan for a new cluster.

use chronik_model::defaults::{PORT_BASE, PORT_MOVE};
use serde::{Deserialize, Serialize};

use super::lease::{LeaseError, PortLease, PortTaken, lease};
use super::locks::PortLocks;
use super::plan::{PAGE_OFFSET, PlanError, PortLayout, highest_base, plan};

/// The lowest base port of an ephemeral cluster: the start of the range of the crate `portpicker`.
const RANDOM_FROM: u16 = 15_000;
/// The end of portpicker's range, exclusive.
const RANDOM_TO: u16 = 25_000;
/// Maximum number of random plans to try. If none of them is free, the machine has no free ports.
const RANDOM_TRIES: usize = 64;

/// How the ports of a new cluster are chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PlanPolicy {
    /// The default plan from port 9092. The whole plan moves up by 10 until all its ports are free.
    Default,
    /// The base port that the user requested; a taken port is an error.
    Asked(u16),
    /// A random base port, for ephemeral clusters.
    Random,
    /// A random base port, but the browser page is at 9095, or a multiple of 10 above it.
    RandomExceptPage,
}

#[derive(Debug)]
pub struct AcquiredPorts {
    pub lease: PortLease,
    /// How far the plan was moved up from the default base port.
    pub moved_by: u16,
}

/// Finds and reserves the ports of a new cluster. By default they are numbered from one base port, and `policy` selects
/// the base ports to try. Fails if the node count or a port is out of range, two listeners would share a port, or every
/// attempt finds a port in use.
pub fn acquire(
    locks: &PortLocks,
    node_count: usize,
    layout: &PortLayout,
    policy: PlanPolicy,
) -> Result<AcquiredPorts, LeaseError> {
    match policy {
        PlanPolicy::Asked(base) => {
            let lease = lease(locks, plan(node_count, base, layout)?)?;
            Ok(AcquiredPorts { lease, moved_by: 0 })
        }
        PlanPolicy::Default => {
            let highest = highest_base(node_count)?;
            let bases = (PORT_BASE..=highest).step_by(PORT_MOVE.into());
            let (lease, base) = first_free(locks, node_count, layout, bases)?;
            let moved_by = base - PORT_BASE;
            Ok(AcquiredPorts { lease, moved_by })
        }
        PlanPolicy::RandomExceptPage => with_usual_page(locks, node_count, layout),
        PlanPolicy::Random => {
            let highest = highest_base(node_count)?.min(RANDOM_TO - 1);
            let bases = (0..RANDOM_TRIES).map(|_| random_base(highest));
            let (lease, _) = first_free(locks, node_count, layout, bases)?;
            Ok(AcquiredPorts { lease, moved_by: 0 })
        }
    }
}

fn with_usual_page(
    locks: &PortLocks,
    node_count: usize,
    layout: &PortLayout,
) -> Result<AcquiredPorts, LeaseError> {
    let pages = (PORT_BASE + PAGE_OFFSET..RANDOM_FROM).step_by(PORT_MOVE.into());
    for page in pages.filter(|page| !layout.is_chosen(*page) && !layout.avoided.contains(page)) {
        let layout = PortLayout {
            page: Some(page),
            ..layout.clone()
        };
        match acquire(locks, node_count, &layout, PlanPolicy::Random) {
            Err(LeaseError::Taken(taken)) if taken.port == page => {}
            acquired => return acquired,
        }
    }
    acquire(locks, node_count, layout, PlanPolicy::Random)
}

fn first_free(
    locks: &PortLocks,
    nodes: usize,
    layout: &PortLayout,
    bases: impl Iterator<Item = u16>,
) -> Result<(PortLease, u16), LeaseError> {
    let mut last: Option<PortTaken> = None;
    let mut tried = 0;
    for base in bases {
        let plan = match plan(nodes, base, layout) {
            Err(PlanError::Twice(port)) if layout.is_chosen(port) => continue,
            planned => planned?,
        };
        if layout.has_avoided_port(&plan) {
            continue;
        }
        tried += 1;
        match lease(locks, plan) {
            Ok(lease) => return Ok((lease, base)),
            // Every plan contains the fixed ports.
            Err(LeaseError::Taken(taken)) if layout.moves_with_base(taken.service, taken.port) => {
                last = Some(taken);
            }
            Err(other) => return Err(other),
        }
    }
    Err(
        last.map_or(LeaseError::AllStored, |last| LeaseError::Exhausted {
            tried,
            last,
        }),
    )
}

/// Returns the port that `portpicker` suggests, or a random port if the suggestion is missing or
/// out of range. `portpicker` suggests nothing on hosts without IPv6.
fn random_base(highest: u16) -> u16 {
    portpicker::pick_unused_port()
        .filter(|port| (RANDOM_FROM..=highest).contains(port))
        .unwrap_or_else(|| rand::random_range(RANDOM_FROM..=highest))
}
