//! The campaigns that are due, but must wait until other elections of this node have ended.

use std::collections::BTreeSet;
use std::hash::BuildHasher;

use chronik_model::GroupId;
use chronik_platform::host::{HashMap, HashState};

use super::campaign::{Campaign, Priority};

/// The election task does not look at a campaign while it is here, so thousands of them cost no time.
#[derive(Default)]
pub(super) struct WaitingCampaigns {
    by_group: HashMap<GroupId, Campaign>,
    order: BTreeSet<(Priority, u64, GroupId)>,
    /// Gives each node another order within a priority. Otherwise two nodes would campaign in the same groups together.
    shuffle: HashState,
}

impl WaitingCampaigns {
    pub(super) fn insert(&mut self, id: GroupId, campaign: Campaign) {
        self.order.insert(self.position(id, &campaign));
        self.by_group.insert(id, campaign);
    }

    pub(super) fn remove(&mut self, id: GroupId) -> Option<Campaign> {
        let campaign = self.by_group.remove(&id)?;
        self.order.remove(&self.position(id, &campaign));
        Some(campaign)
    }

    /// Removes the campaign whose turn is next.
    pub(super) fn pop(&mut self) -> Option<(GroupId, Campaign)> {
        let (_, _, id) = self.order.pop_first()?;
        self.by_group.remove_entry(&id)
    }

    pub(super) fn contains(&self, id: GroupId) -> bool {
        self.by_group.contains_key(&id)
    }

    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    fn position(&self, id: GroupId, campaign: &Campaign) -> (Priority, u64, GroupId) {
        (campaign.priority(), self.shuffle.hash_one(id), id)
    }
}
