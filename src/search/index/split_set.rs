//! The index splits of a partition, sorted by offset, and which of them to merge next.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use chronik_model::GroupId;

use super::split::{self, Split, SplitMeta};

/// Number of adjacent index splits of similar size that are merged at once.
const FACTOR: usize = 8;
/// In-memory index splits with this many records together are moved to disk.
const YOUNG: u64 = super::CHUNK;
/// Index splits with at least this many records are not merged. A partition has only few of them.
const LARGE: u64 = 5 * super::CHUNK;
/// Prefix of the directories in which index splits are built.
const SITE: &str = "building";

/// Where a merged index split is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SplitStorage {
    InMemory,
    OnDisk,
}

/// The index splits of one partition, which never overlap.
#[derive(Default)]
pub struct SplitSet {
    splits: Vec<Arc<Split>>,
}

impl SplitSet {
    /// Returns the splits (parts of a partition's search index) in offset order.
    pub fn splits(&self) -> &[Arc<Split>] {
        &self.splits
    }

    /// Adds splits (parts of a partition's search index), keeping the set in offset order. Panics if the offset ranges
    /// of two splits overlap.
    pub fn add(&mut self, splits: Vec<Arc<Split>>) {
        self.splits.extend(splits);
        self.splits.sort_by_key(|split| split.metadata().first);
        let follows = |pair: &[Arc<Split>]| pair[0].metadata().end <= pair[1].metadata().first;
        assert!(
            self.splits.windows(2).all(follows),
            "splits must not overlap"
        );
    }

    /// Returns the first range within `offsets` that is not in the search index yet. If all are indexed, returns an
    /// empty range at the end of `offsets`.
    pub fn first_unindexed_range(&self, offsets: Range<i64>) -> Range<i64> {
        let mut next = offsets.start;
        let mut end = offsets.end.max(offsets.start);
        for split in &self.splits {
            let content = split.metadata();
            if content.first > next {
                end = end.min(content.first);
                break;
            }
            next = next.max(content.end);
        }
        next.min(end)..end
    }

    /// Removes and returns the parts of the search index whose records all lie before the offset `log_start`.
    pub fn expire(&mut self, log_start: i64) -> Vec<Arc<Split>> {
        let is_old = |split: &mut Arc<Split>| split.metadata().end <= log_start;
        self.splits.extract_if(.., is_old).collect()
    }

    /// Drops the index splits that are not on disk.
    pub fn drop_in_memory(&mut self) {
        self.splits.retain(|split| split.is_on_disk());
    }

    /// Chooses which adjacent splits (parts of the search index) to merge next, and whether the result goes to memory
    /// or disk. Returns `None` if no merge is due.
    pub fn next_merge(&self) -> Option<(Vec<Arc<Split>>, SplitStorage)> {
        let end = self.splits.last()?.metadata().end;
        let is_due = |run: &&[Arc<Split>]| {
            let records: u64 = run.iter().map(|split| split.metadata().records).sum();
            let is_last = run.last().is_some_and(|last| last.metadata().end == end);
            !run[0].is_on_disk() && (records >= YOUNG || !is_last)
        };
        let mut levels = self.runs(|a, b| a.is_on_disk() == b.is_on_disk());
        if let Some(run) = levels.find(is_due) {
            return Some((run.to_vec(), SplitStorage::OnDisk));
        }
        drop(levels);
        let mut sizes = self.runs(|a, b| size(a) == size(b));
        let run = sizes.find(|run| run.len() >= FACTOR && size(&run[0]).is_some())?;
        let storage = if run[0].is_on_disk() {
            SplitStorage::OnDisk
        } else {
            SplitStorage::InMemory
        };
        // Merge at most `FACTOR` index splits, to limit the memory and the time of one merge.
        Some((run[..FACTOR].to_vec(), storage))
    }

    /// Returns the first sequence of adjacent splits (parts of the search index) that are not yet written to disk.
    /// Returns `None` if all splits are on disk.
    pub fn first_unwritten_splits(&self) -> Option<Vec<Arc<Split>>> {
        self.runs(|a, b| a.is_on_disk() == b.is_on_disk())
            .find(|run| !run[0].is_on_disk())
            .map(<[_]>::to_vec)
    }

    /// Groups adjacent index splits that are `alike` and have no gap between them.
    fn runs(
        &self,
        alike: impl Fn(&Arc<Split>, &Arc<Split>) -> bool,
    ) -> impl Iterator<Item = &[Arc<Split>]> {
        self.splits
            .chunk_by(move |a, b| a.metadata().end == b.metadata().first && alike(a, b))
    }

