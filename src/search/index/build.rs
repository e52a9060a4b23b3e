//! Builds an index split, which is a small index for a range of offsets, from the log.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use chronik_node::{AbortedTransaction, GroupLog};
use chronik_protocol::records::{BatchHeader, Batches, Records};
use tantivy::{Directory, Index, SingleSegmentIndexWriter};

use super::IndexError;
use super::indexed_record::{self, IndexedRecord};
use super::schema::{FIELDS, tokenizers};
use super::split::SplitMeta;

/// Minimum and maximum of the memory budget in bytes that tantivy gets for one index split. The
/// size of its hash table depends on this budget.
const TABLES: std::ops::RangeInclusive<usize> = 300_000..=15_000_000;
/// Bytes that each planned record adds to the memory budget of an index split. [`TABLES`] limits
/// the total.
const TABLES_A_RECORD: usize = 1000;
/// An index split is complete when its writer uses this many bytes of memory.
const FULL: usize = 40 << 20;
/// Bytes that are read from the log at once.
const READ: usize = 1 << 20;

/// Which records an index split gets.
#[derive(Debug, Clone)]
pub struct SplitPlan {
    pub partition: u32,
    pub offsets: Range<i64>,
    /// The aborted transactions in these offsets. Their records are not indexed.
    pub aborted: Vec<AbortedTransaction>,
    /// The last stable offset. Only batches below it are read. The last batch may also contain
    /// records that belong to the next index split.
    pub committed: i64,
    /// Maximum number of records in the index split.
    pub most: u64,
    pub parts: IndexedParts,
}

struct Builder {
    writer: SingleSegmentIndexWriter<IndexedRecord>,
    plan: SplitPlan,
    content: SplitMeta,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexedParts {
    All,
    /// Only the record's partition, offset and timestamp. Used for all records of an index split if
    /// the indexer panicked on the content of one of them.
    Metadata,
}

/// Indexes the records of `log` at `plan.offsets` for search, and writes the index into the empty `directory`. Returns
/// the index and a description of the records that it covers.
///
/// Stops early at the record limit `plan.most`, or when the index writer uses 40 MiB of memory. Fails if the log cannot
/// be read or the index cannot be written.
pub fn build(
    directory: impl Into<Box<dyn Directory>>,
    plan: SplitPlan,
    log: &GroupLog,
) -> Result<(Index, SplitMeta), IndexError> {
    let wanted = usize::try_from(plan.most).unwrap_or(usize::MAX);
    let tables = wanted.saturating_mul(TABLES_A_RECORD);
    let tables = tables.clamp(*TABLES.start(), *TABLES.end());
    let mut builder = Builder {
        writer: writer(directory, tables)?,
        content: SplitMeta {
            compaction: log.compaction_version(&plan.offsets),
            ..SplitMeta::starting_at(plan.offsets.start)
        },
        plan,
    };
    builder.fill(log)?;
    Ok((builder.writer.finalize()?, builder.content))
}

impl Builder {
    fn fill(&mut self, log: &GroupLog) -> io::Result<()> {
        let below = self.plan.offsets.end;
        while self.content.end < below && !self.is_full() {
            let from = self.content.end;
            for batch in Batches::new(log.read_batches(from, self.plan.committed, READ)?) {
                let batch = batch.map_err(|error| invalid(&error))?;
                self.batch(&batch, below).map_err(io::Error::other)?;
                if self.content.end >= below || self.is_full() {
                    break;
                }
            }
            if self.content.end <= from {
                // The next batch is not committed yet, or the log has changed.
                break;
            }
        }
        if self.content.end > self.content.first {
            self.content.epoch = log.epoch_at(self.content.end - 1);
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.content.records >= self.plan.most || self.writer.mem_usage() >= FULL
    }

    fn batch(&mut self, batch: &Bytes, below: i64) -> tantivy::Result<()> {
        let Ok(header) = BatchHeader::parse(batch) else {
            return Ok(());
        };
        let end = (header.last_offset() + 1).min(below);
        let mut aborted = self.plan.aborted.iter();
        if header.is_control() || aborted.any(|aborted| aborted.contains(&header)) {
            self.content.end = self.content.end.max(end);
            return Ok(());
        }
        let Ok(records) = Records::of(batch) else {
            self.content.unread += u64::try_from(header.count).unwrap_or(0);
            self.content.end = self.content.end.max(end);
            return Ok(());
        };
        self.records(records, self.content.end..below)?;
        if !self.is_full() {
            self.content.end = self.content.end.max(end);
        }
        Ok(())
    }

    fn records(&mut self, records: Records, wanted: Range<i64>) -> tantivy::Result<()> {
        for record in records {
            let Ok(record) = record else {
                self.content.unread += 1;
                return Ok(());
            };
            if record.offset < wanted.start {
                continue;
            }
            if record.offset >= wanted.end || self.is_full() {
                return Ok(());
            }
            let document = match self.plan.parts {
                IndexedParts::All => indexed_record::from_record(
                    self.plan.partition,
                    &record,
                    &mut self.content.kinds,
                ),
                IndexedParts::Metadata => {
                    indexed_record::without_content(self.plan.partition, &record)
                }
            };
            self.writer.add_document(document)?;
            self.content.records += 1;
            self.content.end = record.offset + 1;
        }
        Ok(())
    }
}

/// Creates an index without documents. Fails if the directory cannot be written.
pub fn create_empty_index(directory: impl Into<Box<dyn Directory>>) -> tantivy::Result<Index> {
    writer(directory, *TABLES.start())?.finalize()
}

fn writer(
    directory: impl Into<Box<dyn Directory>>,
    tables: usize,
) -> tantivy::Result<SingleSegmentIndexWriter<IndexedRecord>> {
    Index::builder()
        .schema(FIELDS.schema.clone())
        .tokenizers(tokenizers())
        .fast_field_tokenizers(tokenizers())
        .single_segment_index_writer(directory, tables)
}

fn invalid(error: &dyn std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}
