//! Gets the cluster's events from the supervisor, and its status at each event and each second.

use std::convert::Infallible;
use std::time::Duration;

use chronik_supervisor::{ClusterHandle, ClusterName, ControlError};
use futures::FutureExt;
use tokio::sync::mpsc::Sender;
use tokio::time::sleep;

use crate::cli::commands::ui::model::{Message, Ownership};
use crate::cli::context::cluster::user_dirs;
use crate::cli::output::render::clock::time_of_day;

/// The status is requested at least this often.
const REFRESH: Duration = Duration::from_secs(1);
/// Retry interval while the cluster is not running.
const RETRY_EVERY: Duration = Duration::from_millis(250);

/// Sends status updates of the cluster `name` to the dashboard until `outbox` is closed. If the connection to the
/// supervisor is lost, reports that to the dashboard and reconnects.
///
/// Also forwards the cluster's events, unless `ownership` says that the dashboard started the cluster and so already
/// receives them.
pub(super) async fn run(name: ClusterName, ownership: Ownership, outbox: Sender<Message>) {
    loop {
        let Err(error) = forward(&name, ownership, &outbox).await;
        if outbox.send(Message::Lost(Box::new(error))).await.is_err() {
            return;
        }
        sleep(RETRY_EVERY).await;
    }
}

/// Forwards statuses and events until the connection is lost. If this dashboard started the
/// cluster, events are skipped, because the supervisor process also sends them through its stdout.
async fn forward(
    name: &ClusterName,
    ownership: Ownership,
    outbox: &Sender<Message>,
) -> Result<Infallible, ControlError> {
    let handle = ClusterHandle::connect(&user_dirs(), name).await?;
    let mut events = handle.subscribe().await?;
    loop {
        let status = handle.status().await?;
        // The first status of a new supervisor may have no nodes yet. It is not forwarded.
        if !status.nodes.is_empty() {
            drop(outbox.send(Message::Status(Box::new(status))).await);
        }
        let mut next = tokio::select! {
            event = events.next() => event,
            () = sleep(REFRESH) => continue,
        };
        // One status is enough for all events that are already queued.
        while let Some(event) = next {
            if ownership == Ownership::Theirs {
                let at = time_of_day();
                let event = Box::new(event);
                drop(outbox.send(Message::Event { at, event }).await);
            }
            next = events.next().now_or_never().flatten();
        }
    }
}
