//! The open segment files, shared by readers and the writer. Their number is limited.
//!
//! Closing a file and opening it again loses no unsynced bytes: they are in the page cache, which
//! belongs to the file and not to the handle.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use chronik_model::defaults::MAX_OPEN_SEGMENT_FILES;
use chronik_platform::host::HashMap;

use super::disk::{Disk, DiskFile};
use super::index_row::{IndexRow, ROW};
use super::view::Segment;
use super::{GroupId, damaged};

pub(crate) struct SegmentFileCache {
    disk: Arc<Disk>,
    open: Mutex<OpenFiles>,
}

#[derive(Default)]
struct OpenFiles {
    files: HashMap<String, (Arc<DiskFile>, u64)>,
    clock: u64,
}

impl SegmentFileCache {
    pub(crate) fn new(disk: Arc<Disk>) -> Self {
        Self {
            disk,
            open: Mutex::default(),
        }
    }

    /// Opens an existing file, or returns its open handle. Fails if the file is missing or cannot be opened.
    pub(crate) fn get(&self, path: &str) -> io::Result<Arc<DiskFile>> {
        let mut open = self.open();
        open.clock += 1;
        let now = open.clock;
        if let Some((file, used)) = open.files.get_mut(path) {
            *used = now;
            return Ok(file.clone());
        }
        let file = Arc::new(self.disk.open_file(path)?);
        open.insert(path, &file);
        Ok(file)
    }

    /// Creates an empty file, or empties an existing one, and caches its handle. Fails if the parent directory is
    /// missing, or on an I/O error.
    pub(crate) fn create(&self, path: &str) -> io::Result<Arc<DiskFile>> {
        let file = Arc::new(self.disk.create(path)?);
        self.open().insert(path, &file);
        Ok(file)
    }

    /// Drops the cached handle of the file at `path`, if there is one. Call this before deleting the file.
    pub(crate) fn forget(&self, path: &str) {
        self.open().files.remove(path);
    }

    /// Closes all files in a directory that will be deleted.
    pub(crate) fn close_files_in(&self, directory: &str) {
        let inside = |path: &str| {
            path.strip_prefix(directory)
                .is_some_and(|p| p.starts_with('/'))
        };
        self.open().files.retain(|path, _| !inside(path));
    }

    /// Reads `count` rows of the index file of `segment`, which is in `directory`. Each row describes one Raft entry,
    /// and `first_index` is the Raft index of the first one to read. Fails if the file cannot be read or a row is
    /// damaged.
    pub(crate) fn read_rows(
        &self,
        group: GroupId,
        directory: &str,
        segment: &Segment,
        first_index: u64,
        count: u64,
    ) -> io::Result<Vec<IndexRow>> {
        let file = self.get(&format!("{directory}/{}", segment.index_file_name()))?;
        let bytes = file.read_new(
            count as usize * ROW,
            (first_index - segment.first) * ROW as u64,
        )?;
        let decode = |(first_index, bytes): (u64, &[u8])| {
            IndexRow::decode(group, bytes)
                .filter(|row| row.at.index == first_index)
                .ok_or_else(|| damaged(format!("{}: row {first_index} is damaged", file.path())))
        };
        (first_index..).zip(bytes.chunks(ROW)).map(decode).collect()
    }

    /// Reads the payloads of consecutive log entries from the file of `segment` in `directory`. `rows` gives each
    /// entry's position and checksum. Fails if the file cannot be read, a row points past the segment's end, or a
    /// checksum is wrong.
    pub(crate) fn read_payloads(
        &self,
        directory: &str,
        segment: &Segment,
        rows: &[IndexRow],
    ) -> io::Result<Bytes> {
        let (Some(first), Some(last)) = (rows.first(), rows.last()) else {
            return Ok(Bytes::new());
        };
        let length = last.end_position().saturating_sub(first.position);
        if length == 0 {
            return Ok(Bytes::new());
        }
        let file = self.get(&format!("{directory}/{}", segment.data_file()))?;
        if last.end_position() > segment.bytes {
            let path = file.path();
            let index = last.at.index;
            let what = format!("{path}: row {index} points past the end of the segment");
            return Err(damaged(what));
        }
        let bytes = file.read_new(length as usize, first.position)?;
        for row in rows {
            let from = row.position.checked_sub(first.position);
            let to = row.end_position().saturating_sub(first.position) as usize;
            let slice = from.and_then(|from| bytes.get(from as usize..to));
            let holds = row.end_position() == row.position
                || slice.is_some_and(|slice| crc32c::crc32c(slice) == row.crc);
            if !holds {
                let path = file.path();
                let index = row.at.index;
                let what = format!("{path}: the checksum of entry {index} is wrong");
                return Err(damaged(what));
            }
        }
        Ok(bytes.into())
    }

    fn open(&self) -> MutexGuard<'_, OpenFiles> {
        self.open
            .lock()
            .expect("no thread panics while it looks up a file")
    }
}

impl OpenFiles {
    fn insert(&mut self, path: &str, file: &Arc<DiskFile>) {
        if self.files.len() >= MAX_OPEN_SEGMENT_FILES {
            self.close_oldest();
        }
        self.clock += 1;
        self.files
            .insert(path.to_owned(), (file.clone(), self.clock));
    }

    /// Closes the least recently used quarter of the files. Closing many at once makes this search
    /// rare.
    fn close_oldest(&mut self) {
        let mut uses: Vec<u64> = self.files.values().map(|(_, used)| *used).collect();
        uses.sort_unstable();
        let newest_to_go = uses[uses.len() / 4];
        self.files.retain(|_, (_, used)| *used > newest_to_go);
    }
}
