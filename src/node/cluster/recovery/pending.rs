//! Lets replicas take part in their groups again, once the reports of their peers allow it.

use std::io;
use std::sync::Arc;

use chronik_model::GroupId;
use futures::future::join_all;

use super::Recoverer;
use super::reports::RecoveryTarget;
use crate::raft::{RaftGroup, RecoveryState};

/// The replicas that recover together share their syncs, and the round trips that record their losses.
const MAX_CONCURRENT_RECOVERIES: usize = 64;

/// A replica that is about to recover.
pub(super) struct PendingRecovery {
    pub group: Arc<RaftGroup>,
    pub target: RecoveryTarget,
    /// The offset at which the partition goes on.
    pub log_end: i64,
}

impl PendingRecovery {
    fn may_lose_records(&self) -> bool {
        self.target.may_lose_records && !self.group.id().is_metadata()
    }
}

impl Recoverer {
    /// Returns the result for each replica.
    pub(super) async fn recover_all(
        &mut self,
        replicas: Vec<PendingRecovery>,
    ) -> Vec<(GroupId, io::Result<()>)> {
        let mut results = Vec::new();
        for batch in replicas.chunks(MAX_CONCURRENT_RECOVERIES) {
            // While the earlier batches recovered, an election may have made the recovery of a replica unnecessary.
            let batch: Vec<_> = batch
                .iter()
                .filter(|replica| self.needs_recovery(&replica.group))
                .collect();
            let with_loss: Vec<_> = batch
                .iter()
                .copied()
                .filter(|replica| replica.may_lose_records())
                .collect();
            // After a kill between this step and the next, the losses are recorded again.
            let recorded = self.record_losses(&with_loss).await;
            let attempts = batch.iter().map(async |replica| {
                let result = match &recorded {
                    Err(error) if replica.may_lose_records() => {
                        Err(io::Error::other(error.to_string()))
                    }
                    _ => self.recover(replica).await,
                };
                (replica.group.id(), result)
            });
            results.extend(join_all(attempts).await);
        }
        for (id, _) in results.iter().filter(|(_, result)| result.is_ok()) {
            self.recorded.remove(id);
        }
        results
    }

    fn needs_recovery(&self, group: &RaftGroup) -> bool {
        match group.recovery_state() {
            RecoveryState::Complete => false,
            RecoveryState::CatchesUp { .. } => self.cluster.leadership(group.id()).leader.is_none(),
            RecoveryState::Empty | RecoveryState::Damaged => true,
        }
    }

    /// The replica's loss, if any, must have been recorded.
    async fn recover(&self, replica: &PendingRecovery) -> io::Result<()> {
        let PendingRecovery { group, target, .. } = replica;
        let id = group.id();
        if let Some(end) = target.end.filter(|_| id.is_metadata()) {
            // Remember that topics created up to this index may have had records on the lost disk.
            let disk_loss = &self.disk_loss;
            disk_loss.set(end.index.max(disk_loss.get())).await?;
        }
        let mut term = target.term;
        // If all logs are empty, the other replicas must still find the group unused. `force_voters` then raises the term.
        if replica.may_lose_records() && (term > 0 || group.log().state().last.is_some()) {
            term = term.max(self.term_of_last_loss(id));
        }
        group.recover(term, target.end).await?;
        if let Some(end) = target.end {
            let last = group.log().state().last;
            let kept = group.log().log_end();
            tracing::info!(partition = %id, target_entry = ?end, last_entry = ?last, log_end_offset = kept, "the replica has recovered");
        }
        Ok(())
    }
}
