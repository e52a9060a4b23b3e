//! Polls the consumer groups and their lag.

use std::time::Duration;

use chronik_client::admin::{BrokerAddresses, GroupDescription};
use chronik_supervisor::ClusterName;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

use super::load::brokers;
use crate::cli::commands::ui::model::Message;

const POLL_EVERY: Duration = Duration::from_secs(1);

/// Polls the cluster's consumer groups once a second, and sends them to the dashboard through `outbox` until that
/// channel closes. If a poll fails, sends the previous groups with their lag
/// marked as unknown.
pub(super) async fn run(cluster: ClusterName, outbox: mpsc::Sender<Message>) {
    let mut polls = interval(POLL_EVERY);
    let mut groups = Vec::new();
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while outbox.send(Message::Groups(groups.clone())).await.is_ok() {
        polls.tick().await;
        match poll(&cluster).await {
            Some(current) => groups = current,
            None => groups.iter_mut().for_each(|group| group.lag = None),
        }
    }
}

async fn poll(cluster: &ClusterName) -> Option<Vec<GroupDescription>> {
    let brokers = BrokerAddresses::Direct(brokers(cluster).await.ok()?);
    brokers.connect().await.ok()?.groups().await.ok()
}
