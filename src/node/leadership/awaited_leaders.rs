//! The leaderless partitions that clients wait for. Their elections come before those of idle partitions.

use std::collections::BTreeSet;

use chronik_model::GroupId;
use tokio::sync::watch;

/// Passes these partitions from the request handlers and the peers to the election task. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct AwaitedLeaders(watch::Sender<BTreeSet<GroupId>>);

impl AwaitedLeaders {
    pub(super) fn add(&self, groups: &[GroupId]) {
        self.0.send_modify(|awaited| awaited.extend(groups));
    }

    /// Removes and returns the groups that were added since the last call. Wakes no watcher.
    pub(super) fn take(&self) -> BTreeSet<GroupId> {
        let mut groups = BTreeSet::new();
        self.0.send_if_modified(|awaited| {
            groups = std::mem::take(awaited);
            false
        });
        groups
    }

    pub(super) fn watch(&self) -> watch::Receiver<BTreeSet<GroupId>> {
        self.0.subscribe()
    }
}
