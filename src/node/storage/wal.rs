//! The files of the write-ahead log, written by one thread.
//!
//! A file is filled with zeros and synced before it is used, because a sync takes half the time if
//! the bytes are already allocated. A background thread prepares the next file once the current one
//! is half full. After a checkpoint, files that replay no longer needs are deleted, or recycled
//! under a new number. The first file is small, because it is created while the node starts.
//!
//! A batch that does not fit into the rest of a file starts the next one. A batch larger than a
//! whole file makes its file longer. Each batch ends at the end of a disk sector, so the next batch
//! changes no sector with acknowledged bytes. A write that is interrupted by a power loss can then
//! only damage its own batch.
//!
//! ```text
//! wal-<number>.log:  64 bytes: magic, version, number, crc | batch | ... | zeros or old batches
//! batch:             header {seq, records, bytes, unsynced?} | record | record | ... | zeros
//! ```

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use chronik_model::{SyncMode, defaults};
use chronik_platform::host::thread::{self, JoinHandle};
use tokio::time::Instant;

use super::disk::{BLOCK, DirectFile, Disk, DiskFile, SECTOR, SpaceLevel};
use super::record::{BATCH, HEADER, LogChange, UNSYNCED, WalRecord, WalRecordHeader, padded};
use super::stats::StorageStats;

pub(super) const DIRECTORY: &str = "wal";
/// Position of the first batch in a file.
pub(super) const START: u64 = 64;
const MAGIC: [u8; 8] = *b"chronwal";
const VERSION: u32 = 1;
/// Payloads up to this size are copied into the buffer with the headers, which is cheaper than a
/// separate slice.
const COPIED: usize = 4096;
/// Zeros are written in pieces of this size. On a full disk, a file has one piece.
const ZEROS: usize = 256 << 10;
/// Maximum number of files kept for recycling. The number of files in use varies with the flusher's backlog. With two
/// spares, a heavy load spent 4 % of its CPU time on filling new files with zeros.
const MAX_SPARES: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WalPosition {
    pub file: u64,
    /// In bytes from the start of the file.
    pub position: u64,
    /// The number of the last batch before this position.
    pub seq: u64,
}

impl WalPosition {
    /// The start of the write-ahead log on a new node.
    pub(super) const ORIGIN: Self = Self {
        file: 1,
        position: START,
        seq: 0,
    };
}

/// The relative path of the write-ahead log file with this number.
pub(super) fn path(number: u64) -> String {
    format!("{DIRECTORY}/wal-{number:016x}.log")
}

/// Parses the number in the name of a write-ahead log file. `None` for the name of any other file.
pub(super) fn parse_file_number(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("wal-")?.strip_suffix(".log")?;
    u64::from_str_radix(digits, 16).ok()
}

/// Encodes the header of write-ahead log file `number`: magic bytes, format version, number and checksum.
pub(super) fn file_header(number: u64) -> [u8; START as usize] {
    let mut header = [0; START as usize];
    header[..8].copy_from_slice(&MAGIC);
    header[8..12].copy_from_slice(&VERSION.to_le_bytes());
    header[12..20].copy_from_slice(&number.to_le_bytes());
    let crc = crc32c::crc32c(&header[..20]);
    header[20..24].copy_from_slice(&crc.to_le_bytes());
    header
}

/// Creates or recycles files.
#[derive(Clone)]
pub(super) struct WalFileAllocator {
    disk: Arc<Disk>,
    largest: u64,
    spares: Arc<Mutex<Vec<u64>>>,
}

impl WalFileAllocator {
    /// Creates an allocator whose new files have at most `wal_bytes` bytes.
    pub(super) fn new(disk: Arc<Disk>, wal_bytes: u64) -> Self {
        Self {
            disk,
            largest: wal_bytes.max(START + HEADER as u64),
            spares: Arc::default(),
        }
    }

