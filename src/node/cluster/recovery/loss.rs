//! Stores that a partition goes on without records that may have been committed.

use std::sync::Arc;
use std::{io, slice};

use chronik_model::{LostRecords, NodeReport};
use tokio::time::Instant;

use super::{REPORT_TIMEOUT, RETRY_PAUSE, Recoverer};
use crate::metadata::Command;
use crate::now_ms;
use crate::raft::RaftGroup;
use crate::report::report;

impl Recoverer {
    /// Stores a loss in the metadata, before the partition gets a leader. Producers and transactions
    /// depend on the records from `offset` on, which may be gone. Fails if the loss is not committed
    /// and known to all members in time.
    pub(super) async fn record_loss(
        &mut self,
        group: &Arc<RaftGroup>,
        offset: i64,
    ) -> io::Result<()> {
        let id = group.id();
        let cluster = &self.cluster;
        if self.recorded.get(&id) != Some(&offset) {
            let at_ms = now_ms();
            let command = Command::RecordLoss { id, offset, at_ms };
            let stored = cluster.propose(&command, Instant::now() + REPORT_TIMEOUT);
            stored.await.map_err(io::Error::other)?;
            self.recorded.insert(id, offset);
        }
        cluster.read_barrier().await.map_err(io::Error::other)?;
        self.wait_until_loss_is_known(group).await?;
        let partition = cluster.image().name_of(id);
        let text = LostRecords { partition, offset }.to_string();
        tracing::error!("{text}");
        report(&NodeReport::Notice { text });
        Ok(())
    }

    /// Waits until every node that answers has the loss in its metadata. Members must have it, because any of
    /// them may be elected. Others may coordinate a transaction, and get [`REPORT_TIMEOUT`].
    async fn wait_until_loss_is_known(&self, group: &Arc<RaftGroup>) -> io::Result<()> {
        let id = group.id();
        let deadline = Instant::now() + REPORT_TIMEOUT;
        let losses = self.cluster.image().loss(id).count;
        loop {
            let peers = self.cluster.context.peers.borrow().clone();
            let answers = self.ask(slice::from_ref(group), &peers).await;
            let reports = answers.iter().filter_map(|answer| answer.groups.get(&id));
            let (current, behind): (Vec<_>, Vec<_>) =
                reports.partition(|report| report.losses >= losses);
            let members_know = current
                .iter()
                .filter(|report| report.replica.is_some())
                .count()
                + 1
                >= group.nodes().members.len();
            let is_late = Instant::now() > deadline;
            if members_know && (behind.is_empty() || is_late) {
                return Ok(());
            }
            if is_late {
                return Err(io::Error::other("a member lacks the newest metadata"));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
