//! The rounds that change the input of the service: bad records, aborted transactions and expired offsets.

use chronik_client::admin::CoordinatorOf;
use chronik_supervisor::wait::{poll_until, unmet};
use chronik_supervisor::{ClientEffect, FaultApi, FaultId, ServiceFault};

use super::faults::missed;
use super::{CrashTest, Load, Result};
use crate::fault::InputFault;
use crate::round::RoundStatus;

impl CrashTest<'_> {
    /// Puts a bad record into each partition, so that the service fetches it in one batch with good ones on both sides.
    pub(super) async fn feed_bad_records(&mut self, fault: InputFault) -> Result<RoundStatus> {
        self.build_backlog().await?;
        let earlier = self.feed.push_one_to_each_partition()?;
        self.wait_for_feed().await?;
        let rules = &self.plan.options.rules;
        let starts = self.reader.high_watermarks(rules).await?;
        self.feed.push_bad_records(fault, earlier)?;
        self.wait_for_feed().await?;
        for (partition, end) in self.reader.high_watermarks(rules).await? {
            if let Some(start) = starts.get(&partition)
                && self.plan.feed.topics.contains_key(&*partition.topic)
            {
                self.topics
                    .bad_inputs
                    .entry(partition)
                    .or_default()
                    .extend(*start..end);
            }
        }
        self.topics.has_unreadable_input |= fault != InputFault::Repeated;
        self.runner.record(ServiceFault::BadInput).await?;
        self.feed_each_partition().await?;
        Ok(RoundStatus::Passed)
    }

    /// Holds the fetches, and feeds each partition. The service gets the records at once when the network is healed.
    pub(super) async fn build_backlog(&mut self) -> Result<FaultId> {
        let hold = self
            .arm(ClientEffect::HoldRequests(FaultApi::Fetch))
            .await?;
        // The first records end the fetches that are under way.
        self.feed_each_partition().await?;
        self.feed_each_partition().await?;
        Ok(hold)
    }

    /// First each partition ends with aborted records, then with one committed record after them. Only the next
    /// instance shows whether the offsets that the service commits after that gap are right.
    pub(super) async fn abort_input(&mut self) -> Result<RoundStatus> {
        self.hold_fetches_and_abort().await?;
        self.heal_network().await?;
        let status = self.wait_for_rules().await?;
        if status != RoundStatus::Passed {
            return Ok(status);
        }
        self.hold_fetches_and_abort().await?;
        // With more records, a later commit would replace a wrong one.
        self.feed.push_one_to_each_partition()?;
        self.wait_for_feed().await?;
        self.heal_network().await?;
        let status = self.wait_for_rules().await?;
        if status == RoundStatus::Passed {
            self.stop().await?;
            self.spawn().await?;
            self.wait_until_started().await?;
        }
        Ok(status)
    }

    /// With its fetches held, the service gets the aborted records in one response with the committed ones.
    async fn hold_fetches_and_abort(&mut self) -> Result<()> {
        self.build_backlog().await?;
        self.feed.write_aborted(&self.reader).await
    }

    pub(super) async fn feed_each_partition(&mut self) -> Result<()> {
        self.feed.push_to_each_partition()?;
        self.wait_for_feed().await
    }

    async fn wait_for_feed(&mut self) -> Result<()> {
        // The user's command may need the service, which is held up or down now.
        let is_command = self.plan.feed.command.is_some();
        let within = if is_command {
            self.plan.options.settle
        } else {
            self.step_timeout()
        };
        if self
            .wait(Load::Idle, within, |test| test.feed.is_idle())
            .await?
            || is_command
        {
            return Ok(());
        }
        Err(unmet!("the feed did not end").into())
    }

    pub(super) async fn start_without_offsets(&mut self) -> Result<RoundStatus> {
        self.stop().await?;
        self.expire_inputs().await?;
        let hold = self
            .arm(ClientEffect::HoldRequests(FaultApi::OffsetCommit))
            .await?;
        self.spawn().await?;
        // Some consumers commit their start offsets before they fetch.
        let is_up = |test: &Self| test.has_started() || test.activity.last_hit == Some(hold);
        if !self.wait(Load::Idle, self.step_timeout(), is_up).await? {
            return Ok(missed(FaultApi::Fetch));
        }
        self.kill().await?;
        self.feed_each_partition().await?;
        self.heal_network().await?;
        self.spawn().await?;
        Ok(if self.wait_until_started().await? {
            RoundStatus::Passed
        } else {
            missed(FaultApi::Fetch)
        })
    }

    /// Deletes the processed inputs and their offsets, as retention would. A service that starts at the earliest
    /// offset then repeats nothing.
    async fn expire_inputs(&self) -> Result<()> {
        let inputs: Vec<_> = self
            .topics
            .logs
            .iter()
            .filter(|(partition, _)| self.recording.is_input(partition))
            .collect();
        poll_until(
            "the inputs and their offsets are deleted",
            self.reader.limit,
            async || {
                let view = self.reader.fetch_metadata().await?;
                for (partition, log) in &inputs {
                    self.reader
                        .connect_to_leader(&view, partition)
                        .await?
                        .delete_records(&partition.topic, partition.index as u32, log.end)
                        .await?;
                }
                for group in self.topics.committed.keys() {
                    let coordinator = self.reader.coordinator(CoordinatorOf::Group, group).await?;
                    for offset in coordinator.group_offsets(group).await? {
                        if inputs
                            .iter()
                            .any(|(partition, _)| *partition.topic == offset.topic)
                        {
                            coordinator.delete_offset(group, &offset).await?;
                        }
                    }
                }
                Ok(())
            },
        )
        .await?;
        Ok(())
    }
}
