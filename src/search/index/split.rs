//! A split of a search index: an immutable index with one tantivy segment, for a range of offsets.
//!
//! An index split is either in memory, or sealed: on disk, with a manifest. A sealed split is used
//! only if its manifest is intact and has the expected partition, format and files, and if the
//! checksum of each file is correct.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

use chronik_model::GroupId;
use serde::{Deserialize, Serialize};
use tantivy::{Index, IndexReader, ReloadPolicy, Searcher, SegmentReader};

use super::directory::SplitDirectory;
use super::schema::{FORMAT, tokenizers};
use crate::query::IndexedField;
use crate::request::Field;
use crate::results::{FieldTypes, add_field_types};

/// The file that describes an index split on disk.
const MANIFEST: &str = "manifest";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitMeta {
    /// The first offset.
    pub first: i64,
    /// The last offset plus 1.
    pub end: i64,
    /// The leader epoch of the last offset. If the log has another epoch at this offset, its
    /// records have changed since they were indexed. The index split is then deleted and built
    /// again.
    pub epoch: i32,
    /// Number of indexed records.
    pub records: u64,
    /// Number of records that could not be read from the log and are not indexed.
    pub unread: u64,
    /// Value types by path.
    pub kinds: FieldTypes,
    /// The last compaction of these offsets before they were indexed
    /// ([`chronik_node::GroupLog::compaction_version`]).
    pub compaction: u64,
}

impl SplitMeta {
    /// Describes an empty split (a part of a partition's search index) that starts at offset `first_offset`.
    pub fn starting_at(first_offset: i64) -> Self {
        Self {
            first: first_offset,
            end: first_offset,
            epoch: -1,
            records: 0,
            unread: 0,
            kinds: FieldTypes::new(),
            compaction: 0,
        }
    }

    /// Returns the metadata of the split (a part of the search index) that results from merging this split with `next`.
    /// Panics unless `next` starts at the offset where this split ends.
    pub fn merged_with(mut self, next: &Self) -> Self {
        assert_eq!(self.end, next.first, "merged splits must have no gap");
        add_field_types(&mut self.kinds, &next.kinds);
        Self {
            end: next.end,
            epoch: next.epoch,
            records: self.records + next.records,
            unread: self.unread + next.unread,
            compaction: self.compaction.min(next.compaction),
            ..self
        }
    }

