//! One setup of a project: its changes, between two markers in the metadata log.

use std::sync::Arc;
use std::time::Duration;

use chronik_client::http;
use chronik_model::security::Secret;
use chronik_model::setup::{SetupId, SetupMarker, SetupMarkerRequest};
use chronik_model::{ClusterSpec, defaults};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::schedule::SetupReason;
use super::{ApplyProject, SetupFailure, SetupResult};
use crate::api::{ClusterStatus, ControlError, ControlErrorCode, Problem, ProjectDocument};
use crate::probe::loopback;

/// Longer than a node waits for the commit of a marker.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after no node could commit a marker. An election takes about that long.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct SetupTask {
    pub spec: ClusterSpec,
    pub id: SetupId,
    pub document: ProjectDocument,
    pub apply: ApplyProject,
    pub reason: SetupReason,
    pub status: watch::Receiver<Arc<ClusterStatus>>,
}

impl SetupTask {
    /// Applies the project, and returns the result. `None` if the report of a waiting node was out of date, so that there
    /// is nothing to do.
    pub(super) async fn run(self) -> Option<SetupResult> {
        if self.spec.engine.is_built_in() {
            self.apply_between_markers().await.transpose()
        } else {
            Some(self.apply().await)
        }
    }

    async fn apply_between_markers(&self) -> Result<Option<Vec<String>>, SetupFailure> {
        loop {
            let was_complete = self.commit(SetupMarker::Begin(self.id)).await?;
            if was_complete && self.reason == SetupReason::AwaitedByNode {
                return Ok(None);
            }
            let warnings = self.apply().await?;
            if self.commit(SetupMarker::End(self.id)).await? {
                return Ok(Some(warnings));
            }
            // The metadata was lost between the markers, so some of the changes may be missing. Each further round needs
            // another loss of disks.
        }
    }

    async fn apply(&self) -> SetupResult {
        let cluster = self
            .spec
            .name
            .parse()
            .expect("a running cluster has a valid name");
        (self.apply)(cluster, self.document.clone()).await
    }

    /// Commits a marker through any running node, and returns whether the setup is complete.
    async fn commit(&self, marker: SetupMarker) -> Result<bool, SetupFailure> {
        let deadline =
            Instant::now() + defaults::ADMIN_TIMEOUT + self.spec.settings.election_delay();
        while Instant::now() < deadline {
            for port in self.running_metrics_ports() {
                if let Some(is_complete) = self.commit_through(port, marker).await {
                    return Ok(is_complete);
                }
            }
            sleep(RETRY_PAUSE).await;
        }
        let message = "a majority of the nodes no longer responds, so the setup from chronik.toml is not complete";
        Err(SetupFailure {
            error: ControlError::new(ControlErrorCode::SetupFailed, message)
                .with_problem(&self.spec.name, Problem::ActionTimeout),
            is_temporary: true,
        })
    }

    fn running_metrics_ports(&self) -> Vec<u16> {
        self.status
            .borrow()
            .nodes
            .iter()
            .filter(|node| node.state.can_answer())
            .filter_map(|node| node.ports.metrics)
            .collect()
    }

    /// `None` if the node does not respond, or reaches no controller.
    async fn commit_through(&self, metrics_port: u16, marker: SetupMarker) -> Option<bool> {
        let request = SetupMarkerRequest {
            secret: Secret(self.spec.secret.clone()),
            marker,
        };
        let body = serde_json::to_vec(&request).expect("the request is plain data");
        let node = loopback(metrics_port);
        match http::post(
            node,
            SetupMarkerRequest::PATH,
            body.into(),
            RESPONSE_TIMEOUT,
        )
        .await
        {
            Ok((200, response)) => serde_json::from_slice(&response).ok(),
            _ => None,
        }
    }
}
