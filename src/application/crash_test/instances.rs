//! The rounds in which the service loses partitions: to a second instance, or else to a member that the test adds.
//!
//! A round has two parts. The service must catch up between them, or the second part could repair what the first broke.

use std::time::Duration;

use chronik_client::admin::CoordinatorOf;
use chronik_supervisor::wait::{Unmet, unmet};
use chronik_supervisor::{ClientEffect, FaultApi, GRACE_PERIOD, ServiceFault};
use nix::sys::signal::Signal;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::extra_member::ExtraMember;
use super::faults::{AUTO_COMMIT, MOMENT};
use super::service::SecondInstance;
use super::{CrashTest, Load, Result};
use crate::round::RoundStatus;

/// The default of `heartbeat.interval.ms`.
const HEARTBEAT: Duration = Duration::from_secs(3);

/// A second instance has this long to join, in addition to three times the first start.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// A service holds a lock for only a part of its time, so one of these freezes usually comes without it.
const FREEZE_ATTEMPTS: u32 = 4;

/// Whether the writes of the service are held while it learns of a rebalance.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ServiceWork {
    Flowing,
    Held,
}

impl SecondInstance {
    /// Why two instances cannot run, and what would help; `None` unless that is known.
    fn obstacle(self) -> Option<String> {
        let why = match self {
            Self::Untried | Self::Runs => return None,
            Self::Exits => "exits",
            Self::DoesNotJoin => "does not join the group, or waits for a lock of the first",
            Self::SharesIds => "has the same transactional.id or group.instance.id",
        };
        Some(format!(
            "a second instance {why}: use $CHRONIK_INSTANCE in its ids and directories, and $CHRONIK_INSTANCE_PORT as its port"
        ))
    }
}

