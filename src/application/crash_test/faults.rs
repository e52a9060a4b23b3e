//! The fault of each round. The relay holds a request or a response until the kill, so no round races for a gap.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use chronik_client::admin::CoordinatorOf;
use chronik_scenarios::poll_until;
use chronik_supervisor::{
    ClientEffect, ClientFault, Fault, FaultApi, FaultId, HealScope, ProcessFault, ServiceFault,
};
use nix::sys::signal::Signal;

use super::{CrashTest, Load, Result};
use crate::fault::{ApplicationFault, lost_response, retriable_error};
use crate::round::RoundStatus;
use crate::runner::GRACE_PERIOD;

/// The default of `auto.commit.interval.ms`.
pub const AUTO_COMMIT: Duration = Duration::from_secs(5);
/// Long enough for a client to react, or to send its next requests.
pub const MOMENT: Duration = Duration::from_millis(400);
/// The default of Apache Kafka's `broker.session.timeout.ms`.
const KAFKA_OUTAGE: Duration = Duration::from_secs(9);

/// A relay cannot see the buffers of a service, which may just have been flushed. Faults that need them are repeated.
const ATTEMPTS: usize = 3;
/// No relay can hold the writes of a service without an output topic. These records keep a fast one busy
/// until a signal arrives.
const SINK_BACKLOG: u64 = 72;

fn missed(step: FaultApi) -> RoundStatus {
    RoundStatus::Missed(format!("the service sent no {step} request in time"))
}

