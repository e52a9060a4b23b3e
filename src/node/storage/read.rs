//! Reads of a log: entries for Raft, batches for consumers, offsets, epochs and timestamps.
//!
//! The newest entries come from memory (the tail), all others from their segment: first the index
//! rows, then the payloads in one piece, which are checked against their checksums. Files are read
//! without holding the lock. If a truncation or a purge removes entries meanwhile, the read starts
//! again, so it never mixes two versions of the log.
//!
//! A node may have only one async thread, which must not block: its peers mark a node as down after
//! 250 ms of silence. So async calls read from memory directly, and from files on a blocking
//! thread. Consumers and followers that keep up need no thread switch.

use std::cell::Cell;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use chronik_platform::host::thread;
use chronik_protocol::records::BatchHeader;

use super::entries::{
    BatchCollector, ConsecutiveEntries, EntryBytes, SegmentRange, find_segment_range, payload_len,
    read_cached,
};
use super::group::LogInner;
use super::index_row::IndexRow;
use super::segment_file_cache::SegmentFileCache;
use super::view::Segment;
use super::{GroupLog, LogEntry, batches, rejected};

/// Maximum number of index rows per read.
const ROWS_AT_ONCE: u64 = 512;
/// An entry is read and checked as a whole. One above this size is not read just to fill up a response, because the
/// next fetch would read it again.
const LARGE_ENTRY_BYTES: usize = 64 << 10;
/// A read starts again if entries are removed meanwhile. After this many attempts it fails.
const ATTEMPTS: usize = 16;

impl GroupLog {
    /// Returns the entries of an index range in order: at most `max_bytes` of payload, but at least one
    /// entry. Fails if a segment is damaged or cannot be read.
    pub(crate) async fn entries(
        &self,
        range: Range<u64>,
        max_bytes: usize,
    ) -> io::Result<Vec<LogEntry>> {
        self.read_async(move |reader| reader.entries(range.clone(), max_bytes))
            .await
    }

    /// Reads whole record batches, starting with the one that contains `start_offset` and stopping before `end_offset`.
    /// Returns at most `max_bytes`, unless the first batch alone is larger. Fails if a segment is damaged or cannot be
    /// read.
    pub(crate) async fn batches(
        &self,
        start_offset: i64,
        end_offset: i64,
        max_bytes: usize,
    ) -> io::Result<Bytes> {
        let _permit = self.storage.shared().batch_reads.acquire().await;
        self.read_async(move |reader| reader.batches(start_offset, end_offset, max_bytes))
            .await
    }