    /// The offsets that the index split covers.
    pub fn range(&self) -> Range<i64> {
        self.first..self.end
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct SplitManifest {
    format: u32,
    group: GroupId,
    files: Vec<(String, u64)>,
    content: SplitMeta,
}

pub struct Split {
    content: SplitMeta,
    /// `None` for an index split in memory.
    home: Option<PathBuf>,
    bytes: u64,
    index: Index,
    searcher: Searcher,
}

/// Why an index split cannot be written to disk or read from it.
#[derive(Debug, thiserror::Error)]
pub enum SplitError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("its manifest is invalid: {0}")]
    Seal(#[from] chronik_model::SealError),
    #[error("{0}")]
    Index(#[from] tantivy::TantivyError),
    #[error("it belongs to {0}")]
    Foreign(GroupId),
    #[error("its format is {0}, this version of chronik-dev reads {FORMAT}")]
    Format(u32),
    #[error("its file {0} is missing or damaged")]
    File(String),
}

impl Split {
    /// Creates a split (one piece of a partition's search index) from an in-memory tantivy index. `metadata` describes
    /// which of the partition's records it covers. Fails if tantivy cannot open the index or measure its size.
    pub fn new_in_memory(index: Index, metadata: SplitMeta) -> tantivy::Result<Self> {
        let mut split = Self::over(index, metadata, None, 0)?;
        split.bytes = split.searcher.space_usage()?.total().get_bytes();
        Ok(split)
    }

    /// Finalizes a split (a part of the search index) that was built in the directory `build_dir`: writes its manifest,
    /// moves it into the directory `parent_dir`, and opens it. Fails on an I/O error, or if the moved split cannot be
    /// opened.
    pub fn seal(
        (build_dir, parent_dir): (&Path, &Path),
        group: GroupId,
        content: SplitMeta,
    ) -> Result<Self, SplitError> {
        let manifest = SplitManifest {
            format: FORMAT,
            group,
            files: files(build_dir)?,
            content,
        };
        fs::write(build_dir.join(MANIFEST), chronik_model::seal(&manifest)?)?;
        let Range { start, end } = manifest.content.range();
        let name = match manifest.content.compaction {
            0 => format!("{start:020}-{end:020}"),
            // The split that this one replaces may have the same range.
            compaction => format!("{start:020}-{end:020}-{compaction:x}"),
        };
        let to = parent_dir.join(name);
        remove_directory(&to)?;
        fs::rename(build_dir, &to)?;
        Self::open(&to, manifest)
    }

    /// Opens the finished split (one piece of a partition's search index) in `directory` and verifies its checksums.
    /// `group` is the partition's Raft group. Fails if a file is missing or damaged, the format is unsupported, or the
    /// split belongs to another partition.
    pub fn open_sealed(directory: &Path, group: GroupId) -> Result<Self, SplitError> {
        let manifest = read_manifest(directory, group)?;
        let split = Self::open(directory, manifest)?;
        let damaged = split.index.validate_checksum()?;
        match damaged.into_iter().next() {
            None => Ok(split),
            Some(file) => Err(SplitError::File(file.display().to_string())),
        }
    }

    fn open(home: &Path, manifest: SplitManifest) -> Result<Self, SplitError> {
        let mut index = Index::open(SplitDirectory::open(home))?;
        index.set_tokenizers(tokenizers());
        index.set_fast_field_tokenizers(tokenizers());
        let bytes = manifest.files.iter().map(|(_, bytes)| bytes).sum();
        Ok(Self::over(
            index,
            manifest.content,
            Some(home.to_owned()),
            bytes,
        )?)
    }

    fn over(
        index: Index,
        content: SplitMeta,
        home: Option<PathBuf>,
        bytes: u64,
    ) -> tantivy::Result<Self> {
        let reader = index.reader_builder().reload_policy(ReloadPolicy::Manual);
        let reader: IndexReader = reader.try_into()?;
        let searcher = reader.searcher();
        Ok(Self {
            content,
            home,
            bytes,
            index,
            searcher,
        })
    }

    /// Hides all records in this part of the search index from searches. A planted bug uses this to simulate lost index
    /// data.
    pub fn hide_all_records(mut self) -> Self {
        self.content.records = 0;
        self
    }

    /// The metadata of this part of the search index, such as its offset range, record count and field types.
    pub fn metadata(&self) -> &SplitMeta {
        &self.content
    }

    /// Size in bytes, in memory or on disk.
    pub fn size_bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether this split (a part of a partition's search index) is stored on disk rather than in memory.
    pub fn is_on_disk(&self) -> bool {
        self.home.is_some()
    }

    /// Returns the tantivy index behind this split (a part of a partition's search index), for merging it with other
    /// splits. `None` if the split has no records.
    pub fn index(&self) -> Option<&Index> {
        (self.content.records > 0).then_some(&self.index)
    }

    /// Returns the tantivy searcher of this part of the index, and the reader of its only segment. Returns `None` if it
    /// has no records.
    pub fn segment(&self) -> Option<(&Searcher, &SegmentReader)> {
        let segment = self.searcher.segment_readers().first()?;
        (self.content.records > 0).then_some((&self.searcher, segment))
    }

    /// Whether this part of the search index has `field`, so that its records can be sorted by it. Always true for
    /// built-in fields, such as the timestamp.
    pub fn has_field(&self, field: &Field) -> bool {
        match field {
            Field::Path(path) | Field::Keyword(path) => self.content.kinds.contains_key(path),
            Field::Header(_) => self.segment().is_some_and(|(_, segment)| {
                let column = IndexedField::of(field).column().unwrap_or_default();
                let columns = segment.fast_fields().dynamic_column_handles(&column);
                columns.is_ok_and(|columns| !columns.is_empty())
            }),
            _ => true,
        }
    }

    /// Deletes this split (a part of the search index) from disk. A failure is only logged. Running searches can still
    /// read its open files.
    pub fn discard(&self) {
        if let Some(home) = &self.home
            && let Err(error) = remove_directory(home)
        {
            tracing::warn!(split = %home.display(), %error, "cannot remove an old split");
        }
    }
}

/// Removes a directory with its content, if it exists. Fails on any I/O error other than `NotFound`.
pub fn remove_directory(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn files(home: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(home)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        files.push((name, entry.metadata()?.len()));
    }
    files.sort();
    Ok(files)
}

fn read_manifest(home: &Path, group: GroupId) -> Result<SplitManifest, SplitError> {
    let text = fs::read_to_string(home.join(MANIFEST))?;
    let manifest: SplitManifest = chronik_model::unseal(&text)?;
    if manifest.format != FORMAT {
        return Err(SplitError::Format(manifest.format));
    }
    if manifest.group != group {
        return Err(SplitError::Foreign(manifest.group));
    }
    for (name, bytes) in &manifest.files {
        let found = fs::metadata(home.join(name)).map(|file| file.len());
        if found.ok() != Some(*bytes) {
            return Err(SplitError::File(name.clone()));
        }
    }
    Ok(manifest)
}
