//! `crash-test`: runs a service, feeds it, and aims one fault after the other at the steps of its protocol.
//!
//! After each fault the service must catch up before the next one begins, so each loss has one cause. The feed and
//! the checks use the nodes' own ports, so all recorded traffic is the service's.

mod catch_up;
mod dependency;
mod early_commits;
mod extra_member;
mod faults;
mod feed;
mod frozen_writes;
mod inputs;
mod instances;
mod round_choice;
mod service;
mod setup;
mod steps;
mod wait_limits;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::CheckError;
use chronik_model::ClusterSpec;
use chronik_supervisor::traffic::Activity;
use chronik_supervisor::{ClusterHandle, FaultApi, HealScope};
pub use dependency::{Dependency, DependencyError};
pub use feed::FeedPlan;
pub use round_choice::RoundChoice;
use tokio::time::Instant;
pub use wait_limits::STEP_TIMEOUT;

use self::dependency::DependencyRelay;
use self::feed::Feed;
use self::round_choice::remaining;
use self::service::Service;
use self::wait_limits::WaitLimits;
use super::fault::ApplicationFault;
use super::finding::FindingKind;
use super::outcome::Topics;
use super::report::ApplicationReport;
use super::round::{CrashTestResult, RoundResult, RoundStatus};
use super::runner::{CommandSpec, ROUND_MARK, Runner, RunnerError};
use super::topics::TopicReader;
use super::{Recording, VerdictOptions};
use chronik_model::rule::{Rule, Side};

/// The time between two records of the steady feed, and between two looks at the relays.
const TICK: Duration = Duration::from_millis(25);
/// No relay can hold a write to a file, so the kill after a commit must come before that write has ended.
const SHORT_TICK: Duration = Duration::from_millis(2);
/// The part of the first round that a service may spend on connections and timers, however fast it is.
const WARM_UP: Duration = Duration::from_secs(2);

