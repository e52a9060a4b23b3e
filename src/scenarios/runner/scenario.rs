//! A scenario as one value: what it needs, what it does, and what its verdict requires. The header of
//! the history states the last of these, so the checker has nothing to infer.

use std::time::Duration;

use chronik_client::producer::Acks;
use chronik_model::{Capability, Engine, Invariant, defaults};
use futures::future::LocalBoxFuture;

use super::RunPlan;
use super::scenario_run::ScenarioRun;
use super::target::Target;
use crate::error::ScenarioError;
use crate::history::{
    ClientKind, FaultKind, GapLimits, InapplicableInvariant, Micros, MinimumEvidence,
};

type Phases = fn(&mut ScenarioRun) -> LocalBoxFuture<'_, Result<(), ScenarioError>>;

/// Two scenarios are equal if their names are.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    pub name: &'static str,
    /// What the scenario does, as a phrase for `scenario --list`, such as `kills a leader under load`.
    pub summary: &'static str,
    /// What must happen for a PASS besides the invariants, as a sentence for the table in docs/anomalies.md.
    pub requirement: &'static str,
    /// Whether `scenario all` runs it only with `--extended`.
    pub is_extended: bool,
    /// If true, the phases begin right at READY, and need not fill any segments.
    pub measures_start: bool,
    /// Whether a leader fails while no other replica is in sync.
    pub shrinks_isr: bool,
    /// The scenario that replaces this one on another engine.
    pub on_other_engines: Option<&'static Scenario>,
    pub faults: &'static [FaultKind],
    pub needs: &'static [Need],
    /// Settings for a new cluster of our own nodes. Those of the user take precedence.
    pub settings: &'static [(&'static str, &'static str)],
    /// The clients that must be served beside the main producer, each with the number of its topic.
    pub clients: &'static [(ClientKind, u32)],
    /// The longest time for which a producer may get no ack, unless the engine's file has a limit.
    pub producer_gap: Duration,
    /// Invariants that do not apply, with the reason. Those that follow from `clients` and `needs` are left out.
    pub skips: &'static [(Invariant, &'static str)],
    /// The acks, faults and own expectations that a PASS requires with this number of nodes.
    pub evidence: fn(&RunPlan, usize) -> MinimumEvidence,
    pub phases: Phases,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// The scenario changes the nodes' files, or depends on how the cluster was started.
    NewCluster,
    AcksAll,
    /// A new cluster gets this replication factor, because with three replicas a minority of five nodes
    /// may have the majority of a partition.
    ReplicasOnAllNodes,
    /// A new cluster gets one.
    SchemaRegistry,
    Engine(Capability),
}

impl PartialEq for Scenario {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Scenario {}

impl Scenario {
    /// Creates a scenario whose body is the function `phases`. By default, the scenario declares no faults, and
    /// `scenario all` runs it only with `--extended`.
    pub const fn new(
        name: &'static str,
        summary: &'static str,
        requirement: &'static str,
        phases: Phases,
    ) -> Self {
        Self {
            name,
            summary,
            requirement,
            is_extended: true,
            measures_start: false,
            shrinks_isr: false,
            on_other_engines: None,
            faults: &[],
            needs: &[],
            settings: &[],
            clients: &[
                (ClientKind::PlainProducer, 0),
                (ClientKind::Consumer, 0),
                (ClientKind::GroupReads, 0),
                (ClientKind::GroupCommits, 0),
            ],
            producer_gap: defaults::CLIENT_OUTAGE,
            skips: &[],
            evidence: |_, _| MinimumEvidence::acks_only(),
            phases,
        }
    }

    /// The form of this scenario that runs on `engine`.
    #[must_use]
    pub(crate) fn for_engine(self, engine: &Engine) -> Self {
        self.on_other_engines
            .filter(|_| !engine.is_built_in())
            .map_or(self, |other| *other)
    }

    pub fn injects_faults(&self) -> bool {
        !self.faults.is_empty()
    }

    /// Returns the reason why the scenario cannot run on the cluster that `plan` describes, such as too few nodes.
    /// Returns `None` if it can run.
    pub fn why_not_runnable(&self, plan: &RunPlan) -> Option<&'static str> {
        if self.injects_faults() && matches!(plan.target, Target::Foreign(_, None)) {
            return Some(
                "it injects faults, so it needs a cluster of chronik-dev or --fault-commands",
            );
        }
        if self.injects_faults() && plan.nodes.is_some_and(|nodes| nodes < 3) {
            return Some("it needs at least three nodes to keep a majority without one");
        }
        if let (Some(_), Some(why)) = (&plan.simulation, self.why_not_simulated()) {
            return Some(why);
        }
        let unavailable = |kind: &FaultKind| match (&plan.target, kind) {
            (Target::Foreign(_, Some(commands)), _) => commands.missing_command_error(*kind),
            (_, FaultKind::Cut | FaultKind::Slow) => plan.engine.why_no_relays(),
            (_, FaultKind::Client) => Need::NewCluster.obstacle(plan),
            (
                _,
                FaultKind::DiskFull
                | FaultKind::DiskSlow
                | FaultKind::DiskLoss
                | FaultKind::DiskDamage
                | FaultKind::PowerLoss,
            ) => Need::Engine(Capability::Storage).obstacle(plan),

            (_, FaultKind::Kill | FaultKind::Stop | FaultKind::Pause) => None,
        };
        let Self { needs, faults, .. } = self.for_engine(&plan.engine);
        let unmet = needs.iter().find_map(|need| need.obstacle(plan));
        unmet.or_else(|| faults.iter().find_map(unavailable))
    }

