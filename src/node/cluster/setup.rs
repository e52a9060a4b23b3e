//! Commits the markers of a project's setup, and finds out whether that setup is complete.

use std::time::Duration;

use chronik_model::MetadataOutcome;
use chronik_model::setup::SetupMarker;
use tokio::time::Instant;

use super::Cluster;
use crate::metadata::{Command, MetadataImage, SetupProgress};

/// After this time, the supervisor asks another node.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether this node has applied all changes of the project's setup. Always true without a project.
pub(crate) fn is_set_up(cluster: &Cluster) -> bool {
    has_setup(cluster, &cluster.image())
}

/// Waits until [`is_set_up`] is true.
pub(crate) async fn wait_until_set_up(cluster: &Cluster) {
    let mut images = cluster.watch_image();
    if images
        .wait_for(|image| has_setup(cluster, image))
        .await
        .is_err()
    {
        // The metadata group has stopped, so the node is about to exit.
        std::future::pending::<()>().await;
    }
}

fn has_setup(cluster: &Cluster, image: &MetadataImage) -> bool {
    cluster
        .spec
        .awaited_setup
        .is_none_or(|id| image.setup == SetupProgress::Complete(id))
}

/// Commits a marker, and returns whether its setup is complete. `None` if no controller responds in time. The
/// marker may then still be committed.
pub(crate) async fn mark_setup(cluster: &Cluster, marker: SetupMarker) -> Option<bool> {
    let deadline = Instant::now() + COMMIT_TIMEOUT;
    match cluster
        .propose(&Command::MarkSetup { marker }, deadline)
        .await
    {
        Ok(MetadataOutcome::Setup { is_complete }) => Some(is_complete),
        _ => None,
    }
}
