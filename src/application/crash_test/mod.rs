//! `crash-test`: runs a service, feeds it, and aims one fault after the other at the steps of its protocol.
//!
//! After each fault the service must catch up before the next one begins, so each loss has one cause. The feed and
//! the checks use the nodes' own ports, so all recorded traffic is the service's.

mod faults;
mod feed;
mod instances;
mod service;
mod steps;
mod wait_limits;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::admin::NewTopic;
use chronik_client::{ErrorCode, bootstrap};
use chronik_model::ClusterSpec;
use chronik_scenarios::ScenarioError;
use chronik_scenarios::checker::Conclusion;
use chronik_supervisor::traffic::Activity;
use chronik_supervisor::{ClusterHandle, FaultApi, HealScope, register_profiles};
pub use feed::FeedPlan;
use tokio::time::Instant;

use self::feed::Feed;
use self::service::Service;
use self::wait_limits::{PENDING_TIMEOUT, STEP_TIMEOUT, WaitLimits};
use super::fault::ApplicationFault;
use super::finding::{FindingKind, Severity};
use super::outcome::Topics;
use super::report::ApplicationReport;
use super::round::{CrashTestResult, RoundResult, RoundStatus};
use super::rule::Side;
use super::runner::{CommandSpec, Runner, RunnerError};
use super::topics::{TopicReader, run_command};
use super::{Recording, VerdictOptions};

/// The time between two records of the steady feed, and between two looks at the relays.
const TICK: Duration = Duration::from_millis(25);
/// No relay can hold a write to a database, so the kill after a commit must come before that write has ended.
const SHORT_TICK: Duration = Duration::from_millis(2);
/// The time between two checks of the rules. It grows while a service makes no progress.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// The part of the first round that a service may spend on connections and timers, however fast it is.
const WARM_UP: Duration = Duration::from_secs(2);
/// A service that exits this often without a new output does not recover.
const MAX_EXITS: u32 = 5;

pub struct CrashTestPlan {
    pub command: CommandSpec,
    /// The topics to create, with their numbers of partitions.
    pub topics: BTreeMap<String, u32>,
    pub feed: FeedPlan,
    pub options: VerdictOptions,
    /// The rounds after the first; all if it is empty.
    pub only: Vec<ApplicationFault>,
}

