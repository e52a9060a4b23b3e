//! Finds when a record was fetched, committed and acked.

use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;
use std::sync::OnceLock;
use std::time::Duration;

use chronik_supervisor::traffic::{CommittedOffset, FetchedRange, Partition, SentBatch, Traffic};

use super::matching::Occurrence;

pub(crate) struct RecordTimes<'a> {
    pub traffic: &'a Traffic,
    /// By partition and group: the commits that raised the offset.
    commits: HashMap<&'a Partition, HashMap<&'a str, Vec<&'a CommittedOffset>>>,
    /// By the place of the first record.
    acks: BTreeMap<(&'a Partition, i64), &'a SentBatch>,
    /// By partition, and sorted by their first offset. Most checks need no fetch, so this is built at its first use.
    fetches: OnceLock<HashMap<Partition, Vec<IndexedFetch>>>,
}

#[derive(Clone, Copy)]
struct IndexedFetch {
    /// The position in [`Traffic::fetches`].
    position: usize,
    start: i64,
    /// The highest end of this fetch and of those that are sorted before it.
    highest_end: i64,
}

/// Acked batches, sorted by the time at which they were sent.
pub(crate) struct AckedBatches<'a>(Vec<&'a SentBatch>);

impl<'a> AckedBatches<'a> {
    pub(crate) fn new(
        traffic: &'a Traffic,
        mut is_wanted: impl FnMut(&'a SentBatch) -> bool,
    ) -> Self {
        let mut batches: Vec<_> = traffic
            .batches
            .iter()
            .filter(|batch| batch.acked_offset().is_some() && is_wanted(batch))
            .collect();
        batches.sort_by_key(|batch| batch.sent);
        Self(batches)
    }

    /// The batches that were both sent and acked in `period`.
    pub(crate) fn within(
        &self,
        period: &RangeInclusive<Duration>,
    ) -> impl Iterator<Item = &'a SentBatch> {
        let first = self.0.partition_point(|batch| batch.sent < *period.start());
        let end = *period.end();
        self.0[first..]
            .iter()
            .copied()
            .take_while(move |batch| batch.sent <= end)
            .filter(move |batch| batch.ended <= end)
    }
}

impl<'a> RecordTimes<'a> {
    /// Indexes the recorded client `traffic`, to look up when a record was acked and when a consumer group committed
    /// its offset.
    pub(crate) fn new(traffic: &'a Traffic) -> Self {
        let acks = traffic
            .batches
            .iter()
            .rev()
            .filter_map(|batch| Some(((&batch.partition, batch.acked_offset()?), batch)));
        let mut times = Self {
            traffic,
            commits: HashMap::new(),
            acks: acks.collect(),
            fetches: OnceLock::new(),
        };
        for commit in traffic
            .commits
            .iter()
            .filter(|commit| !is_aborted(commit, traffic))
        {
            let groups = times.commits.entry(&commit.partition).or_default();
            let rising = groups.entry(&commit.group).or_default();
            if rising.last().is_none_or(|last| last.offset < commit.offset) {
                rising.push(commit);
            }
        }
        times
    }

    /// Returns the first offset commit that moved a consumer group past `record`. If several groups read the partition,
    /// returns the commit of the slowest group. Returns `None` unless every group has committed past the record.
    pub(crate) fn first_commit_past(&self, record: Occurrence<'_>) -> Option<&'a CommittedOffset> {
        let partition = record.partition?;
        let offset = record.offset;
        let passing: Vec<_> = self
            .commits
            .get(partition)?
            .values()
            .map(|rising| {
                rising
                    .get(rising.partition_point(|commit| commit.offset <= offset))
                    .copied()
            })
            .collect::<Option<_>>()?;
        passing
            .into_iter()
            .max_by_key(|commit| (commit.transactional, commit.at))
    }

    /// Returns the application's recorded fetches whose responses included `record`.
    pub(crate) fn fetches(&self, record: Occurrence<'_>) -> impl Iterator<Item = &'a FetchedRange> {
        let all = &self.traffic.fetches;
        let by_partition = self.fetches.get_or_init(|| index_fetches(all));
        let own = record
            .partition
            .and_then(|partition| by_partition.get(partition));
        let own = own.map_or(&[][..], Vec::as_slice);
        let begun = &own[..own.partition_point(|fetch| fetch.start <= record.offset)];
        let mut positions: Vec<_> = begun
            .iter()
            .rev()
            .take_while(|fetch| fetch.highest_end > record.offset)
            .map(|fetch| fetch.position)
            .filter(|position| all[*position].offsets.contains(&record.offset))
            .collect();
        positions.sort_unstable();
        positions.into_iter().map(|position| &all[position])
    }

    /// Like [`Self::fetches`], without those of a person or a test that looks at the topic with `consume`.
    pub(crate) fn fetches_by_service(
        &self,
        record: Occurrence<'_>,
    ) -> impl Iterator<Item = &'a FetchedRange> {
        self.fetches(record)
            .filter(|fetch| !self.traffic.is_manual(fetch.client))
    }

    /// Returns the acked produce batch whose offsets include `record`. `None` if no such batch was recorded.
    pub(crate) fn acked_batch(&self, record: Occurrence<'a>) -> Option<&'a SentBatch> {
        let partition = record.partition?;
        let offset = record.offset;
        let ((of, base), batch) = self.acks.range(..=(partition, offset)).next_back()?;
        (*of == partition && offset < base + i64::from(batch.records)).then_some(batch)
    }
}

fn index_fetches(all: &[FetchedRange]) -> HashMap<Partition, Vec<IndexedFetch>> {
    let mut sorted = Vec::from_iter(all.iter().enumerate());
    sorted.sort_by_key(|(_, fetch)| fetch.offsets.start);
    let mut by_partition = HashMap::<_, Vec<IndexedFetch>>::new();
    for (position, fetch) in sorted {
        let earlier = by_partition.entry(fetch.partition.clone()).or_default();
        let end = fetch.offsets.end;
        earlier.push(IndexedFetch {
            position,
            start: fetch.offsets.start,
            highest_end: earlier.last().map_or(end, |last| last.highest_end.max(end)),
        });
    }
    by_partition
}

/// Whether the transaction with this commit has ended without success. The traffic does not link a commit to its producer,
/// so the next end of any transaction counts, with its retries.
fn is_aborted(commit: &CommittedOffset, traffic: &Traffic) -> bool {
    let ends = &traffic.transaction_ends;
    let later = &ends[ends.partition_point(|end| end.sent < commit.at)..];
    commit.transactional
        && later.first().is_some_and(|first| {
            let mut attempts = later
                .iter()
                .take_while(|end| end.is_commit && end.producer == first.producer);
            !attempts.any(|end| end.is_acked)
        })
}
