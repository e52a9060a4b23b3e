//! A simulated process: a Tokio runtime with a paused clock, and threads that take turns.

use std::any::Any;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use rand::RngExt;
use tokio::runtime::{Builder, RngSeed, Runtime};
use tokio::task::{JoinHandle, LocalSet};

use super::net::OpenSockets;
use super::thread::Thread;
use super::world::World;

/// The unit of simulated time. It is the resolution of Tokio's timers.
pub(super) const TICK: Duration = Duration::from_millis(1);

pub(super) type Main = Pin<Box<dyn Future<Output = ()>>>;

pub(super) struct Process {
    tasks: Rc<Tasks>,
    main: JoinHandle<()>,
    pub threads: Vec<Thread>,
    pub sockets: OpenSockets,
    /// The values of `ProcessLocal`, by the address of their static.
    pub statics: BTreeMap<usize, &'static dyn Any>,
    pub is_paused: bool,
    /// How far the clock of the runtime is behind, because of a pause.
    missed_time: Duration,
}

struct Tasks {
    runtime: Runtime,
    local: LocalSet,
}

impl Process {
    /// `seed` decides the order in which `select!` polls its branches.
    pub(super) fn new(main: Main, seed: u64) -> Self {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
            .build()
            .expect("a runtime without I/O needs no resources");
        let local = LocalSet::new();
        Self {
            main: local.spawn_local(main),
            tasks: Rc::new(Tasks { runtime, local }),
            threads: Vec::new(),
            sockets: OpenSockets::default(),
            statics: BTreeMap::new(),
            is_paused: false,
            missed_time: Duration::ZERO,
        }
    }

    pub(super) fn has_exited(&self) -> bool {
        self.main.is_finished()
    }

    /// Ends the current machine's process as SIGKILL does: its sockets close, and none of its code runs again. That
    /// includes destructors, which could finish a write. So its memory and its open files are leaked.
    pub(super) fn end(mut self) {
        self.sockets.close_all();
        std::mem::forget(self);
    }

    /// Returns the tasks to run in this tick, and the time that they have missed. `None` during a pause.
    fn begin_tick(&mut self) -> Option<(Rc<Tasks>, Duration)> {
        if self.is_paused {
            self.missed_time += TICK;
            return None;
        }
        Some((
            Rc::clone(&self.tasks),
            std::mem::take(&mut self.missed_time),
        ))
    }
}

/// Runs the tasks of the current machine's process until all wait, and then its threads.
pub(super) fn run_tick() {
    let begun = World::with(|world| world.machine().process.as_mut()?.begin_tick());
    let Some((tasks, missed_time)) = begun else {
        return;
    };
    if !missed_time.is_zero() {
        tasks.runtime.block_on(tokio::time::advance(missed_time));
    }
    let tick = async { tokio::time::sleep(TICK).await };
    tasks.local.block_on(&tasks.runtime, tick);
    // Threads read the clock of the runtime.
    let _context = tasks.runtime.enter();
    run_threads();
}

/// Runs threads in a random order, each until it blocks.
fn run_threads() {
    let mut waiting = World::with(|world| std::mem::take(&mut world.process().threads));
    while !waiting.is_empty() {
        let chosen = World::with(|world| world.rng.random_range(0..waiting.len()));
        let mut thread = waiting.swap_remove(chosen);
        if thread.run_until_blocked().is_pending() {
            World::with(|world| world.process().threads.push(thread));
        }
    }
}
