//! Replaces the initializers of new partitions that have no leader yet.
//!
//! For each new partition, metadata names the node that has to initialize the Raft group. If that
//! node fails before it does so, the controller has to name another node.

use std::time::Duration;

use chronik_model::{GroupId, NodeId};
use chronik_platform::host::HashMap;
use tokio::time::Instant;

use crate::metadata::{Command, MetadataImage};
use crate::pacing::Backlog;

/// If a new partition's group has no leader after this time, another node has to initialize it.
const FIRST_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout doubles with each further initializer of a partition, up to this limit, so that
/// metadata is not changed too often.
const MAX_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct InitializerReplacer {
    /// For each partition that has never had a leader: when another node replaces its initializer,
    /// and the timeout that ends then. The next timeout is twice as long.
    leaderless: HashMap<GroupId, (Instant, Duration)>,
    backlog: Backlog,
}

impl InitializerReplacer {
    /// Finds new partitions whose first leader election has timed out. For each, returns a metadata command that makes
    /// a different replica, one of `live_nodes`, initialize the partition's Raft group.
    ///
    /// A partition's timeout starts at 500 ms and doubles each time it expires, up to `MAX_TIMEOUT`. A live
    /// initializer also gets the time of the [`Backlog`]. Otherwise a large topic on a busy
    /// machine would cause a change of metadata and a second candidate for each of its partitions.
    pub(crate) fn replacement_commands(
        &mut self,
        image: &MetadataImage,
        has_had_leader: impl Fn(GroupId) -> bool,
        live_nodes: &[NodeId],
    ) -> Vec<Command> {
        let now = Instant::now();
        let before = std::mem::take(&mut self.leaderless);
        let has_backlog = self.backlog.explains_wait(before.len(), now);
        let mut commands = Vec::new();
        for topic in image.topics.values() {
            for (index, partition) in (0..).zip(&topic.partitions) {
                let group = topic.group(index);
                if has_had_leader(group) {
                    continue;
                }
                let first = (now + FIRST_TIMEOUT, FIRST_TIMEOUT);
                let (deadline, timeout) = *before.get(&group).unwrap_or(&first);
                let is_live = live_nodes.contains(&partition.initializer);
                if now < deadline || (is_live && has_backlog) {
                    self.leaderless.insert(group, (deadline, timeout));
                    continue;
                }
                let timeout = (timeout * 2).min(MAX_TIMEOUT);
                self.leaderless.insert(group, (now + timeout, timeout));
                let is_other =
                    |node: &&NodeId| live_nodes.contains(node) && **node != partition.initializer;
                if let Some(node) = partition.replicas.iter().find(is_other) {
                    commands.push(Command::SetInitializer {
                        topic: topic.id,
                        partition: index,
                        node: *node,
                    });
                }
            }
        }
        commands
    }
}
