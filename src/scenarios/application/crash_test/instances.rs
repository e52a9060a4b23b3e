//! The rounds with two instances of the service. They count only if the second one gets a partition.

use std::time::Duration;

use nix::sys::signal::Signal;

use super::faults::MOMENT;
use super::service::GRACE_PERIOD;
use super::{CrashTest, Load, Result, Round};
use crate::scenarios::application::round::RoundStatus;
use crate::supervisor::{ClientEffect, FaultApi, HealScope, ServiceFault};

/// The default of `heartbeat.interval.ms`: an instance learns within this time that it has lost its partitions.
const HEARTBEAT: Duration = Duration::from_secs(3);

impl CrashTest<'_> {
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
        self.claim_members().await?;
        self.spawn_second().await?;

        let status = self.wait_for_second().await?;
        self.pass_time(Load::Steady, MOMENT).await?;
        self.stop_second().await?;
        if status != RoundStatus::Passed
            || self.service.instances.len() > 1
            || self.outputs().is_empty()
        {
            return Ok(status);
        }
        // Both joins are needed: a hold fills the queue of a worker, but lets a batching service empty its buffer.
        self.claim_members().await?;
        self.spawn_second().await?;
        self.delay_work_during_rebalance().await?;
        self.wait_for_second().await
    }

    /// Lets the first instance get its partitions back while it has records in hand. It must then catch up alone.
    async fn stop_second(&mut self) -> Result<()> {
        let Some(second) = self.service.instances.get(1) else {
            return Ok(());
        };
        self.note(ServiceFault::Stop).await?;
        second.command.signal_all(Signal::SIGTERM).await?;
        self.wait(Load::Steady, GRACE_PERIOD, |test| {
            test.service.instances.len() == 1
        })
        .await?;
        self.pass_time(Load::Steady, HEARTBEAT).await
    }

    pub(super) async fn freeze(&mut self) -> Result<RoundStatus> {
        // An instance that waits for an ack has inputs that it has not committed yet.
        let step = FaultApi::Produce;
        let is_busy = if self.activity.steps.contains(&step) {
            self.aim(step, ClientEffect::HoldResponses(step)).await? == RoundStatus::Passed
        } else {
            self.feed_until_fetched().await?
        };
        if !is_busy {
            return Ok(RoundStatus::Missed("the service was idle".into()));
        }
        self.service.signal(Signal::SIGSTOP).await?;
        self.handle.heal(HealScope::Network).await?;
        self.note(ServiceFault::Pause).await?;
        self.service.instances[0].members.clear();
        self.remove_members().await?;
        self.spawn_second().await?;
        let status = self.wait_for_second().await?;
        self.pass_time(Load::Steady, MOMENT).await?;
        self.service.signal(Signal::SIGCONT).await?;
        self.note(ServiceFault::Resume).await?;
        self.pass_time(Load::Steady, 2 * MOMENT).await?;
        self.stop_second().await?;
        Ok(status)
    }

    /// Whether the service has used a transactional id or a group instance id again after a restart. Two instances
    /// would then fence each other.
    pub(super) fn has_fixed_id(&self) -> bool {
        let mut before = self.service.before_start.fencing_ids.iter();
        before.any(|(id, uses)| self.activity.fencing_ids.get(id) > Some(uses))
    }

    /// Whether only a restart can show if the round applies.
    pub(super) fn needs_restart(&self, round: Round) -> bool {
        matches!(round, Round::SecondInstance | Round::FrozenInstance)
            && self.service.before_start.fencing_ids.is_empty()
            && !self.activity.fencing_ids.is_empty()
    }

    async fn spawn_second(&mut self) -> Result<()> {
        self.note(ServiceFault::SecondInstance).await?;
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
        self.wait(Load::Steady, HEARTBEAT + MOMENT, |test| {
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
        Ok(if self.has_started() {
            self.claim_members().await?;
            RoundStatus::Passed
        } else if self.service.has_newest_exited {
            RoundStatus::NotApplicable(
                "a second instance exits: it may have a fixed port or directory".into(),
            )
        } else if self.unclaimed_members().await?.is_empty() {
            RoundStatus::NotApplicable("a second instance does not join the group".into())
        } else {
            RoundStatus::Missed("no partition moved to the second instance".into())
        })
    }
}
