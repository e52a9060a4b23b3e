//! The channels through which the control socket reaches the supervisor's event loop.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::BrokerProfile;
use chronik_model::Engine;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::time::Instant;

use super::Event;
use crate::api::{ClusterEvent, ClusterStatus, Command, ControlError, ControlErrorCode};
use crate::relay::kafka::recorder::SharedRecorder;
use crate::relay::peers::link_probe::RelayProbe;
use crate::state_dir::ClusterDir;

/// What a connection needs to serve a request.
#[derive(Debug, Clone)]
pub(crate) struct ControlContext {
    pub engine: Engine,
    pub profile: BrokerProfile,
    /// The program that a node starts with.
    pub program: PathBuf,
    pub election_delay: Duration,
    pub traffic: Option<SharedRecorder>,
    pub dir: ClusterDir,
    /// One for each relay between two nodes.
    pub probes: Arc<[RelayProbe]>,
    pub events: mpsc::Sender<Event>,
    pub status: watch::Receiver<Arc<ClusterStatus>>,
    pub cluster_events: broadcast::Sender<ClusterEvent>,
}

impl ControlContext {
    /// The last published cluster status, with the remaining time of each fault brought up to date.
    pub(crate) fn current_status(&self) -> ClusterStatus {
        let mut status = ClusterStatus::clone(&self.status.borrow());
        status.update_remaining_times(Instant::now());
        status
    }

    /// The longest time that the cluster may need to move a role to another node.
    pub(crate) fn failover_timeout(&self) -> Duration {
        self.engine.max_stall() + self.election_delay
    }

    /// Sends a command to the supervisor's event loop, and waits until it is handled. Fails if the command
    /// fails, or the loop has ended.
    pub(crate) async fn command(&self, command: Command) -> Result<(), ControlError> {
        self.ask(|answer| Event::Command { command, answer }).await
    }

    /// Sends a request to the supervisor's event loop and waits for the reply. `build_request` receives the reply
    /// channel and builds the request. Fails if the reply is an error, or the loop has ended.
    pub(crate) async fn ask<T>(
        &self,
        build_request: impl FnOnce(oneshot::Sender<Result<T, ControlError>>) -> Event,
    ) -> Result<T, ControlError> {
        let (answer, answered) = oneshot::channel();
        let sent = self.events.send(build_request(answer)).await;
        sent.map_err(|_| Self::shutdown_error())?;
        answered.await.map_err(|_| Self::shutdown_error())?
    }

    /// Builds the "supervisor is shutting down" error for a command that arrives after the event loop has ended.
    pub(crate) fn shutdown_error() -> ControlError {
        let message = "the supervisor is shutting down";
        ControlError::new(ControlErrorCode::NotRunning, message)
    }
}
