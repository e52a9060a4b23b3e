//! The seam between a node and its host: the wall clock, random numbers, sockets, threads and the state of a process.
//!
//! The node, the client and the scenarios reach these only through this module, which Clippy enforces. Monotonic time
//! and tasks come from Tokio, whose clock can be paused.
//!
//! `real` and `simulated` have the same items. The first forwards each call to the operating system. `--cfg simulation`
//! selects the second, which docs/design/simulation.md explains.

#[cfg_attr(not(simulation), path = "real/mod.rs")]
#[cfg_attr(simulation, path = "simulated/mod.rs")]
mod implementation;

#[cfg(simulation)]
pub use implementation::simulator;
pub use implementation::{
    HashState, ProcessLocal, Rng, net, rng, thread, wall_clock, write_to_stdout,
};
use rand::RngExt;
use rand::distr::{Distribution, StandardUniform};
use uuid::Uuid;

/// The map of the standard library. In the simulation, the seed decides the order of its entries.
pub type HashMap<K, V> = std::collections::HashMap<K, V, HashState>;

/// The set of the standard library. In the simulation, the seed decides the order of its entries.
pub type HashSet<T> = std::collections::HashSet<T, HashState>;

/// A random integer, or a float from 0 up to 1.
pub fn random<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    rng().random()
}

/// A UUID of version 4.
pub fn random_uuid() -> Uuid {
    uuid::Builder::from_random_bytes(random()).into_uuid()
}
