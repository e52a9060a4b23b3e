//! Takes rights away during the faults, and checks that no node allows what an acknowledged change has denied.
//!
//! Each change is about a topic name of its own, and is never undone. So a change without a response proves nothing, and
//! disturbs no later check.

use std::time::Duration;

use chronik_client::admin::{Admin, metadata};
use chronik_client::{BrokerAddress, CallError, ErrorCode};
use chronik_model::NodeId;
use chronik_model::acl::{Acl, Operation, PatternType, Permission, Principal};
use chronik_supervisor::wait::{Unmet, poll_until, unmet};
use futures::future::join_all;

use crate::error::ScenarioError;
use crate::runner::ScenarioRun;

const CHANGE_EVERY: Duration = Duration::from_millis(500);
/// Longer than the second for which a change waits if a node is down.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Topics with this prefix are allowed, until an ACL denies one.
const OPEN_PREFIX: &str = "open-";
/// Topics with this prefix are denied, except while an ACL allows one.
const CLOSED_PREFIX: &str = "closed-";
const ALWAYS_ALLOWED: &str = "open-always";
const EXPECTATION: &str = "each node applies every acknowledged change of the ACLs";

pub(super) struct AclWriter {
    /// For the super user, node 1 first.
    brokers: Vec<BrokerAddress>,
    user: Principal,
    changes: usize,
    /// The topics that acknowledged changes have denied, the newest last.
    denied: Vec<String>,
    violation: Option<Unmet>,
}

impl AclWriter {
    /// Creates the first ACLs. Fails if that takes too long.
    pub(super) async fn start(run: &ScenarioRun) -> Result<Self, ScenarioError> {
        let brokers = run.cluster.brokers.values().map(|broker| {
            // The check of the protocol would take a denial for a mistake of the broker.
            let mut profile = broker.profile().clone();
            profile.observer = None;
            profile.at(broker.socket)
        });
        let writer = Self {
            brokers: brokers.collect(),
            user: Principal::user("chaos"),
            changes: 0,
            denied: Vec::new(),
            violation: None,
        };
        // The second ACL closes its topics even with `allow.everyone.if.no.acl.found`.
        let mut first = [
            writer.allowing(OPEN_PREFIX),
            Acl::allowing(
                Principal::user("other"),
                Operation::Describe.topic(CLOSED_PREFIX),
            ),
        ];
        for acl in &mut first {
            acl.pattern.pattern_type = PatternType::Prefixed;
        }
        poll_until(
            "the cluster stores an ACL",
            run.progress_timeout(),
            async || {
                Ok(Admin::connect(&writer.brokers[0], CALL_TIMEOUT)
                    .await
                    .map_err(CallError::from)?
                    .create_acls(&first)
                    .await?)
            },
        )
        .await?;
        Ok(writer)
    }

    /// Changes and checks ACLs until it is dropped. Errors are expected during faults.
    pub(super) async fn run(&mut self) {
        loop {
            let node = NodeId((self.changes % self.brokers.len()) as u64 + 1);
            drop(self.change_and_check(node).await);
            tokio::time::sleep(CHANGE_EVERY).await;
        }
    }

    /// Checks all changes on all nodes, and records the result. Fails if a node does not answer in time.
    pub(super) async fn verify(&mut self, run: &ScenarioRun) -> Result<(), ScenarioError> {
        poll_until(
            "each node applies the ACLs",
            run.progress_timeout(),
            async || self.change_and_check(NodeId(1)).await,
        )
        .await?;
        run.expect(EXPECTATION, self.violation.take().map_or(Ok(()), Err));
        Ok(())
    }

    /// Denies one more topic through `node`, and then asks every node for all denied topics. Fails if the change or a
    /// request gets no answer.
    pub(super) async fn change_and_check(&mut self, node: NodeId) -> Result<(), Unmet> {
        self.changes += 1;
        let changed = self.deny_next_topic(node).await;
        self.denied.extend(changed.as_ref().ok().cloned());
        let checks = (1..)
            .zip(&self.brokers)
            .map(|(id, broker)| self.wrong_answer(NodeId(id), broker));
        let answers = join_all(checks).await;
        let violation = answers.iter().flatten().flatten().next();
        self.violation = self
            .violation
            .take()
            .or(violation.map(|text| unmet!("{text}")));
        changed?;
        answers
            .into_iter()
            .try_for_each(|answer| Ok(answer.map(drop)?))
    }

    /// Takes turns between a new ACL that denies, and the deletion of one that allows.
    async fn deny_next_topic(&self, node: NodeId) -> Result<String, CallError> {
        let admin = Admin::connect(&self.brokers[node.position()], CALL_TIMEOUT).await?;
        if self.changes % 2 == 1 {
            let topic = format!("{OPEN_PREFIX}{}", self.changes);
            let acl = Acl {
                permission: Permission::Deny,
                ..self.allowing(&topic)
            };
            return admin.create_acls(&[acl]).await.map(|()| topic);
        }
        let topic = format!("{CLOSED_PREFIX}{}", self.changes);
        let acls = [self.allowing(&topic)];
        admin.create_acls(&acls).await?;
        admin.delete_acls(&acls).await.map(|()| topic)
    }

    async fn wrong_answer(
        &self,
        node: NodeId,
        broker: &BrokerAddress,
    ) -> Result<Option<String>, CallError> {
        let topics: Vec<_> = self
            .denied
            .iter()
            .map(String::as_str)
            .chain([ALWAYS_ALLOWED])
            .collect();
        let view = metadata(&broker.acting_as(&self.user), Some(&topics), CALL_TIMEOUT).await?;
        let is_denied = |topic| {
            view.topic(topic)
                .is_some_and(|found| found.error == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED))
        };
        if is_denied(ALWAYS_ALLOWED) {
            return Ok(Some(format!(
                "{node} has denied {ALWAYS_ALLOWED}, which an ACL allows"
            )));
        }
        let allowed = self.denied.iter().find(|topic| !is_denied(topic));
        Ok(allowed.map(|topic| format!("{node} has allowed Describe on {topic} after a change that denies it was acknowledged")))
    }

    fn allowing(&self, topic: &str) -> Acl {
        Acl::allowing(self.user.clone(), Operation::Describe.topic(topic))
    }
}
