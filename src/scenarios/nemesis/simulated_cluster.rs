//! What a scenario needs from the simulation. This crate cannot start a node itself.

use std::fmt::Debug;

use chronik_model::{NodeId, NodeSpec, Settings};
use chronik_supervisor::{ClusterDir, ControlError, Fault};
use futures::future::LocalBoxFuture;

use crate::workload::Recorder;

/// A cluster whose nodes run in this process. It takes the place of the supervisor.
pub trait SimulatedCluster: Debug + Send + Sync {
    /// Starts all nodes, and returns their specs. From then on, node events go to `recorder`. Fails if a data
    /// directory cannot be prepared.
    fn start(&self, settings: Settings, recorder: &Recorder)
    -> Result<Vec<NodeSpec>, ControlError>;

    /// Fails if one of `nodes` exits, or does not become ready in time.
    fn wait_until_ready<'a>(
        &'a self,
        nodes: &'a [NodeId],
    ) -> LocalBoxFuture<'a, Result<(), ControlError>>;

    /// Begins all `faults` at the same moment, and returns the proof of their effect. Fails if the simulation lacks such a
    /// fault, or its precondition does not hold.
    fn inject<'a>(
        &'a self,
        faults: &'a [Fault],
    ) -> LocalBoxFuture<'a, Result<String, ControlError>>;

    /// Ends a fault, without waiting for a node that this starts. Fails if a data directory cannot be written.
    fn revert(&self, fault: &Fault) -> Result<(), ControlError>;

    fn dir(&self) -> &ClusterDir;
}
