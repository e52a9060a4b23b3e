//! The rounds with two instances of the service. They count only if the second one gets a partition.
//!
//! A round has two parts. The service must catch up between them, or the second part could repair what the first broke.

use std::time::Duration;

use chronik_supervisor::{ClientEffect, FaultApi, HealScope, ServiceFault};
use nix::sys::signal::Signal;

use super::faults::{AUTO_COMMIT, MOMENT};
use super::service::InstanceIds;
use super::{ApplicationFault, CrashTest, Load, Result};
use crate::round::RoundStatus;
use crate::runner::GRACE_PERIOD;

/// The default of `heartbeat.interval.ms`.
const HEARTBEAT: Duration = Duration::from_secs(3);

fn second_exits() -> RoundStatus {
    RoundStatus::NotApplicable(
        "a second instance exits: it may have a fixed port or directory".into(),
    )
}

impl CrashTest<'_> {
    /// An instance learns within this time that it has lost its partitions.
    fn heartbeat_interval(&self) -> Duration {
        self.activity.heartbeat_interval.unwrap_or(HEARTBEAT)
    }

    pub(super) async fn add_instance(&mut self) -> Result<RoundStatus> {
        if self
            .topics
            .logs
            .keys()
            .all(|partition| partition.index == 0 || !self.recording.is_input(partition))
        {
            return Ok(RoundStatus::NotApplicable(
                "the input has only one partition".into(),
            ));
        }
        let status = self.scale_out_and_in().await?;
        match self.confirm(status).await? {
            RoundStatus::Passed if self.runner.instances.len() == 1 => {
                self.replace_instance().await
            }
            other => Ok(other),
        }
    }

    /// The first instance loses partitions, and gets them back.
    async fn scale_out_and_in(&mut self) -> Result<RoundStatus> {
        self.claim_members().await?;
        self.spawn_second().await?;
        let status = self.wait_for_second().await?;
        self.pass_time(Load::Steady, MOMENT).await?;
        if self.service.has_newest_exited {
            return Ok(second_exits());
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
        if !self.outputs().is_empty() {
            self.delay_work_during_rebalance().await?;
        }
        let status = self.wait_for_second().await?;
        let status = self.confirm(status).await?;
        if status == RoundStatus::Passed {
            self.pass_time(Load::Steady, MOMENT).await?;
            self.stop_instance(0).await?;
        }
        Ok(status)
    }

    /// Checks the rules if a part of a round has injected its fault.
    async fn confirm(&mut self, status: RoundStatus) -> Result<RoundStatus> {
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
        self.wait(Load::Steady, GRACE_PERIOD, |test| {
            test.runner.instances.len() == 1
        })
        .await?;
        self.pass_time(Load::Steady, self.heartbeat_interval())
            .await
    }

    /// After the first freeze, the instance continues its write before it notices the loss of its partitions. After the
    /// second, its heartbeat is overdue, so it notices first. That can only repeat or reorder the records in its buffer.
    pub(super) async fn freeze(&mut self) -> Result<RoundStatus> {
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
        match self.confirm(status).await? {
            RoundStatus::Passed if self.runner.instances.len() == 1 => {
                self.freeze_at(FaultApi::Fetch, self.heartbeat_interval())
                    .await
            }
            other => Ok(other),
        }
    }

    /// Keeps the instance frozen until a second one has had its partitions for `duration`.
    async fn freeze_at(&mut self, step: FaultApi, duration: Duration) -> Result<RoundStatus> {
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
        self.runner.signal(Signal::SIGSTOP).await?;
        self.handle.heal(HealScope::Network).await?;
        self.runner.record(ServiceFault::Pause).await?;
        self.runner.instances[0].members.clear();
        self.remove_members().await?;
        self.spawn_second().await?;
        let status = self.wait_for_second().await?;
        self.pass_time(Load::Steady, duration).await?;
        if step == FaultApi::Fetch {
            // New records would fill its batch before its heartbeat is refused.
            self.arm(ClientEffect::HoldRequests(step)).await?;
        }
        self.runner.signal(Signal::SIGCONT).await?;
        self.runner.record(ServiceFault::Resume).await?;
        self.pass_time(Load::Steady, 2 * MOMENT).await?;
        self.handle.heal(HealScope::Network).await?;
        self.stop_instance(1).await?;
        Ok(status)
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

    /// Whether the service has used a transactional id or a group instance id again after a restart. Two instances
    /// would then fence each other.
    pub(super) fn has_fixed_id(&self) -> bool {
        let mut before = self.service.before_start.fencing_ids.iter();
        before.any(|(step, ids)| {
            ids.iter().any(|(id, uses)| {
                self.activity
                    .fencing_ids
                    .get(step)
                    .and_then(|now| now.get(id))
                    > Some(uses)
            })
        })
    }

    /// Whether the newest instance has brought a new id of each kind that the service uses.
    fn has_own_ids(&self) -> bool {
        let mut before = self.service.before_start.fencing_ids.iter();
        before.all(|(step, ids)| {
            self.activity
                .fencing_ids
                .get(step)
                .is_some_and(|now| now.len() > ids.len())
        })
    }

    /// Whether only a restart can show if the round applies.
    pub(super) fn needs_restart(&self, round: ApplicationFault) -> bool {
        matches!(
            round,
            ApplicationFault::SecondInstance | ApplicationFault::FrozenInstance
        ) && self.service.before_start.fencing_ids.is_empty()
            && !self.activity.fencing_ids.is_empty()
    }

    async fn spawn_second(&mut self) -> Result<()> {
        if self.service.ids == InstanceIds::Unknown && self.has_fixed_id() {
            self.service.ids = InstanceIds::PossiblyShared;
        }
        self.runner.record(ServiceFault::SecondInstance).await?;
        self.spawn().await
    }

    /// Holds the first instance's acks, or the offsets of its transaction, until it has learned of the second instance.
    /// A service that keeps up with the feed would otherwise have no unfinished work when it loses its partitions.
    async fn delay_work_during_rebalance(&mut self) -> Result<()> {
        let hold = if self.activity.steps.contains(&FaultApi::TxnOffsetCommit) {
            ClientEffect::HoldRequests(FaultApi::TxnOffsetCommit)
        } else {
            ClientEffect::HoldResponses(FaultApi::Produce)
        };
        self.wait(Load::Steady, self.step_timeout(), |test| {
            test.activity.connections > test.service.before_start.connections
                || test.service.has_newest_exited
        })
        .await?;
        let id = self.arm(hold).await?;
        self.feed.push_to_each_partition()?;
        self.wait(Load::Steady, self.heartbeat_interval() + MOMENT, |test| {
            test.has_started() || test.service.has_newest_exited
        })
        .await?;
        self.handle.heal(HealScope::One(id)).await?;
        Ok(())
    }

    async fn wait_for_second(&mut self) -> Result<RoundStatus> {
        self.wait(Load::Steady, self.step_timeout(), |test| {
            test.has_started() || test.service.has_newest_exited
        })
        .await?;
        if self.service.ids == InstanceIds::PossiblyShared {
            // A service may create its producer only for its first output.
            let exits = self.service.exits;
            self.wait(
                Load::Steady,
                2 * self.commit_interval + AUTO_COMMIT,
                |test| {
                    test.has_own_ids()
                        || test.service.exits > exits
                        || test.service.has_newest_exited
                },
            )
            .await?;
            if !self.has_own_ids() {
                self.restart().await?;
                return Ok(RoundStatus::NotApplicable(
                    "two instances share a transactional.id or group.instance.id".into(),
                ));
            }
            self.service.ids = InstanceIds::Distinct;
        }
        Ok(if self.has_started() {
            self.claim_members().await?;
            RoundStatus::Passed
        } else if self.service.has_newest_exited {
            second_exits()
        } else if self.unclaimed_members().await?.is_empty() {
            RoundStatus::NotApplicable("a second instance does not join the group".into())
        } else {
            RoundStatus::Missed("no partition moved to the second instance".into())
        })
    }
}
