//! What the verdict of each scenario needs: its evidence, its time limits, and the checks that do not
//! apply to it. The header of the history states all of it, so the checker has nothing to infer.

use std::time::Duration;

use super::{Scenario, clean_startup, metadata_persistence, power_loss, retention};
use crate::client::producer::Acks;
use crate::model::{Engine, defaults};
use crate::scenarios::Invariant;
use crate::scenarios::history::{
    ClientKind, GapLimits, Header, InapplicableInvariant, LEAST_ACKS, Micros, MinimumEvidence,
};
use crate::scenarios::nemesis::FileClass;
use crate::scenarios::runner::{RunPlan, Target};

impl Scenario {
    /// The evidence that a verdict needs, such as a number of acked records and of proven faults.
    pub fn minimum_evidence(self, nodes: usize, plan: &RunPlan) -> MinimumEvidence {
        MinimumEvidence {
            clients: self.clients(plan.acks),
            expectations: self.expectations(&plan.target),
            ..self.load_and_faults(nodes, plan)
        }
    }

    fn load_and_faults(self, nodes: usize, plan: &RunPlan) -> MinimumEvidence {
        match self {
            Self::CleanStartup => MinimumEvidence {
                acks: clean_startup::RECORDS,
                ..MinimumEvidence::load()
            },
            Self::TopicReplication => MinimumEvidence {
                acks: plan.messages.min(LEAST_ACKS),
                ..MinimumEvidence::load()
            },
            Self::NodeFailureRecovery | Self::QuorumLoss => MinimumEvidence::faults(1),
            Self::MetadataPersistence | Self::Chaos => MinimumEvidence::faults(2),
            Self::LeaderFailover
            | Self::GracefulShutdown
            | Self::NetworkPartition
            | Self::PauseLeader
            | Self::DiskFull => MinimumEvidence::faults(1).with_leader_change(),
            Self::SearchAfterFailover => MinimumEvidence::faults(2).with_leader_change(),
            Self::Reassignment => MinimumEvidence::faults(3).with_leader_change(),
            Self::DiskLoss => MinimumEvidence::faults(4),
            // Each damaged node is also stopped or killed, which counts as a fault.
            Self::DiskDamage => MinimumEvidence::faults(2 * FileClass::ALL.len() as u32),
            // One stop at the beginning, because nodes start to record their syncs at a restart.
            // Then a kill and a power loss for each cut.
            Self::PowerLoss => MinimumEvidence::faults(1 + 2 * power_loss::CUTS),
            Self::Retention => MinimumEvidence {
                keeps: Some(retention::keeps(plan)),
                ..MinimumEvidence::faults(retention::KILLS)
            },
            Self::RollingRestart | Self::Transactions => {
                MinimumEvidence::faults(nodes as u32).with_leader_change()
            }
        }
    }

    /// The kinds of clients that must be served, each with the number of its topic.
    fn clients(self, acks: Acks) -> Vec<(ClientKind, u32)> {
        use ClientKind::{Consumer, GroupCommits, GroupReads, PlainProducer, ReadCommitted};
        let producer = match acks {
            Acks::All => ClientKind::IdempotentProducer,
            Acks::One => PlainProducer,
        };
        let usual = [
            (PlainProducer, 0),
            (Consumer, 0),
            (GroupReads, 0),
            (GroupCommits, 0),
        ];
        let others: &[_] = match self {
            Self::CleanStartup | Self::TopicReplication => &[(Consumer, 0)],
            Self::Transactions => &[(GroupReads, 0), (GroupCommits, 0), (ReadCommitted, 1)],
            Self::Chaos => &[
                &usual[..],
                &[(ReadCommitted, 1), (GroupReads, 2), (GroupCommits, 2)],
            ]
            .concat(),
            _ => &usual,
        };
        [&[(producer, 0)], others].concat()
    }

    /// The number of expectations that a complete run checks. The end of the load is one, and after
    /// faults the start of new clients is another.
    fn expectations(self, target: &Target) -> u32 {
        1 + u32::from(self.injects_faults())
            + match self {
                Self::GracefulShutdown if target.is_supervised() => 2,
                Self::MetadataPersistence => metadata_persistence::EXPECTATIONS,
                Self::QuorumLoss | Self::DiskLoss => 1,
                _ => 0,
            }
    }

    /// The longest gaps. Another engine has one limit for all, from its file. `extra_gap` is added for
    /// a cluster that is far away.
    pub fn limits(self, engine: &Engine, extra_gap: Duration) -> GapLimits {
        let producers = match self {
            Self::NodeFailureRecovery => defaults::FOLLOWER_OUTAGE,
            Self::LeaderFailover => defaults::FAILOVER_OUTAGE,
            Self::GracefulShutdown | Self::RollingRestart => defaults::HANDOVER_OUTAGE,
            Self::NetworkPartition => defaults::ISOLATION_OUTAGE,
            Self::PauseLeader => defaults::PAUSE_OUTAGE,
            _ => defaults::CLIENT_OUTAGE,
        };
        GapLimits {
            producers: Micros::of(engine.outage(producers) + extra_gap),
            consumers: Micros::of(engine.outage(defaults::CLIENT_OUTAGE) + extra_gap),
        }
    }

    pub fn not_applicable(self, target: &Target, nodes: usize) -> Vec<InapplicableInvariant> {
        let reasons = Invariant::ALL.into_iter().filter_map(|invariant| {
            let why = self
                .why_not_applicable(invariant, target, nodes)?
                .to_owned();
            Some(InapplicableInvariant { invariant, why })
        });
        reasons.collect()
    }

    fn why_not_applicable(
        self,
        invariant: Invariant,
        target: &Target,
        nodes: usize,
    ) -> Option<&'static str> {
        Some(match invariant {
            Invariant::CommittedOffsets | Invariant::OneOwnerPerGeneration
                if !self.injects_faults() =>
            {
                "this scenario has no consumer group"
            }
            Invariant::OneOwnerPerGeneration if self == Self::Transactions => {
                "the clients of this scenario choose their partitions themselves"
            }
            Invariant::SearchFollowsLog if self != Self::SearchAfterFailover => {
                "this scenario does not use search"
            }
            Invariant::ReadCommitted
            | Invariant::AtomicTransactions
            | Invariant::FencedProducers
            | Invariant::ExactlyOnce
                if !matches!(self, Self::Transactions | Self::Chaos) =>
            {
                "this scenario has no transactions"
            }
            Invariant::ReplicasConverge if nodes == 1 => "each partition has only one replica",
            Invariant::NoNodeDies if !target.is_supervised() => {
                "the processes of these nodes cannot be observed"
            }
            _ => return None,
        })
    }
}

/// Completes the header of an older history, which does not name all checks that do not apply.
pub fn complete_older_header(header: &mut Header) {
    if let (None, Ok(scenario)) = (header.limits, header.scenario.parse::<Scenario>()) {
        let nodes = header.nodes.len() as u16;
        header
            .skipped
            .extend(scenario.not_applicable(&Target::Fresh(nodes), nodes.into()));
    }
}