    async fn read_async<T: Send + 'static>(
        &self,
        read: impl Fn(&Reader<'_>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let memory_only = Reader {
            log: &self.inner,
            files: None,
        };
        match read(&memory_only) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let log = self.clone();
                thread::spawn_blocking(move || read(&log.reader())).await?
            }
            result => result,
        }
    }

    /// Returns a reader of this log that does blocking file I/O. Do not use it on an async thread.
    pub(crate) fn reader(&self) -> Reader<'_> {
        Reader {
            log: &self.inner,
            files: Some(&self.storage.shared().file_cache),
        }
    }

    /// Reads whole record batches in `start_offset..end_offset`, starting with the batch that contains `start_offset`.
    /// Stays within `max_bytes`, unless the first batch alone is larger. The range must not be empty or begin before
    /// the start of the log.
    ///
    /// Fails if a segment is damaged or cannot be read. Does blocking I/O; async callers use [`GroupLog::batches`].
    pub(crate) fn read_batches(
        &self,
        start_offset: i64,
        end_offset: i64,
        max_bytes: usize,
    ) -> io::Result<Bytes> {
        self.reader().batches(start_offset, end_offset, max_bytes)
    }

    /// Returns the base offset of the first batch that overlaps `offsets` and has a timestamp of at least `timestamp`
    /// (Unix time in ms). Returns `None` if there is no such batch.
    ///
    /// Does blocking I/O. Fails if a segment is damaged or cannot be read.
    pub(crate) fn batch_with_timestamp(
        &self,
        timestamp: i64,
        offsets: Range<i64>,
    ) -> io::Result<Option<i64>> {
        let reader = self.reader();
        let is_late = |max| max >= timestamp;
        reader.retry_if_truncated(|| {
            let mut found = None;
            let later = reader.scan_compacted(&offsets, is_late, |header| {
                let is_match = header.count > 0 && is_late(header.max_timestamp);
                found = is_match.then_some(header.base_offset);
                found.is_some()
            })?;
            match found {
                Some(base) => Ok(Some(base)),
                None => reader.batch_since(timestamp, &later),
            }
        })
    }

    /// Finds the batch with the largest timestamp among those that overlap `offsets`, and returns its base offset.
    /// Returns `None` if there is no such batch.
    ///
    /// Blocks on file reads. Fails if a segment is damaged or unreadable.
    pub(crate) fn batch_with_max_timestamp(&self, offsets: Range<i64>) -> io::Result<Option<i64>> {
        let reader = self.reader();
        reader.retry_if_truncated(|| {
            let largest = Cell::new(-1);
            let is_larger = |timestamp| timestamp > largest.get();
            let mut compacted = None;
            let later = reader.scan_compacted(&offsets, is_larger, |header| {
                if header.count > 0 && is_larger(header.max_timestamp) {
                    largest.set(header.max_timestamp);
                    compacted = Some(header.base_offset);
                }
                false
            })?;
            let of_compacted = largest.get();
            reader.scan(&later, is_larger, |_, timestamp| {
                largest.set(largest.get().max(timestamp));
                false
            })?;
            match largest.get() {
                largest if largest == of_compacted => Ok(compacted),
                largest => reader.batch_since(largest, &later),
            }
        })
    }

    /// The offset that the next record gets.
    pub(crate) fn log_end(&self) -> i64 {
        self.inner.lock().view.next_offset
    }

    /// Size of the log's data files.
    pub(crate) fn bytes(&self) -> u64 {
        let visible = self.inner.lock();
        visible.view.all_segments().map(|one| one.bytes).sum()
    }

    /// Finds where a leader epoch ends in this log, which lets clients detect truncation (KIP-320). Returns the latest
    /// epoch at or below `epoch`, and its end offset, like Kafka's `LeaderEpochFileCache`. Returns (-1, -1) for a
    /// negative or future epoch.
    pub(crate) fn epoch_end(&self, epoch: i32) -> (i32, i64) {
        let visible = self.inner.lock();
        let view = &visible.view;
        let log_start = visible.log_start();
        view.terms.end_of(epoch, log_start, view.next_offset)
    }

    /// The leader epoch of the record at `offset`; -1 if there is no such record.
    pub(crate) fn epoch_at(&self, offset: i64) -> i32 {
        let visible = self.inner.lock();
        let view = &visible.view;
        let within = (visible.log_start()..view.next_offset).contains(&offset);
        within
            .then(|| view.terms.epoch_at(offset))
            .flatten()
            .unwrap_or(-1)
    }
}

pub(crate) struct Reader<'a> {
    pub log: &'a LogInner,
    /// If this is `None`, a read that needs a file fails with `WouldBlock`.
    files: Option<&'a SegmentFileCache>,
}

