//! The rounds that hit the messages between the service and its dependencies.
//!
//! The idle service gets one record, and the fault hits the first message that this causes. The next record gets it at
//! the second message, and so on, until a record is done with fewer. Each sample has its turn, because the service may
//! handle each in another way. A last attempt hits a batch of records.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use chronik_supervisor::{DependencyFault, ServiceFault};

use super::dependency::{DependencyRelay, HeldMessage, HoldScope};
use super::faults::MOMENT;
use super::{CrashTest, Load, Result};
use crate::fault::WriteFault;
use crate::round::RoundStatus;
use crate::topics::run_command;
use chronik_model::rule::Side;

/// Enough for two new connections with TLS and a password, and a transaction on each.
pub(super) const MAX_MESSAGES: u32 = 32;
/// Each message of each sample costs two restarts.
pub(super) const MAX_SAMPLES: u64 = 8;
/// Pings that are rarer than this seldom fall among the messages of a record.
const IDLE_WATCH: Duration = Duration::from_millis(1200);
/// A message may have no response, or wait for a lock of a connection that is held.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than three retries with pauses of a second.
const OUTAGE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
struct WriteAttempt {
    /// The index of the dependency.
    dependency: usize,
    fault: WriteFault,
    /// The number of the message, from 1.
    message: u32,
    /// The load while the message is held. Without any, all connections are held.
    load: Load,
}

enum AttemptResult {
    Hit,
    /// The rules have not held.
    Ended(RoundStatus),
    /// The message came, and had no response to hit.
    NoResponse,
    NoMessage,
}

impl AttemptResult {
    fn unless_ended(self, status: RoundStatus) -> Self {
        if status.ends_the_test() {
            Self::Ended(status)
        } else {
            self
        }
    }
}