    /// Deletes the WAL file `number`, or keeps it as a spare for reuse. Call this once a checkpoint has made the file
    /// unnecessary for recovery. Fails if the file cannot be opened or deleted.
    pub(super) fn retire(&self, number: u64) -> io::Result<()> {
        let path = path(number);
        if !self.disk.exists(&path) {
            return Ok(());
        }
        let large = self.disk.open_file(&path)?.len()? >= self.largest;
        let mut spares = self.spares();
        // The first file is always deleted. If it exists and the checkpoint is lost, recovery
        // replays the write-ahead log from the first file, as if no later file had been recycled.
        let first = number == WalPosition::ORIGIN.file;
        if large && !first && spares.len() < MAX_SPARES {
            spares.push(number);
            return Ok(());
        }
        drop(spares);
        self.delete(number)
    }

    /// Deletes the spares that only a heavy load needs. One file remains as the successor of the file `current`: the
    /// next file if it is prepared already, and otherwise one spare. Fails if a file cannot be deleted.
    pub(super) fn delete_surplus_spares(&self, current: u64) -> io::Result<()> {
        let needed = usize::from(!self.disk.exists(&path(current + 1)));
        let mut spares = self.spares();
        let kept = needed.min(spares.len());
        let surplus = spares.split_off(kept);
        drop(spares);
        surplus
            .into_iter()
            .try_for_each(|number| self.delete(number))
    }

    fn delete(&self, number: u64) -> io::Result<()> {
        let remove = || self.disk.remove(&path(number));
        self.disk.capacity.retry_while_full(remove)
    }

    fn spares(&self) -> MutexGuard<'_, Vec<u64>> {
        self.spares
            .lock()
            .expect("no thread panics with the spares")
    }

    /// Returns a file that is ready for batches. Its name is durable.
    fn make(&self, number: u64) -> io::Result<DiskFile> {
        let spare = self.spares().pop();
        let path = path(number);
        let file = if let Some(spare) = spare {
            let rename = || self.disk.rename(&self::path(spare), &path);
            self.disk.capacity.retry_while_full(rename)?;
            self.disk.open_file(&path)?
        } else {
            self.fill(&path, number)?
        };
        self.disk.sync_dir(DIRECTORY)?;
        Ok(file)
    }

    fn fill(&self, path: &str, number: u64) -> io::Result<DiskFile> {
        let capacity = &self.disk.capacity;
        let file = capacity.retry_while_full(|| self.disk.create(path))?;
        let size = self.size(number);
        for at in (0..size).step_by(ZEROS) {
            write_zeros(&file, at..size.min(at + ZEROS as u64))?;
            if capacity.space() == SpaceLevel::Reserve {
                break;
            }
        }
        file.sync()?;
        Ok(file)
    }

    /// Each file is twice as large as the previous one, until the full size is reached. With larger
    /// steps, creating the next file could take longer than filling the current one. On a nearly
    /// full disk files are small, because other nodes may need the space too.
    fn size(&self, number: u64) -> u64 {
        let doublings = number.saturating_sub(1).min(20);
        let share = (self.disk.capacity.remaining_bytes() / 8).max(0) as u64;
        (defaults::FIRST_WAL_BYTES << doublings)
            .min(share)
            .max(defaults::FIRST_WAL_BYTES)
            .min(self.largest)
    }
}

/// Writes batches to the end of the write-ahead log.
pub(super) struct Wal {
    allocator: WalFileAllocator,
    sync: SyncMode,
    end: WalPosition,
    /// The current file. `None` until [`Wal::warm_up`].
    current: Option<CurrentWalFile>,
    next: Option<JoinHandle<io::Result<DiskFile>>>,
}

struct CurrentWalFile {
    file: DiskFile,
    /// In bytes.
    size: u64,
    /// The same file, opened for writes that bypass the page cache. `None` if batches are not
    /// synced, or if the file system does not support direct I/O.
    direct: Option<DirectFile>,
}

impl CurrentWalFile {
    fn open(file: DiskFile, end: u64, sync: SyncMode) -> io::Result<Self> {
        let size = file.len()?;
        let direct = match sync {
            SyncMode::Always => DirectFile::reopen(&file, end)?,
            SyncMode::Os | SyncMode::Simulated => None,
        };
        Ok(Self { file, size, direct })
    }

    /// Makes the file long enough for a batch that ends at `end`. A direct write is also a sync, so it could not be
    /// repeated on a full disk.
    fn allocate(&mut self, end: u64) -> io::Result<()> {
        let size = end.next_multiple_of(BLOCK as u64).max(self.size);
        write_zeros(&self.file, self.size..size)?;
        self.size = size;
        Ok(())
    }

