//! A model of a consumer group with the eager protocol: all members join again before any gets a partition.

use std::collections::BTreeMap;

use chronik_supervisor::traffic::Partition;

use super::cluster::{PARTITIONS, partition};

#[derive(Default)]
pub(super) struct Group {
    /// By member id: whether it has joined since the members last changed.
    has_joined: BTreeMap<u64, bool>,
    last_id: u64,
    pub offsets: BTreeMap<Partition, i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MemberState {
    Stable,
    MustRejoin,
    Removed,
}

impl Group {
    pub(super) fn members(&self) -> impl Iterator<Item = u64> {
        self.has_joined.keys().copied()
    }

    pub(super) fn state_of(&self, member: u64) -> MemberState {
        match self.has_joined.get(&member) {
            Some(true) => MemberState::Stable,
            Some(false) => MemberState::MustRejoin,
            None => MemberState::Removed,
        }
    }

    /// Returns the member's id, which is new unless the group knows `member`.
    pub(super) fn join(&mut self, member: Option<u64>) -> u64 {
        let known = member.filter(|id| self.has_joined.contains_key(id));
        let id = known.unwrap_or_else(|| {
            self.begin_rebalance();
            self.last_id += 1;
            self.last_id
        });
        self.has_joined.insert(id, true);
        id
    }

    pub(super) fn leave(&mut self, member: u64) {
        if self.has_joined.remove(&member).is_some() {
            self.begin_rebalance();
        }
    }

    fn begin_rebalance(&mut self) {
        self.has_joined
            .values_mut()
            .for_each(|joined| *joined = false);
    }

    /// `None` until all members have joined.
    pub(super) fn assignment(&self, member: u64) -> Option<Vec<Partition>> {
        let rank = self.members().position(|id| id == member)?;
        let own = (rank as i32..PARTITIONS).step_by(self.has_joined.len());
        self.has_joined
            .values()
            .all(|joined| *joined)
            .then(|| own.map(|index| partition("in", index)).collect())
    }
}
