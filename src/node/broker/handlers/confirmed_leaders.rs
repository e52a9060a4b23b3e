//! The partitions of a request whose leader may say where its log ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use kafka_protocol::ResponseError;

use super::checks::check_leader;
use crate::cluster::Cluster;
use crate::partition::Partition;

/// A topic's name and the index of a partition.
type PartitionName<'a> = (&'a str, i32);

pub(super) struct ConfirmedLeaders<'a> {
    cluster: &'a Cluster,
    confirmed: BTreeMap<PartitionName<'a>, Arc<Partition>>,
}

impl<'a> ConfirmedLeaders<'a> {
    /// Returns those of `requested_partitions` that this node still leads, as confirmed by a majority of their
    /// replicas. A partition is left out if it is unknown or its confirmation fails. All are checked concurrently, in
    /// one round trip.
    pub(super) async fn confirm(
        cluster: &'a Cluster,
        requested_partitions: Vec<PartitionName<'a>>,
    ) -> Self {
        let mut confirmed = BTreeMap::new();
        for name in requested_partitions {
            if let Ok(partition) = cluster.partition(name.0, name.1) {
                confirmed.insert(name, partition);
            }
        }
        let confirmations = confirmed.values().map(|one| one.confirm_leader());
        let mut results = join_all(confirmations).await.into_iter();
        confirmed.retain(|_, _| results.next() == Some(Ok(())));
        Self { cluster, confirmed }
    }

    /// Returns the local replica of a partition. Fails if the partition is unknown, `client_epoch` is
    /// not its leader epoch, or a majority has not confirmed this node as its leader.
    pub(super) fn get(
        &self,
        (topic, index): PartitionName<'a>,
        client_epoch: i32,
    ) -> Result<Arc<Partition>, ResponseError> {
        let partition = self.cluster.partition(topic, index)?;
        check_leader(partition.serving_role(), client_epoch)?;
        let is_confirmed = self
            .confirmed
            .get(&(topic, index))
            .is_some_and(|one| Arc::ptr_eq(one, &partition));
        is_confirmed
            .then_some(partition)
            .ok_or(ResponseError::NotLeaderOrFollower)
    }
}
