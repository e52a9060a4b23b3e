//! Merges adjacent index splits into one. This takes a third of the time of indexing the same
//! records from the log again.

use std::path::Path;
use std::sync::Arc;

use tantivy::Index;
use tantivy::directory::RamDirectory;
use tantivy::indexer::merge_indices;

use super::directory::SplitDirectory;
use super::split::{Split, SplitMeta};
use super::split_set::create_build_dir;
use super::{IndexError, build};
use crate::model::GroupId;

/// Merges `run`, a list of adjacent parts of the search index, into one part that is kept in memory. Fails if the
/// search library tantivy cannot read or merge them.
pub fn in_memory(run: &[Arc<Split>]) -> Result<Split, IndexError> {
    let index = merged(run, RamDirectory::create())?;
    Ok(Split::new_in_memory(index, content(run))?)
}

/// Merges the adjacent splits in `run` into one new split in the directory `home`. A split is a part of a partition's
/// search index, and `group` identifies that partition. Fails if a split cannot be read or written.
pub fn to_disk(run: &[Arc<Split>], group: GroupId, home: &Path) -> Result<Split, IndexError> {
    let build_dir = create_build_dir(home, "join")?;
    drop(merged(run, SplitDirectory::open(&build_dir))?);
    Ok(Split::seal((&build_dir, home), group, content(run))?)
}

fn content(run: &[Arc<Split>]) -> SplitMeta {
    let mut contents = run.iter().map(|split| split.content());
    let first = contents.next().expect("a run has splits").clone();
    contents.fold(first, SplitMeta::followed_by)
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
        return build::empty(directory);
    }
    let mut index = merge_indices(&indices, directory)?;
    index.set_tokenizers(super::schema::tokenizers());
    index.set_fast_field_tokenizers(super::schema::tokenizers());
    Ok(index)
}
