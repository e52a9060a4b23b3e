//! Reads the write-ahead log: complete batches, then single records after the last complete batch.
//!
//! A batch is replayed completely or not at all. After the last complete batch, the scan looks for
//! a valid record header at every aligned position. An incomplete write leaves at most one
//! incomplete batch, which was never acknowledged. If there are batches after the incomplete one,
//! it was synced before them, so it is damaged.

use std::io;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;

use crate::storage::disk::{Disk, DiskFile};
use crate::storage::record::{ALIGN, BATCH, HEADER, UNSYNCED, WalRecord, WalRecordHeader};
use crate::storage::segment_writer::BatchId;
use crate::storage::wal::{self, START, WalPosition};

/// Zeros are skipped in blocks of this size.
const BLOCK: usize = 4096;
/// Number of bytes that the search for record headers reads at once.
const WINDOW: usize = 1 << 20;

/// A complete batch of the write-ahead log.
pub(super) struct WalBatch {
    pub id: BatchId,
    pub records: Vec<WalRecord>,
    /// The position after the batch.
    pub after: WalPosition,
}

/// A record that was found after the last complete batch.
#[derive(Debug)]
pub(super) struct TrailingRecord {
    pub file: u64,
    pub position: u64,
    pub header: WalRecordHeader,
    /// `None` if the payload is damaged.
    pub payload: Option<Bytes>,
}

/// Methods fail if the files of the write-ahead log cannot be listed or read. Damaged records are not an
/// error.
pub(super) struct WalReader {
    disk: Arc<Disk>,
    /// The numbers of the write-ahead log files, in ascending order.
    pub numbers: Vec<u64>,
    open: Option<(u64, DiskFile, u64)>,
}

impl WalReader {
    /// Creates a reader over the write-ahead log's files. Fails if their directory cannot be listed.
    pub(super) fn new(disk: Arc<Disk>) -> io::Result<Self> {
        let names = disk.list(wal::DIRECTORY)?;
        let mut numbers: Vec<u64> = names
            .iter()
            .filter_map(|name| wal::parse_file_number(name))
            .collect();
        numbers.sort_unstable();
        Ok(Self {
            disk,
            numbers,
            open: None,
        })
    }

    /// Whether the WAL file of `wal_position` exists and extends to that position. Fails if its size cannot be read.
    pub(super) fn reaches(&mut self, wal_position: WalPosition) -> io::Result<bool> {
        Ok(self.numbers.contains(&wal_position.file)
            && wal_position.position <= self.length(wal_position.file)?)
    }

    /// Reads the complete write-ahead log batch at `wal_position`. If there is none, tries the start of the next file,
    /// where the log may continue. Returns `None` if there is none there either. Fails if a file cannot be read.
    pub(super) fn next(&mut self, wal_position: WalPosition) -> io::Result<Option<WalBatch>> {
        if let Some(batch) = self.batch_at(wal_position)? {
            return Ok(Some(batch));
        }
        self.batch_at(WalPosition {
            file: wal_position.file + 1,
            position: START,
            seq: wal_position.seq,
        })
    }

    fn batch_at(&mut self, wal_position: WalPosition) -> io::Result<Option<WalBatch>> {
        if !self.numbers.contains(&wal_position.file) {
            return Ok(None);
        }
        let length = self.length(wal_position.file)?;
        let Some(opening) = self.header(wal_position.file, wal_position.position, length)? else {
            return Ok(None);
        };
        let body_at = wal_position.position + HEADER as u64;
        let fits = opening.extra <= length - body_at;
        if opening.kind != BATCH || opening.batch_seq != wal_position.seq + 1 || !fits {
            return Ok(None);
        }
        let mut body = vec![0; opening.extra as usize];
        self.file(wal_position.file)?.read_at(&mut body, body_at)?;
        let records = records(wal_position.file, &opening, &Bytes::from(body));
        Ok(records.map(|records| WalBatch {
            id: BatchId {
                seq: opening.batch_seq,
                unsynced: opening.flags & UNSYNCED != 0,
            },
            records,
            after: WalPosition {
                file: wal_position.file,
                position: body_at + opening.extra,
                seq: opening.batch_seq,
            },
        }))
    }

    /// Searches the write-ahead log beyond `wal_position` for record headers, so that recovery can tell whether more
    /// was written after that point. Returns them in file order. Fails if a file cannot be read.
    ///
    /// `max_sequence` is the highest plausible write sequence number. Headers with a higher one are skipped.
    pub(super) fn headers_after(
        &mut self,
        wal_position: WalPosition,
        max_sequence: u64,
    ) -> io::Result<Vec<TrailingRecord>> {
        let seqs = wal_position.seq + 1..=max_sequence;
        let mut found = Vec::new();
        for number in self.numbers.clone() {
            if number < wal_position.file {
                continue;
            }
            let from = if number == wal_position.file {
                wal_position.position
            } else {
                START
            };
            let length = self.length(number)?;
            if from < length && self.has_header(number, from..length, &seqs)? {
                let mut bytes = vec![0; (length - from) as usize];
                self.file(number)?.read_at(&mut bytes, from)?;
                search(number, from, &Bytes::from(bytes), &seqs, &mut found);
            }
        }
        Ok(found)
    }