    /// Writes a batch after the previous one, which ends at position `end`. Syncs the batch if
    /// `sync` is not [`SyncMode::Os`].
    fn append(&mut self, slices: &[IoSlice<'_>], end: u64, sync: SyncMode) -> io::Result<()> {
        if let Some(direct) = &mut self.direct {
            return direct.append(slices);
        }
        self.file.write_with_retry(slices, end)?;
        match sync {
            SyncMode::Always | SyncMode::Simulated => self.file.sync(),
            SyncMode::Os => Ok(()),
        }
    }
}

impl Wal {
    /// Creates a writer that appends at `wal_position`. Opens no file yet.
    pub(super) fn new(
        allocator: WalFileAllocator,
        sync: SyncMode,
        wal_position: WalPosition,
    ) -> Self {
        Self {
            allocator,
            sync,
            end: wal_position,
            current: None,
            next: None,
        }
    }

    /// Opens or creates the write-ahead log's current file in advance, so that the first write is not delayed. Fails if
    /// the file cannot be opened or written.
    pub(super) fn warm_up(&mut self) -> io::Result<()> {
        let path = path(self.end.file);
        if self.end.position == START || !self.allocator.disk.exists(&path) {
            let made = if self.allocator.disk.exists(&path) {
                self.allocator.disk.open_file(&path)?
            } else {
                self.allocator.make(self.end.file)?
            };
            return self.start_file(made);
        }
        let file = self.allocator.disk.open_file(&path)?;
        self.current = Some(CurrentWalFile::open(file, self.end.position, self.sync)?);
        Ok(())
    }

    /// Appends `records` to the write-ahead log as one batch, counts the write in `stats`, and returns the position
    /// after the batch. Fails on an I/O error.
    ///
    /// The configured `SyncMode` decides whether the batch is synced. A batch with a Raft vote is always synced, so
    /// that the node cannot vote twice in a term.
    pub(super) fn write(
        &mut self,
        records: &[&WalRecord],
        stats: &Mutex<StorageStats>,
    ) -> io::Result<WalPosition> {
        let body: usize = records
            .iter()
            .map(|r| HEADER + padded(r.payload().len()))
            .sum();
        self.make_room((HEADER + body) as u64)?;
        let end = self.end.position + (HEADER + body) as u64;
        let padding = end.next_multiple_of(SECTOR) - end;
        let total = end + padding - self.end.position;
        let seq = self.end.seq + 1;
        let opening = WalRecordHeader {
            kind: BATCH,
            batch_seq: seq,
            records: records.len() as u32,
            flags: if self.sync == SyncMode::Os {
                UNSYNCED
            } else {
                0
            },
            extra: body as u64 + padding,
            ..WalRecordHeader::default()
        };
        let sync = self.sync_for(records);
        let Some(current) = &mut self.current else {
            return Err(io::Error::other("no write-ahead log file is open"));
        };
        current.allocate(end)?;
        let mut encoded = EncodedBatch::new(self.end.file, &opening, records);
        encoded.pad(padding as usize);
        let started = Instant::now();
        current.append(&encoded.slices(), self.end.position, sync)?;
        let mut stats = stats.lock().expect("no thread panics while it counts");
        if sync != SyncMode::Os {
            stats.add_sync(started.elapsed());
        }
        stats.batches += 1;
        stats.records += records.len() as u64;
        stats.wal_bytes += total;
        drop(stats);
        self.end.position += total;
        self.end.seq = seq;
        Ok(self.end)
    }

    /// Votes are always synced. If a vote were lost, the node could vote for another candidate in
    /// the same term.
    fn sync_for(&self, records: &[&WalRecord]) -> SyncMode {
        let is_vote = |record: &&WalRecord| matches!(record.change, LogChange::Vote(_));
        if records.iter().any(is_vote) {
            return SyncMode::Always;
        }
        self.sync
    }

    /// Whether entries are acknowledged before they are synced.
    pub(super) fn acks_before_sync(&self) -> bool {
        self.sync == SyncMode::Os
    }

