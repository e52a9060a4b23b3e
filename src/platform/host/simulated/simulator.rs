//! Runs simulated machines on the current thread, and lets the first machine control the others.
//!
//! Time passes in ticks of 1 ms. In each tick, every process runs until it waits, and then the links carry its packets.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;
use turmoil_net::{EnterGuard, Net};

pub use super::links::LinkState;
use super::links::kernel_config;
use super::process::{Process, TICK, run_tick};
use super::world::{World, address_of};

/// A simulated machine, which runs at most one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Machine(pub u8);

/// Runs `main` on [`Machine::MAIN`], beside `other_machines` that are numbered from 1, and returns its result.
///
/// The same `seed` gives the same run. A thread can run only one simulation.
pub fn run<T: 'static>(
    seed: u64,
    other_machines: u8,
    main: impl Future<Output = T> + 'static,
) -> T {
    let mut net = Net::with_config(kernel_config());
    World::install(seed, other_machines + 1, &mut net);
    let net = net.enter();
    let result = Rc::new(Cell::new(None));
    let returned = Rc::clone(&result);
    Machine::MAIN.start(async move { returned.set(Some(main.await)) });
    let mut machines: Vec<_> = (0..=other_machines).map(Machine).collect();
    loop {
        World::with(|world| machines.shuffle(&mut world.rng));
        for machine in &machines {
            machine.run_tick();
        }
        if let Some(result) = result.take() {
            for machine in machines {
                machine.kill();
            }
            return result;
        }
        carry_packets(&net);
        World::with(|world| world.elapsed += TICK);
    }
}

fn carry_packets(net: &EnterGuard) {
    let mut sent = Vec::new();
    net.egress_all(&mut sent);
    let arrived = World::with(|world| world.links.carry(sent, world.elapsed, &mut world.rng));
    for packet in arrived {
        net.deliver(packet);
    }
}

/// The simulated time since the start.
pub fn elapsed() -> Duration {
    World::with(|world| world.elapsed)
}

impl Machine {
    pub const MAIN: Self = Self(0);

    /// The machine whose code is running.
    pub fn current() -> Self {
        World::with(|world| world.current)
    }

    /// Starts a process, which exits when `main` returns. Panics if the machine has a process already.
    pub fn start(self, main: impl Future<Output = ()> + 'static) {
        assert!(!self.is_running(), "{self:?} has a process already");
        let process = Process::new(Box::pin(main), World::with(|world| world.rng.random()));
        World::with(|world| world.state_of(self).process = Some(process));
    }

    /// Whether the machine has a process, which may be paused.
    pub fn is_running(self) -> bool {
        World::with(|world| world.state_of(self).process.is_some())
    }

    /// Has the effect of SIGKILL on the process, if there is one. A process cannot kill itself.
    pub fn kill(self) {
        World::with(|world| {
            let caller = world.current;
            world.switch_to(self);
            if let Some(process) = world.machine().process.take() {
                process.end();
            }
            world.switch_to(caller);
        });
    }

    /// Has the effect of SIGSTOP. The machine still accepts connections and bytes for the process.
    pub fn pause(self) {
        self.change_process(|process| process.is_paused = true);
    }

    /// Has the effect of SIGCONT. The clock of the process jumps over the pause.
    pub fn resume(self) {
        self.change_process(|process| process.is_paused = false);
    }

    /// Sets what happens to the packets from this machine to `receiver`.
    pub fn set_link_to(self, receiver: Self, state: LinkState) {
        let sender = address_of(self);
        World::with(|world| world.links.set_state(sender, address_of(receiver), state));
    }

    /// Lets the wall clock jump to `millis` after the true time, or before it if `millis` is negative. Monotonic time is not
    /// affected.
    pub fn set_clock_error(self, millis: i64) {
        World::with(|world| world.state_of(self).clock_error_ms = millis);
    }

    /// What the processes of this machine have written to stdout since the last call.
    pub fn take_output(self) -> String {
        World::with(|world| std::mem::take(&mut world.state_of(self).output))
    }

    fn change_process(self, change: impl FnOnce(&mut Process)) {
        World::with(|world| world.state_of(self).process.as_mut().map(change));
    }

    fn run_tick(self) {
        World::with(|world| world.switch_to(self));
        run_tick();
        if World::with(|world| {
            world
                .machine()
                .process
                .as_ref()
                .is_some_and(Process::has_exited)
        }) {
            self.kill();
        }
    }
}