pub struct CrashTestPlan {
    pub command: CommandSpec,
    /// The topics to create, with their numbers of partitions.
    pub topics: BTreeMap<String, u32>,
    pub feed: FeedPlan,
    pub options: VerdictOptions,
    pub rounds: RoundChoice,
    pub dependencies: Vec<Dependency>,
    /// A shell command that empties the service's store before the start.
    pub reset: Option<String>,
    /// The longest wait for a start or another step of the service.
    pub timeout: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum CrashTestError {
    #[error(transparent)]
    Runner(#[from] RunnerError),
    #[error("cannot signal or wait for the service: {0}")]
    Process(#[from] std::io::Error),
    #[error("the service ended before it read a record: {0}")]
    Exited(std::process::ExitStatus),
    #[error("the service did not connect within {} s", .0.as_secs())]
    NotConnected(Duration),
    #[error("the service connected, but fetched no input within {} s", .0.as_secs())]
    NotFetching(Duration),
    #[error(
        "at most one record of each sample has an output, so the service may drop or reject the others as duplicates"
    )]
    RepeatedSamples,
    #[error(
        "outputs are missing without any fault, and the feed has given each record a new {0}, which the service may reject"
    )]
    ChangedSamples(String),
    #[error("cannot reset the store: {0}")]
    Reset(CheckError),
    #[error("cannot feed the service: {0}")]
    FeedCommand(CheckError),
    #[error("cannot connect to the dependency at {address}: {source}")]
    DependencyDown {
        address: String,
        source: std::io::Error,
    },
    #[error("cannot open the relay on port {port}: {source}")]
    RelayPort { port: u16, source: std::io::Error },
    #[error("{0} lists ids before the first record was fed, and they could hide a loss")]
    OldOutputs(Side),
    #[error("cannot feed the service: {0}")]
    Feed(#[from] chronik_registry::client::EncodeError),
    #[error("cannot write to or read from the cluster: {0}")]
    Cluster(#[from] chronik_supervisor::wait::Unmet),
    #[error(transparent)]
    Control(#[from] chronik_supervisor::ControlError),
    #[error(transparent)]
    TimedOut(#[from] chronik_supervisor::wait::TimedOut),
    #[error(transparent)]
    Check(#[from] CheckError),
}

type Result<T> = std::result::Result<T, CrashTestError>;

/// Each method fails if the service cannot be run, or the cluster cannot be controlled, fed or read.
pub struct CrashTest<'a> {
    plan: &'a CrashTestPlan,
    handle: &'a ClusterHandle,
    spec: &'a ClusterSpec,
    reader: TopicReader,
    feed: Feed<'a>,
    runner: Runner<'a>,
    service: Service,
    /// One for each dependency of the plan.
    relays: Vec<DependencyRelay>,
    /// See [`CrashTestResult::untested_stores`].
    untested_stores: BTreeSet<Side>,
    topics: Topics,
    /// When the steady feed writes its next record.
    next_record: Instant,
    /// What the relays had seen at the last tick.
    activity: Activity,
    first_connected: Instant,
    /// How long the service took for a record in the first round. The feed and the time limits adapt to it.
    time_per_record: Duration,
    /// Zero until the service has committed.
    commit_interval: Duration,
    rounds: Vec<RoundResult>,
    /// The last check.
    recording: Recording,
}

impl<'a> CrashTest<'a> {
    /// Starts a crash test: creates the topics, starts the user's service, and waits until the service fetches from the
    /// cluster. Fails if one of these steps fails or times out.
    ///
    /// An `--expect` rule can read the service's outputs with a shell command. The start also fails if that command
    /// finds old outputs, because they could hide lost records.
    pub async fn start(
        plan: &'a CrashTestPlan,
        handle: &'a ClusterHandle,
        spec: &'a ClusterSpec,
    ) -> Result<Self> {
        let reader = TopicReader::new(spec, handle);
        setup::create_topics(&reader, &plan.topics).await?;
        setup::reset_store(plan, &reader).await?;
        let sides = plan.options.rules.iter().flat_map(Rule::sides);
        let feed = Feed::open(plan, &reader).await?;
        let mut test = Self {
            plan,
            handle,
            spec,
            reader,
            feed,
            runner: Runner::new(&plan.command, handle),
            service: Service::default(),
            relays: setup::start_relays(&plan.dependencies).await?,
            untested_stores: sides
                .filter(|side| matches!(side, Side::Command(_)))
                .cloned()
                .collect(),
            topics: Topics::default(),
            next_record: Instant::now(),
            activity: Activity::default(),
            first_connected: Instant::now(),
            time_per_record: Duration::ZERO,
            commit_interval: Duration::ZERO,
            rounds: Vec::new(),
            recording: Recording::default(),
        };
        test.runner.started_ms = handle.traffic().await?.started_ms;
        test.first_start().await?;
        Ok(test)
    }

    /// Returns the next round of the crash test to run. Returns `None` after the last round. Also returns `None` once a
    /// round has failed or was unknown, because its effects would distort later rounds.
    pub fn next_round(&self) -> Option<ApplicationFault> {
        self.plan.rounds.next(&self.facts(), &self.rounds)
    }

    /// Runs one round of the crash test: injects a fault, ends it, and waits until the application under test has
    /// processed its pending input. Skips a round that is not applicable.
    ///
    /// Fails if the application cannot be run, or the cluster cannot be controlled, written to or read. A round that
    /// does not pass still returns `Ok`.
    pub async fn execute_round(&mut self, round: ApplicationFault) -> Result<RoundResult> {
        let began = Instant::now();
        let status = match self.run_round(round).await? {
            _ if self.service.has_survived => RoundStatus::Undecided(
                "the service stayed connected after its command was killed, as in a container"
                    .into(),
            ),
            other => other,
        };
        let result = RoundResult {
            round,
            status,
            took: began.elapsed(),
        };
        self.rounds.push(result.clone());
        self.repeat_round_for_early_commits();
        Ok(result)
    }

    async fn run_round(&mut self, round: ApplicationFault) -> Result<RoundStatus> {
        if let Some(status) = self.facts().obstacle(round) {
            return Ok(self.plan.rounds.judge(round, status));
        }
        self.runner.mark(&format!("{ROUND_MARK} {round}"));
        let began = Instant::now();
        let fed_before = self.feed.last;
        let injected = self.inject(round).await?;
        if injected.ends_the_test() {
            return Ok(injected);
        }
        self.handle.heal(HealScope::All).await?;
        self.relays.iter().for_each(DependencyRelay::heal);
        let mut status = self.catch_up().await?;
        if status == RoundStatus::Passed && round == ApplicationFault::NoFault {
            self.time_per_record =
                began.elapsed().saturating_sub(WARM_UP) / (self.feed.last - fed_before) as u32;
            self.measure_commit_interval().await?;
            if !self.has_committed() {
                // A service that rebalances for ever has fallen behind meanwhile.
                status = self.catch_up().await?;
            }
        } else if status == RoundStatus::Passed && self.has_second_instance() {
            status = self.redeploy().await?;
        }
        Ok(injected.or_worse(status))
    }

    /// Replaces all instances by a new one, without a kill.
    async fn redeploy(&mut self) -> Result<RoundStatus> {
        self.stop().await?;
        self.spawn().await?;
        self.wait_until_started().await?;
        self.catch_up().await
    }

    fn step_timeout(&self) -> Duration {
        self.wait_limits().for_step()
    }

    fn wait_limits(&self) -> WaitLimits {
        let mut rules = self.plan.options.rules.iter();
        WaitLimits {
            timeout: self.plan.timeout,
            settle: self.plan.options.settle,
            time_per_record: self.time_per_record,
            commit_interval: self.has_committed().then_some(self.commit_interval),
            has_transactions: self.activity.steps.contains(&FaultApi::EndTxn),
            has_command_input: rules.any(|rule| matches!(rule.input, Side::Command(_))),
        }
    }

    /// Stops the application under test and returns the crash test's report. Fails if the application cannot be
    /// signaled.
    ///
    /// The report uses the data recorded before this stop, so that the stop is not mistaken for an injected fault.
    pub async fn finish(mut self) -> Result<ApplicationReport> {
        self.runner.terminate().await?;
        let facts = self.facts();
        let traffic = &self.recording.traffic;
        let messages =
            self.plan
                .dependencies
                .iter()
                .zip(&self.relays)
                .map(|(dependency, relay)| {
                    let times = relay
                        .message_times()
                        .into_iter()
                        .map(|ms| traffic.time_since_start(ms));
                    (
                        dependency.port,
                        times.filter(|at| *at <= traffic.now).collect(),
                    )
                });
        let mut result = CrashTestResult {
            not_run: remaining(&self.rounds)
                .filter(|round| facts.obstacle(*round).is_none())
                .collect(),
            messages: messages.collect(),
            rounds: self.rounds,
            ..CrashTestResult::default()
        };
        if result.worst().is_none() {
            result.untested_stores = self.untested_stores.into_iter().collect();
        }
        let report = ApplicationReport::new(self.recording);
        let early = FindingKind::EarlyCommit;
        if !self.plan.options.allowed.contains(&early) && report.has(early) {
            result.note_early_commit();
        }
        Ok(ApplicationReport::new(Recording {
            crash_test: Some(result),
            ..report.recording
        }))
    }

    /// Lets the feed send for a moment, starts the service again if it has exited, and looks at the relays.
    async fn tick(&mut self, load: Load) -> Result<()> {
        if load != Load::Idle && Instant::now() >= self.next_record {
            self.feed.push(1)?;
            self.next_record = Instant::now() + TICK.max(2 * self.time_per_record);
        }
        let length = if load == Load::Watched {
            SHORT_TICK
        } else {
            TICK
        };
        if let Ok(error) = tokio::time::timeout(length, self.feed.send()).await {
            return Err(error);
        }
        self.restart_if_exited().await?;
        if self.activity.connections == 0 {
            self.first_connected = Instant::now();
        }
        self.activity = self.handle.activity().await?;
        Ok(())
    }

    /// Returns whether the condition was met in time.
    async fn wait(
        &mut self,
        load: Load,
        within: Duration,
        is_met: impl Fn(&Self) -> bool,
    ) -> Result<bool> {
        let deadline = Instant::now() + within;
        while Instant::now() < deadline {
            self.tick(load).await?;
            if is_met(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn pass_time(&mut self, load: Load, time: Duration) -> Result<()> {
        self.wait(load, time, |_| false).await.map(drop)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Load {
    Idle,
    Steady,
    /// Steady, with a look at the relays after each [`SHORT_TICK`].
    Watched,
}