    /// Whether there is any record header in the range. Reads the file in parts to save memory.
    fn has_header(
        &mut self,
        number: u64,
        range: Range<u64>,
        seqs: &RangeInclusive<u64>,
    ) -> io::Result<bool> {
        let file = self.file(number)?;
        let mut window = vec![0; WINDOW];
        let mut at = range.start;
        while at < range.end {
            let length = window.len().min((range.end - at) as usize);
            file.read_at(&mut window[..length], at)?;
            if next_header(number, &window[..length], 0, seqs).is_some() {
                return Ok(true);
            }
            // Windows overlap, because a header may cross the end of a window.
            at += length.saturating_sub(HEADER).max(ALIGN) as u64 / ALIGN as u64 * ALIGN as u64;
        }
        Ok(false)
    }

    fn header(
        &mut self,
        number: u64,
        position: u64,
        length: u64,
    ) -> io::Result<Option<WalRecordHeader>> {
        if position + HEADER as u64 > length {
            return Ok(None);
        }
        let mut bytes = [0; HEADER];
        self.file(number)?.read_at(&mut bytes, position)?;
        Ok(WalRecordHeader::decode(number, &bytes))
    }

    fn length(&mut self, number: u64) -> io::Result<u64> {
        self.file(number)?;
        Ok(self.open.as_ref().map_or(0, |(_, _, length)| *length))
    }

    fn file(&mut self, number: u64) -> io::Result<&DiskFile> {
        if self
            .open
            .as_ref()
            .is_none_or(|(open, _, _)| *open != number)
        {
            let file = self.disk.open_file(&wal::path(number))?;
            let length = file.len()?;
            self.open = Some((number, file, length));
        }
        self.open
            .as_ref()
            .map(|(_, file, _)| file)
            .ok_or(io::ErrorKind::NotFound.into())
    }
}

/// Decodes the records of a batch. `None` if one is damaged. Zeros may follow the last record.
fn records(file: u64, opening: &WalRecordHeader, body: &Bytes) -> Option<Vec<WalRecord>> {
    let mut records = Vec::new();
    let mut at = 0;
    while records.len() < opening.records as usize {
        let header = WalRecordHeader::decode(file, body.get(at..)?)?;
        if header.batch_seq != opening.batch_seq {
            return None;
        }
        let payload = payload(&header, body, at)?;
        records.push(WalRecord::from_header(&header, payload)?);
        at += header.size();
    }
    Some(records)
}

/// Reads the payload of the header at `at`. `None` if it is damaged.
fn payload(header: &WalRecordHeader, bytes: &Bytes, at: usize) -> Option<Bytes> {
    let from = at + HEADER;
    let to = from.checked_add(header.payload_len as usize)?;
    if to > bytes.len() {
        return None;
    }
    // Copied, because a slice of a small payload would keep the whole batch in memory.
    let payload = Bytes::copy_from_slice(&bytes[from..to]);
    (crc32c::crc32c(&payload) == header.payload_crc || payload.is_empty()).then_some(payload)
}

/// Finds the record headers of later batches in the rest of a file.
fn search(
    file: u64,
    start: u64,
    bytes: &Bytes,
    seqs: &RangeInclusive<u64>,
    found: &mut Vec<TrailingRecord>,
) {
    let mut from = 0;
    while let Some((at, header)) = next_header(file, bytes, from, seqs) {
        // The header's checksum covers the payload length, so the whole record can be skipped,
        // unless the file ends before the payload does.
        let whole = at + header.size() <= bytes.len();
        from = at + if whole { header.size() } else { HEADER };
        found.push(TrailingRecord {
            file,
            position: start + at as u64,
            header,
            payload: payload(&header, bytes, at),
        });
    }
}

/// Finds the first record header at or after `at`.
fn next_header(
    file: u64,
    bytes: &[u8],
    mut at: usize,
    seqs: &RangeInclusive<u64>,
) -> Option<(usize, WalRecordHeader)> {
    let zeros = [0; BLOCK];
    while at + HEADER <= bytes.len() {
        let block = &bytes[at..bytes.len().min(at + BLOCK)];
        if *block == zeros[..block.len()] {
            // The first 16 bytes of a header contain its batch number, which is not 0. So a header
            // can start only near the end of a block of zeros, and the search continues there.
            at += block.len().saturating_sub(HEADER).max(ALIGN) / ALIGN * ALIGN;
            continue;
        }
        // Checks the batch number first: it is cheap and almost never matches by chance.
        let header = WalRecordHeader::batch_seq(&bytes[at..])
            .filter(|seq| seqs.contains(seq))
            .and_then(|_| WalRecordHeader::decode(file, &bytes[at..]));
        if let Some(header) = header {
            return Some((at, header));
        }
        at += ALIGN;
    }
    None
}
