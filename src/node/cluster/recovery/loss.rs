//! Records in the metadata that a partition may have lost committed records.

use std::io;
use std::sync::Arc;

use chronik_model::{LostRecords, NodeReport};
use futures::future::join_all;
use tokio::time::Instant;

use super::pending::PendingRecovery;
use super::{NodeReplicas, REPORT_TIMEOUT, RETRY_PAUSE, Recoverer};
use crate::metadata::Command;
use crate::now_ms;
use crate::raft::RaftGroup;
use crate::report::report;

impl Recoverer {
    /// Stores the losses of these replicas in the metadata, before their partitions get leaders. Producers and
    /// transactions depend on the records that may be gone. Fails if a loss is not committed and known to all
    /// members in time.
    pub(super) async fn record_losses(&mut self, replicas: &[&PendingRecovery]) -> io::Result<()> {
        if replicas.is_empty() {
            return Ok(());
        }
        self.propose_losses(replicas).await?;
        let cluster = &self.cluster;
        cluster.read_barrier().await.map_err(io::Error::other)?;
        let groups = replicas.iter().map(|replica| Arc::clone(&replica.group));
        self.wait_until_losses_are_known(groups.collect()).await?;
        for replica in replicas {
            let loss = LostRecords {
                partition: cluster.image().name_of(replica.group.id()),
                offset: replica.log_end,
            };
            let text = loss.to_string();
            tracing::error!("{text}");
            report(&NodeReport::Notice { text });
        }
        Ok(())
    }

    /// Skips the losses that an earlier attempt has stored.
    async fn propose_losses(&mut self, replicas: &[&PendingRecovery]) -> io::Result<()> {
        let deadline = Instant::now() + REPORT_TIMEOUT;
        let cluster = &self.cluster;
        let proposals = replicas
            .iter()
            .map(|replica| (replica.group.id(), replica.log_end))
            .filter(|(id, offset)| self.recorded.get(id) != Some(offset))
            .map(|(id, offset)| async move {
                let at_ms = now_ms();
                let command = Command::RecordLoss { id, offset, at_ms };
                let stored = cluster.propose(&command, deadline).await;
                stored.map(|_| (id, offset))
            });
        let mut result = Ok(());
        for stored in join_all(proposals).await {
            match stored {
                Ok((id, offset)) => drop(self.recorded.insert(id, offset)),
                Err(error) => result = Err(io::Error::other(error)),
            }
        }
        result
    }

    /// Waits until every node that answers has the losses in its metadata. Members must have them, because any of
    /// them may be elected. Others may coordinate a transaction, and get [`REPORT_TIMEOUT`].
    async fn wait_until_losses_are_known(&self, groups: Vec<Arc<RaftGroup>>) -> io::Result<()> {
        let deadline = Instant::now() + REPORT_TIMEOUT;
        let image = self.cluster.image();
        loop {
            let peers = self.cluster.context.peers.borrow().clone();
            let answers = self.ask(&groups, &peers).await;
            let least_known = groups
                .iter()
                .map(|group| loss_known_to(group, image.loss(group.id()).count, &answers))
                .min();
            let is_late = Instant::now() > deadline;
            match least_known {
                None | Some(KnownTo::AllThatAnswer) => return Ok(()),
                Some(KnownTo::AllMembers) if is_late => return Ok(()),
                Some(KnownTo::SomeMembers) if is_late => {
                    return Err(io::Error::other(
                        "a node with a replica lacks the newest metadata",
                    ));
                }
                Some(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }
}

/// The nodes that have a loss in their metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KnownTo {
    SomeMembers,
    AllMembers,
    /// All members, and each other node that has answered.
    AllThatAnswer,
}

/// `losses` is the number of the partition's losses in this node's metadata.
fn loss_known_to(group: &RaftGroup, losses: u64, answers: &[NodeReplicas]) -> KnownTo {
    let (current, behind): (Vec<_>, Vec<_>) = answers
        .iter()
        .filter_map(|answer| answer.groups.get(&group.id()))
        .partition(|report| report.losses >= losses);
    let other_members = current.iter().filter(|report| report.replica.is_some());
    if other_members.count() + 1 < group.nodes().members.len() {
        KnownTo::SomeMembers
    } else if behind.is_empty() {
        KnownTo::AllThatAnswer
    } else {
        KnownTo::AllMembers
    }
}
