//! Starts the first election of each new partition for which the metadata names this node.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard};

use chronik_model::GroupId;
use tokio::sync::Semaphore;

use super::Cluster;
use crate::raft::{FIRST_COMMIT_TIMEOUT, RaftGroup, RecoveryState};

/// If the first elections of thousands of partitions ran together, none would end in time, and other replicas would
/// campaign too.
const MAX_CONCURRENT_INITIALIZATIONS: usize = 64;

/// The new groups that wait for their turn.
pub(crate) struct InitializerQueue {
    slots: Semaphore,
    waiting: Mutex<HashSet<GroupId>>,
}

impl Default for InitializerQueue {
    fn default() -> Self {
        Self {
            slots: Semaphore::new(MAX_CONCURRENT_INITIALIZATIONS),
            waiting: Mutex::default(),
        }
    }
}

impl InitializerQueue {
    fn waiting(&self) -> MutexGuard<'_, HashSet<GroupId>> {
        self.waiting.lock().expect("no holder panics")
    }
}

impl Cluster {
    /// Initializes a group in a task, if it is new and the metadata names this node as its initializer.
    pub(super) fn initialize_if_new(&self, id: GroupId) {
        if self.group_to_initialize(id).is_some() && self.initializer_queue.waiting().insert(id) {
            self.tasks.spawn(self.clone().initialize_in_turn(id));
        }
    }

    async fn initialize_in_turn(self, id: GroupId) {
        let _slot = self.initializer_queue.slots.acquire().await;
        self.initializer_queue.waiting().remove(&id);
        let Some(group) = self.group_to_initialize(id) else {
            return;
        };
        group.initialize().await;
        let mut status = group.watch_status();
        let elected = status.wait_for(|status| status.leader.is_some());
        // If this election fails, the election task starts another one.
        drop(tokio::time::timeout(FIRST_COMMIT_TIMEOUT, elected).await);
    }

    fn group_to_initialize(&self, id: GroupId) -> Option<Arc<RaftGroup>> {
        let image = self.image();
        let partition = image.partition(id)?;
        // A partition whose replicas have moved was initialized before.
        if partition.initializer != self.spec.node || !partition.reassignment.since.is_empty() {
            return None;
        }
        self.groups.get(id).filter(|group| {
            group.log().state().last.is_none()
                && group.recovery_state() == RecoveryState::Complete
                && image.loss(id).is_none()
                && self.leadership(id).epoch < 0
        })
    }
}