impl Reader<'_> {
    /// Reads the Raft log entries with an index in `range`, up to `max_bytes` of payload. The first entry may exceed
    /// that limit.
    ///
    /// Fails if a segment is damaged or unreadable. Fails with `WouldBlock` if the entries must be read from disk but
    /// this reader is restricted to memory.
    pub(crate) fn entries(&self, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<LogEntry>> {
        self.retry_if_truncated(|| {
            let Some(first) = self.log.lock().view.first_index() else {
                return Ok(Vec::new());
            };
            let mut entries = Vec::new();
            let mut next = range.start.max(first);
            let mut left = max_bytes;
            while next < range.end
                && (left > 0 || entries.is_empty())
                && let Some(chunk) = self.chunk(next..range.end, left)?
            {
                next += chunk.rows.len() as u64;
                for entry in chunk.entries()? {
                    let size = payload_len(&entry.payload);
                    if size > left && !entries.is_empty() {
                        return Ok(entries);
                    }
                    left = left.saturating_sub(size);
                    entries.push(entry);
                }
            }
            Ok(entries)
        })
    }

    fn batches(&self, from: i64, below: i64, max_bytes: usize) -> io::Result<Bytes> {
        self.retry_if_truncated(|| {
            let (start, end) = {
                let view = &self.log.lock().view;
                (view.first_offset(), view.next_offset)
            };
            let below = below.min(end);
            if from < start || from >= below {
                let what = format!("{}: offset {from} is not in {start}..{below}", self.log.id);
                return Err(rejected(what));
            }
            let mut selected = BatchCollector::new(from..below, max_bytes);
            let from = self.compacted_batches(from, &mut selected)?;
            if selected.full || from >= below {
                return Ok(selected.into_bytes());
            }
            let mut next = self.index_of(from)?;
            while !selected.full
                && let Some(chunk) =
                    self.chunk(next..u64::MAX, with_read_ahead(selected.remaining_bytes()))?
            {
                next += chunk.rows.len() as u64;
                selected.add_batches(self.log.id, chunk)?;
                let left = selected.remaining_bytes();
                if !selected.full
                    && left <= max_bytes / 2
                    && self.is_entry_larger_than(next, left.max(LARGE_ENTRY_BYTES))
                {
                    break;
                }
            }
            Ok(selected.into_bytes())
        })
    }

    /// Whether the entry at `index` is known to have more than `bytes`.
    fn is_entry_larger_than(&self, index: u64, bytes: usize) -> bool {
        self.rows(index..index + 1)
            .is_ok_and(|rows| rows[0].length as usize > bytes)
    }

    /// The base offset of the first batch in `offsets` with a record since `timestamp`.
    fn batch_since(&self, timestamp: i64, offsets: &Range<i64>) -> io::Result<Option<i64>> {
        let mut found = None;
        let is_late = |max| max >= timestamp;
        self.scan(offsets, is_late, |row, max| {
            found = is_late(max).then_some(row.at.index);
            found.is_some()
        })?;
        let Some(index) = found else {
            return Ok(None);
        };
        let base = self
            .headers_of(index, offsets.start)?
            .into_iter()
            .find(|header| is_late(header.max_timestamp))
            .map(|header| header.base_offset);
        Ok(base.filter(|base| *base < offsets.end))
    }

    /// The headers of an entry's batches that end after offset `from`.
    fn headers_of(&self, index: u64, from: i64) -> io::Result<Vec<BatchHeader>> {
        let chunk = self.chunk(index..index + 1, 0)?;
        let pieces = chunk.map_or_default(ConsecutiveEntries::into_batch_buffers);
        let headers = pieces
            .iter()
            .flat_map(|piece| batches::iter_batches(piece))
            .map(|batch| batch.map(|batch| batch.header));
        let is_after = |header: &BatchHeader| header.last_offset() >= from;
        headers
            .filter(|header| header.as_ref().map_or(true, is_after))
            .collect()
    }

    /// Repeats a read until no entry was removed while it ran.
    fn retry_if_truncated<T>(&self, read: impl Fn() -> io::Result<T>) -> io::Result<T> {
        for _ in 0..ATTEMPTS {
            let before = self.log.lock().generation;
            let result = read();
            if self.log.lock().generation == before {
                return result;
            }
        }
        let id = self.log.id;
        let what = format!("{id}: the log changes faster than it can be read");
        Err(io::Error::new(io::ErrorKind::Interrupted, what))
    }

    /// The cache of open segment files. Fails with `WouldBlock` if this reader may only read from memory.
    pub(crate) fn file_cache(&self) -> io::Result<&SegmentFileCache> {
        self.files.ok_or(io::ErrorKind::WouldBlock.into())
    }

    /// Reads the first entries of `range`, from memory or from one segment. `None` if none exist.
    fn chunk(&self, range: Range<u64>, max_bytes: usize) -> io::Result<Option<ConsecutiveEntries>> {
        let visible = self.log.lock();
        if visible.tail.get(range.start).is_some() {
            return Ok(Some(read_cached(&visible, range, max_bytes)));
        }
        let Some(place) = find_segment_range(&visible, &range) else {
            return Ok(None);
        };
        drop(visible);
        let mut rows = self.rows_on_disk(&place, range.start)?;
        let mut bytes = 0;
        let fitting = rows.iter().take_while(|row| {
            bytes += row.length as usize;
            bytes <= max_bytes
        });
        rows.truncate(fitting.count().max(1));
        let data = self
            .file_cache()?
            .read_payloads(&self.log.directory, &place.segment, &rows)?;
        Ok(Some(ConsecutiveEntries {
            rows,
            bytes: EntryBytes::Together(data, place.members),
        }))
    }

    fn rows_on_disk(&self, place: &SegmentRange, from: u64) -> io::Result<Vec<IndexRow>> {
        let count = (place.end - from).min(ROWS_AT_ONCE);
        let LogInner { id, directory, .. } = self.log;
        self.file_cache()?
            .read_rows(*id, directory, &place.segment, from, count)
    }

    /// Reads the first rows of `range`, at least one, from memory or from one segment.
    fn rows(&self, range: Range<u64>) -> io::Result<Vec<IndexRow>> {
        let visible = self.log.lock();
        if let Some(entry) = visible.tail.get(range.start) {
            return Ok(vec![entry.row]);
        }
        let place = find_segment_range(&visible, &range).ok_or(io::ErrorKind::NotFound)?;
        drop(visible);
        self.rows_on_disk(&place, range.start)
    }

    /// Finds the entry that contains the record at `offset`. The offset must be in the log.
    fn index_of(&self, offset: i64) -> io::Result<u64> {
        let visible = self.log.lock();
        if let Some(entry) = visible.tail.entry_at_offset(offset) {
            return Ok(entry.row.at.index);
        }
        let segments = &visible.view.segments;
        let after = segments.partition_point(|segment| segment.base_offset <= offset);
        let segment = *segments[..after].last().ok_or(io::ErrorKind::NotFound)?;
        let in_memory = visible.tail.first_index().unwrap_or(u64::MAX);
        drop(visible);
        let mut low = segment.first;
        let mut high = in_memory.min(segment.last.index + 1);
        while low < high {
            let middle = low + (high - low) / 2;
            if self.rows(middle..middle + 1)?[0].end_offset() <= offset {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    /// Passes the index rows in `offsets` to `is_last`, in order, until it returns true. Also passes
    /// the largest timestamp of the entry's batches in `offsets`. Skips a segment if `wanted` returns
    /// false for the segment's largest timestamp.
    fn scan(
        &self,
        offsets: &Range<i64>,
        wanted: impl Fn(i64) -> bool,
        mut is_last: impl FnMut(&IndexRow, i64) -> bool,
    ) -> io::Result<()> {
        let (first, segments) = {
            let view = &self.log.lock().view;
            let first = view.first_index().unwrap_or(u64::MAX);
            (first, view.segments.clone())
        };
        let is_inside =
            |one: &&Segment| one.base_offset < offsets.end && one.end_offset > offsets.start;
        for segment in segments.iter().filter(is_inside) {
            let mut next = segment.first.max(first);
            while wanted(segment.max_timestamp) && next <= segment.last.index {
                let rows = self.rows(next..segment.last.index + 1)?;
                for row in rows.iter().filter(|row| row.end_offset() > offsets.start) {
                    if row.base_offset >= offsets.end
                        || is_last(row, self.max_timestamp(row, offsets.start)?)
                    {
                        return Ok(());
                    }
                }
                next += rows.len() as u64;
            }
        }
        Ok(())
    }

    /// The largest timestamp of an entry's batches that end after offset `from`.
    fn max_timestamp(&self, row: &IndexRow, from: i64) -> io::Result<i64> {
        if row.base_offset >= from {
            return Ok(row.max_timestamp);
        }
        let headers = self.headers_of(row.at.index, from)?;
        Ok(headers
            .iter()
            .map(|header| header.max_timestamp)
            .max()
            .unwrap_or(-1))
    }
}

/// Adds room for the entries that a response takes only in part. After a second read for them, all batches would have to
/// be copied into one buffer. A small read grows by a sixteenth at most.
fn with_read_ahead(bytes: usize) -> usize {
    bytes.saturating_add(LARGE_ENTRY_BYTES.min(bytes / 16))
}
