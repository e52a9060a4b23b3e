//! The one interface of all rounds.
//!
//! | verb | methods |
//! |---|---|
//! | feed | [`Harness::feed`], [`Harness::feed_and_wait`] |
//! | hold | [`Harness::hold`], [`Harness::inject`], [`Harness::release`], [`Harness::release_all`], and [`Harness::relays`] |
//! | kill, start, signal | [`service`] |
//! | wait | [`Harness::wait_for`], [`Harness::wait`], [`Harness::pass_time`] |
//! | look at the state | [`state`] |
//! | check | [`check`] |
//! | go on after a defect | [`recovery`] |
//!
//! The harness has no task of its own. While a round waits, the harness sends the feed, looks at the relays and at the
//! connections of the service, creates the topics that the service asks for, and starts it again if it has exited.

mod check;
mod first_start;
mod guess;
mod input_trial;
mod recovery;
mod requested_topics;
mod service;
mod state;

use std::future::pending;
use std::time::Duration;

use chronik_supervisor::traffic::Activity;
use chronik_supervisor::wait::unmet;
use chronik_supervisor::{
    ClientEffect, ClientFault, Fault, FaultApi, FaultId, HealScope, ServiceFault,
};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

pub(super) use self::first_start::first_start;
pub(super) use self::guess::{inputs_without_rule, place_in_topic, project_lines};
use self::requested_topics::RequestedTopics;
use super::checker::Checker;
use super::dependency::DependencyRelay;
use super::environment::Environment;
use super::error::{CrashTestError, Outcome};
use super::feed::{Feed, FeedCommand, Input};
use super::instances::Instances;
use super::launcher::Launcher;
use super::notes::RoundNotes;
use super::profile::ServiceProfile;
use super::servers::ServerWatch;
use super::wait_limits::{FEED_PAUSE, LOAD_BEFORE_PAUSE, MOMENT, WaitLimits};
use super::{CrashTestPlan, LOG_MARK};

/// The time between two records of the steady feed, and between two looks at the relays.
const TICK: Duration = Duration::from_millis(25);
/// No relay can hold a write to a file, so the kill after a commit must come before that write has ended.
const SHORT_TICK: Duration = Duration::from_millis(2);

/// The progress line shows this text while a round lets time pass.
const REACTION: &str = "the service to react";

/// Decides whether the feed keeps writing records while a round waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Load {
    Idle,
    Steady,
    /// Steady, with a look at the relays after each [`SHORT_TICK`].
    Watched,
}

/// The parts of a harness that differ between a real test and a model.
pub(super) struct Testbed<'a> {
    pub environment: Box<dyn Environment + 'a>,
    pub launcher: Box<dyn Launcher + 'a>,
    pub feed_command: Option<FeedCommand>,
    /// One for each dependency of the plan.
    pub relays: Vec<DependencyRelay>,
    pub server_watch: ServerWatch,
}

/// Each method fails if the service cannot be run, or the cluster cannot be controlled, fed or read.
pub(super) struct Harness<'a> {
    plan: CrashTestPlan,
    environment: Box<dyn Environment + 'a>,
    launcher: Box<dyn Launcher + 'a>,
    feed: Feed,
    /// One for each dependency of the plan.
    relays: Vec<DependencyRelay>,
    instances: Instances,
    checker: Checker,
    profile: ServiceProfile,
    round_notes: RoundNotes,
    server_watch: ServerWatch,
    requested_topics: RequestedTopics,
    /// The Kafka requests of the service, as counted at the last tick.
    activity: Activity,
    /// The Kafka requests of the service, as counted when the newest instance started.
    before_start: Activity,
    /// The time from which the recorded traffic counts.
    cluster_started: Instant,
    first_connected: Instant,
    /// When the steady feed writes its next record.
    next_record: Instant,
    /// The event that the round waits for, as a phrase for the user.
    waiting_for: watch::Sender<String>,
}

