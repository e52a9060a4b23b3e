//! Stores that a partition goes on without records that may have been committed.

use std::io;
use std::slice;
use std::sync::Arc;

use tokio::time::Instant;

use super::{NodeReplicas, REPORT_TIMEOUT, RETRY_PAUSE, Recoverer};
use crate::model::{LostRecords, NodeReport};
use crate::node::metadata::Command;
use crate::node::now_ms;
use crate::node::raft::RaftGroup;
use crate::node::report::report;

impl Recoverer {
    /// Stores a loss in the metadata, before the partition gets a leader. Producers and transactions
    /// depend on the records from `offset` on, which may be gone.
    pub(super) async fn record_loss(&self, group: &Arc<RaftGroup>, offset: i64) -> io::Result<()> {
        let (id, cluster) = (group.id(), &self.cluster);
        let command = Command::RecordLoss {
            id,
            offset,
            at_ms: now_ms(),
        };
        let stored = cluster.propose(&command, Instant::now() + REPORT_TIMEOUT);
        stored.await.map_err(io::Error::other)?;
        cluster.read_barrier().await.map_err(io::Error::other)?;
        self.await_loss_on_members(group).await?;
        let partition = cluster.image().name_of(id);
        let text = LostRecords { partition, offset }.to_string();
        tracing::error!("{text}");
        report(&NodeReport::Notice { text });
        Ok(())
    }

    /// Waits until the metadata of every member has the loss, because any of them may be elected.
    async fn await_loss_on_members(&self, group: &Arc<RaftGroup>) -> io::Result<()> {
        let (id, deadline) = (group.id(), Instant::now() + REPORT_TIMEOUT);
        let losses = self.cluster.image().loss(id).count;
        let has_loss = |answer: &&NodeReplicas| {
            let report = answer.groups.get(&id);
            report.is_some_and(|report| report.replica.is_some() && report.losses >= losses)
        };
        let others = group.nodes().members.len() - 1;
        let mut informed = 0;
        while informed < others {
            if Instant::now() > deadline {
                return Err(io::Error::other("a member lacks the newest metadata"));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            let peers = self.cluster.context.peers.borrow().clone();
            let answers = self.ask(slice::from_ref(group), &peers).await;
            informed = answers.iter().filter(has_loss).count();
        }
        Ok(())
    }
}
