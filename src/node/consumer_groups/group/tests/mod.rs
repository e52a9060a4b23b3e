//! Tests of the state machine, event by event, with a clock that the tests control.

mod joining;
mod leaving;
mod server_assigned;
mod statics;
mod syncing;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::*;
use crate::consumer_groups::records::{GroupValue, Key};

pub(super) const SESSION: Duration = Duration::from_secs(10);
pub(super) const REBALANCE: Duration = Duration::from_mins(1);

/// A group with its clock and its effects.
pub(super) struct Bench {
    pub group: ConsumerGroup,
    pub effects: Effects,
    requests: u64,
}

/// A JoinGroup under construction.
pub(super) fn member(id: &str) -> JoinRequest {
    JoinRequest {
        request: RequestId(0),
        version: 5,
        member_id: id.to_owned(),
        new_id: String::new(),
        instance: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout: SESSION,
        rebalance_timeout: REBALANCE,
        protocol_type: "consumer".into(),
        group_max_size: chronik_model::defaults::MAX_GROUP_MEMBERS,
        protocols: offers(&["range"]),
    }
}

/// A JoinGroup without a member id; the member will get this one.
pub(super) fn newcomer(new_id: &str) -> JoinRequest {
    JoinRequest {
        new_id: new_id.to_owned(),
        version: 3,
        ..member("")
    }
}

/// The first JoinGroup of a static member, which will get this id.
pub(super) fn static_newcomer(instance: &str, new_id: &str) -> JoinRequest {
    JoinRequest {
        instance: Some(instance.to_owned()),
        version: 8,
        ..newcomer(new_id)
    }
}

pub(super) fn offers(names: &[&str]) -> Vec<AssignmentProtocol> {
    let offer = |name: &&str| AssignmentProtocol {
        name: (*name).to_owned(),
        metadata: Bytes::from(format!("topics by {name}")),
    };
    names.iter().map(offer).collect()
}

impl Bench {
    pub(super) fn new() -> Self {
        Self::with_delay(Duration::ZERO)
    }

    pub(super) fn with_delay(delay: Duration) -> Self {
        let now = EventTime {
            at: Instant::now(),
            wall_ms: 1_000_000,
        };
        Self {
            group: ConsumerGroup::new("g", delay, now),
            effects: Effects::new(now),
            requests: 0,
        }
    }

    /// Advances the clock and fires every timer at its time.
    pub(super) fn pass(&mut self, time: Duration) {
        let until = self.effects.now.at + time;
        while let Some(due) = self.group.deadline().filter(|due| *due <= until) {
            self.go_to(due);
            self.group.expire(&mut self.effects);
        }
        self.go_to(until);
    }

    fn go_to(&mut self, at: Instant) {
        let passed = at.saturating_duration_since(self.effects.now.at);
        self.effects.now.wall_ms += passed.as_millis() as i64;
        self.effects.now.at = at.max(self.effects.now.at);
    }

