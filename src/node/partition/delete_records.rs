//! Deletes records on request: moves the log start to an offset that a client has chosen.
//!
//! The leader proposes an entry with the new log start, and every replica applies it. These
//! invariants keep the log start right:
//!
//! - The leader has applied the deleted records when it proposes the entry. So they come before it
//!   in the log, and the log start of a replica never passes its high watermark.
//! - A replica never moves its log start back. So an entry does no harm if it is proposed twice or
//!   overtaken by another one.
//! - Snapshots contain the log start, and a new leader serves clients only after it has applied all
//!   committed entries. So the log start survives restarts and leader changes.

use kafka_protocol::ResponseError;
use tokio::sync::watch;

use super::{Offsets, Partition};
use crate::link::PeerTable;
use crate::raft::WriteError;
use crate::storage::encode_log_start;

/// Stands for the high watermark in a request.
const HIGH_WATERMARK: i64 = -1;

impl Partition {
    /// Deletes the records before `offset`, or all committed records if `offset` is -1 (KIP-107). Returns the new log
    /// start offset once every live replica has the deletion in its Raft log. `peers` shows which nodes are live.
    ///
    /// Fails with `NotLeaderOrFollower` if this node is not the leader, and with `OffsetOutOfRange` if `offset` is
    /// above the high watermark.
    pub(crate) async fn delete_records(
        &self,
        offset: i64,
        peers: watch::Receiver<PeerTable>,
    ) -> Result<i64, ResponseError> {
        let epoch = *self.appending.borrow();
        let epoch = epoch.ok_or(ResponseError::NotLeaderOrFollower)?;
        self.confirm_leader().await?;
        let offsets = self.offsets();
        let log_start = new_log_start(offset, offsets)?;
        let index = if log_start > offsets.log_start {
            let proposed = self.propose_log_start(log_start, epoch as u64).await;
            proposed.map_err(|_lost| ResponseError::NotLeaderOrFollower)?
        } else {
            // An earlier request may have moved the log start and timed out before all replicas had
            // stored it.
            self.group.applied_index()
        };
        let mut appending = self.appending.clone();
        tokio::select! {
            () = self.stored_by_live_replicas(index, peers) => Ok(self.offsets().log_start),
            // Only a leader knows what the other replicas have stored.
            _ = appending.wait_for(|now| *now != Some(epoch)) => {
                Err(ResponseError::NotLeaderOrFollower)
            }
        }
    }

    /// Returns the entry's index when it is applied.
    async fn propose_log_start(&self, log_start: i64, term: u64) -> Result<u64, WriteError> {
        let guard = self.group.begin_call().await.ok_or(WriteError::Lost)?;
        let commit = self
            .group
            .propose(encode_log_start(log_start), term)
            .await?;
        drop(guard);
        Ok(commit.await?.index)
    }

    async fn stored_by_live_replicas(&self, index: u64, mut peers: watch::Receiver<PeerTable>) {
        let me = self.group.node_id();
        let replicas = self.group.replicas();
        loop {
            let live = {
                let peers = peers.borrow_and_update();
                replicas
                    .iter()
                    .filter(|node| peers.reaches(me, **node))
                    .count()
            };
            tokio::select! {
                _ = self.group.wait_replicated(index, live) => return,
                changed = peers.changed() => if changed.is_err() { return },
            }
        }
    }
}

fn new_log_start(requested: i64, offsets: Offsets) -> Result<i64, ResponseError> {
    match requested {
        HIGH_WATERMARK => Ok(offsets.high_watermark),
        offset if (0..=offsets.high_watermark).contains(&offset) => Ok(offset),
        _ => Err(ResponseError::OffsetOutOfRange),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delete_records_rejects_offsets_beyond_the_high_watermark() {
        let offsets = Offsets {
            log_start: 5,
            high_watermark: 20,
            last_stable: 20,
            log_end: 30,
            tombstones_upto: 0,
        };
        assert_eq!(new_log_start(-1, offsets), Ok(20));
        assert_eq!(new_log_start(20, offsets), Ok(20));
        assert_eq!(new_log_start(0, offsets), Ok(0));
        for outside in [i64::MIN, -2, 21, 30, i64::MAX] {
            let refused = new_log_start(outside, offsets);
            assert_eq!(refused, Err(ResponseError::OffsetOutOfRange), "{outside}");
        }
    }
}