impl CrashTest<'_> {
    pub(super) async fn hit_writes(&mut self, fault: WriteFault) -> Result<RoundStatus> {
        let mut status = self.learn_idle_messages().await?;
        for dependency in 0..self.relays.len() {
            if dependency > 0 && !status.ends_the_test() {
                status = status.or_worse(self.catch_up().await?);
            }
            if !status.ends_the_test() {
                status = status.or_worse(self.hit_each_message(dependency, fault).await?);
            }
        }
        Ok(status)
    }

    pub(super) async fn learn_idle_messages(&mut self) -> Result<RoundStatus> {
        if std::mem::replace(&mut self.service.has_learned_idle_messages, true) {
            return Ok(RoundStatus::Passed);
        }
        let status = self.wait_for_rules().await?;
        self.pass_time(Load::Idle, MOMENT).await?;
        for relay in &self.relays {
            relay.learn_idle_messages();
        }
        self.pass_time(Load::Idle, IDLE_WATCH).await?;
        self.heal_network().await?;
        Ok(status)
    }

    async fn hit_each_message(
        &mut self,
        dependency: usize,
        fault: WriteFault,
    ) -> Result<RoundStatus> {
        let mut attempt = WriteAttempt {
            dependency,
            fault,
            message: 1,
            load: Load::Idle,
        };
        let mut has_hit = false;
        let samples = self.feed.sample_count();
        let mut is_complete = samples <= MAX_SAMPLES;
        for sample in 0..samples.min(MAX_SAMPLES) {
            for message in 1..=MAX_MESSAGES {
                attempt.message = message;
                match self.hit_one_record(sample, attempt).await? {
                    AttemptResult::Ended(status) => return Ok(status),
                    AttemptResult::NoMessage => break,
                    AttemptResult::NoResponse => {}
                    AttemptResult::Hit => has_hit = true,
                }
                is_complete &= message < MAX_MESSAGES;
            }
        }
        match self.hit_batch(attempt).await? {
            AttemptResult::Hit => has_hit = true,
            AttemptResult::NoMessage => has_hit = false,
            AttemptResult::NoResponse | AttemptResult::Ended(_) => {}
        }
        Ok(if !has_hit {
            self.missed_dependency(dependency)
        } else if is_complete {
            RoundStatus::Passed
        } else {
            RoundStatus::NotTested(format!(
                "faults hit only the first {MAX_MESSAGES} messages of the first {MAX_SAMPLES} samples; give --feed one small sample of each kind"
            ))
        })
    }

    async fn hit_one_record(
        &mut self,
        sample: u64,
        attempt: WriteAttempt,
    ) -> Result<AttemptResult> {
        let message = match self
            .hold_message_of(sample, attempt.dependency, attempt.message)
            .await?
        {
            Continue(message) => message,
            Break(status) => return Ok(AttemptResult::NoMessage.unless_ended(status)),
        };
        self.relays.iter().for_each(DependencyRelay::pause);
        let result = self.hit(message, attempt).await?;
        Ok(result.unless_ended(self.catch_up().await?))
    }

    /// Feeds one record, and holds the message with this number. Breaks with the status of the rules if the record causes
    /// fewer messages.
    pub(super) async fn hold_message_of(
        &mut self,
        sample: u64,
        dependency: usize,
        number: u32,
    ) -> Result<ControlFlow<RoundStatus, HeldMessage>> {
        let mut held = self.relays[dependency].hold_message(number, HoldScope::AllConnections);
        self.feed.push_sample(sample)?;
        let is_held = |_: &Self| !held.is_empty();
        // The query of a rule could wait for a lock of the held transaction.
        self.wait(Load::Idle, MOMENT, is_held).await?;
        let status = self.wait_for_rules_or(is_held).await?;
        // Messages can follow the output, such as the one that marks it as sent.
        self.wait(Load::Idle, MOMENT, is_held).await?;
        held.close();
        if let Some(message) = held.try_recv().ok().filter(|_| !status.ends_the_test()) {
            return Ok(Continue(message));
        }
        self.heal_network().await?;
        Ok(Break(status))
    }

    /// Hits a message in the middle of many records. `last` is the attempt that was too late for a single one.
    async fn hit_batch(&mut self, last: WriteAttempt) -> Result<AttemptResult> {
        let attempt = WriteAttempt {
            message: last.message + 1,
            load: Load::Steady,
            ..last
        };
        let mut held =
            self.relays[attempt.dependency].hold_message(attempt.message, HoldScope::OneConnection);
        self.feed.push_to_each_partition()?;
        let is_used = last.message > 1;
        let within = if is_used {
            self.step_timeout()
        } else {
            self.plan.options.settle.max(3 * self.commit_interval)
        };
        self.wait(Load::Steady, within, |_| !held.is_empty())
            .await?;
        held.close();
        match held.try_recv() {
            Ok(message) => self.hit(message, attempt).await,
            Err(_) => Ok(AttemptResult::NoMessage),
        }
    }

    async fn hit(&mut self, message: HeldMessage, attempt: WriteAttempt) -> Result<AttemptResult> {
        if !attempt.fault.delivers() {
            return self.apply_fault(message, attempt).await;
        }
        let before = self.list_untested_stores(attempt).await;
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, message.forward()).await;
        let Ok(Ok(response)) = response else {
            self.heal_network().await?;
            return Ok(AttemptResult::NoResponse);
        };
        // The service has waited meanwhile, so this message has made the change.
        let after = self.list_untested_stores(attempt).await;
        self.untested_stores.retain(|side| {
            before
                .get(side)
                .is_none_or(|ids| Some(ids) >= after.get(side))
        });
        self.apply_fault(response, attempt).await
    }

    /// `held` is the message or its response. Its connection is reset when it is dropped.
    async fn apply_fault<T>(&mut self, held: T, attempt: WriteAttempt) -> Result<AttemptResult> {
        let fault = match attempt.fault {
            WriteFault::KillBefore => DependencyFault::HoldMessage,
            WriteFault::KillAfter => DependencyFault::HoldResponse,
            WriteFault::Fail => DependencyFault::FailMessage,
            WriteFault::LoseResponse => DependencyFault::LoseResponse,
        };
        self.record_for(attempt.dependency, fault(attempt.message))
            .await?;
        if attempt.fault == WriteFault::KillBefore {
            // A service that does not wait for its writes commits meanwhile.
            self.pass_time(
                attempt.load,
                self.wait_limits().for_held_message(attempt.message),
            )
            .await?;
        }
        if matches!(
            attempt.fault,
            WriteFault::KillBefore | WriteFault::KillAfter
        ) {
            self.restart().await?;
        }
        drop(held);
        self.heal_network().await?;
        Ok(AttemptResult::Hit)
    }

    /// The number of ids in each store that answers in time. Empty if other connections may write meanwhile.
    async fn list_untested_stores(&self, attempt: WriteAttempt) -> BTreeMap<Side, usize> {
        let mut counts = BTreeMap::new();
        for side in self
            .untested_stores
            .iter()
            .filter(|_| attempt.load == Load::Idle)
        {
            let Side::Command(command) = side else {
                continue;
            };
            let listing = run_command(command, &self.reader.variables);
            if let Ok(Ok(ids)) =
                tokio::time::timeout(self.plan.options.settle.max(RESPONSE_TIMEOUT), listing).await
            {
                counts.insert(side.clone(), ids.lines().count());
            }
        }
        counts
    }

    /// Cuts off one dependency after the other, under load.
    pub(super) async fn cut_off_dependencies(&mut self) -> Result<RoundStatus> {
        let mut status = RoundStatus::Passed;
        for dependency in 0..self.relays.len() {
            let messages = self.relays[dependency].message_count();
            self.record_for(dependency, DependencyFault::Down).await?;
            self.relays[dependency].cut_off();
            self.pass_time(Load::Steady, OUTAGE.max(self.commit_interval) + MOMENT)
                .await?;
            self.relays[dependency].heal();
            self.record_for(dependency, DependencyFault::Up).await?;
            status = status.or_worse(self.catch_up().await?);
            if status.ends_the_test() {
                break;
            }
            if self.relays[dependency].message_count() == messages {
                status = self.missed_dependency(dependency);
            }
        }
        Ok(status)
    }

    fn missed_dependency(&self, dependency: usize) -> RoundStatus {
        let address = self.plan.dependencies[dependency].address();
        RoundStatus::Missed(format!(
            "the records caused no message to {address} in time: check --dependency, or raise --timeout"
        ))
    }

    /// Delays the messages to all dependencies until the network is healed, so that the service has unfinished work.
    pub(super) async fn pause_dependencies(&self) -> Result<()> {
        for (dependency, relay) in self.relays.iter().enumerate() {
            relay.pause();
            self.record_for(dependency, DependencyFault::HoldAll)
                .await?;
        }
        Ok(())
    }

    pub(super) async fn record_for(&self, dependency: usize, fault: DependencyFault) -> Result<()> {
        let port = self.plan.dependencies[dependency].port;
        self.runner
            .record(ServiceFault::Dependency(port, fault))
            .await?;
        Ok(())
    }
}
