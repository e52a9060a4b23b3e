//! Reads partitions as a `read_committed` consumer does, follows their leaders, and notes which ones it has not read to
//! the end.

use std::ops::{ControlFlow, Range};
use std::time::Duration;

use chronik_client::admin::{BrokerAddresses, ClusterAdmin, OffsetSpec};
use chronik_client::consumer::Isolation;
use chronik_client::scan::{PartitionScan, ScanOrder};
use chronik_client::{CallError, ErrorCode};
use chronik_protocol::records::Record;
use chronik_registry::client::{Decoder, RegistryCallError};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// A paused leader never answers. After this time the reader asks for the leader again.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// The reader gives up on the remaining partitions if none of them has answered for this long.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// About as long as an election.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Broker(#[from] CallError),
    #[error("the records cannot be decoded: {0}")]
    Registry(#[from] RegistryCallError),
    #[error("the cluster did not answer in time")]
    Timeout(#[from] Elapsed),
}

impl ReadError {
    /// Whether the ACLs forbid the user to read the topic. A retry would not help.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, Self::Broker(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED))
    }
}

/// One partition of a search. Elasticsearch's responses call it a shard.
#[derive(Debug)]
pub(crate) struct Shard {
    pub scan: PartitionScan,
    /// Whether `scan` has been limited to the offsets that the leader has.
    is_bounded: bool,
    /// The requested offsets after those of `scan`, which the log did not have yet.
    later: Range<i64>,
    /// Whether `scan` has passed an offset without a record.
    has_gaps: bool,
    /// Whether retention or a truncation has deleted records before the scan reached them.
    pub has_lost_records: bool,
    /// Why the last step has failed.
    pub error: Option<ReadError>,
}

impl Shard {
    /// Reads the committed records within `offsets`.
    pub(crate) fn new(topic: &str, partition: u32, offsets: Range<i64>, order: ScanOrder) -> Self {
        let mut scan = PartitionScan::new(topic, partition, offsets);
        scan.order = order;
        scan.isolation = Isolation::ReadCommitted;
        Self {
            scan,
            is_bounded: false,
            later: 0..0,
            has_gaps: false,
            has_lost_records: false,
            error: None,
        }
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.scan.unread.is_empty()
    }

    /// Takes the scan after a step that has returned this many records.
    ///
    /// Compaction may remove a record before a backward scan reaches it, because a newer one has arrived meanwhile. The
    /// scan would then miss both. So a scan that has passed a gap also reads the records that have arrived since it began.
    fn advance(&mut self, scan: PartitionScan, records: usize) {
        let before = self.unread_offsets();
        self.scan = scan;
        self.has_gaps |= before - self.unread_offsets() > records as u64;
        if self.is_finished() && self.has_gaps && self.scan.order == ScanOrder::Newest {
            self.scan.unread = self.later.clone();
            self.is_bounded = false;
            self.has_gaps = false;
        }
    }

    fn is_readable(&self) -> bool {
        !self.is_finished() && self.error.is_none()
    }

    /// The number of offsets that remain, or 0 if the leader has never answered.
    pub(crate) fn unread_offsets(&self) -> u64 {
        let Range { start, end } = self.scan.unread;
        if self.is_bounded {
            end.saturating_sub(start).max(0) as u64
        } else {
            0
        }
    }
}

pub(crate) struct ShardReader {
    pub brokers: BrokerAddresses,
    pub admin: ClusterAdmin,
    pub decoder: Decoder,
    /// How many offsets at the end of each partition are not read. Only the planted bug `search-ends-early` sets it.
    pub skipped_offsets: i64,
}

/// The records of one step. Decoding is costly, so the receiver decodes those that it needs.
pub(crate) struct ReadStep<'a> {
    /// The position of the partition in the list of shards.
    pub shard: usize,
    /// The scan after this step. The receiver may skip further offsets.
    pub scan: &'a mut PartitionScan,
    pub records: &'a [Record],
    pub decoder: &'a Decoder,
}

