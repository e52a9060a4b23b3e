//! Indexes the partitions that this node leads, on a separate thread.
//!
//! ```text
//!  every second, and when leaders or topics change:
//!  task ─▶ searchable partitions that this node leads ─▶ thread (low priority): index and merge
//! ```
//! The thread works on each partition in turn, in steps of limited size. So a partition does not
//! wait for the backlog of another partition, and a search does not wait long for the lock of an
//! index.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use chronik_model::TopicId;
use chronik_node::Partition;
use chronik_platform::lower_priority;
use tokio::time::MissedTickBehavior;

use super::Search;
use super::index::{IndexError, PartitionIndex, split, subdirectories};

/// How often the log is checked for new records.
const TICK: Duration = Duration::from_secs(1);
/// If the in-memory index splits of the node are larger than this, some are moved to disk.
const YOUNG_BYTES: u64 = 24 << 20;

type IndexedPartition = (Arc<Partition>, Arc<PartitionIndex>);

/// One pass of the indexing thread. A newer pass replaces the current one.
struct IndexingPass {
    led: Vec<IndexedPartition>,
    /// Indexes of topics that are not in this set are removed from disk. `None` removes nothing.
    topics: Option<HashSet<TopicId>>,
}

/// Keeps the search index up to date for the partitions that this node leads, until the node shuts down. The indexing
/// runs on its own thread. If that thread cannot start, logs an error; records are then indexed only during searches.
pub async fn run(search: Search) {
    let (passes, thread) = sync_channel(1);
    let home = search.cluster.spec().data_dir.join(super::HOME);
    let started = std::thread::Builder::new()
        .name("search-index".to_owned())
        .spawn(move || run_passes(&thread, &home));
    if let Err(error) = started {
        tracing::error!(%error, "cannot start the indexing thread; only searches index records");
    }
    follow(&search, &passes).await;
}

async fn follow(search: &Search, passes: &SyncSender<IndexingPass>) {
    let mut image = search.cluster.watch_image();
    let mut leaders = search.cluster.watch_leaders();
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // `seen` is the applied index of the metadata log at the last tick, `cleaned` the one at the
    // last cleanup. A cleanup removes the search indexes of deleted topics. It runs only after a
    // tick without metadata changes, because a node that has just started may not know all topics
    // yet.
    let mut seen = 0;
    let mut cleaned = 0;
    loop {
        let led = search.reconcile_indexes();
        let applied = image.borrow_and_update().applied;
        let is_settled = applied > 0 && applied == seen && applied != cleaned;
        let topics = is_settled.then(|| search.searchable_topics());
        let has_work = !led.is_empty() || applied != cleaned;
        if has_work && passes.try_send(IndexingPass { led, topics }).is_ok() && is_settled {
            cleaned = applied;
        }
        let alive = tokio::select! {
            changed = image.changed() => changed.is_ok(),
            changed = leaders.changed() => changed.is_ok(),
            _ = ticks.tick(), if has_work => {
                seen = applied;
                true
            }
        };
        if !alive {
            return;
        }
    }
}

/// Processes indexing passes until the node shuts down.
fn run_passes(passes: &Receiver<IndexingPass>, home: &Path) {
    lower_priority();
    while let Ok(mut pass) = passes.recv() {
        let mut all = pass.led.clone();
        loop {
            if let Some(topics) = pass.topics.take() {
                remove_old_topics(home, &topics);
            }
            pass.led.retain(|(partition, index)| {
                let has_more = step(partition, index);
                index.set_failure(has_more.as_ref().err());
                has_more
                    .inspect_err(|error| log_failure(partition, error))
                    .unwrap_or(false)
            });
            free_memory(&all);
            // Start a newer pass at once, even if a partition still has a backlog.
            match passes.try_recv() {
                Ok(newer) => {
                    pass = newer;
                    all.clone_from(&pass.led);
                }
                Err(_) if pass.led.is_empty() => break,
                Err(_) => {}
            }
        }
    }
}

/// Removes the search indexes of topics that were deleted or are no longer searchable.
fn remove_old_topics(home: &Path, topics: &HashSet<TopicId>) {
    let known: HashSet<String> = topics.iter().map(TopicId::to_string).collect();
    for topic in subdirectories(home) {
        let name = topic.file_name().map(|name| name.to_string_lossy());
        if name.is_some_and(|name| known.contains(&*name)) {
            continue;
        }
        if let Err(error) = split::remove_directory(&topic) {
            tracing::warn!(%error, "cannot remove the search index of a topic");
        }
    }
}

/// Indexes the next records of a partition and merges index splits. Returns `false` if there was
/// nothing to do.
fn step(partition: &Arc<Partition>, index: &PartitionIndex) -> Result<bool, IndexError> {
    let Some(below) = super::committed(partition) else {
        return Ok(false);
    };
    let mut guard = index.blocking_lock();
    let advanced = index.index_next_chunk(&mut guard, below)?;
    drop(guard);
    Ok(index.merge_splits()? || advanced)
}

fn free_memory(led: &[IndexedPartition]) {
    let bytes = |(_, index): &IndexedPartition| index.in_memory_bytes();
    if led.iter().map(bytes).sum::<u64>() <= YOUNG_BYTES {
        return;
    }
    if let Some((partition, index)) = led.iter().max_by_key(|led| bytes(led))
        && let Err(error) = index.move_to_disk()
    {
        log_failure(partition, &error);
    }
}

fn log_failure(partition: &Partition, error: &IndexError) {
    let topic = partition.topic();
    let index = partition.index();
    tracing::warn!(topic, partition = index, %error, "indexing failed; will retry");
}
