//! Reads a whole partition, as a consumer does.

use std::time::Duration;

use chronik_client::consumer::{
    Consumer, ConsumerEvent, ConsumerSettings, End, Isolation, Partitions, Start,
};
use chronik_protocol::records::Record;

use crate::support::cluster::Cluster;

/// Timeout for offsets and for each fetch.
const WITHIN: Duration = Duration::from_secs(30);

/// The committed records of a partition, from its leader.
pub(crate) async fn all(cluster: &Cluster, topic: &str, partition: u32) -> Vec<Record> {
    let settings = ConsumerSettings {
        bootstrap: cluster.bootstrap(),
        topic: topic.to_owned(),
        partitions: Partitions::One(partition),
        start: Start::Earliest,
        end: End::Now,
        isolation: Isolation::ReadUncommitted,
        place_within: WITHIN,
        give_up_after: WITHIN,
    };
    let mut consumer = Consumer::open(settings).await.unwrap();
    let mut all = Vec::new();
    while let Some(event) = consumer.next().await.unwrap() {
        if let ConsumerEvent::Records { records, .. } = event {
            all.extend(records);
        }
    }
    all
}
