//! `crash-test`: runs a service, feeds it, and aims one fault after the other at the steps of its protocol.
//!
//! After each fault the service must catch up before the next one begins, so each loss has one cause.
//!
//! ```text
//! CrashTest ─▶ rounds/ ─▶ Harness ─┬▶ Launcher         starts and signals the service, as processes or as containers
//!                                  ├▶ Environment      the cluster, its relays, and the stores of rules
//!                                  ├▶ DependencyRelay  holds messages to a database
//!                                  └▶ Feed, Checker    the inputs, and the rules
//! ```

mod checker;
mod container;
mod dependency;
mod doubt;
mod environment;
mod error;
mod feed;
mod harness;
mod instances;
mod launcher;
mod notes;
mod profile;
mod progress;
mod round_choice;
mod round_run;
mod rounds;
mod setup;
#[cfg(test)]
mod tests;
mod wait_limits;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_model::ClusterSpec;
use chronik_model::rule::Rule;
use chronik_supervisor::ClusterHandle;
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::container::{
    ContainerCommand, ContainerError, ContainerService, HostView, NotReadyReason, ProjectForwarder,
};
pub use self::dependency::{Dependency, DependencyError};
use self::dependency::{DependencyRelay, RelayListener};
use self::doubt::find_doubt;
pub use self::doubt::{SHORT_FIRST_ID, blame_long_ids, may_reject_long_ids};
pub use self::error::CrashTestError;
use self::error::{Outcome, RoundEnd};
pub use self::feed::FeedPlan;
use self::harness::{Harness, Testbed, first_start, project_lines};
pub use self::progress::Progress;
pub use self::round_choice::RoundChoice;
use self::round_choice::{ServiceFacts, remaining};
use self::round_run::run_round;
pub use self::rounds::Round;
pub use self::wait_limits::{MIN_OUTAGE, STEP_TIMEOUT};
use crate::report::ApplicationReport;
use crate::round::{CrashTestResult, RoundResult, RoundStatus};
use crate::{CommandSpec, Recording, VerdictOptions};

/// The beginning of our own lines in the log of a service.
pub const LOG_MARK: &str = "--- chronik-dev";
pub(crate) const ROUND_MARK: &str = "start of round";

/// The partitions of a topic for which the user has chosen no number.
pub const PARTITIONS: u32 = 3;

/// If the feed or the rules are empty, the test guesses them.
pub struct CrashTestPlan {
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
    /// The minimum time for which a write keeps failing, unless the service exits or writes a dead letter.
    pub outage: Duration,
    /// How many instances of the service run in production.
    pub instances: u32,
    /// False until the test has guessed the rules.
    pub has_guessed_rules: bool,
}

impl CrashTestPlan {
    pub(super) fn allows_dead_letters(&self) -> bool {
        self.options.rules.iter().any(|rule| rule.outputs.len() > 1)
    }

    /// `None` if the input of the rule is a store.
    fn input_of<'r>(&self, rule: &'r Rule) -> Option<&'r str> {
        rule.input.topic(|name| self.topics.contains_key(name))
    }

    /// Empty for a service that is not fed through Kafka.
    fn input_topics(&self) -> Vec<&str> {
        self.options
            .rules
            .iter()
            .filter_map(|rule| self.input_of(rule))
            .chain(self.feed.topics.keys().map(String::as_str))
            .collect()
    }
}

/// The service under test.
#[derive(Clone, Copy)]
pub struct Service<'a> {
    pub command: &'a CommandSpec,
    /// What the command means, if it starts a container.
    pub container: Option<&'a ContainerService>,
}

/// Each method fails if the service cannot be run, or the cluster cannot be controlled, fed or read.
pub struct CrashTest<'a> {
    harness: Harness<'a>,
    results: Vec<RoundResult>,
    /// Whether `kill-before-produce` has been given a second turn.
    has_repeated_round: bool,
    /// See [`CrashTestResult::doubt`].
    doubt: Option<String>,
    _listeners: Vec<RelayListener>,
}

impl<'a> CrashTest<'a> {
    /// Runs the command of `--reset`, and opens the relays. [`Self::start`] must follow.
    pub async fn prepare(
        plan: CrashTestPlan,
        service: Service<'a>,
        handle: &'a ClusterHandle,
        spec: &ClusterSpec,
    ) -> Result<Self, CrashTestError> {
        let (testbed, listeners) = setup::real_testbed(&plan, service, handle, spec).await?;
        Ok(Self {
            _listeners: listeners,
            ..Self::on_testbed(plan, testbed).await?
        })
    }

    async fn on_testbed(plan: CrashTestPlan, testbed: Testbed<'a>) -> Result<Self, CrashTestError> {
        Ok(Self {
            harness: Harness::new(plan, testbed).await?,
            results: Vec::new(),
            has_repeated_round: false,
            doubt: None,
            _listeners: Vec::new(),
        })
    }

