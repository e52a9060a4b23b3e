//! The rounds with two instances of the service. They count only if the second one gets a partition.

use std::time::Duration;

use nix::sys::signal::Signal;

use super::faults::MOMENT;
use super::{CrashTest, Load, Result, STEP_TIMEOUT};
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
        let status = self.start_second().await?;
        self.pass_time(Load::Steady, MOMENT).await?;
        Ok(status)
    }

    pub(super) async fn freeze(&mut self) -> Result<RoundStatus> {
        // An instance that waits for an ack has inputs that it has not committed yet.
        let step = FaultApi::Produce;
        if self.activity.steps.contains(&step) {
            self.aim(step, ClientEffect::HoldResponses(step)).await?;
        } else {
            self.feed_until_fetched().await?;
        }
        self.service.signal(Signal::SIGSTOP).await?;
        self.handle.heal(HealScope::Network).await?;
        self.note(ServiceFault::Pause).await?;
        self.remove_members().await?;
        let status = self.start_second().await?;
        self.pass_time(Load::Steady, MOMENT).await?;
        self.service.signal(Signal::SIGCONT).await?;
        self.note(ServiceFault::Resume).await?;
        self.pass_time(Load::Steady, HEARTBEAT + MOMENT).await?;
        Ok(status)
    }

    async fn start_second(&mut self) -> Result<RoundStatus> {
        self.note(ServiceFault::SecondInstance).await?;
        self.spawn().await?;
        self.wait(Load::Steady, STEP_TIMEOUT, |test| {
            test.has_started() || test.service.has_newest_exited
        })
        .await?;
        Ok(if self.has_started() {
            RoundStatus::Passed
        } else if self.service.has_newest_exited {
            RoundStatus::NotApplicable(
                "a second instance exits: it may have a fixed port or directory".into(),
            )
        } else {
            RoundStatus::Missed("no partition moved to the second instance".into())
        })
    }

    /// Whether the service has used a transactional id or a group instance id again after a restart. Two instances
    /// would then fence each other.
    pub(super) async fn has_fixed_id(&mut self) -> Result<bool> {
        if self.activity.fencing_ids.is_empty() {
            return Ok(false);
        }
        let before = self.activity.fencing_ids.clone();
        self.restart().await?;
        self.feed.push_to_each_partition()?;
        self.catch_up().await?;
        Ok(before
            .iter()
            .any(|(id, uses)| self.activity.fencing_ids.get(id) > Some(uses)))
    }
}