impl<'a> Harness<'a> {
    /// Does not start the service yet.
    pub(super) async fn new(
        plan: CrashTestPlan,
        testbed: Testbed<'a>,
    ) -> Result<Self, CrashTestError> {
        // The uptime in the response is already old when it arrives, by more than the time between two steps of a service.
        let started_ms = testbed.environment.traffic().await?.started_ms;
        let started = Duration::from_millis(started_ms.unsigned_abs());
        let now = Instant::now();
        let cluster_started = now - testbed.environment.unix_time().saturating_sub(started);
        Ok(Self {
            checker: Checker::new(&plan.options),
            plan,
            environment: testbed.environment,
            launcher: testbed.launcher,
            feed: testbed.feed_command.map_or_default(Feed::of_command),
            relays: testbed.relays,
            instances: Instances::new(cluster_started),
            profile: ServiceProfile::default(),
            round_notes: RoundNotes::default(),
            server_watch: testbed.server_watch,
            requested_topics: RequestedTopics::default(),
            activity: Activity::default(),
            before_start: Activity::default(),
            cluster_started,
            first_connected: now,
            next_record: now,
            waiting_for: watch::Sender::new(REACTION.into()),
        })
    }

    /// Queues records. They are sent while the round waits.
    pub(super) fn feed(&mut self, input: Input) -> Outcome {
        for record in self.feed.next_records(input)? {
            self.environment.queue(&record)?;
        }
        Ok(())
    }

    /// Returns when the records are in their topics.
    pub(super) async fn feed_and_wait(&mut self, input: Input) -> Outcome {
        self.feed(input)?;
        if self.plan.feed.command.is_some() {
            // The user's command may need the service, which is held up or down now.
            self.wait(Load::Idle, self.plan.options.settle, Self::is_fed)
                .await?;
        } else if !self.wait_for("the feed", Load::Idle, Self::is_fed).await? {
            return Err(unmet!("the feed did not end").into());
        }
        Ok(())
    }

    /// Whether all queued records have been written.
    pub(super) fn is_fed(&self) -> bool {
        !self.environment.has_queued_records() && !self.feed.is_command_behind()
    }

    /// Holds or fails Kafka requests of the service, at all nodes, until the fault is released.
    pub(super) async fn hold(&self, effect: ClientEffect) -> Outcome<FaultId> {
        self.inject(Fault::Client(ClientFault::for_all(effect)))
            .await
    }

    /// Injects any fault of the cluster, and marks it in the log of the service.
    pub(super) async fn inject(&self, fault: Fault) -> Outcome<FaultId> {
        self.mark(&fault.to_string());
        Ok(self.environment.inject(fault).await?)
    }

    /// Adds something that happened to the service to the recorded traffic, and to the log of the service.
    pub(super) async fn record(&self, event: ServiceFault) -> Outcome {
        self.inject(Fault::Application(event)).await.map(drop)
    }

    pub(super) fn mark(&self, event: &str) {
        let seconds = self.cluster_started.elapsed().as_secs_f64();
        self.launcher
            .log(&format!("{LOG_MARK} {seconds:.2} s: {event}"));
    }

    pub(super) async fn release(&self, fault: FaultId) -> Outcome {
        Ok(self.environment.heal(HealScope::One(fault)).await?)
    }

    /// Ends all faults of requests and of dependencies. Killed nodes stay down.
    pub(super) async fn release_all(&self) -> Outcome {
        self.heal_dependencies();
        Ok(self.environment.heal(HealScope::Network).await?)
    }

    pub(super) fn heal_dependencies(&self) {
        self.relays.iter().for_each(DependencyRelay::heal);
    }

    pub(super) fn dependency_messages(&self) -> u64 {
        self.relays.iter().map(DependencyRelay::message_count).sum()
    }

    /// The connections and requests to dependencies that faults have failed so far.
    pub(super) fn dependency_failures(&self) -> u64 {
        self.relays.iter().map(DependencyRelay::failures).sum()
    }

    /// Waits for a step of the service, for as long as the user allows, and shows `what` meanwhile. Returns whether the
    /// condition was met in time.
    pub(super) async fn wait_for(
        &mut self,
        what: &str,
        load: Load,
        is_met: impl Fn(&Self) -> bool,
    ) -> Outcome<bool> {
        self.waiting_for.send_replace(what.into());
        let result = self
            .wait_with_pause(load, self.wait_limits().for_step(), is_met)
            .await;
        self.waiting_for.send_replace(REACTION.into());
        result
    }

