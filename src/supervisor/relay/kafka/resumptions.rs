//! Finds out where a consumer begins to fetch after it has asked for the committed offsets of its group.
//!
//! ```text
//! OffsetFetch (offset 3, or an error) ─▶ ListOffsets (offset 10), perhaps ─▶ Fetch at 3 or at 10 ─▶ a Resumption
//! ```

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};

use crate::api::traffic::{FetchedRange, Partition, Resumption};

/// A partition of the client with this index.
type ClientPartition = (usize, Partition);

#[derive(Debug, Default)]
pub(super) struct ResumptionTracker {
    /// The partitions that a client has asked about, and not fetched since.
    pending: HashMap<ClientPartition, PendingResumption>,
    /// The start and the end of a client's last fetch. A client that goes on reading fetches at one of these offsets.
    continuations: HashMap<ClientPartition, [i64; 2]>,
}

#[derive(Debug)]
struct PendingResumption {
    group: Arc<str>,
    committed: i64,
    /// The connection that has got an error in place of `committed`.
    failed_on: Option<u64>,
    /// The offsets that ListOffsets has returned since.
    listed: Vec<i64>,
}

/// An offset that a group has committed.
pub(super) struct GroupOffset {
    pub group: Arc<str>,
    pub partition: Partition,
    pub offset: i64,
}

/// The committed offsets in a response. Leaves out the partitions that have none, or an error.
pub(super) fn offsets_in(
    request: &OffsetFetchRequest,
    response: &OffsetFetchResponse,
) -> Vec<GroupOffset> {
    // The versions for one group and for several have the same fields, but no common type.
    macro_rules! offsets {
        ($group:expr, $topics:expr) => {
            $topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|found| GroupOffset {
                    group: $group.as_str().into(),
                    partition: Partition {
                        topic: topic.name.as_str().into(),
                        index: found.partition_index,
                    },
                    offset: found.committed_offset,
                })
            })
        };
    }
    let of_several = response
        .groups
        .iter()
        .flat_map(|group| offsets!(group.group_id, group.topics));
    offsets!(request.group_id, response.topics)
        .chain(of_several)
        .filter(|found| found.offset >= 0)
        .collect()
}

impl ResumptionTracker {
    /// Notes that a client has asked for these offsets, which the group has.
    pub(super) fn note_committed(&mut self, client: usize, offsets: Vec<GroupOffset>) {
        self.pending
            .retain(|(asker, _), pending| *asker != client || pending.failed_on.is_none());
        for found in offsets {
            let pending = PendingResumption {
                group: found.group,
                committed: found.offset,
                failed_on: None,
                listed: Vec::new(),
            };
            self.pending.insert((client, found.partition), pending);
        }
    }

    /// Notes that the client has got an error in place of the offsets that it has last asked for.
    pub(super) fn note_failure(&mut self, client: usize, connection: u64) {
        for ((asker, _), pending) in &mut self.pending {
            if *asker == client {
                pending.failed_on = Some(connection);
            }
        }
    }

    /// Forgets the errors of a connection. A later consumer with the same client id has not seen them.
    pub(super) fn note_close(&mut self, connection: u64) {
        self.pending
            .retain(|_, pending| pending.failed_on != Some(connection));
    }

    pub(super) fn note_listed(&mut self, client: usize, partition: Partition, offset: i64) {
        if let Some(pending) = self.pending.get_mut(&(client, partition))
            && !pending.listed.contains(&offset)
        {
            // A client asks for the start and for the end of a log.
            pending.listed.insert(0, offset);
            pending.listed.truncate(2);
        }
    }

    /// Notes the result of a fetch. Its client may then fetch the same offsets again, or the next ones.
    pub(super) fn note_fetched(&mut self, fetch: &FetchedRange) {
        let key = (fetch.client, fetch.partition.clone());
        self.continuations
            .insert(key, [fetch.offsets.start, fetch.offsets.end]);
    }

    /// Notes the offset in a fetch request. Returns `None` unless the client begins to read the partition there. A client
    /// that only goes on reading has asked for its offsets for another reason, such as a metric of its lag.
    pub(super) fn note_position(
        &mut self,
        client: usize,
        partition: Partition,
        position: i64,
        at: Duration,
    ) -> Option<Resumption> {
        let key = (client, partition);
        let pending = self.pending.remove(&key)?;
        let goes_on = self
            .continuations
            .get(&key)
            .is_some_and(|offsets| offsets.contains(&position));
        (position == pending.committed || !goes_on).then(|| Resumption {
            client,
            group: pending.group,
            partition: key.1,
            committed: pending.committed,
            position,
            follows_error: pending.failed_on.is_some(),
            is_listed: pending.listed.contains(&position),
            at,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_explains_a_position_only_while_its_connection_is_open() {
        let partition = Partition {
            topic: "orders".into(),
            index: 0,
        };
        let follows_error = |closed_connection| {
            let mut tracker = ResumptionTracker::default();
            let offset = GroupOffset {
                group: "billing".into(),
                partition: partition.clone(),
                offset: 3,
            };
            tracker.note_committed(0, vec![offset]);
            tracker.note_failure(0, 1);
            tracker.note_close(closed_connection);
            tracker
                .note_position(0, partition.clone(), 0, Duration::ZERO)
                .is_some_and(|resumption| resumption.follows_error)
        };
        assert!(!follows_error(1));
        assert!(follows_error(2));
    }
}
