//! Copies compacted segments to another replica, which gets them together with a snapshot.
//!
//! The receiver asks for each file in pieces, and checks every byte when all are there. The segments
//! become part of its log when the snapshot replaces its entries ([`GroupLog::reset`]). The sender
//! keeps nothing: if a pass has replaced a segment meanwhile, the receiver starts again.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message;
use tokio::time::Instant;

use super::GroupLog;
use crate::storage::damaged;
use crate::storage::disk::DiskFile;
use crate::storage::index_row::ROW;
use crate::storage::record::LogChange;
use crate::storage::recovery::check_segment;
use crate::storage::view::Segment;

const PIECE: u64 = 1 << 20;
/// No pass starts while a replica copies the segments: for this long after it has asked for a piece.
const COPY_PAUSE: Duration = Duration::from_secs(5);

/// The compacted segments of a log.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CompactedSegments {
    #[prost(message, repeated, tag = "1")]
    pub segments: Vec<Segment>,
    #[prost(sint64, tag = "2")]
    pub tombstones_upto: i64,
}

impl CompactedSegments {
    /// Converts these compacted segments into the `LogChange` operations that add them to a log.
    pub(crate) fn into_changes(self) -> impl Iterator<Item = LogChange> {
        let trim = LogChange::TrimCompacted {
            log_start: 0,
            tombstones_upto: self.tombstones_upto,
        };
        self.segments
            .into_iter()
            .map(LogChange::Compact)
            .chain([trim])
    }
}

/// A file that is being copied.
pub(crate) struct CopiedFile {
    /// Its name on the sender.
    pub name: String,
    pub length: u64,
    file: DiskFile,
}

impl CopiedFile {
    /// Writes a chunk received from another replica at byte `position`, and syncs the file after its last chunk. Fails
    /// if the disk is out of space, or if the write or the sync fails.
    pub(crate) fn write(&self, chunk: &[u8], position: u64) -> io::Result<()> {
        let capacity = self.file.capacity();
        let length = chunk.len() as u64;
        if length > capacity.bytes_above_reserve() {
            return Err(no_space());
        }
        self.file.write_at(chunk, position)?;
        capacity.record_write(length);
        if position + chunk.len() as u64 >= self.length {
            self.file.sync()?;
        }
        Ok(())
    }
}

impl GroupLog {
    pub(crate) fn compacted_segments(&self) -> CompactedSegments {
        let view = &self.inner.lock().view;
        CompactedSegments {
            segments: view.compacted.clone(),
            tombstones_upto: view.tombstones_upto,
        }
    }

    /// Whether another replica is copying this log's compacted segments, that is, has requested a part of them in the
    /// last five seconds. Compaction does not start during a copy.
    pub(crate) fn is_being_copied(&self) -> bool {
        let copied_at = self.inner.lock().copied_at;
        copied_at.is_some_and(|at| at.elapsed() < COPY_PAUSE)
    }

    /// Reads up to 1 MiB of the compacted segment file `name`, starting at byte `position`. Does blocking I/O. Fails if
    /// the log has no such file, if `position` is at or past its end, or on an I/O error.
    pub(crate) fn read_compacted(&self, name: &str, position: u64) -> io::Result<Bytes> {
        let mut visible = self.inner.lock();
        visible.copied_at = Some(Instant::now());
        let file = visible
            .view
            .compacted
            .iter()
            .flat_map(files)
            .into_iter()
            .find(|(known, _)| known == name);
        drop(visible);
        let (_, length) = file.ok_or(io::ErrorKind::NotFound)?;
        let left = length.saturating_sub(position);
        if left == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let path = format!("{}/{name}", self.inner.directory);
        let mut piece = BytesMut::zeroed(left.min(PIECE) as usize);
        self.shared()
            .file_cache
            .get(&path)?
            .read_at(&mut piece, position)?;
        Ok(piece.freeze())
    }

    /// Creates empty local files into which another replica's compacted segments can be copied. `source_segments`
    /// describes those segments. Returns the same description with locally assigned file numbers, and the files to
    /// fill.
    ///
    /// Does blocking I/O. Fails if the disk is out of space, a segment ends before it starts, or a file cannot be
    /// created.
    pub(crate) fn create_copy(
        &self,
        source_segments: CompactedSegments,
    ) -> io::Result<(CompactedSegments, Vec<CopiedFile>)> {
        let shared = self.shared();
        let bytes: u64 = source_segments
            .segments
            .iter()
            .map(|segment| segment.bytes)
            .sum();
        if bytes > shared.disk.capacity.bytes_above_reserve() {
            return Err(no_space());
        }
        shared.disk.create_dir(&self.inner.directory)?;
        shared.disk.sync_dir("groups")?;
        let mut copy = source_segments;
        let mut copied = Vec::new();
        for segment in &mut copy.segments {
            if segment.last.index < segment.first {
                return Err(damaged(
                    "a compacted segment ends before it starts".to_owned(),
                ));
            }
            let sent = files(segment);
            segment.number = shared.next_segment_number();
            for ((name, length), (own, _)) in sent.into_iter().zip(files(segment)) {
                let file = shared
                    .disk
                    .create(&format!("{}/{own}", self.inner.directory))?;
                copied.push(CopiedFile { name, length, file });
            }
        }
        Ok((copy, copied))
    }

    /// Verifies compacted segments that were copied from another replica, and sets them aside. They become part of this
    /// log when [`GroupLog::reset`] next replaces its contents.
    ///
    /// Does blocking I/O. Fails on an I/O error, or if a segment is damaged or the log was removed.
    pub(crate) fn stage_copy(&self, copy: CompactedSegments) -> io::Result<()> {
        for segment in &copy.segments {
            check_segment(&self.shared().file_cache, self.inner.id, segment)?;
        }
        self.shared().disk.sync_dir(&self.inner.directory)?;
        self.lock()?.staged = Some(copy);
        Ok(())
    }

    /// Deletes the compacted segments that were copied from another replica but did not become part of this log. Does
    /// blocking I/O. Fails if a file cannot be deleted.
    pub(crate) fn discard_unused(&self, copied_segments: &CompactedSegments) -> io::Result<()> {
        let mut visible = self.inner.lock();
        visible.staged = None;
        let is_used = |segment: &&Segment| visible.view.compacted.contains(segment);
        let unused: Vec<_> = (copied_segments.segments.iter())
            .filter(|segment| !is_used(segment))
            .flat_map(files)
            .collect();
        drop(visible);
        for (name, _) in unused {
            let path = format!("{}/{name}", self.inner.directory);
            self.shared().file_cache.forget(&path);
            self.shared().disk.remove(&path)?;
        }
        Ok(())
    }
}

fn no_space() -> io::Error {
    let what = "the disk has no space for the compacted segments";
    io::Error::new(io::ErrorKind::StorageFull, what)
}

/// The names and sizes of a segment's files.
fn files(segment: &Segment) -> [(String, u64); 2] {
    [
        (segment.data_file(), segment.bytes),
        (
            segment.index_file_name(),
            segment.entry_count() * ROW as u64,
        ),
    ]
}