    fn request(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    pub(super) fn join(&mut self, join: JoinRequest) -> RequestId {
        let request = self.request();
        self.group
            .join(JoinRequest { request, ..join }, &mut self.effects);
        request
    }

    /// Joins and expects a response at once.
    pub(super) fn join_now(&mut self, join: JoinRequest) -> Result<JoinAccepted, JoinRefused> {
        let request = self.join(join);
        self.joined(request).expect("the join is answered at once")
    }

    pub(super) fn sync(&mut self, id: &str, generation: i32, assigned: &[&str]) -> RequestId {
        let request = self.request();
        let assignment = assigned
            .iter()
            .map(|id| ((*id).to_owned(), Bytes::from(format!("work of {id}"))));
        let sync = SyncRequest {
            request,
            member_id: id.to_owned(),
            instance: None,
            generation,
            protocol_type: None,
            protocol: None,
            assignment: assignment.collect(),
        };
        self.group.sync(sync, &mut self.effects);
        request
    }

    fn answer(&mut self, request: RequestId) -> Option<GroupResponse> {
        let at = self
            .effects
            .responses
            .iter()
            .position(|(of, _)| *of == request)?;
        Some(self.effects.responses.remove(at).1)
    }

    pub(super) fn joined(
        &mut self,
        request: RequestId,
    ) -> Option<Result<JoinAccepted, JoinRefused>> {
        match self.answer(request)? {
            GroupResponse::Join(answer) => Some(answer),
            other => panic!("a join was answered with {other:?}"),
        }
    }

    pub(super) fn synced(&mut self, request: RequestId) -> Option<Result<Bytes, ResponseError>> {
        match self.answer(request)? {
            GroupResponse::Sync(answer) => Some(answer.map(|synced| synced.assignment)),
            other => panic!("a sync was answered with {other:?}"),
        }
    }

    /// Ends the oldest write and returns the stored value.
    pub(super) fn store(&mut self, result: Result<(), ResponseError>) -> GroupValue {
        let write = self.effects.writes.remove(0);
        assert_eq!(write.records.len(), 1);
        let record = &write.records[0];
        let group = "g".to_owned();
        assert_eq!(Key::decode(&record.key), Ok(Key::Group { group }));
        let effects = &mut self.effects;
        match write.done {
            WriteCompletion::Assignment {
                generation,
                assignment,
            } => self
                .group
                .complete_sync(generation, assignment, result, effects),
            WriteCompletion::StaticRejoin { request, joined } => {
                self.group
                    .complete_static_rejoin(request, *joined, result, effects);
            }
            WriteCompletion::Nothing => {}
            WriteCompletion::Members { number, response } => {
                if result.is_ok() {
                    self.group.confirm_write(number);
                }
                effects
                    .responses
                    .extend(response.map(|held| (held.0, held.1.after_write(result))));
            }
            done => panic!("members do not write {done:?}"),
        }
        GroupValue::decode(record.value.as_ref().unwrap()).unwrap()
    }

    pub(super) fn heartbeat(&mut self, id: &str, generation: i32) -> Result<(), ResponseError> {
        self.group.heartbeat(id, None, generation, self.effects.now)
    }

    pub(super) fn leave(&mut self, id: &str) -> Result<(), ResponseError> {
        let leaver = LeavingMember {
            member_id: id.to_owned(),
            instance: None,
        };
        self.group.leave(&leaver, &mut self.effects)
    }

    /// A stable group of dynamic members in generation 2 (1 when there is only one).
    pub(super) fn stable(ids: &[&str]) -> Self {
        let mut bench = Self::new();
        bench.settle(ids.iter().map(|id| newcomer(id)).collect());
        bench
    }

    /// Adds these new members together and makes the group stable.
    pub(super) fn settle(&mut self, members: Vec<JoinRequest>) {
        let ids: Vec<String> = members.iter().map(|join| join.new_id.clone()).collect();
        let first = members[0].clone();
        let mut requests: Vec<RequestId> =
            members.into_iter().map(|join| self.join(join)).collect();
        if ids.len() > 1 {
            // The first member was alone in its generation and has to rejoin.
            self.joined(requests[0]).unwrap().unwrap();
            requests[0] = self.join(JoinRequest {
                member_id: ids[0].clone(),
                ..first
            });
        }
        for request in requests {
            self.joined(request).unwrap().unwrap();
        }
        let all: Vec<&str> = ids.iter().map(String::as_str).collect();
        let generation = self.group.generation;
        let syncs: Vec<RequestId> = all
            .iter()
            .map(|id| self.sync(id, generation, &all))
            .collect();
        self.store(Ok(()));
        for (request, id) in syncs.into_iter().zip(&all) {
            let work = self.synced(request).unwrap().unwrap();
            assert_eq!(work, format!("work of {id}"));
        }
        assert_eq!(self.group.state_name(), "Stable");
    }

    /// Advances the clock while all these members send heartbeats.
    pub(super) fn live(&mut self, ids: &[&str], time: Duration) {
        let until = self.effects.now.at + time;
        while self.effects.now.at < until {
            for id in ids {
                let generation = self.group.generation;
                // The heartbeat may ask the member to rejoin, which does not matter here.
                let _ = self.heartbeat(id, generation);
            }
            self.pass(Duration::from_secs(1));
        }
    }

    pub(super) fn ids(&self) -> Vec<&str> {
        self.group.members.keys().map(String::as_str).collect()
    }

    /// The group that a new coordinator loads after this one stored `value`.
    pub(super) fn reloaded(&self, value: GroupValue) -> ConsumerGroup {
        let mut group = ConsumerGroup::new("g", Duration::ZERO, self.effects.now);
        group.restore(value, self.effects.now).unwrap();
        group
    }

    pub(super) fn assignments(&self) -> BTreeMap<String, Bytes> {
        self.group.assignment()
    }
}

pub(super) fn refused(code: ResponseError) -> Result<JoinAccepted, JoinRefused> {
    let member_id = String::new();
    Err(JoinRefused { code, member_id })
}
