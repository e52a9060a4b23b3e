//! Loads groups from the log.

use super::Coordinator;
use crate::consumer_groups::group::{ConsumerGroup, EventTime, OffsetChange};
use crate::consumer_groups::records::GroupValue;
use crate::coordinator::ReplayMode;
use crate::coordinator::records::RecordError;

impl Coordinator {
    /// Applies a record from `__consumer_offsets` that sets or deletes a committed offset of the consumer group `id`.
    /// Setting an offset creates the group if it does not exist. If `mode` is `CatchUp`, the coordinator already serves
    /// requests, so the timer for the group's next timeout is updated, too.
    pub(crate) fn replay_offset(
        &mut self,
        id: &str,
        change: OffsetChange,
        mode: ReplayMode,
        now: EventTime,
    ) {
        if change.value.is_none() && !self.groups.contains_key(id) {
            return;
        }
        self.group_or_new(id, now).offsets_mut().apply(change);
        if mode == ReplayMode::CatchUp {
            self.with(id, |_| ());
        }
    }

    /// Restores the members and generation of the consumer group `id` from a record in `__consumer_offsets`, and
    /// creates the group if needed. A `value` of `None` is a tombstone, which clears the group's membership. Fails if
    /// the record is malformed.
    pub(crate) fn replay_group(
        &mut self,
        id: &str,
        value: Option<GroupValue>,
        now: EventTime,
    ) -> Result<(), RecordError> {
        if let Some(value) = value {
            self.group_or_new(id, now).restore(value, now)
        } else {
            if let Some(group) = self.groups.get_mut(id) {
                group.clear_membership();
            }
            Ok(())
        }
    }

    /// Returns the consumer group `id`. If it does not exist, first creates it without members.
    pub(crate) fn group_or_new(&mut self, id: &str, now: EventTime) -> &mut ConsumerGroup {
        let delay = self.initial_delay;
        self.groups
            .entry(id.to_owned())
            .or_insert_with(|| ConsumerGroup::new(id, delay, now))
    }
}
