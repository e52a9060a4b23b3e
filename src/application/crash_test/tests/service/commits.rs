//! How the model of a service commits its offsets and ends its transactions.

use std::time::Duration;

use chronik_supervisor::FaultApi;
use tokio::time::sleep;

use super::{Output, ServiceInstance};
use crate::crash_test::tests::client::{
    Failure, Positions, check_member, note_transaction_end, store_offsets,
};
use crate::crash_test::tests::cluster::ClusterState;
use crate::crash_test::tests::mistake::Mistake;
use crate::outcome::BatchState;

impl ServiceInstance {
    /// Does nothing if the group has these offsets already.
    pub(super) async fn commit(&self) -> Result<(), Failure> {
        let (Some(member), Some(positions)) = (self.member, &self.positions) else {
            return Ok(());
        };
        if let Some(Mistake::CommitsOnlyWithNode(node)) = self.service.mistake
            && self.client.cluster.lock().killed_at(node).is_some()
        {
            return Ok(());
        }
        if self.has(Mistake::StopsCommitting) && self.has_refused_commit {
            return Ok(());
        }
        let committed = self.client.cluster.lock().group.offsets.clone();
        if positions
            .iter()
            .all(|(partition, offset)| committed.get(partition) == Some(offset))
        {
            return Ok(());
        }
        if self.service.output == Output::Transactions {
            return self.commit_transaction(member, positions).await;
        }
        let commit = |state: &mut ClusterState| {
            check_member(state, member, FaultApi::OffsetCommit)?;
            store_offsets(state, positions, FaultApi::OffsetCommit);
            Ok(())
        };
        self.client.call(FaultApi::OffsetCommit, None, commit).await
    }

    /// A real coordinator keeps other members waiting for pending offsets. The model checks the member again instead.
    async fn commit_transaction(&self, member: u64, positions: &Positions) -> Result<(), Failure> {
        self.client.call_each(&[FaultApi::AddOffsetsToTxn]).await?;
        let add_offsets =
            |state: &mut ClusterState| check_member(state, member, FaultApi::TxnOffsetCommit);
        self.client
            .call(FaultApi::TxnOffsetCommit, None, add_offsets)
            .await?;
        let commit = |state: &mut ClusterState| {
            check_member(state, member, FaultApi::EndTxn)?;
            note_transaction_end(state, self.number);
            store_offsets(state, positions, FaultApi::TxnOffsetCommit);
            self.end_transaction(state, BatchState::Committed);
            Ok(())
        };
        let end = async || self.client.call(FaultApi::EndTxn, None, commit).await;
        let Some(Mistake::AssumesCommitAfter(attempts)) = self.service.mistake else {
            return end().await;
        };
        for _ in 0..attempts {
            if end().await.is_ok() {
                return Ok(());
            }
            sleep(Duration::from_secs(1)).await;
        }
        self.abort_transaction();
        Ok(())
    }

    pub(super) fn abort_transaction(&self) {
        self.end_transaction(&mut self.client.cluster.lock(), BatchState::Aborted);
    }

    fn end_transaction(&self, state: &mut ClusterState, result: BatchState) {
        let open = self
            .service
            .disk
            .transactions
            .lock()
            .unwrap()
            .remove(&self.number);
        for (partition, offset) in open.unwrap_or_default() {
            state.logs.get_mut(&partition).unwrap().summary.batches[offset as usize].state = result;
        }
    }
}
