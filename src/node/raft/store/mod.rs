//! Implements openraft's log storage with a group's log.

use std::fmt::Debug;
use std::future::ready;
use std::io;
use std::ops::{Bound, RangeBounds};

use chronik_model::Bug;
use chronik_platform::host::thread;
use futures::{Stream, StreamExt, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use tokio::sync::{oneshot, watch};

use super::types::{self, Entry, LogId, TypeConfig, Vote};
use crate::planted_bugs;
use crate::storage::{GroupLog, LogEntry, LogPosition, OnSynced, Payload};

/// Maximum size in bytes of the entries in one append request, or in one read of committed entries.
const READ_BYTES: usize = 1 << 20;

/// Clones use the same log.
#[derive(Clone)]
pub(super) struct RaftLogStore {
    log: GroupLog,
    /// The log's last index; changes when entries are appended.
    end: watch::Sender<u64>,
}

impl RaftLogStore {
    pub(super) fn new(log: GroupLog) -> Self {
        let end = log.state().last.map_or(0, |last| last.index);
        let end = watch::Sender::new(end);
        Self { log, end }
    }

    /// Watches the index of the last log entry.
    pub(super) fn watch_last_index(&self) -> watch::Receiver<u64> {
        self.end.subscribe()
    }

    async fn read(&self, start: u64, end: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        if start >= end {
            return Ok(Vec::new());
        }
        let entries = self.log.entries(start..end, max_bytes).await?;
        entries
            .into_iter()
            .map(|entry| {
                types::raft_entry(entry).ok_or_else(|| {
                    io::Error::new(io::ErrorKind::InvalidData, "an unreadable membership entry")
                })
            })
            .collect()
    }

    fn bounds(&self, range: &impl RangeBounds<u64>) -> (u64, u64) {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => self.log.state().last.map_or(0, |last| last.index + 1),
        };
        (start, end)
    }

    /// One step of [`RaftLogReader::entries_stream`]: the next entries and the index after them.
    ///
    /// A missing entry is an error, because openraft applies what it reads here, and only its debug
    /// builds notice a gap.
    async fn step(&self, start: u64, end: u64) -> Option<(Vec<io::Result<Entry>>, u64)> {
        if start >= end {
            return None;
        }
        match self.read(start, end, READ_BYTES).await {
            Ok(entries) if entries.first().map(|first| first.log_id.index()) != Some(start) => {
                let error = io::Error::other(format!("no entry at index {start}"));
                Some((vec![Err(error)], end))
            }
            Ok(entries) => {
                let next = start + entries.len() as u64;
                Some((entries.into_iter().map(Ok).collect(), next))
            }
            Err(error) => Some((vec![Err(error)], end)),
        }
    }
}

impl RaftLogReader<TypeConfig> for RaftLogStore {
    fn entries_stream<R>(
        &mut self,
        range: R,
    ) -> impl Future<Output = impl Stream<Item = io::Result<Entry>> + Send>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = self.bounds(&range);
        let store = self.clone();
        let steps = stream::unfold((store, start), move |(store, start)| async move {
            let (entries, next) = store.step(start, end).await?;
            Some((stream::iter(entries), (store, next)))
        });
        ready(Box::pin(steps.flatten()))
    }

    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = self.bounds(&range);
        self.read(start, end, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, READ_BYTES).await
    }

    fn read_vote(&mut self) -> impl Future<Output = io::Result<Option<Vote>>> {
        ready(Ok(self.log.state().vote.map(types::to_raft_vote)))
    }
}

impl RaftLogStorage<TypeConfig> for RaftLogStore {
    type LogReader = Self;

    fn get_log_state(&mut self) -> impl Future<Output = io::Result<LogState<TypeConfig>>> {
        let state = self.log.state();
        ready(Ok(LogState {
            last_purged_log_id: state.purged.map(types::log_id),
            last_log_id: state.last.map(types::log_id),
        }))
    }

    fn get_log_reader(&mut self) -> impl Future<Output = Self> {
        ready(self.clone())
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        write_and_sync(|done| self.log.save_vote(types::saved_vote(vote), done)).await
    }

    /// Saves the commit position without a sync, so it may be too low after a restart. The node
    /// then applies the entries up to there, and gets the newer commit index from the leader.
    fn save_committed(&mut self, committed: Option<LogId>) -> impl Future<Output = io::Result<()>> {
        ready(
            self.log
                .save_committed(committed.as_ref().map(types::position)),
        )
    }

    fn read_committed(&mut self) -> impl Future<Output = io::Result<Option<LogId>>> {
        ready(Ok(self.log.state().committed.map(types::log_id)))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries
            .into_iter()
            .map(types::log_entry)
            .map(with_planted_bug)
            .collect();
        let last = entries.last().map(|entry| entry.at.index);
        self.log.wait_for_capacity().await;
        if planted_bugs::planted(Bug::AckBeforeSync) {
            self.log.append(entries, Box::new(drop))?;
            flushed.io_completed(Ok(()));
        } else {
            let done = Box::new(move |result| flushed.io_completed(result));
            self.log.append(entries, done)?;
        }
        if let Some(last) = last {
            self.end.send_replace(last);
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let log = self.log.clone();
        let last = last.as_ref().map(types::position);
        // Runs on a blocking thread, because it may read a file to find the offset after `last`.
        thread::spawn_blocking(move || log.truncate_after(last)).await?
    }

    fn purge(&mut self, upto: LogId) -> impl Future<Output = io::Result<()>> {
        let upto: LogPosition = types::position(&upto);
        let is_purged = self.log.state().purged.is_some_and(|purged| purged >= upto);
        ready(if is_purged {
            Ok(())
        } else {
            self.log.purge(upto)
        })
    }
}

/// Calls `write` to start a storage write, and waits until the data is synced. `write` must pass the callback that it
/// receives on to the storage. Fails if the write or the sync fails, or the storage is closed.
pub(super) async fn write_and_sync(
    write: impl FnOnce(OnSynced) -> io::Result<()>,
) -> io::Result<()> {
    let (sender, result) = oneshot::channel();
    // Sending fails if the receiver was dropped, which happens when the group shuts down.
    write(Box::new(move |result| drop(sender.send(result))))?;
    let result = result.await;
    result.map_err(|_| io::Error::other("the storage was closed"))?
}

#[cfg(test)]
mod tests;

fn with_planted_bug(mut entry: LogEntry) -> LogEntry {
    if planted_bugs::planted(Bug::ReplicaDiverges)
        && let Payload::Data(batches) = &mut entry.payload
    {
        *batches = planted_bugs::records::corrupt_on_follower(batches.clone());
    }
    entry
}