    /// Like [`Self::wait`], but the feed pauses once. A service may flush its batch only when a poll returns nothing.
    pub(super) async fn wait_with_pause(
        &mut self,
        load: Load,
        within: Duration,
        is_met: impl Fn(&Self) -> bool,
    ) -> Outcome<bool> {
        let deadline = Instant::now() + within;
        for (load, length) in [
            (load, LOAD_BEFORE_PAUSE),
            (Load::Idle, FEED_PAUSE),
            (load, within),
        ] {
            let rest = deadline.saturating_duration_since(Instant::now());
            if self.wait(load, length.min(rest), &is_met).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the condition was met in time.
    pub(super) async fn wait(
        &mut self,
        load: Load,
        within: Duration,
        is_met: impl Fn(&Self) -> bool,
    ) -> Outcome<bool> {
        let deadline = Instant::now() + within;
        while Instant::now() < deadline {
            self.tick(load).await?;
            if is_met(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) async fn pass_time(&mut self, load: Load, time: Duration) -> Outcome {
        self.wait(load, time, |_| false).await.map(drop)
    }

    /// Lets the feed send for a moment, starts the service again if it has exited, and looks at the relays.
    pub(super) async fn tick(&mut self, load: Load) -> Outcome {
        if load != Load::Idle && Instant::now() >= self.next_record {
            self.feed(Input::Records(1))?;
            self.next_record = Instant::now() + TICK.max(2 * self.profile.time_per_record);
        }
        let length = match load {
            Load::Idle | Load::Steady => TICK,
            Load::Watched => SHORT_TICK,
        };
        if let Ok(error) = timeout(length, self.send_feed()).await {
            return Err(error.into());
        }
        if load != Load::Watched {
            self.watch_servers().await?;
            self.create_requested_topics(MOMENT).await;
        }
        self.restart_if_exited().await?;
        if self.profile.start_time.is_none()
            && self.activity.connections <= self.before_start.connections
        {
            self.first_connected = Instant::now();
        }
        self.activity = self.environment.activity().await?;
        Ok(())
    }

    /// Returns only if sending fails. Cancel safe.
    async fn send_feed(&mut self) -> CrashTestError {
        self.feed.run_command().await;
        match self.environment.send_queued().await {
            Ok(()) => pending().await,
            Err(error) => error,
        }
    }

    /// Whether a request of this kind has succeeded.
    pub(super) fn has_step(&self, step: FaultApi) -> bool {
        self.activity.steps.contains(&step)
    }

    /// Whether the service sends such requests for ordinary records, and not only under a fault.
    pub(super) fn has_regular_step(&self, step: FaultApi) -> bool {
        self.has_step(step) && !self.profile.triggers.contains_key(&step)
    }

    /// Whether the service produces only under a fault, as it does for a dead letter.
    pub(super) fn has_rare_producer(&self) -> bool {
        self.profile.triggers.contains_key(&FaultApi::Produce)
    }

    /// The topic to which the service writes most of its ordinary outputs; `None` for a sink.
    pub(super) fn regular_output(&self) -> Option<&str> {
        self.checker
            .busiest_output(|topic| !self.profile.is_for_dead_letters(topic))
            .filter(|_| self.has_regular_step(FaultApi::Produce))
    }

    /// Whether ordinary records cause no request to a dependency, and a rule allows dead letters in a store.
    pub(super) fn uses_dependencies_only_for_dead_letters(&self) -> bool {
        let has_store = |topic| self.checker.has_store_as_alternative_to(topic);
        !self.profile.uses_dependencies_regularly && self.regular_output().is_some_and(has_store)
    }

    pub(super) fn has_committed(&self) -> bool {
        self.has_step(FaultApi::OffsetCommit) || self.has_step(FaultApi::TxnOffsetCommit)
    }

    pub(super) fn wait_limits(&self) -> WaitLimits {
        let rules = &self.plan.options.rules;
        WaitLimits {
            timeout: self.plan.timeout,
            settle: self.plan.options.settle,
            time_per_record: self.profile.time_per_record,
            commit_interval: self.has_committed().then_some(self.profile.commit_interval),
            has_transactions: self.has_step(FaultApi::EndTxn),
            has_command_input: rules.iter().any(|rule| rule.input.is_store()),
            has_intermediate_topic: self.checker.has_intermediate_topic(),
            restart_time: if self.profile.has_begun_fault_round {
                self.plan.timeout
            } else {
                Duration::ZERO
            },
        }
    }
}
