//! Synced appends that bypass the page cache: one system call instead of a write and a sync.
//!
//! With `O_DIRECT` and `O_DSYNC`, each write consists of whole blocks and is durable on return. If
//! an append ends inside a block, the rest of the block is filled with zeros. The next append
//! writes that block again from memory, so there are no gaps between appends. If the file system
//! does not support direct I/O, the caller writes and syncs instead.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use chronik_platform::open_direct;

use super::{Disk, DiskFile, DiskOperation, SECTOR, describe};

/// Alignment of memory, file positions and lengths for direct I/O. No disk needs a larger one.
pub(crate) const BLOCK: usize = 4096;
/// Maximum size of one write. A longer append uses several.
const MAX_WRITE: usize = 1 << 20;

/// A file that is only appended to. Every append is synced.
pub(crate) struct DirectFile {
    disk: Arc<Disk>,
    path: String,
    file: File,
    buffer: AlignedBuffer,
    /// Position of the next append.
    end: u64,
}

impl DirectFile {
    /// Reopens `file` with direct I/O, to append at the byte offset `end`. Returns `None` if the file system does not
    /// support direct I/O.
    ///
    /// Direct I/O writes whole blocks, so this loads the partial block before `end`. Fails if that read fails.
    pub(crate) fn reopen(file: &DiskFile, end: u64) -> io::Result<Option<Self>> {
        let Some(direct) = open_direct(&file.disk.full(&file.path)) else {
            return Ok(None);
        };
        let mut buffer = AlignedBuffer::new();
        let before = (end % BLOCK as u64) as usize;
        file.read_at(&mut buffer.bytes()[..before], end - before as u64)?;
        Ok(Some(Self {
            disk: Arc::clone(&file.disk),
            path: file.path.clone(),
            file: direct,
            buffer,
            end,
        }))
    }

    /// Appends all slices in order. They are durable on return.
    ///
    /// Fails on an I/O error or an injected fault. The caller must then stop writing to the file, because it is unknown
    /// which bytes reached the disk.
    pub(crate) fn append(&mut self, slices: &[IoSlice<'_>]) -> io::Result<()> {
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        // A power loss can destroy the whole first sector of the append, not only the new bytes.
        let changed = self.end - self.end % SECTOR..self.end + length as u64;
        self.disk
            .faults
            .inject_before(DiskOperation::Write, &self.path)?;
        self.disk
            .update_ledger(|ledger| ledger.record_write(&self.path, changed))?;
        self.disk
            .faults
            .inject_before(DiskOperation::Sync, &self.path)?;
        self.disk.sync_delay.wait();
        for slice in slices {
            self.fill_buffer(slice)?;
        }
        self.write_buffer()?;
        if self.disk.faults.skips_sync(&self.path) {
            return Ok(());
        }
        self.disk
            .update_ledger(|ledger| ledger.record_sync(&self.path, self.file.metadata()?.len()))
    }

    /// Position of the next byte in the buffer: after the durable bytes of the current block and
    /// the bytes that are not written yet.
    fn used(&self) -> usize {
        self.buffer.used + (self.end % BLOCK as u64) as usize
    }

    fn fill_buffer(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let used = self.used();
            let fits = bytes.len().min(MAX_WRITE - used);
            self.buffer.bytes()[used..used + fits].copy_from_slice(&bytes[..fits]);
            self.buffer.used += fits;
            bytes = &bytes[fits..];
            if self.used() == MAX_WRITE {
                self.write_buffer()?;
            }
        }
        Ok(())
    }

    /// Writes the buffer to the file. Keeps the last, incomplete block for the next append.
    fn write_buffer(&mut self) -> io::Result<()> {
        let used = self.used();
        let start = self.end - self.end % BLOCK as u64;
        let whole = used.next_multiple_of(BLOCK);
        let bytes = self.buffer.bytes();
        bytes[used..whole].fill(0);
        let written = self.file.write_all_at(&bytes[..whole], start);
        written.map_err(|error| describe("write and sync", &self.path, &error))?;
        let last = used - used % BLOCK;
        bytes.copy_within(last..used, 0);
        self.end += self.buffer.used as u64;
        self.buffer.used = 0;
        Ok(())
    }
}

/// Memory aligned to a block, and the number of its bytes that are not written yet.
struct AlignedBuffer {
    memory: Vec<u8>,
    skip: usize,
    used: usize,
}

impl AlignedBuffer {
    fn new() -> Self {
        let memory = vec![0; MAX_WRITE + BLOCK];
        let skip = memory.as_ptr().align_offset(BLOCK);
        Self {
            memory,
            skip,
            used: 0,
        }
    }

    fn bytes(&mut self) -> &mut [u8] {
        &mut self.memory[self.skip..self.skip + MAX_WRITE]
    }
}

#[cfg(test)]
mod tests {
    use super::super::Faults;
    use super::*;

    /// Appends pieces of these sizes after `header` bytes. Opens the file again after every third
    /// one.
    fn append_all(sizes: &[usize], header: usize) {
        let dir = tempfile::tempdir_in(".").unwrap();
        let disk = Disk::open(
            dir.path(),
            crate::storage::tests::OPTIONS,
            Faults::default(),
        )
        .unwrap();
        let file = disk.create("wal.log").unwrap();
        file.write_at(&vec![7; 4 << 20], 0).unwrap();
        let mut expected = vec![7; header];
        let Some(mut direct) = DirectFile::reopen(&file, header as u64).unwrap() else {
            return;
        };
        for (number, size) in sizes.iter().enumerate() {
            let piece: Vec<u8> = (0..*size).map(|at| (at + number) as u8).collect();
            let (front, back) = piece.split_at(size / 3);
            direct
                .append(&[IoSlice::new(front), IoSlice::new(back)])
                .unwrap();
            expected.extend(&piece);
            if number % 3 == 2 {
                direct = DirectFile::reopen(&file, expected.len() as u64)
                    .unwrap()
                    .unwrap();
            }
        }
        let mut found = vec![0; expected.len()];
        file.read_at(&mut found, 0).unwrap();
        assert!(found == expected, "the bytes are those that were appended");
    }

    #[test]
    fn direct_io_appends_of_any_size_leave_no_gaps_in_the_file() {
        append_all(
            &[
                1,
                4096 - 65,
                4096,
                100,
                12_345,
                MAX_WRITE,
                MAX_WRITE + 1,
                3,
                8192,
                511,
            ],
            64,
        );
        append_all(&[MAX_WRITE - 10, 20, 4096], 0);
    }
}
