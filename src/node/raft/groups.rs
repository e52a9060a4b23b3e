//! The Raft groups that run on this node.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use chronik_model::{GroupId, MemberId};
use tokio::sync::watch;

use super::group::RaftGroup;

type Groups = HashMap<GroupId, Arc<RaftGroup>>;

/// Clones share the groups.
#[derive(Clone, Default)]
pub(crate) struct RaftGroups {
    groups: watch::Sender<Groups>,
    /// Set while this node's disk is full and no peer can lead, as when all nodes share a full file system.
    pub no_peer_can_lead: Arc<AtomicBool>,
}

impl RaftGroups {
    /// Registers a started group. Panics if its id is already registered.
    pub(crate) fn insert(&self, group: Arc<RaftGroup>) {
        self.groups.send_modify(|groups| {
            let old = groups.insert(group.id(), group);
            assert!(old.is_none(), "a group is started once");
        });
    }

    /// Removes and returns a Raft group, which the caller then shuts down. `None` if it does not run on this node.
    pub(crate) fn remove(&self, id: GroupId) -> Option<Arc<RaftGroup>> {
        let mut group = None;
        self.groups.send_modify(|groups| group = groups.remove(&id));
        group
    }

    /// The group with this id; `None` if it does not run on this node.
    pub(crate) fn get(&self, id: GroupId) -> Option<Arc<RaftGroup>> {
        self.groups.borrow().get(&id).cloned()
    }

    /// Waits until the Raft group `id` runs on this node, and returns it. If `member` is given, the local replica must
    /// have that member id. Returns `None` after `timeout`.
    ///
    /// Nodes start a new partition a few milliseconds apart, so the first vote request may arrive before the group
    /// exists.
    pub(crate) async fn wait_for_group(
        &self,
        id: GroupId,
        member: Option<MemberId>,
        timeout: Duration,
    ) -> Option<Arc<RaftGroup>> {
        let is_meant =
            |group: &Arc<RaftGroup>| member.is_none_or(|member| member == group.member());
        if let Some(group) = self.get(id).filter(is_meant) {
            return Some(group);
        }
        let mut groups = self.groups.subscribe();
        let started = groups.wait_for(|groups| groups.get(&id).is_some_and(is_meant));
        let groups = tokio::time::timeout(timeout, started).await.ok()?.ok()?;
        groups.get(&id).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<RaftGroup>> {
        self.groups.borrow().values().cloned().collect()
    }

    /// Returns a receiver that is notified when a Raft group is added to or removed from this node.
    pub(crate) fn watch(&self) -> watch::Receiver<Groups> {
        self.groups.subscribe()
    }
}