impl CrashTest<'_> {
    /// Returns the status that the round has if the rules hold.
    pub(super) async fn inject(&mut self, round: ApplicationFault) -> Result<RoundStatus> {
        match round {
            ApplicationFault::NoFault => self.feed.push_each_sample().map(|()| RoundStatus::Passed),
            ApplicationFault::KillAfter(FaultApi::Fetch) => {
                if !self.feed_until_fetched().await? {
                    return Ok(missed(FaultApi::Fetch));
                }
                self.restart().await
            }
            ApplicationFault::KillBefore(FaultApi::Produce) => self.kill_before_outputs().await,
            ApplicationFault::KillBefore(step) => {
                self.kill_at(step, [ClientEffect::HoldRequests(step)]).await
            }
            ApplicationFault::KillAfter(step @ FaultApi::OffsetCommit)
                if self.outputs().is_empty() =>
            {
                self.kill_at(step, vec![ClientEffect::HoldResponses(step); ATTEMPTS])
                    .await
            }
            ApplicationFault::KillAfter(step) => {
                self.kill_at(step, [ClientEffect::HoldResponses(step)])
                    .await
            }
            ApplicationFault::LostResponse(step) => {
                self.aim(step, lost_response(step, self.main_output()))
                    .await
            }
            ApplicationFault::Retry(FaultApi::Produce) => {
                if self.plan.options.rules.iter().any(|rule| rule.in_order) {
                    for _ in 1..ATTEMPTS {
                        self.overtake_retry().await?;
                        // Otherwise the next attempt would only meet the retry of this one.
                        let status = self.catch_up().await?;
                        if status.ends_the_test() {
                            return Ok(status);
                        }
                    }
                }
                self.overtake_retry().await
            }
            ApplicationFault::Retry(step) => {
                self.aim(step, retriable_error(step, self.main_output()))
                    .await
            }
            ApplicationFault::Sigterm => self.sigterm().await,
            ApplicationFault::AbortedInput => self.abort_input().await,
            ApplicationFault::SecondInstance => self.add_instance().await,
            ApplicationFault::FrozenInstance => self.freeze().await,
            ApplicationFault::LeaderKill => self.kill_leader().await,
            ApplicationFault::NoOffsets => self.start_without_offsets().await,
            ApplicationFault::LeaderPause
            | ApplicationFault::DiskFull
            | ApplicationFault::RollingRestart
            | ApplicationFault::NetworkPartition
            | ApplicationFault::LongOutage
            | ApplicationFault::Chaos
            | ApplicationFault::LateEndTxn
            | ApplicationFault::AppKill => unreachable!("{round} is not a round of crash-test"),
        }
    }

    pub(super) async fn restart(&mut self) -> Result<RoundStatus> {
        self.kill().await?;
        self.handle.heal(HealScope::Network).await?;
        self.spawn().await?;
        self.wait_until_started().await?;
        Ok(RoundStatus::Passed)
    }

    pub(super) async fn arm(&self, effect: ClientEffect) -> Result<FaultId> {
        let fault = ClientFault::for_all(effect);
        Ok(self.handle.inject(Fault::Client(fault), None).await?.id)
    }

    /// Injects a fault, and makes the service take the step. It joins its group when it starts.
    pub(super) async fn aim(
        &mut self,
        step: FaultApi,
        effect: ClientEffect,
    ) -> Result<RoundStatus> {
        if step == FaultApi::JoinGroup {
            self.kill().await?;
        }
        let load = if effect == ClientEffect::HoldResponses(FaultApi::OffsetCommit) {
            Load::Watched
        } else {
            Load::Steady
        };
        let id = self.arm(effect).await?;
        if step == FaultApi::JoinGroup {
            self.spawn().await?;
        }
        self.feed.push_to_each_partition()?;
        let is_hit = self
            .wait(load, self.step_timeout(), |test| {
                test.activity.last_hit == Some(id)
            })
            .await?;

        Ok(if is_hit {
            RoundStatus::Passed
        } else {
            missed(step)
        })
    }

    /// Holds all outputs, then those of each topic, then those of each leader. A service that waits for one write would
    /// otherwise never get to the next one.
    async fn kill_before_outputs(&mut self) -> Result<RoundStatus> {
        let step = FaultApi::Produce;
        let mut status = self
            .kill_at(step, [ClientEffect::HoldRequests(step)])
            .await?;
        if status == RoundStatus::Passed {
            // These records also show the outputs that are rare.
            status = self.catch_up().await?;
        }
        let outputs = self.outputs();
        let batches = self.recording.traffic.batches.len();
        if status == RoundStatus::Passed && outputs.values().all(|own| *own < batches) {
            let holds: Vec<_> = outputs
                .into_keys()
                .map(|topic| ClientEffect::HoldWrites(topic.into()))
                .collect();
            status = self.kill_at(step, holds).await?;
        }
        if status == RoundStatus::Passed {
            self.kill_with_slow_leaders().await?;
        }
        Ok(status)
    }

    /// Holds the outputs for one leader, so that later outputs overtake them. The service may happen to wait for just
    /// that leader, so each has its turn, unless commits are too rare for that.
    async fn kill_with_slow_leaders(&mut self) -> Result<()> {
        let leaders: BTreeSet<_> = self.used_leaders().await?.into_iter().collect();
        let turns = if leaders.len() < 2 {
            0
        } else if self.commit_interval < AUTO_COMMIT / 2 {
            ATTEMPTS
        } else {
            1
        };
        for leader in leaders.into_iter().take(turns) {
            let hold = ClientFault {
                client: None,
                nodes: Some(vec![leader]),
                effect: ClientEffect::HoldRequests(FaultApi::Produce),
            };
            let id = self.handle.inject(Fault::Client(hold), None).await?.id;
            self.feed.push_to_each_partition()?;
            self.wait(Load::Steady, self.step_timeout(), |test| {
                test.activity.last_hit == Some(id)
            })
            .await?;
            self.pass_time(Load::Steady, self.commit_interval + MOMENT)
                .await?;
            self.restart().await?;
        }
        Ok(())
    }

    /// Kills and restarts the service once for each hold.
    async fn kill_at(
        &mut self,
        step: FaultApi,
        holds: impl IntoIterator<Item = ClientEffect>,
    ) -> Result<RoundStatus> {
        for hold in holds {
            let holds_outputs =
                step == FaultApi::Produce && hold != ClientEffect::HoldResponses(step);
            let status = self.aim(step, hold).await?;
            if status != RoundStatus::Passed {
                return Ok(status);
            }
            if holds_outputs {
                // A service that does not wait for its outputs commits meanwhile.
                self.pass_time(Load::Steady, self.commit_interval.max(AUTO_COMMIT) + MOMENT)
                    .await?;
            }
            self.restart().await?;
        }
        Ok(RoundStatus::Passed)
    }

    /// First each partition ends with aborted records, then with one committed record after them. Only the next
    /// instance shows whether the offsets that the service commits after that gap are right.
    async fn abort_input(&mut self) -> Result<RoundStatus> {
        self.hold_fetches_and_abort().await?;
        self.handle.heal(HealScope::Network).await?;
        let status = self.wait_for_rules().await?;
        if status != RoundStatus::Passed {
            return Ok(status);
        }
        self.hold_fetches_and_abort().await?;
        // With more records, a later commit would replace a wrong one.
        self.feed.push_one_to_each_partition()?;
        self.wait_for_feed().await?;
        self.handle.heal(HealScope::Network).await?;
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
        self.arm(ClientEffect::HoldRequests(FaultApi::Fetch))
            .await?;
        // The first records end the fetches that are under way.
        self.feed_each_partition().await?;
        self.feed_each_partition().await?;
        self.feed.write_aborted(&self.reader).await
    }

    async fn feed_each_partition(&mut self) -> Result<()> {
        self.feed.push_to_each_partition()?;
        self.wait_for_feed().await
    }

    async fn wait_for_feed(&mut self) -> Result<()> {
        self.wait(Load::Idle, self.step_timeout(), |test| test.feed.is_idle())
            .await
            .map(drop)
    }

    /// Lets later requests queue up behind one, and then fails only that one.
    async fn overtake_retry(&mut self) -> Result<RoundStatus> {
        let step = FaultApi::Produce;
        let hold = self.arm(ClientEffect::HoldRequests(step)).await?;
        self.feed.push_to_each_partition()?;
        self.wait(Load::Steady, self.step_timeout(), |test| {
            test.activity.last_hit == Some(hold)
        })
        .await?;
        self.pass_time(Load::Steady, MOMENT).await?;
        let error = self.arm(retriable_error(step, self.main_output())).await?;
        self.handle.heal(HealScope::One(hold)).await?;
        let is_hit = self
            .wait(Load::Idle, self.step_timeout(), |test| {
                test.activity.used_faults.contains(&error)
            })
            .await?;
        Ok(if is_hit {
            RoundStatus::Passed
        } else {
            missed(step)
        })
    }

    /// Returns true when the service has just fetched new records.
    pub(super) async fn feed_until_fetched(&mut self) -> Result<bool> {
        self.pass_time(Load::Steady, MOMENT).await?;
        let before = self.activity.fetched;
        self.feed.push_to_each_partition()?;
        if self.outputs().is_empty() && self.time_per_record.is_zero() {
            self.feed.push(SINK_BACKLOG)?;
        }
        // The first record may be the last one of the steady feed.
        self.wait(Load::Watched, self.step_timeout(), |test| {
            test.activity.fetched > before + 1
        })
        .await
    }

    /// Stops the service with inputs that it has just fetched, and then with outputs that have no ack yet.
    async fn sigterm(&mut self) -> Result<RoundStatus> {
        let steps = [FaultApi::Fetch; ATTEMPTS]
            .into_iter()
            .chain([FaultApi::Produce]);
        for (attempt, step) in (0..).zip(steps) {
            if !self.activity.steps.contains(&step) {
                continue;
            }
            let is_busy = match step {
                FaultApi::Fetch => {
                    // The same time after each start would meet the same phase of a timer of the service.
                    self.pass_time(Load::Steady, MOMENT * attempt * 2 / 3)
                        .await?;
                    self.feed_until_fetched().await?
                }
                _ => self.aim(step, ClientEffect::HoldRequests(step)).await? == RoundStatus::Passed,
            };
            if !is_busy {
                return Ok(missed(step));
            }
            let exits = self.service.exits;
            let has_exited = |test: &Self| test.service.exits > exits;
            self.runner.record(ServiceFault::Stop).await?;
            self.runner.signal(Signal::SIGTERM).await?;
            self.wait(Load::Idle, 3 * MOMENT, has_exited).await?;
            self.handle.heal(HealScope::Network).await?;
            if !self.wait(Load::Idle, GRACE_PERIOD, has_exited).await? {
                self.restart().await?;
            }
            self.wait_until_started().await?;
        }
        Ok(RoundStatus::Passed)
    }

    /// Kills the leader of a partition that the service has written to, or else of one that it reads. It spares the
    /// group coordinators if it can, because librdkafka can hang after their outage in any service (its issue 5511).
    async fn kill_leader(&mut self) -> Result<RoundStatus> {
        let coordinators = self.coordinators().await?;
        let leaders = self.used_leaders().await?.into_iter();
        let Some(leader) =
            leaders.min_by_key(|node| coordinators.contains(&self.reader.brokers[node.position()]))
        else {
            return Ok(RoundStatus::Missed(
                "no partition of the service has a leader".into(),
            ));
        };
        self.handle
            .inject(Fault::Process(leader, ProcessFault::Kill), None)
            .await?;
        self.pass_time(
            Load::Steady,
            KAFKA_OUTAGE.max(self.spec.settings.election_delay()) + MOMENT,
        )
        .await?;
        Ok(RoundStatus::Passed)
    }

    async fn coordinators(&self) -> Result<Vec<SocketAddr>> {
        let mut found = Vec::new();
        for group in self.topics.committed.keys() {
            found.push(
                self.reader
                    .coordinator_address(CoordinatorOf::Group, group)
                    .await?,
            );
        }
        Ok(found)
    }

    async fn start_without_offsets(&mut self) -> Result<RoundStatus> {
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
        self.handle.heal(HealScope::Network).await?;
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
