//! The fault of each round. The relay holds a request or a response until the kill, so no round races for a gap.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::BrokerAddress;
use chronik_client::admin::CoordinatorOf;
use chronik_supervisor::{
    ClientEffect, ClientFault, Fault, FaultApi, FaultId, GRACE_PERIOD, HealScope, ProcessFault,
    ServiceFault,
};
use nix::sys::signal::Signal;

use super::dependency::DependencyRelay;
use super::{CrashTest, Load, Result};
use crate::fault::{ApplicationFault, KAFKA_OUTAGE, lost_response, retriable_error};
use crate::round::RoundStatus;

/// The default of `auto.commit.interval.ms`.
pub(super) const AUTO_COMMIT: Duration = Duration::from_secs(5);
/// Long enough for a client to react, or to send its next requests.
pub(super) const MOMENT: Duration = Duration::from_millis(400);

/// A relay cannot see the buffers of a service, which may just have been flushed. Faults that need them are repeated.
const ATTEMPTS: usize = 3;
/// No relay can hold the writes of a service without an output topic. These records keep a fast one busy
/// until a signal arrives.
const SINK_BACKLOG: u64 = 72;

pub(super) fn missed(step: FaultApi) -> RoundStatus {
    RoundStatus::Missed(format!(
        "the service sent no {step} request in time; if it does so rarely, raise --timeout"
    ))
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
            ApplicationFault::LostResponse(FaultApi::Produce) => {
                self.repeat(ATTEMPTS, Self::lose_response_in_backlog).await
            }
            ApplicationFault::LostResponse(step) => {
                self.aim(step, lost_response(step, self.main_output()))
                    .await
            }
            ApplicationFault::Retry(FaultApi::Produce) => {
                let is_ordered = self.plan.options.rules.iter().any(|rule| rule.in_order);
                self.repeat(if is_ordered { ATTEMPTS } else { 1 }, Self::overtake_retry)
                    .await
            }
            ApplicationFault::Retry(step) => {
                self.aim(step, retriable_error(step, self.main_output()))
                    .await
            }
            ApplicationFault::Write(fault) => self.hit_writes(fault).await,
            ApplicationFault::DependencyOutage => self.cut_off_dependencies().await,
            ApplicationFault::Input(fault) => self.feed_bad_records(fault).await,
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
        self.heal_network().await?;
        self.spawn().await?;
        self.wait_until_started().await?;
        Ok(RoundStatus::Passed)
    }

    pub(super) async fn heal_network(&self) -> Result<()> {
        self.relays.iter().for_each(DependencyRelay::heal);
        self.handle.heal(HealScope::Network).await?;
        Ok(())
    }

    pub(super) async fn arm(&self, effect: ClientEffect) -> Result<FaultId> {
        let fault = ClientFault::for_all(effect);
        Ok(self.runner.inject(Fault::Client(fault)).await?)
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
            self.kill_at_early_commit().await?;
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
            let id = self.runner.inject(Fault::Client(hold)).await?;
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
        self.wait_until_used(error).await
    }

    /// Loses a response while further sends wait behind it.
    async fn lose_response_in_backlog(&mut self) -> Result<RoundStatus> {
        let hold = self.build_backlog().await?;
        self.pass_time(Load::Idle, MOMENT).await?;
        let loss = self
            .arm(lost_response(FaultApi::Produce, self.main_output()))
            .await?;
        self.feed.push_to_each_partition()?;
        self.handle.heal(HealScope::One(hold)).await?;
        self.wait_until_used(loss).await
    }

    /// Waits until a fault has hit its produce request.
    async fn wait_until_used(&mut self, fault: FaultId) -> Result<RoundStatus> {
        let is_used = |test: &Self| test.activity.used_faults.contains(&fault);
        let is_hit = self
            .wait(Load::Steady, self.step_timeout(), is_used)
            .await?;
        Ok(if is_hit {
            RoundStatus::Passed
        } else {
            missed(FaultApi::Produce)
        })
    }

    /// The service catches up between two attempts, or the second would only meet the retries of the first.
    async fn repeat(
        &mut self,
        times: usize,
        attempt: impl AsyncFn(&mut Self) -> Result<RoundStatus>,
    ) -> Result<RoundStatus> {
        for _ in 1..times {
            let status = attempt(self).await?;
            let status = self.confirm(status).await?;
            if status != RoundStatus::Passed {
                return Ok(status);
            }
        }
        attempt(self).await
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
            let has_step = self.activity.steps.contains(&step);
            if !has_step && (step == FaultApi::Fetch || self.relays.is_empty()) {
                continue;
            }
            let is_busy = match step {
                FaultApi::Fetch => {
                    // The same time after each start would meet the same phase of a timer of the service.
                    self.pass_time(Load::Steady, MOMENT * attempt * 2 / 3)
                        .await?;
                    self.feed_until_fetched().await?
                }
                _ if !has_step => {
                    self.pause_dependencies().await?;
                    self.pass_time(Load::Steady, MOMENT).await?;
                    true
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
            self.heal_network().await?;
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
        self.runner
            .inject(Fault::Process(leader, ProcessFault::Kill))
            .await?;
        self.pass_time(
            Load::Steady,
            KAFKA_OUTAGE.max(self.spec.settings.election_delay()) + MOMENT,
        )
        .await?;
        Ok(RoundStatus::Passed)
    }

    async fn coordinators(&self) -> Result<Vec<BrokerAddress>> {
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
}
