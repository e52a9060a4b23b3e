//! `crash-test`: runs a service, feeds it, and aims one fault after the other at the steps of its protocol.
//!
//! After each fault the service must catch up before the next one begins, so each loss has one cause.
//!
//! ```text
//! CrashTest ─▶ rounds/ ─▶ Harness ─┬▶ Launcher         starts and signals the service
//!                                  ├▶ Environment      the cluster, its relays, and the stores of rules
//!                                  ├▶ DependencyRelay  holds messages to a database
//!                                  └▶ Feed, Checker    the inputs, and the rules
//! ```

mod checker;
mod dependency;
mod environment;
mod error;
mod feed;
mod harness;
mod instances;
mod launcher;
mod profile;
mod round_choice;
mod rounds;
mod setup;
#[cfg(test)]
mod tests;
mod wait_limits;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_model::ClusterSpec;
use chronik_supervisor::{ClusterHandle, HealScope};
use tokio::time::Instant;

pub use self::dependency::{Dependency, DependencyError};
use self::dependency::{DependencyRelay, RelayListener};
pub use self::error::CrashTestError;
use self::error::{Outcome, RoundEnd, end_with, status_so_far};
pub use self::feed::FeedPlan;
use self::harness::{Harness, Testbed};
pub use self::round_choice::RoundChoice;
use self::round_choice::{ServiceFacts, remaining};
pub use self::rounds::Round;
pub use self::wait_limits::STEP_TIMEOUT;
use crate::finding::FindingKind;
use crate::report::ApplicationReport;
use crate::round::{CrashTestResult, RoundResult, RoundStatus};
use crate::{CommandSpec, Recording, VerdictOptions};

/// The beginning of our own lines in the log of a service.
pub const LOG_MARK: &str = "--- chronik-dev";
pub(crate) const ROUND_MARK: &str = "start of round";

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
}

impl CrashTestPlan {
    /// Empty for a service that is not fed through Kafka.
    fn input_topics(&self) -> Vec<&str> {
        self.options
            .rules
            .iter()
            .filter_map(|rule| rule.input.topic(|name| self.topics.contains_key(name)))
            .chain(self.feed.topics.keys().map(String::as_str))
            .collect()
    }
}

/// Each method fails if the service cannot be run, or the cluster cannot be controlled, fed or read.
pub struct CrashTest<'a> {
    harness: Harness<'a>,
    results: Vec<RoundResult>,
    /// Whether `kill-before-produce` has been given a second turn.
    has_repeated_round: bool,
    _listeners: Vec<RelayListener>,
}

impl<'a> CrashTest<'a> {
    /// Creates the topics, starts the service, and waits until it fetches an input.
    ///
    /// Also fails if a store of a rule has old ids, because they could hide lost records.
    pub async fn start(
        plan: &'a CrashTestPlan,
        command: &'a CommandSpec,
        handle: &'a ClusterHandle,
        spec: &ClusterSpec,
    ) -> Result<Self, CrashTestError> {
        let (testbed, listeners) = setup::real_testbed(plan, command, handle, spec).await?;
        Ok(Self {
            _listeners: listeners,
            ..Self::start_on(plan, testbed).await?
        })
    }

    async fn start_on(
        plan: &'a CrashTestPlan,
        testbed: Testbed<'a>,
    ) -> Result<Self, CrashTestError> {
        let mut harness = Harness::new(plan, testbed).await?;
        into_status(setup::first_start(&mut harness).await)?;
        Ok(Self {
            harness,
            results: Vec::new(),
            has_repeated_round: false,
            _listeners: Vec::new(),
        })
    }

    /// Returns `None` after the last round. Also returns `None` once a round has failed or was undecided, because its
    /// effects would distort later rounds.
    pub fn next_round(&self) -> Option<Round> {
        let facts = ServiceFacts::of(&self.harness);
        self.harness.plan.rounds.next(&facts, &self.results)
    }

    /// Injects the fault of a round, ends it, and waits until the service has caught up. Skips a round that does not
    /// apply. A round that does not pass still returns `Ok`.
    pub async fn execute_round(&mut self, round: Round) -> Result<RoundResult, CrashTestError> {
        let began = Instant::now();
        let status = match ServiceFacts::of(&self.harness).obstacle(round) {
            Some(status) => self.harness.plan.rounds.judge(round, status),
            None => into_status(run_round(&mut self.harness, round).await)?,
        };
        let result = RoundResult {
            round,
            status,
            took: began.elapsed(),
        };
        self.results.push(result.clone());
        self.repeat_round_for_early_commits();
        Ok(result)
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
            && self.harness.checker.has_seen_early_commit
            && !self.has_repeated_round
        {
            self.has_repeated_round = true;
            self.results.remove(index);
        }
    }

    /// Stops the service, and returns the report. That uses the last check, so the stop is not taken for a fault.
    pub async fn finish(mut self) -> Result<ApplicationReport, CrashTestError> {
        self.harness.instances.terminate_all().await?;
        let facts = ServiceFacts::of(&self.harness);
        let mut result = CrashTestResult {
            not_run: remaining(&self.results)
                .filter(|round| facts.obstacle(*round).is_none())
                .collect(),
            messages: message_times(&self.harness),
            rounds: self.results,
            ..CrashTestResult::default()
        };
        let checker = self.harness.checker;
        if result.worst().is_none() {
            result.untested_stores = checker.untested_stores.into_iter().collect();
        }
        let report = ApplicationReport::new(checker.recording);
        let early = FindingKind::EarlyCommit;
        if !self.harness.plan.options.allowed.contains(&early) && report.has(early) {
            result.note_early_commit();
        }
        Ok(ApplicationReport::new(Recording {
            crash_test: Some(result),
            ..report.recording
        }))
    }
}

/// The service must catch up even after a round whose fault has missed it.
async fn run_round(harness: &mut Harness<'_>, round: Round) -> Outcome {
    harness.mark(&format!("{ROUND_MARK} {round}"));
    let status = status_so_far(round.run(harness).await)?;
    if round.has_fault() {
        harness.environment.heal(HealScope::All).await?;
        harness.relays.iter().for_each(DependencyRelay::heal);
        harness.catch_up().await?;
    }
    if harness.instances.has_second() {
        harness.redeploy().await?;
    }
    end_with(status)
}

fn into_status(outcome: Outcome) -> Result<RoundStatus, CrashTestError> {
    match outcome {
        Ok(()) => Ok(RoundStatus::Passed),
        Err(RoundEnd::Status(status)) => Ok(status),
        Err(RoundEnd::Error(error)) => Err(error),
    }
}

/// See [`CrashTestResult::messages`].
fn message_times(harness: &Harness<'_>) -> BTreeMap<u16, Vec<Duration>> {
    let last_check = harness.checker.recording.traffic.now;
    let times = |relay: &DependencyRelay| {
        relay
            .message_times()
            .into_iter()
            .map(|at| at - harness.cluster_started)
            .filter(|at| *at <= last_check)
            .collect()
    };
    let ports = harness
        .plan
        .dependencies
        .iter()
        .map(|dependency| dependency.port);
    ports.zip(harness.relays.iter().map(times)).collect()
}