    /// Creates the topics, starts the service, and waits until it fetches an input. Returns the rules if it has guessed
    /// them.
    pub async fn start(&mut self) -> Result<Option<&[Rule]>, CrashTestError> {
        into_status(first_start(&mut self.harness).await)?;
        let plan = self.harness.plan();
        Ok(plan.has_guessed_rules.then_some(&plan.options.rules))
    }

    /// The event that the test waits for at each moment, such as `the service to start`.
    pub fn waiting_for(&self) -> watch::Receiver<String> {
        self.harness.watch_waiting_for()
    }

    /// `None` until the first round has shown the steps of the service.
    pub fn progress(&self) -> Option<Progress> {
        let upcoming = self
            .harness
            .plan()
            .rounds
            .upcoming(&ServiceFacts::of(&self.harness), &self.results);
        (!self.results.is_empty()).then(|| Progress::estimate(&self.results, &upcoming))
    }

    /// Returns `None` after the last round. Also returns `None` once a round has failed or was undecided, because its
    /// effects would distort later rounds.
    pub fn next_round(&self) -> Option<Round> {
        let facts = ServiceFacts::of(&self.harness);
        self.harness.plan().rounds.next(&facts, &self.results)
    }

    /// Injects the fault of a round, ends it, and waits until the service has caught up. Skips a round that does not
    /// apply. A round that does not pass still returns `Ok`.
    pub async fn execute_round(&mut self, round: Round) -> Result<RoundResult, CrashTestError> {
        let result = match ServiceFacts::of(&self.harness).obstacle(round) {
            Some(status) => {
                RoundResult::new(round, self.harness.plan().rounds.judge(round, status))
            }
            None => self.run_and_judge(round).await?,
        };
        self.results.push(result.clone());
        self.repeat_round_for_early_commits();
        Ok(result)
    }

    async fn run_and_judge(&mut self, round: Round) -> Result<RoundResult, CrashTestError> {
        let began = Instant::now();
        let mut status = into_status(run_round(&mut self.harness, round).await)?;
        if status.ends_the_test() {
            self.doubt = find_doubt(&self.harness, round).await;
        }
        let notes = self.harness.end_round();
        if let RoundStatus::Failed(why) = &status
            && self.doubt.is_some()
        {
            status = RoundStatus::Undecided(why.clone());
        }
        Ok(notes.into_result(round, status, began.elapsed()))
    }

    /// Lets `kill-before-produce` run once more if it has passed, and the traffic has shown an early commit all the same.
    fn repeat_round_for_early_commits(&mut self) {
        let passed = self
            .results
            .iter()
            .position(RoundResult::is_passed_kill_before_produce);
        let goes_on = self.results.iter().all(|done| !done.status.ends_the_test());
        if let Some(index) = passed
            && goes_on
            && self.harness.checker().has_seen_early_commit
            && !self.has_repeated_round
        {
            self.has_repeated_round = true;
            self.results.remove(index);
        }
    }

    /// Stops the service, and returns the report. That uses the last check, so the stop is not taken for a fault.
    pub async fn finish(mut self) -> Result<ApplicationReport, CrashTestError> {
        self.harness.shut_down().await?;
        let notes = self.harness.take_test_notes();
        let facts = ServiceFacts::of(&self.harness);
        let mut result = CrashTestResult {
            not_run: remaining(&self.results)
                .filter(|round| facts.obstacle(*round).is_none())
                .collect(),
            messages: message_times(&self.harness),
            doubt: self.doubt,
            guess: self
                .harness
                .plan()
                .has_guessed_rules
                .then(|| project_lines(self.harness.plan())),
            rounds: self.results,
            defects: notes.defects,
            second_instance: notes.second_instance,
            ..CrashTestResult::default()
        };
        let checker = self.harness.checker();
        if result.worst().is_none() {
            result.untested_stores = checker.untested_stores.iter().cloned().collect();
        }
        if checker.has_seen_early_commit {
            result.note_early_commit();
        }
        Ok(ApplicationReport::new(Recording {
            crash_test: Some(result),
            ..checker.recording.clone()
        }))
    }
}

fn into_status(outcome: Outcome) -> Result<RoundStatus, CrashTestError> {
    match outcome {
        Ok(()) => Ok(RoundStatus::Passed),
        Err(RoundEnd::Status(status)) => Ok(status),
        Err(RoundEnd::Defect(defect)) => Ok(RoundStatus::Failed(defect.message)),
        Err(RoundEnd::Error(error)) => Err(*error),
    }
}

/// See [`CrashTestResult::messages`].
fn message_times(harness: &Harness<'_>) -> BTreeMap<u16, Vec<Duration>> {
    let last_check = harness.checker().recording.traffic.now;
    let times = |relay: &DependencyRelay| {
        relay
            .message_times()
            .into_iter()
            .map(|at| at - harness.cluster_started())
            .filter(|at| *at <= last_check)
            .collect()
    };
    let ports = harness
        .plan()
        .dependencies
        .iter()
        .map(|dependency| dependency.port);
    ports.zip(harness.relays().iter().map(times)).collect()
}