impl CrashTest<'_> {
    /// An instance learns within this time that it has lost its partitions.
    fn heartbeat_interval(&self) -> Duration {
        self.activity.heartbeat_interval.unwrap_or(HEARTBEAT)
    }

    pub(super) fn join_timeout(&self) -> Duration {
        JOIN_TIMEOUT + 3 * self.service.start_time.unwrap_or_default()
    }

    pub(super) async fn add_instance(&mut self) -> Result<RoundStatus> {
        let status = self.scale_out_and_in().await?;
        if let Some(obstacle) = self.service.second.obstacle() {
            return self.rebalance_without_second(&obstacle).await;
        }
        match self.confirm(status).await? {
            RoundStatus::Passed if self.runner.instances.len() == 1 => {
                self.replace_instance().await
            }
            other => Ok(other),
        }
    }

    /// The test itself takes the place of the second instance, in both parts of the round.
    async fn rebalance_without_second(&mut self, obstacle: &str) -> Result<RoundStatus> {
        for work in [ServiceWork::Flowing, ServiceWork::Held] {
            let status = self.catch_up().await?;
            if status.ends_the_test() {
                return Ok(status);
            }
            if let Some(why) = self.join_and_leave(work).await? {
                return Ok(RoundStatus::Missed(format!(
                    "the test could not join the group ({why}), and {obstacle}"
                )));
            }
        }
        Ok(RoundStatus::Passed)
    }

    /// Returns why no partition has moved; `None` if one has.
    async fn join_and_leave(&mut self, work: ServiceWork) -> Result<Option<Unmet>> {
        let Some(member) = self.extra_member().await? else {
            return Ok(Some(unmet!("no member has an input")));
        };
        let group = member.group.clone();
        let state = member.state.subscribe();
        let has_revoked = |_: &Self| state.borrow().has_revoked;
        self.pass_time(Load::Steady, MOMENT).await?;
        self.runner.record(ServiceFault::ExtraMember).await?;
        let mut tasks = JoinSet::new();
        tasks.spawn(member.run());
        if work == ServiceWork::Held {
            self.hold_work_until(has_revoked).await?;
        }
        self.wait(Load::Steady, self.step_timeout(), has_revoked)
            .await?;
        self.pass_time(Load::Steady, 2 * MOMENT).await?;
        let failure = tasks.try_join_next().and_then(|ended| ended.ok()?.err());
        tasks.shutdown().await;
        let id = state.borrow().id.clone();
        self.remove_member(&group, &id).await?;
        self.pass_time(Load::Steady, self.heartbeat_interval())
            .await?;
        Ok((!has_revoked(self)).then(|| failure.unwrap_or_else(|| unmet!("no partition moved"))))
    }

    /// A member for the first group that has an input assigned.
    async fn extra_member(&self) -> Result<Option<ExtraMember>> {
        let inputs = self.input_topics();
        for group in self.recording.traffic.groups() {
            let coordinator = self.reader.coordinator(CoordinatorOf::Group, group).await?;
            let described = coordinator
                .group_members(group)
                .await
                .map_err(Unmet::observed)?;
            let mut topics = described
                .into_iter()
                .flat_map(|described| described.members)
                .flat_map(|member| member.assignment.into_keys());
            if let Some(topic) =
                topics.find(|topic| inputs.is_empty() || inputs.contains(&&**topic))
            {
                return Ok(Some(ExtraMember {
                    coordinator: self
                        .reader
                        .coordinator_address(CoordinatorOf::Group, group)
                        .await?,
                    group: group.to_owned(),
                    topic,
                    timeout: self.step_timeout(),
                    state: watch::Sender::default(),
                }));
            }
        }
        Ok(None)
    }

    /// The first instance loses partitions, and gets them back.
    async fn scale_out_and_in(&mut self) -> Result<RoundStatus> {
        self.claim_members().await?;
        self.spawn_second().await?;
        let status = self.wait_for_second().await?;
        self.pass_time(Load::Steady, MOMENT).await?;
        if self.service.has_newest_exited {
            self.service.second = SecondInstance::Exits;
        }
        self.stop_instance(1).await?;
        Ok(status)
    }

    /// A rolling deployment: the new instance gets some partitions, and then the rest.
    ///
    /// Only this join has a hold, which fills the queue of a worker but lets a batching service empty its buffer.
    async fn replace_instance(&mut self) -> Result<RoundStatus> {
        self.claim_members().await?;
        self.spawn_second().await?;
        self.wait(Load::Steady, self.step_timeout(), |test| {
            test.activity.connections > test.service.before_start.connections
                || test.service.has_newest_exited
        })
        .await?;
        self.hold_work_until(Self::has_started_or_exited).await?;
        let status = self.wait_for_second().await?;
        let status = self.confirm(status).await?;
        if status == RoundStatus::Passed {
            self.pass_time(Load::Steady, MOMENT).await?;
            self.stop_instance(0).await?;
            if self.plan.feed.command.is_some() {
                // The command may need the port of the first instance.
                return self.redeploy().await;
            }
        }
        Ok(status)
    }

    /// Checks the rules if a part of a round has injected its fault.
    pub(super) async fn confirm(&mut self, status: RoundStatus) -> Result<RoundStatus> {
        match status {
            RoundStatus::Passed => self.catch_up().await,
            other => Ok(other),
        }
    }

    /// Stops one of two instances, so that the other one gets all partitions while it has records in hand.
    async fn stop_instance(&mut self, index: usize) -> Result<()> {
        if self.runner.instances.len() < 2 {
            return Ok(());
        }
        self.runner.record(ServiceFault::Stop).await?;
        self.runner.instances[index]
            .command
            .signal_all(Signal::SIGTERM)
            .await?;
        let has_exited = |test: &Self| test.runner.instances.len() == 1;
        if !self.wait(Load::Steady, GRACE_PERIOD, has_exited).await? {
            self.runner.instances[index]
                .command
                .signal_all(Signal::SIGKILL)
                .await?;
        }
        self.pass_time(Load::Steady, self.heartbeat_interval())
            .await
    }

    /// After the first freeze, the instance continues its write before it notices the loss of its partitions. After the
    /// second, its heartbeat is overdue, so it notices first. That can only repeat or reorder the records in its buffer.
    pub(super) async fn freeze(&mut self) -> Result<RoundStatus> {
        if self.service.second == SecondInstance::Untried && !self.activity.fencing_ids.is_empty() {
            // Shared ids end both instances, which must not happen during the freeze.
            self.scale_out_and_in().await?;
        }
        let status = self.freeze_at(FaultApi::Produce, MOMENT).await?;
        if !self
            .plan
            .options
            .rules
            .iter()
            .any(|rule| rule.exactly_once || rule.in_order)
        {
            return Ok(status);
        }
        let status = match self.confirm(status).await? {
            RoundStatus::Passed if self.runner.instances.len() == 1 => {
                self.freeze_at(FaultApi::Fetch, self.heartbeat_interval())
                    .await?
            }
            other => other,
        };
        // Only an instance that works meanwhile shows what the frozen one repeats.
        let untested = self.service.second.obstacle().map(RoundStatus::NotTested);
        match untested {
            Some(untested) => Ok(status.or_worse(untested)),
            None if status == RoundStatus::Passed && !self.relays.is_empty() => {
                self.freeze_between_messages().await
            }
            None => Ok(status),
        }
    }

    /// Repeats the freeze while the second instance exits. The first may be frozen with a lock, such as that of SQLite.
    async fn freeze_at(&mut self, step: FaultApi, duration: Duration) -> Result<RoundStatus> {
        for _ in 1..FREEZE_ATTEMPTS {
            let status = self.try_freeze_at(step, duration).await?;
            if !matches!(status, RoundStatus::NotTested(_)) {
                return Ok(status);
            }
            let caught_up = self.catch_up().await?;
            if caught_up.ends_the_test() {
                return Ok(caught_up);
            }
        }
        self.try_freeze_at(step, duration).await
    }

    /// Keeps the instance frozen until a second one has had its partitions for `duration`.
    async fn try_freeze_at(&mut self, step: FaultApi, duration: Duration) -> Result<RoundStatus> {
        // An instance that waits for an ack has inputs that it has not committed yet.
        let is_busy = if step == FaultApi::Fetch {
            self.feed_one_record().await?
        } else if self.activity.steps.contains(&step) {
            self.aim(step, ClientEffect::HoldResponses(step)).await? == RoundStatus::Passed
        } else {
            self.feed_until_fetched().await?
        };
        if !is_busy {
            return Ok(RoundStatus::Missed("the service was idle".into()));
        }
        self.pause_and_expire().await?;
        let mut status = RoundStatus::Passed;
        if self.service.second.obstacle().is_none() {
            self.spawn_second().await?;
            status = self.wait_for_second().await?;
        }
        if self.service.second.obstacle().is_some() {
            // The frozen instance has lost its partitions all the same.
            status = RoundStatus::Passed;
        } else if status != RoundStatus::Passed && self.service.has_newest_exited {
            status = RoundStatus::NotTested("a second instance exits while the first is frozen; if it migrates the schema, move that to --reset".into());
        }
        self.pass_time(Load::Steady, duration).await?;
        if step == FaultApi::Fetch {
            // New records would fill its batch before its heartbeat is refused.
            self.arm(ClientEffect::HoldRequests(step)).await?;
        }
        self.runner.signal(Signal::SIGCONT).await?;
        self.runner.record(ServiceFault::Resume).await?;
        self.pass_time(Load::Steady, 2 * MOMENT).await?;
        self.heal_network().await?;
        self.stop_instance(1).await?;
        Ok(status)
    }

    /// Freezes the only instance, and takes its partitions as a session timeout would.
    pub(super) async fn pause_and_expire(&mut self) -> Result<()> {
        self.runner.signal(Signal::SIGSTOP).await?;
        self.heal_network().await?;
        self.runner.record(ServiceFault::Pause).await?;
        self.runner.instances[0].members.clear();
        self.remove_members().await
    }

    /// Returns true when the service has fetched the record. More records could fill its batch, and start a write.
    async fn feed_one_record(&mut self) -> Result<bool> {
        self.tick(Load::Idle).await?;
        let before = self.activity.fetched;
        self.feed.push(1)?;
        self.wait(Load::Idle, self.step_timeout(), |test| {
            test.activity.fetched > before
        })
        .await
    }

    /// Whether the newest instance has brought a new id of each kind that the service uses.
    fn has_own_ids(&self) -> bool {
        self.service
            .before_start
            .fencing_ids
            .iter()
            .all(|(step, ids)| {
                self.activity
                    .fencing_ids
                    .get(step)
                    .is_some_and(|now| now.len() > ids.len())
            })
    }

    pub(super) fn has_started_or_exited(&self) -> bool {
        self.has_started() || self.service.has_newest_exited
    }

    pub(super) async fn spawn_second(&mut self) -> Result<()> {
        self.runner.record(ServiceFault::SecondInstance).await?;
        self.spawn().await
    }

    /// Holds the first instance's acks, the offsets of its transaction or its messages to dependencies, until it has learned
    /// of the rebalance. A service that keeps up with the feed would otherwise have no unfinished work then.
    async fn hold_work_until(&mut self, has_rebalanced: impl Fn(&Self) -> bool) -> Result<()> {
        if self.activity.steps.contains(&FaultApi::TxnOffsetCommit) {
            self.arm(ClientEffect::HoldRequests(FaultApi::TxnOffsetCommit))
                .await?;
        } else if self.outputs().is_empty() {
            self.pause_dependencies().await?;
        } else {
            self.arm(ClientEffect::HoldResponses(FaultApi::Produce))
                .await?;
        }
        self.feed.push_to_each_partition()?;
        self.wait(
            Load::Steady,
            self.heartbeat_interval() + MOMENT,
            has_rebalanced,
        )
        .await?;
        self.heal_network().await
    }

    async fn wait_for_second(&mut self) -> Result<RoundStatus> {
        if self.service.second == SecondInstance::Untried {
            self.service.second = self.observe_second().await?;
        }
        if self.service.second == SecondInstance::SharesIds {
            // The two fence each other.
            self.restart().await?;
        }
        if let Some(obstacle) = self.service.second.obstacle() {
            return Ok(RoundStatus::Missed(obstacle));
        }
        self.wait(
            Load::Steady,
            self.step_timeout(),
            Self::has_started_or_exited,
        )
        .await?;
        if !self.has_started() {
            return Ok(RoundStatus::Missed(
                "no partition moved to the second instance; if it needs longer, raise --timeout"
                    .into(),
            ));
        }
        self.claim_members().await?;
        Ok(RoundStatus::Passed)
    }

    /// Finds out whether the instance that has just been spawned runs beside the first one.
    async fn observe_second(&mut self) -> Result<SecondInstance> {
        let exits = self.service.exits;
        self.wait(
            Load::Steady,
            self.join_timeout(),
            Self::has_started_or_exited,
        )
        .await?;
        if !self.has_started_or_exited() && self.unclaimed_members().await?.is_empty() {
            return Ok(SecondInstance::DoesNotJoin);
        }
        // A service may create its producer only for its first output.
        let is_known = |test: &Self| test.has_own_ids() || test.service.exits > exits;
        self.wait(
            Load::Steady,
            2 * self.commit_interval + AUTO_COMMIT,
            is_known,
        )
        .await?;
        Ok(if self.service.has_newest_exited {
            SecondInstance::Exits
        } else if self.has_own_ids() {
            SecondInstance::Runs
        } else {
            SecondInstance::SharesIds
        })
    }
}