#[derive(Debug, thiserror::Error)]
pub enum CrashTestError {
    #[error(transparent)]
    Runner(#[from] RunnerError),
    #[error("cannot signal or wait for the service: {0}")]
    Process(#[from] std::io::Error),
    #[error("the service ended before it read a record: {0}")]
    Exited(std::process::ExitStatus),
    #[error("the service did not connect within {} s", STEP_TIMEOUT.as_secs())]
    NotConnected,
    #[error("the service connected, but fetched no input within {} s", STEP_TIMEOUT.as_secs())]
    NotFetching,
    #[error("{0} lists ids before the first record was fed, and they could hide a loss")]
    OldOutputs(Side),
    #[error("cannot feed the service: {0}")]
    Feed(#[from] chronik_registry::client::EncodeError),
    #[error("cannot write to or read from the cluster: {0}")]
    Cluster(#[from] chronik_scenarios::Unmet),
    #[error(transparent)]
    Control(#[from] chronik_supervisor::ControlError),
    #[error(transparent)]
    Check(#[from] ScenarioError),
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
    topics: Topics,
    /// When the steady feed writes its next record.
    next_record: Instant,
    /// What the relays had seen at the last tick.
    activity: Activity,
    started: Instant,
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
        register_profiles(spec, Some(handle));
        let reader = TopicReader::new(spec);
        create_topics(&reader, &plan.topics).await?;

        let feed = Feed::open(plan, &reader).await?;
        let mut test = Self {
            plan,
            handle,
            spec,
            reader,
            feed,
            runner: Runner::new(&plan.command, handle),
            service: Service::default(),
            topics: Topics::default(),
            next_record: Instant::now(),
            activity: Activity::default(),
            started: Instant::now(),
            time_per_record: Duration::ZERO,
            commit_interval: Duration::ZERO,
            rounds: Vec::new(),
            recording: Recording::default(),
        };
        test.first_start().await?;
        test.reject_old_outputs().await?;
        Ok(test)
    }

    /// The feed begins with the same numbers in each test. A command may fail until the service has written something.
    async fn reject_old_outputs(&self) -> Result<()> {
        for side in self
            .plan
            .options
            .rules
            .iter()
            .flat_map(|rule| &rule.outputs)
        {
            if let Side::Command(command) = side
                && let Ok(ids) = run_command(command, &self.reader.variables).await
                && !ids.trim().is_empty()
            {
                return Err(CrashTestError::OldOutputs(side.clone()));
            }
        }
        Ok(())
    }

    /// Returns the next round of the crash test to run. Returns `None` after the last round. Also returns `None` once a
    /// round has failed or was inconclusive, because its effects would distort later rounds.
    pub fn next_round(&self) -> Option<ApplicationFault> {
        if self.rounds.iter().any(|done| done.status.ends_the_test()) {
            return None;
        }
        let is_wanted = |round: &ApplicationFault| {
            *round == ApplicationFault::NoFault
                || self.plan.only.is_empty()
                || self.plan.only.contains(round)
        };
        let left = ApplicationFault::of_crash_test()
            .into_iter()
            .filter(is_wanted)
            .filter(|round| self.rounds.iter().all(|done| done.round != *round));
        // A step may show up late, so rounds are skipped last.
        left.min_by_key(|round| self.obstacle(*round).is_some())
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
            RoundStatus::NotApplicable(why) if self.plan.only.contains(&round) => {
                RoundStatus::Missed(why)
            }
            other => other,
        };
        let result = RoundResult {
            round,
            status,
            took: began.elapsed(),
        };
        self.rounds.push(result.clone());
        Ok(result)
    }

    async fn run_round(&mut self, round: ApplicationFault) -> Result<RoundStatus> {
        if self.needs_restart(round) {
            let status = self.redeploy().await?;
            if status.ends_the_test() {
                return Ok(status);
            }
        }
        if let Some(why) = self.obstacle(round) {
            return Ok(RoundStatus::NotApplicable(why));
        }
        let began = Instant::now();
        let injected = self.inject(round).await?;
        if injected.ends_the_test() {
            return Ok(injected);
        }
        self.handle.heal(HealScope::All).await?;
        let mut status = self.catch_up().await?;
        if status == RoundStatus::Passed && round == ApplicationFault::NoFault {
            self.time_per_record = began.elapsed().saturating_sub(WARM_UP) / self.feed.last as u32;
            self.measure_commit_interval().await?;
        } else if status == RoundStatus::Passed && self.runner.instances.len() > 1 {
            status = self.redeploy().await?;
        }
        Ok(if status == RoundStatus::Passed {
            injected
        } else {
            status
        })
    }

    /// Replaces all instances by a new one, without a kill.
    async fn redeploy(&mut self) -> Result<RoundStatus> {
        self.stop().await?;
        self.spawn().await?;
        self.catch_up().await
    }

    fn step_timeout(&self) -> Duration {
        self.wait_limits().for_step()
    }

    fn wait_limits(&self) -> WaitLimits {
        let mut rules = self.plan.options.rules.iter();
        WaitLimits {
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
        let mut report = ApplicationReport::new(self.recording);
        let mut result = CrashTestResult {
            rounds: self.rounds,
            ..CrashTestResult::default()
        };
        let early = FindingKind::EarlyCommit;
        if !self.plan.options.allowed.contains(&early)
            && report.findings.iter().any(|finding| finding.kind == early)
        {
            result.note_early_commit();
        }
        report.recording.crash_test = Some(result);
        Ok(report)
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

    /// `None` while the service may still do its work. One that commits first writes its outputs later.
    fn decision(
        &self,
        report: &ApplicationReport,
        without_progress: Duration,
    ) -> Option<RoundStatus> {
        if report.conclusion() == Conclusion::Pass {
            return Some(RoundStatus::Passed);
        }
        let worst = report.findings.first()?;
        let limit = self.wait_limits().for_finding(worst.kind);
        let status = if worst.severity == Severity::Error {
            RoundStatus::Failed
        } else {
            RoundStatus::Undecided
        };
        (without_progress >= limit).then(|| status(worst.message.clone()))
    }

    /// Feeds each partition, and waits for the rules.
    async fn catch_up(&mut self) -> Result<RoundStatus> {
        // A service repeats its work before it reaches newer records, so their outputs follow all duplicates.
        self.feed.push_to_each_partition()?;
        if !self
            .wait(Load::Idle, PENDING_TIMEOUT, |test| test.feed.is_idle())
            .await?
        {
            return Ok(RoundStatus::Undecided("the feed did not end".into()));
        }
        self.wait_for_rules().await
    }

    /// Checks the rules until they hold, or until no new output has come for long enough to decide.
    async fn wait_for_rules(&mut self) -> Result<RoundStatus> {
        let mut done = 0;
        let mut since = Instant::now();
        let mut exits = self.service.exits;
        loop {
            let traffic = self.handle.traffic().await?;
            let mut options = self.plan.options.clone();
            if !options.strict {
                // The rounds show whether these lose anything.
                options
                    .allowed
                    .extend([FindingKind::EarlyCommit, FindingKind::Unacked]);
            }
            self.reader
                .update(&mut self.topics, &traffic, &options.rules)
                .await?;
            let report = ApplicationReport::new(Recording {
                broker: crate::describe_broker(self.spec),
                traffic,
                topics: self.topics.clone(),
                options,
                crash_test: None,
            });
            let now_done = report.rules.iter().map(|rule| rule.done).sum();
            if now_done > done {
                (done, since, exits) = (now_done, Instant::now(), self.service.exits);
            }
            let status = self.decision(&report, since.elapsed());
            self.recording = report.recording;
            if let Some(status) = status {
                return Ok(status);
            }
            if self.service.exits - exits >= MAX_EXITS {
                return Ok(RoundStatus::Failed(format!(
                    "the service exited {MAX_EXITS} times without a new output"
                )));
            }
            self.pass_time(Load::Idle, CHECK_EVERY + since.elapsed() / 10)
                .await?;
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Load {
    Idle,
    Steady,
    /// Steady, with a look at the relays after each [`SHORT_TICK`].
    Watched,
}

async fn create_topics(
    reader: &TopicReader,
    topics: &BTreeMap<String, u32>,
) -> std::result::Result<(), ScenarioError> {
    let controller = bootstrap::connect_to_controller(&reader.brokers, reader.limit).await?;
    for (name, partitions) in topics {
        let topic = NewTopic {
            name: name.clone(),
            partitions: Some(*partitions),
            replication_factor: Some(reader.brokers.len().min(3) as u16),
            configs: Vec::new(),
        };
        match controller.create_topic(topic).await {
            // The project file has declared it.
            Err(error) if error.code() == Some(ErrorCode::TOPIC_EXISTS) => continue,
            created => created?,
        };
        bootstrap::wait_for_topic(&reader.brokers, name).await;
    }
    Ok(())
}
