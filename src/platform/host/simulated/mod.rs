//! The host of a simulated process. Each call panics outside [`simulator::run`].

mod links;
pub mod net;
mod process;
pub mod simulator;
pub mod thread;
mod world;

use std::convert::Infallible;
use std::hash::{BuildHasher, DefaultHasher, Hasher};
use std::io;
use std::ops::Deref;
use std::time::SystemTime;

use rand::TryRng;
use world::World;

/// Builds hashers with a key that depends only on the seed.
#[derive(Debug, Clone)]
pub struct HashState(u64);

impl Default for HashState {
    fn default() -> Self {
        Self(super::random())
    }
}

impl BuildHasher for HashState {
    type Hasher = DefaultHasher;

    fn build_hasher(&self) -> DefaultHasher {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.0);
        hasher
    }
}

/// Draws from the one generator of the simulation.
#[derive(Debug)]
pub struct Rng;

impl TryRng for Rng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        World::with(|world| world.rng.try_next_u32())
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        World::with(|world| world.rng.try_next_u64())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        World::with(|world| world.rng.try_fill_bytes(bytes))
    }
}

pub fn rng() -> Rng {
    Rng
}

/// A static value that each simulated process has once. A restarted process gets a new one.
#[derive(Debug)]
pub struct ProcessLocal<T> {
    initialize: fn() -> T,
}

impl<T> ProcessLocal<T> {
    pub const fn new(initialize: fn() -> T) -> Self {
        Self { initialize }
    }
}

impl<T: 'static> Deref for ProcessLocal<T> {
    type Target = T;

    fn deref(&self) -> &T {
        let address = std::ptr::from_ref(self).addr();
        let known = World::with(|world| world.process().statics.get(&address).copied());
        let value = known.unwrap_or_else(|| {
            let value = Box::leak(Box::new((self.initialize)()));
            World::with(|world| *world.process().statics.entry(address).or_insert(value))
        });
        value.downcast_ref().expect("an address has one type")
    }
}

/// The time of day on the current machine.
pub fn wall_clock() -> SystemTime {
    World::with(World::wall_clock)
}

/// Keeps `text` for [`simulator::Machine::take_output`]. Never fails.
pub fn write_to_stdout(text: &str) -> io::Result<()> {
    World::with(|world| world.machine().output.push_str(text));
    Ok(())
}