    /// Returns the reason why the simulation cannot run this scenario, or `None` if it can.
    pub fn why_not_simulated(&self) -> Option<&'static str> {
        if self.faults.contains(&FaultKind::Client) {
            return Some("the simulation has no relays for clients");
        }
        let needs_search = self.needs.contains(&Need::Engine(Capability::Search));
        needs_search.then_some("the simulation has no search")
    }

    /// Checks that this scenario can run with the cluster and options in `plan`. If not, returns
    /// [`ScenarioError::Unsupported`] with the reason, such as too few nodes.
    pub fn check(&self, plan: &RunPlan) -> Result<(), ScenarioError> {
        let unsupported =
            |why| ScenarioError::Unsupported(format!("{} cannot run: {why}", self.name));
        self.why_not_runnable(plan)
            .map(unsupported)
            .map_or(Ok(()), Err)
    }

    /// Returns the evidence that a run on `nodes` nodes needs in order to pass, such as the kinds of clients and the
    /// number of injected faults. This keeps a run that tested nothing from passing.
    pub(crate) fn minimum_evidence(&self, nodes: usize, plan: &RunPlan) -> MinimumEvidence {
        let own = (self.evidence)(plan, nodes);
        let producer = match plan.acks {
            Acks::All => ClientKind::IdempotentProducer,
            Acks::One => ClientKind::PlainProducer,
        };
        MinimumEvidence {
            clients: [&[(producer, 0)], self.clients].concat(),
            faults: own.faults.max(self.injects_faults().into()),
            // The end of the load is one, and after faults the start of new clients is another.
            expectations: own.expectations + 1 + u32::from(self.injects_faults()),
            ..own
        }
    }

    /// Returns how long producers and consumers may go without progress when this scenario runs on `engine`.
    /// `extra_gap` is added to both limits, to allow for the latency of a remote cluster.
    pub fn gap_limits(&self, engine: &Engine, extra_gap: Duration) -> GapLimits {
        GapLimits {
            producers: Micros::of(engine.max_outage(self.producer_gap) + extra_gap),
            consumers: Micros::of(engine.max_outage(defaults::CLIENT_OUTAGE) + extra_gap),
        }
    }

    /// Returns the invariants that this scenario cannot check on the cluster `target`, each with the reason.
    pub fn inapplicable_invariants(
        &self,
        target: &Target,
        node_count: usize,
    ) -> Vec<InapplicableInvariant> {
        let reasons = Invariant::ALL.into_iter().filter_map(|invariant| {
            let why = self
                .why_not_applicable(invariant, target, node_count)?
                .to_owned();
            Some(InapplicableInvariant { invariant, why })
        });
        reasons.collect()
    }

    fn why_not_applicable(
        &self,
        invariant: Invariant,
        target: &Target,
        nodes: usize,
    ) -> Option<&'static str> {
        let lacks = |kind| self.clients.iter().all(|(client, _)| *client != kind);
        Some(match invariant {
            Invariant::CommittedOffsets | Invariant::OneOwnerPerGeneration
                if lacks(ClientKind::GroupCommits) =>
            {
                "this scenario has no consumer group"
            }
            Invariant::SearchFollowsLog
                if !self.needs.contains(&Need::Engine(Capability::Search)) =>
            {
                "this scenario does not use search"
            }
            Invariant::ReadCommitted
            | Invariant::AtomicTransactions
            | Invariant::FencedProducers
            | Invariant::ExactlyOnce
                if lacks(ClientKind::ReadCommitted) =>
            {
                "this scenario has no transactions"
            }
            Invariant::ReplicasConverge if nodes == 1 => "each partition has only one replica",
            Invariant::NoNodeDies if !target.is_supervised() => {
                "the processes of these nodes cannot be observed"
            }
            _ => {
                self.skips
                    .iter()
                    .find(|(skipped, _)| *skipped == invariant)?
                    .1
            }
        })
    }
}

impl Need {
    fn obstacle(self, plan: &RunPlan) -> Option<&'static str> {
        match self {
            Self::NewCluster if !matches!(plan.target, Target::Fresh(_)) => {
                Some("it needs a new cluster")
            }
            Self::AcksAll if plan.acks == Acks::One => Some("it needs acks=all"),
            Self::Engine(capability) if !plan.engine.has(capability) => Some(match capability {
                Capability::Search => "it needs the search of engine chronik",
                Capability::Storage => "it depends on the storage of engine chronik",
                Capability::RaftGroups => "it depends on the Raft groups of engine chronik",
                _ => "it needs a capability that the engine's file does not declare",
            }),
            _ => None,
        }
    }
}
