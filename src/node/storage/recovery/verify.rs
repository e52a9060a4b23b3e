//! Checks every byte of the segments against the checkpoint.
//!
//! Also finds the newest synced batch number in the index rows. A row is written only after its
//! batch was synced, so a write-ahead log that ends before that batch is damaged.

use std::collections::BTreeMap;
use std::io;

use crate::storage::disk::Disk;
use crate::storage::group::directory;
use crate::storage::index_row::{IndexRow, ROW};
use crate::storage::record::EntryKind;
use crate::storage::segment_file_cache::SegmentFileCache;
use crate::storage::segment_writer::FlushedLog;
use crate::storage::view::{LogView, Segment};
use crate::storage::{GroupId, damaged};

/// Number of index rows that are read and checked at once. These rows and [`BYTES_AT_ONCE`] of
/// their entries' payloads fit into a processor's cache.
const ROWS_AT_ONCE: u64 = 1024;
const BYTES_AT_ONCE: u64 = 128 << 10;
/// For less data, a second thread costs more than it saves.
const PARALLEL_BYTES: u64 = 32 << 20;
const MAX_THREADS: usize = 4;

/// Verifies the segments that `segments_of` selects from each log. Returns a description of the first damage in each
/// damaged log. An error means that the disk failed.
pub(super) fn verify_all(
    file_cache: &SegmentFileCache,
    logs: &BTreeMap<GroupId, FlushedLog>,
    segments_of: fn(&LogView) -> &[Segment],
) -> io::Result<BTreeMap<GroupId, String>> {
    let bytes: u64 = logs
        .values()
        .flat_map(|log| segments_of(&log.view))
        .map(|segment| segment.bytes)
        .sum();
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = if bytes < PARALLEL_BYTES {
        1
    } else {
        processors.min(MAX_THREADS)
    };
    let verify_share = |first: usize| {
        let mut damaged = Vec::new();
        for (id, FlushedLog { view, .. }) in logs.iter().skip(first).step_by(threads) {
            if let Some((_, error)) = first_damage(file_cache, *id, view, segments_of(view))? {
                damaged.push((*id, error.to_string()));
            }
        }
        Ok::<_, io::Error>(damaged)
    };
    #[cfg_attr(
        simulation,
        expect(
            clippy::disallowed_methods,
            reason = "these threads only read, and end before this call does"
        )
    )]
    let damaged = std::thread::scope(|scope| {
        let others: Vec<_> = (1..threads)
            .map(|n| scope.spawn(move || verify_share(n)))
            .collect();
        let mut all = verify_share(0)?;
        for other in others {
            all.extend(other.join().expect("a panic has ended the process")?);
        }
        Ok::<_, io::Error>(all)
    })?;
    Ok(damaged.into_iter().collect())
}

