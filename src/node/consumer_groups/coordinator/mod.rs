//! All groups of one partition of `__consumer_offsets`, as a pure state machine.
//!
//! [`Coordinator`] holds the state from the log and the rebalances in progress, with one timer
//! queue for all groups. It never reads a clock and never writes to the log: `CoordinatorShard`
//! appends its records in order and reports each result.

mod offset_cleanup;
mod replay;
mod requests;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_platform::host::HashMap;
use chronik_protocol::records::TransactionResult;
use kafka_protocol::ResponseError;
pub(super) use offset_cleanup::DeleteResults;
pub(super) use requests::OffsetCommit;
use tokio::time::Instant;

use super::group::{
    ConsumerGroup, Effects, EventTime, GroupResponse, GroupWrite, LiveMembers, OffsetChange,
    WriteCompletion,
};
use super::records::{GroupValue, Key, OffsetValue};
use crate::coordinator::records::RecordError;
use crate::coordinator::{LoggedRecord, ReplayMode, StateMachine, Timers};
use crate::planted_bugs;

#[derive(Debug, Default)]
pub(crate) struct Coordinator {
    initial_delay: Duration,
    /// A hash table would keep the memory of its largest size after the groups have expired.
    groups: BTreeMap<String, ConsumerGroup>,
    timers: Timers,
    /// Index of the metadata log at which the offsets were last checked for deleted topics; `None`
    /// after loading.
    purged_at: Option<u64>,
}

impl StateMachine for Coordinator {
    type Response = GroupResponse;
    type Write = GroupWrite;
    type Retained = HashMap<String, LiveMembers>;
    const CONTENT: &'static str = "consumer groups";
    const RESUME_WAIT: Duration = chronik_model::defaults::GROUP_RESUME_WAIT;

    fn replay(
        &mut self,
        record: LoggedRecord<'_>,
        mode: ReplayMode,
        now: EventTime,
    ) -> Result<(), RecordError> {
        match Key::decode(record.key)? {
            Key::Offset {
                group,
                topic,
                partition,
            } => {
                let value = record
                    .value
                    .map(|value| OffsetValue::decode(value))
                    .transpose()?;
                let value = value.map(|value| OffsetValue {
                    offset: planted_bugs::loaded_offset(value.offset),
                    ..value
                });
                let change = OffsetChange {
                    topic,
                    partition,
                    value,
                };
                match record.transaction {
                    Some(producer) => {
                        let offsets = self.group_or_new(&group, now).offsets_mut();
                        offsets.add_pending(producer, change);
                    }
                    None => self.replay_offset(&group, change, mode, now),
                }
            }
            Key::Group { group } if mode == ReplayMode::Load => {
                let value = record
                    .value
                    .map(|value| GroupValue::decode(value))
                    .transpose()?;
                self.replay_group(&group, value, now)?;
            }
            Key::Group { .. } | Key::Foreign(_) => {}
        }
        Ok(())
    }

    fn end_transaction(&mut self, producer: i64, result: TransactionResult) {
        let ids: Vec<String> = self
            .groups
            .iter()
            .filter(|(_, group)| group.offsets().has_transaction(producer))
            .map(|(id, _)| id.clone())
            .collect();
        for id in ids {
            self.with(&id, |group| {
                group.offsets_mut().end_transaction(producer, result);
            });
        }
    }

    /// Drops groups that only had tombstones, and restarts the members' sessions.
    fn loaded(&mut self, _epoch: i32, now: EventTime) {
        self.groups.retain(|_, group| !group.can_drop());
        let ids: Vec<String> = self.groups.keys().cloned().collect();
        for id in ids {
            self.with(&id, |group| group.restart_sessions(now.at));
        }
    }

    fn suspend(&mut self, now: EventTime) -> Self::Retained {
        self.expire(&mut Effects::new(now));
        self.groups()
            .map(|(id, group)| (id.to_owned(), group.live_members()))
            .collect()
    }

    /// The log may still have members that had expired or left. They get no new session.
    fn resume(&mut self, retained: Self::Retained, now: EventTime) {
        for (id, live) in retained {
            self.with(&id, |group| group.end_sessions_except(&live, now.at));
        }
    }

    fn is_harmless_if_stale(response: &GroupResponse) -> bool {
        match response {
            GroupResponse::Heartbeat(Ok(accepted)) => accepted.assignment.is_none(),
            GroupResponse::Join(Err(refused)) => refused.code == ResponseError::MemberIdRequired,
            _ => false,
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.timers.next_deadline()
    }

    fn expire(&mut self, effects: &mut Effects) {
        for id in self.timers.expired_keys(effects.now.at) {
            self.with(&id, |group| group.expire(effects));
        }
    }

    fn written(
        &mut self,
        write: GroupWrite,
        result: Result<i64, ResponseError>,
        effects: &mut Effects,
    ) {
        let id = write.group;
        let result = result.map(drop);
        match write.done {
            WriteCompletion::Nothing => {}
            WriteCompletion::Members { number, response } => {
                if result.is_ok() {
                    self.with(&id, |group| group.confirm_write(number));
                }
                effects
                    .responses
                    .extend(response.map(|held| (held.0, held.1.after_write(result))));
            }
            WriteCompletion::Assignment {
                generation,
                assignment,
            } => {
                self.with(&id, |group| {
                    group.complete_sync(generation, assignment, result, effects);
                });
            }
            WriteCompletion::StaticRejoin { request, joined } => {
                self.with(&id, |group| {
                    group.complete_static_rejoin(request, *joined, result, effects);
                });
            }
            WriteCompletion::Offsets { changes, request } => {
                let producer = write.transaction.map(|transaction| transaction.producer_id);
                self.with(&id, |group| {
                    group.offsets_mut().finish_write(changes, producer, result);
                });
                effects.queue_write_response(request, result);
            }
            WriteCompletion::Removal { request } => {
                self.removed(&id, result, effects.now);
                effects.queue_write_response(request, result);
            }
        }
    }
}

impl Coordinator {
    /// A coordinator without groups. The first rebalance of a group waits `initial_delay` for more members.
    pub(crate) fn new(initial_delay: Duration) -> Self {
        Self {
            initial_delay,
            ..Self::default()
        }
    }

    /// The consumer group with this id; `None` if it is unknown or being removed.
    pub(crate) fn group(&self, id: &str) -> Option<&ConsumerGroup> {
        self.groups.get(id).filter(|group| !group.is_dead())
    }

    /// All consumer groups of this coordinator with their ids, including those that are being removed.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (&str, &ConsumerGroup)> {
        self.groups.iter().map(|(id, group)| (id.as_str(), group))
    }

    fn removed(&mut self, id: &str, result: Result<(), ResponseError>, now: EventTime) {
        if result.is_err() {
            self.with(id, |group| group.cancel_removal(now));
            return;
        }
        self.groups.remove(id);
        self.timers.set_deadline(id, None);
    }

    /// Changes a group, updates its timer, and drops it if it has no state left. A group that has lost its last
    /// offset exists until the next cleanup, as in Kafka.
    fn with<R>(&mut self, id: &str, change: impl FnOnce(&mut ConsumerGroup) -> R) -> Option<R> {
        let group = self.groups.get_mut(id)?;
        let result = change(group);
        let deadline = group.deadline();
        if group.can_drop() && !group.offsets().was_used() {
            self.groups.remove(id);
        }
        self.timers
            .set_deadline(id, deadline.filter(|_| self.groups.contains_key(id)));
        Some(result)
    }
}
