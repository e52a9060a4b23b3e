//! A consumer group that is new after a fault. Its only member makes each request of a consumer once.

use std::collections::BTreeMap;

use chronik_client::BrokerAddress;
use chronik_client::group::{Member, MemberTimeouts, Membership, MembershipError};
use chronik_supervisor::wait::{Unmet, unmet};

use super::member::TIMEOUTS;
use super::{ANSWER_TIMEOUT, LoadTopic, Recorder};
use crate::history::Micros;

/// The offset that the group commits for each partition.
const COMMITTED: i64 = 1;

#[derive(Debug)]
pub struct NewGroup {
    recorder: Recorder,
    topic: LoadTopic,
    /// Every attempt has the same name and member id, as with a real client. Another name could have
    /// another coordinator.
    name: String,
    membership: Membership,
    /// When the member first had its partitions and offsets. After that, it may have committed.
    started: Option<Micros>,
}

impl NewGroup {
    /// Prepares a test of a new, uniquely named consumer group on `topic`. Sends no request until [`Self::run_once`] is
    /// called.
    pub fn new(recorder: &Recorder, topic: &LoadTopic) -> Self {
        Self {
            recorder: recorder.clone(),
            topic: topic.clone(),
            name: format!("{}-{}", topic.name, recorder.next_client()),
            membership: Membership::default(),
            started: None,
        }
    }

    /// Tests that this consumer group works: a member finds the coordinator through `broker`, joins, commits offsets
    /// and leaves. Returns the time at which the member was ready to consume, measured from the scenario's start.
    ///
    /// Returns an error if the member cannot join or commit; the caller may then retry. An incorrect response from the
    /// coordinator is recorded as a scenario failure.
    pub(crate) async fn run_once(&mut self, broker: &BrokerAddress) -> Result<Micros, Unmet> {
        let timeouts = MemberTimeouts {
            // No fault is active, so another attempt would get no faster answer.
            answer: self.recorder.extend_timeout(ANSWER_TIMEOUT),
            join: self.recorder.extend_timeout(TIMEOUTS.join),
            ..TIMEOUTS
        };
        let mut member =
            Member::connect(broker, &self.name, self.membership.clone(), timeouts).await?;
        let served = self.use_coordinator(&mut member).await;
        self.membership = member.next_membership();
        let started = served.map_err(|error| unmet!("group {}: {error}", self.name))?;
        // If that fails, the session timeout removes the member.
        drop(member.leave().await);
        Ok(started)
    }

    async fn use_coordinator(&mut self, member: &mut Member) -> Result<Micros, MembershipError> {
        let topic = &self.topic.name;
        let all: Vec<u32> = (0..self.topic.partitions).collect();
        let assigned = member.join(topic).await?;
        if assigned != all {
            let why = format!("it got {assigned:?} of {} partitions", all.len());
            self.recorder
                .record_failed_check("the only member of a group gets all partitions", why);
        }
        if self.started.is_none() {
            let found = member.committed_offsets(topic, &all).await?;
            self.expect_offsets("a new group has no offsets", &found, None);
        }
        let started = *self.started.get_or_insert(self.recorder.now());
        member.heartbeat(topic).await?;
        let offsets = all
            .iter()
            .map(|partition| (*partition, COMMITTED))
            .collect();
        let answer = member.commit(topic, &offsets).await;
        member.check_commit(&answer)?;
        let found = member.committed_offsets(topic, &all).await?;
        self.expect_offsets(
            "a new group gets the offsets that it committed",
            &found,
            Some(COMMITTED),
        );
        Ok(started)
    }

    fn expect_offsets(
        &self,
        what: &str,
        found: &BTreeMap<u32, Option<i64>>,
        expected: Option<i64>,
    ) {
        if let Some(wrong) = wrong_offset(found, self.topic.partitions, expected) {
            self.recorder
                .record_failed_check(what, format!("OffsetFetch for group {} {wrong}", self.name));
        }
    }
}

fn wrong_offset(
    found: &BTreeMap<u32, Option<i64>>,
    partitions: u32,
    expected: Option<i64>,
) -> Option<String> {
    (0..partitions).find_map(|partition| match found.get(&partition) {
        Some(offset) if *offset == expected => None,
        Some(offset) => Some(format!(
            "returns {} for partition {partition}",
            offset.unwrap_or(-1)
        )),
        None => Some(format!("lacks partition {partition}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_reports_a_fetched_group_offset_that_differs_from_the_committed_one() {
        let found = BTreeMap::from([(0, None), (1, Some(500))]);
        assert_eq!(wrong_offset(&found, 1, None), None);
        assert_eq!(
            wrong_offset(&found, 2, None).unwrap(),
            "returns 500 for partition 1"
        );
        assert_eq!(
            wrong_offset(&found, 1, Some(1)).unwrap(),
            "returns -1 for partition 0"
        );
        assert_eq!(
            wrong_offset(&BTreeMap::new(), 1, None).unwrap(),
            "lacks partition 0"
        );
    }
}
