//! Merges adjacent index splits into one. This takes a third of the time of indexing the same
//! records from the log again.

use std::path::Path;
use std::sync::Arc;

use chronik_model::GroupId;
use tantivy::Index;
use tantivy::directory::RamDirectory;
use tantivy::indexer::merge_indices;

use super::directory::SplitDirectory;
use super::split::{Split, SplitMeta};
use super::split_set::create_build_dir;
use super::{IndexError, build};

/// Merges `splits`, a list of adjacent parts of the search index, into one part that is kept in memory. Fails if the
/// search library tantivy cannot read or merge them.
pub fn merge_in_memory(splits: &[Arc<Split>]) -> Result<Split, IndexError> {
    let index = merged(splits, RamDirectory::create())?;
    Ok(Split::new_in_memory(index, content(splits))?)
}

/// Merges adjacent `splits` into one new split in `parent_dir`. A split is a part of a partition's search index, and
/// `group` identifies that partition. Fails if a split cannot be read or written.
pub fn merge_to_disk(
    splits: &[Arc<Split>],
    group: GroupId,
    parent_dir: &Path,
) -> Result<Split, IndexError> {
    let build_dir = create_build_dir(parent_dir, "join")?;
    drop(merged(splits, SplitDirectory::open(&build_dir))?);
    Ok(Split::seal(
        (&build_dir, parent_dir),
        group,
        content(splits),
    )?)
}

fn content(run: &[Arc<Split>]) -> SplitMeta {
    let mut contents = run.iter().map(|split| split.metadata());
    let first = contents.next().expect("a run has splits").clone();
    contents.fold(first, SplitMeta::merged_with)
}

fn merged(
    run: &[Arc<Split>],
    directory: impl Into<Box<dyn tantivy::Directory>>,
) -> tantivy::Result<Index> {
    let indices: Vec<Index> = run
        .iter()
        .filter_map(|split| split.index())
        .cloned()
        .collect();
    if indices.is_empty() {
        return build::create_empty_index(directory);
    }
    let mut index = merge_indices(&indices, directory)?;
    index.set_tokenizers(super::schema::tokenizers());
    index.set_fast_field_tokenizers(super::schema::tokenizers());
    Ok(index)
}