    /// Starts a thread that creates the next write-ahead log file, once the current file is half full. Fails if the
    /// thread cannot be started.
    pub(super) fn preallocate_next(&mut self) -> io::Result<()> {
        let half = self
            .current
            .as_ref()
            .is_some_and(|current| self.end.position > current.size / 2);
        if half && self.next.is_none() {
            let allocator = self.allocator.clone();
            let number = self.end.file + 1;
            let make = move || allocator.make(number);
            self.next = Some(thread::spawn("wal-next", make)?);
        }
        Ok(())
    }

    /// Waits for the creation of a next file that is no longer needed. Fails if that has failed.
    pub(super) fn close(mut self) -> io::Result<()> {
        self.next.take().map(joined).transpose().map(drop)
    }

    fn make_room(&mut self, total: u64) -> io::Result<()> {
        if self.current.is_none() {
            self.warm_up()?;
        }
        let size = self.current.as_ref().map_or(0, |current| current.size);
        if self.end.position == START || self.end.position + total <= size {
            return Ok(());
        }
        if self.sync == SyncMode::Os
            && let Some(current) = &self.current
        {
            // Votes in the next file will be synced. After a power loss, replay reaches them only
            // if this file is complete.
            current.file.sync()?;
        }
        let number = self.end.file + 1;
        let file = match self.next.take() {
            Some(making) => joined(making)?,
            None => self.allocator.make(number)?,
        };
        self.end.file = number;
        self.end.position = START;
        self.start_file(file)
    }

    /// Writes the header of a file. The sync of the first batch makes it durable.
    fn start_file(&mut self, file: DiskFile) -> io::Result<()> {
        file.write_with_retry(&[IoSlice::new(&file_header(self.end.file))], 0)?;
        self.current = Some(CurrentWalFile::open(file, START, self.sync)?);
        Ok(())
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        if let Some(making) = self.next.take() {
            drop(joined(making));
        }
    }
}

fn write_zeros(file: &DiskFile, range: Range<u64>) -> io::Result<()> {
    static PIECE: [u8; BLOCK] = [0; BLOCK];
    if range.is_empty() {
        return Ok(());
    }
    let piece = |at| IoSlice::new(&PIECE[..BLOCK.min((range.end - at) as usize)]);
    let pieces: Vec<_> = range.clone().step_by(BLOCK).map(piece).collect();
    file.write_with_retry(&pieces, range.start)
}

fn joined(making: JoinHandle<io::Result<DiskFile>>) -> io::Result<DiskFile> {
    making.join().expect("a panic has ended the process")
}

/// A batch as slices. Headers, small payloads and padding are in one buffer; large payloads are not
/// copied.
struct EncodedBatch<'a> {
    buffer: Vec<u8>,
    /// Each large payload, and the position in `buffer` where it has to be inserted.
    large: Vec<(usize, &'a [u8])>,
}

impl<'a> EncodedBatch<'a> {
    fn new(file: u64, opening: &WalRecordHeader, records: &[&'a WalRecord]) -> Self {
        let mut encoded = Self {
            buffer: Vec::with_capacity(HEADER * (records.len() + 1)),
            large: Vec::new(),
        };
        opening.encode(file, &mut encoded.buffer);
        for record in records {
            record
                .header(opening.batch_seq)
                .encode(file, &mut encoded.buffer);
            encoded.payload(record.payload());
        }
        encoded
    }

    fn payload(&mut self, payload: &'a [u8]) {
        if payload.len() <= COPIED {
            self.buffer.extend(payload);
        } else {
            self.large.push((self.buffer.len(), payload));
        }
        self.pad(padded(payload.len()) - payload.len());
    }

    fn pad(&mut self, zeros: usize) {
        self.buffer.extend(std::iter::repeat_n(0, zeros));
    }

    fn slices(&self) -> Vec<IoSlice<'_>> {
        let mut slices = Vec::with_capacity(2 * self.large.len() + 1);
        let mut from = 0;
        for (at, payload) in &self.large {
            slices.push(IoSlice::new(&self.buffer[from..*at]));
            slices.push(IoSlice::new(payload));
            from = *at;
        }
        slices.push(IoSlice::new(&self.buffer[from..]));
        slices
    }
}
