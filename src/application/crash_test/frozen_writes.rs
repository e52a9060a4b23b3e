//! Freezes the service between the messages that one record causes, while a second instance handles the same record.
//!
//! A service that looks for a row and then inserts it survives each kill. Here both instances find no row.

use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use chronik_supervisor::{DependencyFault, FaultApi, ServiceFault};
use nix::sys::signal::Signal;
use tokio::time::Instant;

use super::dependency::{DependencyRelay, HeldMessage};
use super::faults::MOMENT;
use super::writes::{MAX_MESSAGES, MAX_SAMPLES};
use super::{CrashTest, Load, Result};
use crate::round::RoundStatus;

/// A service that polls its database never pauses.
const MAX_WAIT_FOR_PAUSE: Duration = Duration::from_secs(3);

impl CrashTest<'_> {
    pub(super) async fn freeze_between_messages(&mut self) -> Result<RoundStatus> {
        let mut status = self.redeploy().await?;
        if status == RoundStatus::Passed {
            status = self.learn_idle_messages().await?;
        }
        for dependency in 0..self.relays.len() {
            for sample in 0..self.feed.sample_count().min(MAX_SAMPLES) {
                if status == RoundStatus::Passed {
                    status = self.freeze_at_each_message(sample, dependency).await?;
                }
            }
        }
        if self.plan.feed.command.is_some() && self.activity.steps.contains(&FaultApi::Produce) {
            // A handler, an outbox and a consumer send their messages in no fixed order.
            status = status.or_worse(RoundStatus::NotTested(
                "the freezes may have missed a message of the consumer; test it alone with --feed"
                    .into(),
            ));
        }
        if self.feed.sample_count() > MAX_SAMPLES {
            status = status.or_worse(RoundStatus::NotTested(format!(
                "freezes hit only the first {MAX_SAMPLES} samples"
            )));
        }
        Ok(status)
    }

    async fn freeze_at_each_message(
        &mut self,
        sample: u64,
        dependency: usize,
    ) -> Result<RoundStatus> {
        // Before its first message, the service can only have looked into another dependency.
        let first = if self.relays.len() > 1 { 1 } else { 2 };
        for number in first..=MAX_MESSAGES {
            // After a start, a pool opens its connections in the background. Those messages are not the record's.
            self.wait_for_last_message().await?;
            let message = match self.hold_message_of(sample, dependency, number).await? {
                Continue(message) => message,
                Break(status) => return Ok(status),
            };
            self.record_for(dependency, DependencyFault::HoldMessage(number))
                .await?;
            let overtaken = self.freeze_beside_second(message).await?;
            let status = overtaken.or_worse(self.redeploy().await?);
            if status != RoundStatus::Passed {
                return Ok(status);
            }
        }
        Ok(RoundStatus::NotTested(format!(
            "freezes hit only the first {MAX_MESSAGES} messages of a record"
        )))
    }

    async fn freeze_beside_second(&mut self, message: HeldMessage) -> Result<RoundStatus> {
        self.pause_and_expire().await?;
        self.spawn_second().await?;
        // The second instance may wait for a lock of the frozen one, even at its start. That is a correct way to fence.
        self.wait(Load::Idle, self.join_timeout(), Self::has_started_or_exited)
            .await?;
        let status = if self.has_started() {
            self.wait_until_overtaken().await?;
            RoundStatus::Passed
        } else {
            RoundStatus::NotTested(
                "a second instance did not start while the first was frozen in a write; if it migrates the schema, move that to --reset".into(),
            )
        };
        // Without a receiver, the response passes.
        drop(message.forward());
        self.runner.signal(Signal::SIGCONT).await?;
        self.runner.record(ServiceFault::Resume).await?;
        self.wait_for_last_message().await?;
        Ok(status)
    }

    /// Waits until the second instance has handled the record, or waits for a lock. It may collect a batch first.
    async fn wait_until_overtaken(&mut self) -> Result<()> {
        let commits = self.activity.commits;
        // The first record of an instance can be as slow as its start.
        let warm_up = self.service.start_time.unwrap_or_default().max(2 * MOMENT);
        let within = warm_up + self.commit_interval + 2 * self.time_per_record;
        self.wait(Load::Idle, within, |test| test.activity.commits > commits)
            .await?;
        self.wait_for_last_message().await
    }

    /// Waits for a pause in the messages to all dependencies.
    async fn wait_for_last_message(&mut self) -> Result<()> {
        let count = |test: &Self| {
            test.relays
                .iter()
                .map(DependencyRelay::message_count)
                .sum::<u64>()
        };
        let deadline = Instant::now() + MAX_WAIT_FOR_PAUSE + 2 * self.time_per_record;
        loop {
            let before = count(self);
            let pause = MOMENT + self.time_per_record;
            if !self
                .wait(Load::Idle, pause, |test| count(test) > before)
                .await?
                || Instant::now() > deadline
            {
                return Ok(());
            }
        }
    }
}
