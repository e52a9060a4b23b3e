//! Commits offsets for a topic that is deleted and created again, and checks what the coordinators return.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::admin::{Admin, CoordinatorOf};
use chronik_client::group::{Membership, offsets};
use chronik_client::{CallError, Connection, ErrorCode};
use chronik_model::NodeId;
use chronik_supervisor::wait::{Unmet, poll_until};

use super::{Operator, RequestResult, check};
use crate::error::ScenarioError;

/// Groups with consecutive names are in different partitions of `__consumer_offsets`, which has three by default.
pub(super) const GROUPS: usize = 3;
const OFFSET_KEPT: &str = "a group has its last commit, and none for a deleted topic";

/// The commits of one group. Each has a new offset.
#[derive(Debug, Default)]
pub(super) struct GroupCommits {
    sent: i64,
    /// The last acked commit since the topic was created.
    pub acked: Option<i64>,
    /// These commits may arrive at any later time.
    unacked: BTreeSet<i64>,
}

impl GroupCommits {
    /// Whether a coordinator may return this offset. A commit that it has returned counts as acked.
    fn accept(&mut self, returned: Option<i64>) -> bool {
        if returned.is_some_and(|offset| self.unacked.remove(&offset)) {
            self.acked = returned;
        }
        returned == self.acked
    }
}

impl Operator {
    /// Deletes and recreates this test client's topic through the broker `node`. Then waits until each of the client's
    /// consumer groups can fetch its committed offset and commit a new one. Fails if the recreation or a wait takes
    /// longer than `timeout`.
    pub(crate) async fn recreate_topic_via(
        &mut self,
        node: NodeId,
        timeout: Duration,
    ) -> Result<(), ScenarioError> {
        poll_until(
            &format!("{} is created again", self.topic),
            timeout,
            async || {
                let broker = Admin::connect(&self.context.brokers[&node], self.timeout())
                    .await
                    .map_err(Unmet::observed)?;
                self.replace_topic(&broker).await.map_err(Unmet::observed)
            },
        )
        .await?;
        self.verify_groups(timeout).await
    }

    /// Returns the coordinator of each consumer group that this test client uses. Sends the FindCoordinator requests to
    /// `node`, and fails if one of them fails.
    pub async fn coordinators(&self, node: NodeId) -> Result<Vec<NodeId>, CallError> {
        let broker = Admin::connect(&self.context.brokers[&node], self.timeout()).await?;
        let mut nodes = Vec::new();
        for group in 0..GROUPS {
            nodes.push(
                broker
                    .find_coordinator(CoordinatorOf::Group, &self.group_id(group))
                    .await?
                    .node,
            );
        }
        Ok(nodes)
    }

    /// Waits until each group has returned its offset and committed a new one. Fails if a step takes longer
    /// than `limit`.
    pub(super) async fn verify_groups(&mut self, limit: Duration) -> Result<(), ScenarioError> {
        for group in 0..GROUPS {
            let what = format!("group {} commits an offset", self.group_id(group));
            poll_until(&what, limit, async || {
                self.check_and_commit(group).await.map_err(Unmet::observed)
            })
            .await?;
        }
        Ok(())
    }

    /// Fetches a group's committed offset, records a failed expectation if it is wrong, and commits the next
    /// one. Fails if the coordinator cannot be reached, or returns an error.
    pub(super) async fn check_and_commit(&mut self, group: usize) -> RequestResult {
        let id = self.group_id(group);
        let timeout = self.timeout();
        let found = self
            .any_broker()
            .await?
            .find_coordinator(CoordinatorOf::Group, &id)
            .await?;
        let coordinator = Connection::open(&found.addr, timeout).await?;
        let response = coordinator
            .call(offsets::fetch_request(&id, &self.topic, &[0]), timeout)
            .await?;
        let returned = offsets::committed_offsets(&response, &self.topic)
            .map_err(|code| ErrorCode(code).to_string())?;
        let returned = returned.into_values().next().flatten();
        if !self.commits[group].accept(returned) {
            let [returned, acked] =
                [returned, self.commits[group].acked].map(|offset| offset.unwrap_or(-1));
            let why = format!(
                "{} returned offset {returned} instead of {acked} for group {id}",
                found.node
            );
            self.context.recorder.record_failed_check(OFFSET_KEPT, why);
        }
        self.commit_offset(&coordinator, group).await
    }

    async fn commit_offset(&mut self, coordinator: &Connection, group: usize) -> RequestResult {
        let id = self.group_id(group);
        let timeout = self.timeout();
        let commits = &mut self.commits[group];
        commits.sent += 1;
        commits.unacked.insert(commits.sent);
        let no_member = Membership {
            generation: -1,
            ..Membership::default()
        };
        let request =
            offsets::commit_request(&id, &no_member, &self.topic, &[(0, commits.sent)].into());
        let codes = offsets::commit_codes(&coordinator.call(request, timeout).await?, &self.topic);
        check(*codes.get(&0).ok_or("the response lacks the partition")?)?;
        commits.acked = commits.unacked.take(&commits.sent);
        Ok(())
    }

    fn group_id(&self, group: usize) -> String {
        format!("{}-{group}", self.topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_offset_commit_check_rejects_a_stale_consumer_group_offset() {
        let mut commits = GroupCommits {
            sent: 3,
            acked: Some(3),
            unacked: [2].into(),
        };
        let returned = [None, Some(1), Some(3), Some(2)];
        assert_eq!(
            returned.map(|offset| commits.accept(offset)),
            [false, false, true, true]
        );
        commits.acked = None;
        assert_eq!(
            returned.map(|offset| commits.accept(offset)),
            [true, false, false, false]
        );
    }
}