impl ShardReader {
    /// Reads one step of each shard in turn, and passes it to `receive`. Returns when all shards are finished, at the
    /// deadline, or if the remaining ones keep failing. If `receive` breaks, it returns too, and that step counts as
    /// unread.
    pub(crate) async fn read(
        &mut self,
        shards: &mut [Shard],
        deadline: Instant,
        mut receive: impl FnMut(ReadStep<'_>) -> ControlFlow<()>,
    ) {
        let mut last_progress = Instant::now();
        while !shards.iter().all(Shard::is_finished) {
            // Failed shards wait for the others, so that a missing leader delays no other partition.
            let is_retry = !shards.iter().any(Shard::is_readable);
            if is_retry {
                if last_progress.elapsed() >= LEADER_TIMEOUT {
                    return;
                }
                sleep(RETRY_PAUSE).await;
                if timeout_at(deadline, self.find_leaders()).await.is_err() {
                    return;
                }
            }
            let is_due = |shard: &Shard| shard.is_readable() || (is_retry && !shard.is_finished());
            for (index, shard) in shards
                .iter_mut()
                .enumerate()
                .filter(|(_, shard)| is_due(shard))
            {
                let Ok(result) = timeout_at(deadline, self.try_step(shard)).await else {
                    return;
                };
                let Some((mut scan, records)) = result else {
                    if shard.error.as_ref().is_some_and(ReadError::is_denial) {
                        return;
                    }
                    continue;
                };
                let step = ReadStep {
                    shard: index,
                    scan: &mut scan,
                    records: &records,
                    decoder: &self.decoder,
                };
                if receive(step).is_break() {
                    return;
                }
                shard.advance(scan, records.len());
                last_progress = Instant::now();
                if last_progress >= deadline {
                    return;
                }
            }
        }
    }

    /// The advanced scan and its records, whose schemas the decoder then knows. `None` after an error, which is noted in
    /// the shard.
    async fn try_step(&mut self, shard: &mut Shard) -> Option<(PartitionScan, Vec<Record>)> {
        let error = match timeout(STEP_TIMEOUT, self.step(shard)).await {
            Ok(Ok((scan, records))) => {
                shard.error = self
                    .decoder
                    .prepare(&records)
                    .await
                    .err()
                    .map(ReadError::from);
                return shard.error.is_none().then_some((scan, records));
            }
            Ok(Err(error)) => error.into(),
            Err(elapsed) => {
                // Otherwise each partition of a paused node would cost the same time again.
                self.find_leaders().await;
                elapsed.into()
            }
        };
        shard.error = Some(error);
        None
    }

    async fn step(&self, shard: &mut Shard) -> Result<(PartitionScan, Vec<Record>), CallError> {
        if !shard.is_bounded {
            let PartitionScan {
                topic,
                partition,
                unread,
                ..
            } = &mut shard.scan;
            let start = self
                .admin
                .offset(topic, *partition, OffsetSpec::Earliest)
                .await?;
            let end = self
                .admin
                .offset(topic, *partition, OffsetSpec::LastStable)
                .await?;
            let end = unread.end.min(end - self.skipped_offsets);
            shard.later = end..unread.end;
            *unread = unread.start.max(start)..end;
            shard.is_bounded = true;
        }
        let mut scan = shard.scan.clone();
        let records = if shard.is_finished() {
            Vec::new()
        } else {
            scan.step(&self.admin).await?
        };
        shard.has_lost_records |=
            scan.order == ScanOrder::Newest && scan.unread.start > shard.scan.unread.start;
        Ok((scan, records))
    }

    /// Keeps the old metadata if no broker answers. The next steps then fail with the reason.
    async fn find_leaders(&mut self) {
        if let Ok(Ok(admin)) = timeout(STEP_TIMEOUT, self.brokers.connect()).await {
            self.admin = admin;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The offsets that remain unread after one step over 0..10, if the log ended there when the search began.
    fn unread_after(records: usize) -> Range<i64> {
        let mut shard = Shard::new("orders", 0, 0..10, ScanOrder::Newest);
        shard.is_bounded = true;
        shard.later = 10..i64::MAX;
        let mut scan = shard.scan.clone();
        scan.continue_after(0..10);
        shard.advance(scan, records);
        shard.scan.unread
    }

    #[test]
    fn a_scan_that_has_passed_a_gap_goes_on_with_the_newer_records() {
        assert!(unread_after(10).is_empty());
        assert_eq!(unread_after(9), 10..i64::MAX);
    }
}
