//! What a seed chooses besides the faults of its scenario.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use chronik_model::Settings;
use chronik_scenarios::catalog::{self, chaos};
use chronik_scenarios::runner::Scenario;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::Overrides;

/// The share of the seeds that run `chaos`. The others run one of the shorter scenarios.
const CHAOS_SHARE: f64 = 0.5;
const NODE_COUNTS: [u8; 3] = [3, 3, 5];
/// Records a second for each partition.
const RATES: [u32; 3] = [50, 100, 200];
const SYNC_TIMES_MS: [u64; 4] = [0, 1, 3, 8];
const POWER_LOSS_CHANCES: [f64; 3] = [0.0, 0.5, 1.0];
/// Each is shorter than the workload's transaction timeout of five minutes. As in Kafka, a coordinator measures that timeout
/// with the wall clock, so after a longer jump it rightly aborts a transaction that has just begun.
const MAX_CLOCK_LAGS_SECS: [u64; 4] = [0, 0, 2, 240];
/// The smallest allowed size, with which a run fills several files, and the default.
const WAL_BYTES: [&str; 2] = ["4194304", "16777216"];

#[derive(Debug, Clone)]
pub(crate) struct Variant {
    pub scenario: Scenario,
    pub rate: u32,
    pub settings: Settings,
    pub machines: Machines,
}

/// The machines of the nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Machines {
    pub count: u8,
    /// The time of a sync on a disk without a fault.
    pub sync_time: Duration,
    /// The chance that a kill also loses the writes that the node has not synced.
    pub power_loss_chance: f64,
    /// Wall clocks jump back by up to this time, and then forward again.
    pub max_clock_lag: Duration,
}

impl Variant {
    /// Fails if `overrides` has an invalid setting.
    pub(crate) fn choose(seed: u64, overrides: &Overrides) -> Result<Self, Box<dyn Error>> {
        // The scenario draws its faults from `seed` itself.
        let rng = &mut StdRng::seed_from_u64(!seed);
        let is_useful = |scenario: &Scenario| {
            *scenario != chaos::SCENARIO
                && scenario.injects_faults()
                && scenario.why_not_simulated().is_none()
        };
        let others: Vec<_> = catalog::ALL.iter().copied().filter(is_useful).collect();
        let other = pick(rng, &others);
        let scenario = if rng.random_bool(CHAOS_SHARE) {
            chaos::SCENARIO
        } else {
            other
        };
        let mut settings = Settings::default();
        settings.set("storage.wal.bytes", pick(rng, &WAL_BYTES))?;
        for setting in &overrides.set {
            let (key, value) = setting.split_once('=').ok_or("--set needs KEY=VALUE")?;
            settings.set(key, value)?;
        }
        Ok(Self {
            scenario: overrides.scenario.unwrap_or(scenario),
            rate: pick(rng, &RATES),
            settings,
            machines: Machines {
                count: pick(rng, &NODE_COUNTS),
                sync_time: Duration::from_millis(pick(rng, &SYNC_TIMES_MS)),
                power_loss_chance: pick(rng, &POWER_LOSS_CHANCES),
                max_clock_lag: Duration::from_secs(pick(rng, &MAX_CLOCK_LAGS_SECS)),
            },
        })
    }
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(rng).expect("there are choices")
}

impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Machines {
            count,
            sync_time,
            power_loss_chance,
            max_clock_lag,
        } = self.machines;
        write!(
            f,
            "{}, {count} nodes, {} records/s, syncs of {} ms, power loss in {:.0} % of kills, clock jumps of up to {} s",
            self.scenario.name,
            self.rate,
            sync_time.as_millis(),
            power_loss_chance * 100.0,
            max_clock_lag.as_secs(),
        )
    }
}
