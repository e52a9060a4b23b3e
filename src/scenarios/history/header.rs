//! The header of a history: the scenario, its cluster, and the evidence that a verdict needs.

use chronik_model::NodeId;
use serde::{Deserialize, Serialize};

use super::{ClientKind, GapLimits};
use crate::Invariant;

pub const VERSION: u32 = 1;
/// A phase of a scenario needs at least this many acked records to count as tested.
pub const LEAST_ACKS: u64 = 500;

/// The first line of a history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub version: u32,
    pub scenario: String,
    /// The seed of all random choices.
    pub seed: u64,
    /// Identifies the run. Every value contains this number, so that readers recognize the records
    /// of other runs.
    pub run: u64,
    /// The tested cluster: its name or its bootstrap addresses.
    pub target: String,
    /// The command that repeats the run.
    pub repeat: String,
    pub nodes: Vec<NodeId>,
    /// Options and cluster settings as name and value, for example messages and size. Also the load
    /// average of the machine and the time of a synced write, if known.
    pub settings: Vec<(String, String)>,
    /// The user's settings whose effect this scenario does not test.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub untested: Vec<UntestedSetting>,
    /// Checks that do not apply to this scenario or cluster.
    #[serde(rename = "without")]
    pub skipped: Vec<InapplicableInvariant>,
    /// `None` for our own node, which promises every invariant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine: Option<EnginePromises>,
    pub limits: GapLimits,
    /// The evidence needed for the verdict "passed".
    #[serde(rename = "claims")]
    pub minimum: MinimumEvidence,
}

impl Header {
    /// Returns the reason why the broker implementation under test is exempt from `invariant`, or `None` if it is not
    /// exempt.
    pub(crate) fn exemption_reason(&self, invariant: Invariant) -> Option<&str> {
        let mut excepted = self.engine.iter().flat_map(|engine| &engine.excepted);
        excepted
            .find(|excepted| excepted.invariant == invariant)
            .map(|excepted| excepted.why.as_str())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InapplicableInvariant {
    pub invariant: Invariant,
    /// Why the invariant does not apply, for example "this scenario has no consumer group".
    pub why: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UntestedSetting {
    /// `KEY=VALUE`.
    pub setting: String,
    pub why: String,
}

/// Where another engine promises less than our own node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnginePromises {
    /// Violations of these invariants do not count.
    pub excepted: Vec<InapplicableInvariant>,
    /// Why a fault may lose acked records with the settings of this run.
    pub allowed_loss: Option<String>,
}

/// The minimum evidence of a scenario. With less evidence the verdict cannot be "passed".
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MinimumEvidence {
    /// Minimum number of acked records in each phase: before, during and after the faults. A phase
    /// without a quorum needs none. For a scenario without faults, the minimum for the whole run.
    pub acks: u64,
    /// Minimum number of injected faults. With fewer faults, or without a proof that each fault
    /// took effect, the verdict cannot be "passed".
    pub faults: u32,
    /// Whether at least one partition must get a new leader after the first fault. Metadata
    /// responses must show the old and the new leader.
    pub leader_change: bool,
    /// Minimum number of acked records in each partition of the first topic. If the user chose a
    /// small segment size, this is enough to seal several segments. Otherwise it is 0.
    pub each: u64,
    /// Minimum number of records that each replica must keep when older ones expire. `None` if no
    /// records expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keeps: Option<u64>,
    /// The kinds of clients that must have run, each with the number of its topic. A group also
    /// needs its final offsets, and `read_committed` a final read of each replica.
    pub clients: Vec<(ClientKind, u32)>,
    /// Minimum number of results of the scenario's own expectations.
    pub expectations: u32,
}

impl MinimumEvidence {
    /// Returns what a scenario without faults must record before it can pass: only a minimum number of acks.
    pub fn acks_only() -> Self {
        Self {
            acks: LEAST_ACKS,
            ..Self::default()
        }
    }

    /// Returns what a scenario must record before it can pass: at least `LEAST_ACKS` acks and `min_faults` injected
    /// faults.
    pub fn with_faults(min_faults: u32) -> Self {
        Self {
            faults: min_faults,
            ..Self::acks_only()
        }
    }

    /// Returns the topics that a client of this `kind` must have used for the scenario to pass, as indexes into the
    /// run's list of topics.
    pub(crate) fn topics_with(&self, kind: ClientKind) -> Vec<u32> {
        self.clients
            .iter()
            .filter(|(needed, _)| *needed == kind)
            .map(|(_, topic)| *topic)
            .collect()
    }

    /// Returns the offset below which the scenario allows retention to delete records, for a partition whose log ends
    /// at `log_end`. Returns 0 if all records must be kept.
    pub fn retention_bound(&self, log_end: i64) -> i64 {
        let keeps = self.keeps.and_then(|keeps| i64::try_from(keeps).ok());
        keeps.map_or(0, |keeps| (log_end - keeps).max(0))
    }

    /// Sets how many scenario-specific assertions a run must evaluate before it can pass.
    #[must_use]
    pub(crate) fn with_expectations(self, expectations: u32) -> Self {
        Self {
            expectations,
            ..self
        }
    }

    /// Adds a condition for the scenario to pass: at least one partition must get a new leader after the first fault.
    #[must_use]
    pub(crate) fn with_leader_change(self) -> Self {
        Self {
            leader_change: true,
            ..self
        }
    }
}
