//! Starts the first election of each new partition for which the metadata names this node.

use std::sync::{Arc, Mutex, MutexGuard};

use chronik_model::GroupId;
use chronik_platform::host::HashSet;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use super::Cluster;
use crate::raft::{FIRST_COMMIT_TIMEOUT, RaftGroup, RecoveryState};

/// If the first elections of thousands of partitions ran together, none would end in time, and other replicas would
/// campaign too.
const MAX_CONCURRENT_INITIALIZATIONS: usize = 64;

/// Initializes new Raft groups, a few at a time.
pub(super) struct Initializer {
    cluster: Cluster,
    tasks: TaskTracker,
    slots: Semaphore,
    /// The new groups that wait for a slot.
    waiting: Mutex<HashSet<GroupId>>,
}

impl Initializer {
    pub(super) fn new(cluster: Cluster, tasks: TaskTracker) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            tasks,
            slots: Semaphore::new(MAX_CONCURRENT_INITIALIZATIONS),
            waiting: Mutex::default(),
        })
    }

    /// Initializes a group in a task, if it is new and the metadata names this node as its initializer.
    pub(super) fn initialize_if_new(self: &Arc<Self>, id: GroupId) {
        if self.group_to_initialize(id).is_some() && self.waiting().insert(id) {
            self.tasks.spawn(Arc::clone(self).initialize_in_turn(id));
        }
    }

    async fn initialize_in_turn(self: Arc<Self>, id: GroupId) {
        let _slot = self.slots.acquire().await;
        self.waiting().remove(&id);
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
        let image = self.cluster.image();
        let partition = image.partition(id)?;
        // A partition whose replicas have moved was initialized before.
        if partition.initializer != self.cluster.spec.node
            || !partition.reassignment.since.is_empty()
        {
            return None;
        }
        self.cluster.groups.get(id).filter(|group| {
            group.log().state().last.is_none()
                && group.recovery_state() == RecoveryState::Complete
                && image.loss(id).is_none()
                && self.cluster.leadership(id).epoch < 0
        })
    }

    fn waiting(&self) -> MutexGuard<'_, HashSet<GroupId>> {
        self.waiting.lock().expect("no holder panics")
    }
}
