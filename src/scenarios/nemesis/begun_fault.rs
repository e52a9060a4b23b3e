//! A fault that has begun, and how it ends.

use chronik_model::NodeId;
use chronik_supervisor::{
    ActiveFault, ClusterHandle, ControlError, Fault, FaultId, HealScope, NodeAction, ProcessFault,
    Selector,
};

use super::SimulatedCluster;
use crate::history::{FaultBegan, FaultKind};

#[derive(Debug, Clone)]
pub(super) struct BegunFault {
    pub began: FaultBegan,
    /// The argument of [`super::Nemesis::inject`].
    pub fault: Option<Fault>,
    /// Known once the supervisor has responded.
    pub id: Option<FaultId>,
}

impl BegunFault {
    /// Whether a probe from one node to another may get no answer because of this fault.
    pub(super) fn touches(&self, (from, to): (NodeId, NodeId)) -> bool {
        let FaultBegan { nodes, edges, .. } = &self.began;
        match self.began.kind {
            FaultKind::Kill | FaultKind::Stop | FaultKind::Pause => {
                nodes.contains(&from) || nodes.contains(&to)
            }
            // Check both directions, because the answer to a probe travels back.
            _ => edges.contains(&(from, to)) || edges.contains(&(to, from)),
        }
    }

    /// Fails if the supervisor does not respond, or a node does not become ready.
    pub(super) async fn revert_through(&self, handle: &ClusterHandle) -> Result<(), ControlError> {
        let nodes = Selector::Nodes(self.began.nodes.clone());
        match self.began.kind {
            FaultKind::Kill | FaultKind::Stop => {
                handle.apply_action(NodeAction::Start, nodes, None).await?;
            }
            FaultKind::Pause => {
                handle.apply_action(NodeAction::Resume, nodes, None).await?;
            }
            FaultKind::Cut
            | FaultKind::Slow
            | FaultKind::Client
            | FaultKind::DiskFull
            | FaultKind::DiskSlow => {
                // The fault may have expired or never begun. After an interrupted injection its id is unknown.
                let is_own = |active: &&ActiveFault| {
                    Some(&active.fault) == self.fault.as_ref()
                        && self.id.is_none_or(|id| id == active.id)
                };
                if let Some(own) = handle.quick_status().await?.faults.iter().rfind(is_own) {
                    handle.heal(HealScope::One(own.id)).await?;
                }
            }
            // There is nothing to revert, because the node repairs its files itself.
            FaultKind::DiskLoss | FaultKind::DiskDamage | FaultKind::PowerLoss => {}
        }
        Ok(())
    }

    /// Fails if a file cannot be written, or a node does not become ready.
    pub(super) async fn revert_in(
        &self,
        cluster: &dyn SimulatedCluster,
    ) -> Result<(), ControlError> {
        let signal = match self.began.kind {
            FaultKind::Kill => ProcessFault::Kill,
            FaultKind::Stop => ProcessFault::Stop,
            FaultKind::Pause => ProcessFault::Pause,
            _ => {
                return self
                    .fault
                    .iter()
                    .try_for_each(|fault| cluster.revert(fault));
            }
        };
        for node in &self.began.nodes {
            cluster.revert(&Fault::Process(*node, signal))?;
        }
        if signal == ProcessFault::Pause {
            return Ok(());
        }
        cluster.wait_until_ready(&self.began.nodes).await
    }
}
