//! Polls the consumer groups and their lag.

use std::time::Duration;

use chronik_client::admin::BrokerAddresses;
use chronik_supervisor::ClusterStatus;
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval};

use crate::cli::commands::ui::model::Message;

const POLL_EVERY: Duration = Duration::from_secs(1);

/// Polls the cluster's consumer groups once a second, and sends them to the dashboard through `outbox` until that
/// channel closes. `status` provides the brokers' ports. If a poll fails, sends the previous groups with their lag
/// marked as unknown.
pub async fn run(
    status: watch::Receiver<Option<Box<ClusterStatus>>>,
    outbox: mpsc::Sender<Message>,
) {
    let (mut polls, mut groups) = (interval(POLL_EVERY), Vec::new());
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while outbox.send(Message::Groups(groups.clone())).await.is_ok() {
        polls.tick().await;
        let ports: Vec<_> = status
            .borrow()
            .iter()
            .flat_map(|status| &status.nodes)
            .map(|node| node.ports)
            .collect();
        match async {
            BrokerAddresses::direct(&ports)
                .connect()
                .await?
                .groups()
                .await
        }
        .await
        {
            Ok(current) => groups = current,
            Err(_) => groups.iter_mut().for_each(|group| group.lag = None),
        }
    }
}