    /// Completes a merge of splits (parts of the search index): replaces `old_splits` with `merged_split`. Returns the
    /// old splits, for the caller to delete.
    ///
    /// If an old split is no longer in this set, the merge is out of date. The set then stays unchanged, and the merged
    /// split is returned for deletion instead.
    pub fn replace(
        &mut self,
        old_splits: &[Arc<Split>],
        merged_split: Arc<Split>,
    ) -> Vec<Arc<Split>> {
        let is_one = |split: &Arc<Split>| old_splits.iter().any(|old| Arc::ptr_eq(old, split));
        let present = self.splits.iter().filter(|split| is_one(split)).count();
        if present < old_splits.len() {
            return vec![merged_split];
        }
        let replaced = self.splits.extract_if(.., |split| is_one(split)).collect();
        self.add(vec![merged_split]);
        replaced
    }
}

/// The size class of an index split. Only splits of the same class are merged, so that records are
/// seldom rewritten. `None` for a split with at least [`LARGE`] records, which is not merged.
fn size(split: &Arc<Split>) -> Option<(bool, u32)> {
    let records = split.metadata().records;
    let size = records.max(1).ilog(FACTOR as u64);
    (records < LARGE).then_some((
        split.is_on_disk(),
        if split.is_on_disk() { 0 } else { size },
    ))
}

/// Creates the empty directory `<index_dir>/building-<suffix>` for search index files that are still being written, and
/// returns its path. Deletes an existing directory of that name first. Fails on an I/O error.
pub fn create_build_dir(index_dir: &Path, suffix: &str) -> io::Result<PathBuf> {
    let build_dir = index_dir.join(format!("{SITE}-{suffix}"));
    split::remove_directory(&build_dir)?;
    fs::create_dir_all(&build_dir)?;
    Ok(build_dir)
}

/// Opens the splits (parts of a search index) stored in the directory `index_dir`. `group` identifies the indexed
/// partition. Returns an empty list if `index_dir` is missing or unreadable.
///
/// `matches_log` tells whether a split was built from the partition's current log. Splits that fail this test or cannot
/// be opened are deleted.
pub fn open_splits(
    index_dir: &Path,
    group: GroupId,
    matches_log: impl Fn(&SplitMeta) -> bool,
) -> Vec<Arc<Split>> {
    let mut found = Vec::new();
    for place in subdirectories(index_dir) {
        match Split::open_sealed(&place, group) {
            Ok(split) if matches_log(split.metadata()) => found.push(Arc::new(split)),
            Ok(_) => drop_it(&place, &"it belongs to another log"),
            Err(error) => drop_it(&place, &error),
        }
    }
    without_overlap(found)
}

/// Keeps the longer of two overlapping index splits. A crash can leave a merged split next to the
/// splits it was merged from.
fn without_overlap(mut found: Vec<Arc<Split>>) -> Vec<Arc<Split>> {
    found.sort_by_key(|split| (split.metadata().first, -split.metadata().end));
    let mut kept: Vec<Arc<Split>> = Vec::new();
    for split in found {
        let end = kept.last().map_or(i64::MIN, |last| last.metadata().end);
        if split.metadata().first >= end {
            kept.push(split);
        } else {
            tracing::info!(group = "search", range = ?split.metadata().range(), "removed a split that is part of a merged one");
            split.discard();
        }
    }
    kept
}

fn drop_it(place: &Path, why: &dyn std::fmt::Display) {
    let is_site = place
        .file_name()
        .is_some_and(|name| name.to_string_lossy().starts_with(SITE));
    if !is_site {
        tracing::warn!(split = %place.display(), %why, "a split is not used; it is built again");
    }
    if let Err(error) = split::remove_directory(place) {
        tracing::warn!(split = %place.display(), %error, "cannot remove an unused split");
    }
}

/// Lists the paths in `index_dir`, a search index directory that contains only subdirectories. Returns an empty list if
/// `index_dir` is missing or unreadable.
pub fn subdirectories(index_dir: &Path) -> Vec<PathBuf> {
    let entries = match fs::read_dir(index_dir) {
        Ok(entries) => entries,
        Err(error) => {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(directory = %index_dir.display(), %error, "cannot list the splits");
            }
            return Vec::new();
        }
    };
    entries
        .filter_map(Result::ok)
        .map(|entry| entry.path())
        .collect()
}
