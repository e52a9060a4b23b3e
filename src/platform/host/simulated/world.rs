//! The state of the simulation, which the calls of the seam and those of the simulator share.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::mem::ManuallyDrop;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rand::SeedableRng;
use rand::rngs::StdRng;
use turmoil_net::{HostId, Net};

use super::links::Links;
use super::process::Process;
use super::simulator::Machine;

/// Every simulation begins at 2030-01-01T00:00:00Z.
const START_MS: u64 = 1_893_456_000_000;

/// Below the ports of outgoing connections.
const LISTENER_PORTS: Range<u16> = 1024..32_768;

thread_local! {
    /// It is never dropped, because an exit after a panic would then run the destructors of simulated processes.
    static WORLD: RefCell<Option<ManuallyDrop<World>>> = const { RefCell::new(None) };
}

pub(super) struct World {
    pub rng: StdRng,
    pub elapsed: Duration,
    pub machines: Vec<MachineState>,
    /// The machine whose code is running.
    pub current: Machine,
    /// The address of the last listener for each port of a process.
    pub listeners: BTreeMap<u16, SocketAddr>,
    /// Each listener gets a port of its own in `turmoil-net`, which has no `SO_REUSEADDR`. Otherwise the connections of a
    /// killed process would keep its successor from listening.
    pub unused_ports: Range<u16>,
    pub links: Links,
}

pub(super) struct MachineState {
    pub host: HostId,
    pub process: Option<Process>,
    pub output: String,
    /// How far the wall clock is ahead.
    pub clock_error_ms: i64,
}

impl World {
    /// Creates the world of this thread, and adds its machines to `net`.
    pub(super) fn install(seed: u64, machine_count: u8, net: &mut Net) {
        let machines = (0..machine_count).map(|number| MachineState {
            host: net.add_host(address_of(Machine(number))),
            process: None,
            output: String::new(),
            clock_error_ms: 0,
        });
        WORLD.set(Some(ManuallyDrop::new(Self {
            rng: StdRng::seed_from_u64(seed),
            elapsed: Duration::ZERO,
            machines: machines.collect(),
            current: Machine::MAIN,
            listeners: BTreeMap::new(),
            unused_ports: LISTENER_PORTS,
            links: Links::default(),
        })));
    }

    /// `use_world` must run no code of a process, because that code may need the world too.
    pub(super) fn with<T>(use_world: impl FnOnce(&mut Self) -> T) -> T {
        WORLD.with_borrow_mut(|world| use_world(world.as_mut().expect("a simulation runs")))
    }

    pub(super) fn state_of(&mut self, machine: Machine) -> &mut MachineState {
        &mut self.machines[usize::from(machine.0)]
    }

    pub(super) fn machine(&mut self) -> &mut MachineState {
        self.state_of(self.current)
    }

    pub(super) fn process(&mut self) -> &mut Process {
        let process = self.machine().process.as_mut();
        process.expect("the running code belongs to a process")
    }

    /// Lets the following calls of the seam act on `machine`.
    pub(super) fn switch_to(&mut self, machine: Machine) {
        self.current = machine;
        turmoil_net::set_current(self.machine().host);
    }

    pub(super) fn wall_clock(&mut self) -> SystemTime {
        let origin_ms = START_MS.saturating_add_signed(self.machine().clock_error_ms);
        UNIX_EPOCH + Duration::from_millis(origin_ms) + self.elapsed
    }
}

pub(super) fn address_of(machine: Machine) -> IpAddr {
    Ipv4Addr::new(10, 0, 1, machine.0).into()
}
