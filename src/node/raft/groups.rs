//! The Raft groups that run on this node.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use chronik_model::{GroupId, MemberId};
use chronik_platform::host::HashMap;
use tokio::sync::watch;

use super::group::RaftGroup;

type Groups = HashMap<GroupId, Arc<RaftGroup>>;

/// Thousands of requests may wait for their groups, so the start of a group wakes only those of its bucket.
struct StartSignals([watch::Sender<()>; 256]);

impl Default for StartSignals {
    fn default() -> Self {
        Self(std::array::from_fn(|_| watch::Sender::default()))
    }
}

impl StartSignals {
    fn of(&self, id: GroupId) -> &watch::Sender<()> {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(id);
        &self.0[hash as usize % self.0.len()]
    }
}

/// Clones share the groups.
#[derive(Clone, Default)]
pub(crate) struct RaftGroups {
    groups: watch::Sender<Groups>,
    start_signals: Arc<StartSignals>,
    /// Set while this node's disk is full and no peer can lead, as when all nodes share a full file system.
    pub no_peer_can_lead: Arc<AtomicBool>,
}

impl RaftGroups {
    /// Registers a started group. Panics if its id is already registered.
    pub(crate) fn insert(&self, group: Arc<RaftGroup>) {
        let id = group.id();
        self.groups.send_modify(|groups| {
            let old = groups.insert(id, group);
            assert!(old.is_none(), "a group is started once");
        });
        self.start_signals.of(id).send_replace(());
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
        let mut signal = self.start_signals.of(id).subscribe();
        let started = async {
            loop {
                if let Some(group) = self.get(id).filter(is_meant) {
                    return Some(group);
                }
                signal.changed().await.ok()?;
            }
        };
        tokio::time::timeout(timeout, started).await.ok()?
    }

    pub(crate) fn all(&self) -> Vec<Arc<RaftGroup>> {
        self.groups.borrow().values().cloned().collect()
    }

    /// Returns a receiver that is notified when a Raft group is added to or removed from this node.
    pub(crate) fn watch(&self) -> watch::Receiver<Groups> {
        self.groups.subscribe()
    }
}