/// Verifies `segments`, which belong to the log of the Raft group `id`. Returns the first damaged segment and an error
/// that describes the damage, or `None` if all are valid. Fails on an I/O error that does not indicate damaged data.
pub(super) fn first_damage<'a>(
    file_cache: &SegmentFileCache,
    id: GroupId,
    view: &LogView,
    segments: &'a [Segment],
) -> io::Result<Option<(&'a Segment, io::Error)>> {
    for segment in segments {
        let check = SegmentCheck::new(file_cache, id, view, segment);
        match check.run(ROWS_AT_ONCE).1 {
            Ok(()) => {}
            Err(error) if is_damage(&error) => return Ok(Some((segment, error))),
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Reads one log segment of the Raft group `id` from disk and verifies it. Fails if it is damaged or cannot be read.
pub(crate) fn check_segment(
    file_cache: &SegmentFileCache,
    id: GroupId,
    segment: &Segment,
) -> io::Result<()> {
    let no_log = LogView::default();
    let check = SegmentCheck::new(file_cache, id, &no_log, segment);
    check.run(ROWS_AT_ONCE).1
}

/// Truncates the log that `view` describes, so that it ends before its first damaged entry. Changes no files. Returns
/// the damaged segment and all later ones, or an empty list if the log is intact. Fails on a disk I/O error.
///
/// If the damaged segment begins with valid entries, they stay in the log, so the caller must not delete that segment's
/// files.
pub(super) fn truncate_damaged(
    file_cache: &SegmentFileCache,
    id: GroupId,
    view: &mut LogView,
) -> io::Result<Vec<Segment>> {
    let Some((damaged, _)) = first_damage(file_cache, id, view, &view.segments)? else {
        return Ok(Vec::new());
    };
    let damaged = *damaged;
    let (last, _) = SegmentCheck::new(file_cache, id, view, &damaged).run(1);
    let rest = view
        .segments
        .iter()
        .filter(|one| one.first >= damaged.first)
        .copied()
        .collect();
    view.truncate_at_damage(&damaged, last.as_ref());
    Ok(rest)
}

/// Whether `error` means that a file is missing, truncated or corrupt. Callers treat any other error as a failure of
/// the disk itself.
pub(super) fn is_damage(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData
    )
}

/// Checks one segment against the checkpoint.
struct SegmentCheck<'a> {
    file_cache: &'a SegmentFileCache,
    id: GroupId,
    directory: String,
    view: &'a LogView,
    segment: &'a Segment,
}

impl<'a> SegmentCheck<'a> {
    fn new(
        file_cache: &'a SegmentFileCache,
        id: GroupId,
        view: &'a LogView,
        segment: &'a Segment,
    ) -> Self {
        Self {
            file_cache,
            id,
            directory: directory(id),
            view,
            segment,
        }
    }

    /// Checks the segment's index rows and payloads, `at_once` rows at a time. Returns the damage,
    /// and the last row before the rows with the damage. With `at_once` = 1, this is exactly the
    /// last valid row.
    fn run(&self, at_once: u64) -> (Option<IndexRow>, io::Result<()>) {
        let segment = self.segment;
        let mut last: Option<IndexRow> = None;
        let mut next = segment.first;
        while next <= segment.last.index {
            let count = (segment.last.index + 1 - next).min(at_once);
            match self.rows(next, count, last.as_ref()) {
                Ok(row) => last = row,
                Err(error) => return (last, Err(error)),
            }
            next += count;
        }
        let end = last.map(|row| (row.end_position(), row.end_offset(), row.at));
        let ends = end == Some((segment.bytes, segment.end_offset, segment.last));
        let what = "its end differs from the checkpoint";
        let ended = if ends { Ok(()) } else { Err(self.wrong(what)) };
        (last, ended)
    }

    /// Checks `count` index rows, starting with the row of entry `from`, and the payloads of their
    /// entries. Returns the last row.
    fn rows(
        &self,
        from: u64,
        count: u64,
        before: Option<&IndexRow>,
    ) -> io::Result<Option<IndexRow>> {
        let segment = self.segment;
        let rows = self
            .file_cache
            .read_rows(self.id, &self.directory, segment, from, count)?;
        let mut position = before.map_or(0, IndexRow::end_position);
        let mut offset = before.map_or(segment.base_offset, IndexRow::end_offset);
        for row in &rows {
            if (row.position, row.base_offset) != (position, offset) {
                return Err(self.wrong(&format!(
                    "entry {} does not follow the previous one",
                    row.at.index
                )));
            }
            check_member(self.view, row).map_err(|what| self.wrong(&what))?;
            position = row.end_position();
            offset = row.end_offset();
        }
        check_data(self.file_cache, &self.directory, segment, &rows)?;
        Ok(rows.last().copied())
    }

    fn wrong(&self, what: &str) -> io::Error {
        let file = self.segment.index_file_name();
        damaged(format!("{}/{file}: {what}", self.directory))
    }
}

fn check_member(view: &LogView, row: &IndexRow) -> Result<(), String> {
    let purged = view
        .purged
        .is_some_and(|purged| row.at.index <= purged.index);
    if row.kind != EntryKind::Membership || purged {
        return Ok(());
    }
    let known = view
        .members
        .get(&row.at.index)
        .map(|bytes| crc32c::crc32c(bytes));
    if known == Some(row.crc) {
        return Ok(());
    }
    Err(format!(
        "the checkpoint lacks the membership of entry {}",
        row.at.index
    ))
}

fn check_data(
    file_cache: &SegmentFileCache,
    directory: &str,
    segment: &Segment,
    rows: &[IndexRow],
) -> io::Result<()> {
    let mut rest = rows;
    while let Some(first) = rest.first() {
        let together = |row: &&IndexRow| row.end_position() - first.position <= BYTES_AT_ONCE;
        let count = rest.iter().take_while(together).count().max(1);
        let (now, later) = rest.split_at(count);
        file_cache.read_payloads(directory, segment, now)?;
        rest = later;
    }
    Ok(())
}

/// What a group's segment files show: the newest synced batch and the highest segment number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SyncEvidence {
    /// The newest synced write-ahead log batch in the index rows; 0 if there is none.
    pub batch_seq: u64,
    /// The highest number in the segments' file names. New segments get higher numbers.
    pub number: u64,
}

/// Scans the segment files of the Raft group `id` to learn how far its log was written before a restart. Returns the
/// highest segment number, and the sequence number of the newest write-ahead log batch known to be synced. Fails on an
/// I/O error.
pub(super) fn sync_evidence(disk: &std::sync::Arc<Disk>, id: GroupId) -> io::Result<SyncEvidence> {
    let directory = directory(id);
    let mut evidence = SyncEvidence::default();
    for name in disk.list(&directory)? {
        let Some(number) = segment_number(&name) else {
            continue;
        };
        evidence.number = evidence.number.max(number);
        if matches!(name.rsplit_once('.'), Some((_, "idx")))
            && let Some(row) = last_row(disk, id, &format!("{directory}/{name}"))?
        {
            let synced = if row.unsynced { 0 } else { row.batch_seq };
            evidence.batch_seq = evidence.batch_seq.max(synced);
        }
    }
    Ok(evidence)
}

/// Parses the number in the name of a segment's file. `None` for the name of any other file.
pub(super) fn segment_number(name: &str) -> Option<u64> {
    let name = name.strip_suffix(".copy").unwrap_or(name);
    let stem = name
        .strip_suffix(".idx")
        .or_else(|| name.strip_suffix(".log"))?;
    u64::from_str_radix(stem.split_once('-')?.1, 16).ok()
}

/// Finds the last valid row of a file. Searches from the end, where a power loss may have left
/// garbage.
fn last_row(disk: &std::sync::Arc<Disk>, id: GroupId, path: &str) -> io::Result<Option<IndexRow>> {
    let file = disk.open_file(path)?;
    let mut end = file.len()? / ROW as u64;
    while end > 0 {
        let start = end.saturating_sub(ROWS_AT_ONCE.min(64));
        let mut bytes = vec![0; ((end - start) as usize) * ROW];
        file.read_at(&mut bytes, start * ROW as u64)?;
        let row = bytes
            .chunks(ROW)
            .rev()
            .find_map(|row| IndexRow::decode(id, row));
        if row.is_some() {
            return Ok(row);
        }
        end = start;
    }
    Ok(None)
}
