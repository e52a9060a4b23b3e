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
mod observations;
mod profile;
mod progress;
mod round_choice;
mod round_run;
mod rounds;
mod servers;
mod setup;
#[cfg(test)]
mod tests;
mod wait_limits;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_model::ClusterSpec;
use chronik_model::rule::{Rule, Side};
use chronik_report::Conclusion;
use chronik_supervisor::ClusterHandle;
use chronik_supervisor::traffic::Traffic;
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::container::{
    ComposeFiles, ContainerCommand, ContainerError, ContainerService, HostRoute, HostView,
    NotReadyReason, Obstacle, UserCommands,
};
use self::dependency::RelayListener;
pub use self::dependency::{Dependency, DependencyError};
use self::doubt::find_doubt;
pub use self::error::CrashTestError;
use self::error::{Outcome, RoundEnd};
pub use self::feed::{FeedPlan, samples_of_seed};
use self::harness::{Harness, Testbed, first_start, inputs_without_rule, project_lines};
use self::notes::RoundNotes;
pub use self::observations::{DependencyRefusal, Observations, ObservedInput, UsedDependency};
pub use self::progress::Progress;
pub use self::round_choice::{InvalidJob, Job, LeftOut, RoundChoice};
use self::round_choice::{ServiceFacts, remaining};
use self::round_run::run_round;
pub use self::rounds::Round;
pub use self::servers::{KAFKA_PORTS, Server, USUAL_PORTS};
pub use self::wait_limits::{MIN_OUTAGE, STEP_TIMEOUT};
use crate::finding::{Finding, Severity};
use crate::late_output::regular_outputs;
use crate::report::ApplicationReport;
use crate::round::{CrashTestResult, RoundResult, RoundStatus};
use crate::{CommandSpec, Recording, VerdictOptions};

/// The beginning of our own lines in the log of a service.
pub const LOG_MARK: &str = "--- chronik-dev";
pub(crate) const INSTANCE_MARK: &str = "start of instance";
const ROUND_MARK: &str = "start of round";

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
    /// False if `timeout` is the default.
    pub has_chosen_timeout: bool,
    /// The minimum time for which a write keeps failing, unless the service exits or writes a dead letter.
    pub outage: Duration,
    /// How many instances of the service run in production.
    pub instances: u32,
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

    /// Whether the service reads no topic, as the publisher of an outbox does.
    fn is_fed_without_kafka(&self) -> bool {
        self.feed.command.is_some() && self.input_topics().is_empty()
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
    /// The variables from which the service may take the addresses of its servers.
    pub variables: &'a BTreeMap<String, String>,
    /// Further variables for the feed command, the command of `--reset`, and the commands of rules.
    pub command_variables: &'a [(String, String)],
}

/// Each method fails if the service cannot be run, or the cluster cannot be controlled, fed or read.
pub struct CrashTest<'a> {
    harness: Harness<'a>,
    /// The results so far.
    result: CrashTestResult,
    /// The failure that the report explains: the first one, unless a later one is worse.
    failure: Option<ExplainedFailure>,
    /// Whether a failure has ended the test.
    is_over: bool,
    /// Whether `kill-before-produce` has been given a second turn.
    has_repeated_round: bool,
    is_container: bool,
    _listeners: Vec<RelayListener>,
}

struct ExplainedFailure {
    conclusion: Conclusion,
    /// The last check of the round. Later checks ignore its records.
    recording: Recording,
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
            is_container: service.container.is_some(),
            _listeners: listeners,
            ..Self::on_testbed(plan, testbed).await?
        })
    }

    async fn on_testbed(plan: CrashTestPlan, testbed: Testbed<'a>) -> Result<Self, CrashTestError> {
        Ok(Self {
            result: CrashTestResult {
                choice: plan.rounds.clone(),
                dependencies: plan
                    .dependencies
                    .iter()
                    .filter_map(Dependency::option_value)
                    .collect(),
                ..CrashTestResult::default()
            },
            harness: Harness::new(plan, testbed).await?,
            failure: None,
            is_over: false,
            has_repeated_round: false,
            is_container: false,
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

    /// Those of the [`USUAL_PORTS`] that the service or a command of the test has dialed.
    pub fn dialed_ports(&self) -> Vec<u16> {
        self.harness.server_watch().dialed_ports()
    }

    /// Collects the observations about the service. Call this after an error, with the recorded traffic.
    pub async fn observations(&self, traffic: &Traffic) -> Observations {
        Observations {
            is_container: self.is_container,
            ..Observations::of(&self.harness, traffic).await
        }
    }

    /// `None` until the first round has shown the steps of the service.
    pub fn progress(&self) -> Option<Progress> {
        let done = &self.result.rounds;
        let facts = ServiceFacts::of(&self.harness);
        let upcoming = self.result.choice.upcoming(&facts, done);
        let pace = self.harness.profile().pace();
        (!done.is_empty()).then(|| Progress::estimate(done, &upcoming, pace))
    }

    /// Returns `None` after the last round, and after a failure that has ended the test.
    pub fn next_round(&self) -> Option<Round> {
        let facts = ServiceFacts::of(&self.harness);
        let next = self.result.choice.next(&facts, &self.result.rounds);
        next.filter(|_| !self.is_over)
    }

    /// Injects the fault of a round, ends it, and waits until the service has caught up. Skips a round that does not
    /// apply. A round that does not pass still returns `Ok`.
    pub async fn execute_round(&mut self, round: Round) -> Result<RoundResult, CrashTestError> {
        let result = match ServiceFacts::of(&self.harness).obstacle(round) {
            Some(status) => RoundResult::new(round, self.result.choice.judge(round, status)),
            None => self.run_and_judge(round).await?,
        };
        self.result.rounds.push(result.clone());
        self.repeat_round_for_early_commits();
        self.repeat_round_for_writes_without_acks();
        Ok(result)
    }

    async fn run_and_judge(&mut self, round: Round) -> Result<RoundResult, CrashTestError> {
        let began = Instant::now();
        let mut status = into_status(run_round(&mut self.harness, round).await)?;
        let mut finding = None;
        if status.ends_the_test() {
            finding = self.examine_failure(round, &mut status).await?;
            self.is_over = true;
            if self.result.choice.keep_going && round.has_fault() {
                let has_recovered =
                    default_if_round_ended(self.harness.recover_from_failure().await)?;
                self.is_over = !has_recovered;
            }
        }
        let notes = self.harness.end_round();
        let mut result = RoundResult {
            began: began - self.harness.cluster_started(),
            took: began.elapsed(),
            finding,
            ..RoundResult::new(round, status)
        };
        notes.add_to(&mut result);
        self.merge_notes(notes, &mut result);
        Ok(result)
    }

    /// Turns a failure into UNKNOWN if there is a doubt, and keeps it for the report. Returns its
    /// [finding](RoundResult::finding).
    async fn examine_failure(
        &mut self,
        round: Round,
        status: &mut RoundStatus,
    ) -> Result<Option<Finding>, CrashTestError> {
        let mut report = ApplicationReport::new(self.harness.recording_with_history());
        let doubt = default_if_round_ended(find_doubt(&mut self.harness, round, &report).await)?;
        let message = |report: &ApplicationReport| Some(report.findings.first()?.message.clone());
        if doubt.is_some() {
            let is_about_finding = message(&report).as_deref() == Some(status.reason());
            report.recording.crash_test = Some(CrashTestResult {
                doubt: doubt.clone(),
                ..CrashTestResult::default()
            });
            // With a doubt, the finding no longer calls its records lost.
            report = ApplicationReport::new(report.recording);
            let reason = message(&report).filter(|_| is_about_finding);
            *status = RoundStatus::Undecided(reason.unwrap_or_else(|| status.reason().to_owned()));
        }
        let mut finding = report.findings.into_iter().next();
        finding.take_if(|finding| finding.severity > Severity::Unknown);
        if let Some(finding) = &mut finding {
            finding.details.extend(doubt.clone());
        }
        let conclusion = status.conclusion();
        if self
            .failure
            .as_ref()
            .is_none_or(|earlier| conclusion > earlier.conclusion)
        {
            self.result.doubt = doubt;
            self.failure = Some(ExplainedFailure {
                conclusion,
                recording: report.recording,
            });
        }
        Ok(finding)
    }

    /// Adds the notes of a round to the result of the test. The defect of a library can be a known failure, too.
    fn merge_notes(&mut self, notes: RoundNotes, result: &mut RoundResult) {
        let known = &self.result.choice.known_failures;
        if let RoundStatus::LibraryDefect(why) = &result.status
            && (known.contains(&result.round) || known.contains(&result.narrowest()))
        {
            result.status = RoundStatus::KnownFailure(why.clone());
            return;
        }
        for defect in notes.defects {
            if self
                .result
                .defects
                .iter()
                .all(|old| old.message != defect.message)
            {
                self.result.defects.push(defect);
            }
        }
        self.result.second_instance = self.result.second_instance.take().or(notes.second_instance);
    }

    /// Lets `kill-before-produce` run once more if it has passed, and the traffic has shown an early commit all the same.
    fn repeat_round_for_early_commits(&mut self) {
        let rounds = &mut self.result.rounds;
        if let Some(index) = rounds
            .iter()
            .position(RoundResult::is_passed_kill_before_produce)
            && !self.is_over
            && self.harness.checker().has_seen_early_commit
            && !self.has_repeated_round
        {
            self.has_repeated_round = true;
            rounds.remove(index);
        }
    }

    /// Repeats `leader-kill` if it passed before the service began to use `acks=0` for a topic that outputs may depend on.
    /// The round repeats at most once, because it never passes while such a topic exists.
    fn repeat_round_for_writes_without_acks(&mut self) {
        if !self.is_over && !self.harness.checker().topics_without_acks().is_empty() {
            self.result.rounds.retain(|result| {
                !(result.round.is_leader_kill() && result.status == RoundStatus::Passed)
            });
        }
    }

    /// The input for the report of the rounds so far. That report says that the test was interrupted.
    pub fn unfinished_recording(&self) -> Recording {
        self.recording_with(CrashTestResult {
            is_unfinished: true,
            ..self.result.clone()
        })
    }

    /// Stops the service, and returns the input for the report. That uses the last check, so the stop is not taken for a
    /// fault.
    pub async fn finish(&mut self) -> Result<Recording, CrashTestError> {
        self.harness.shut_down().await?;
        let mut result = self.result.clone();
        if result.worst().is_none() {
            add_untested_stores(&self.harness, &mut result);
        }
        if self.harness.checker().has_seen_early_commit {
            result.note_early_commit();
        }
        Ok(self.recording_with(result))
    }

    fn recording_with(&self, mut result: CrashTestResult) -> Recording {
        let harness = &self.harness;
        let recording = match &self.failure {
            Some(failure) => failure.recording.clone(),
            None => harness.recording_with_history(),
        };
        let facts = ServiceFacts::of(harness);
        result.not_run = remaining(&result.rounds)
            .filter(|round| facts.obstacle(*round).is_none())
            .collect();
        result.servers.clone_from(&harness.server_watch().servers);
        let plan = harness.plan();
        result.inputs_without_rule = inputs_without_rule(harness);
        result.guess = plan.has_guessed_rules.then(|| project_lines(plan));
        Recording {
            crash_test: Some(result),
            ..recording
        }
    }
}

/// Sorts the stores whose writes no fault has hit by whether `--dependency` could change that.
fn add_untested_stores(harness: &Harness<'_>, result: &mut CrashTestResult) {
    let relays = harness.relays();
    let has_looked_for_writes = result
        .rounds
        .iter()
        .any(|done| done.round.is_kill_after_write());
    if !relays.is_empty() && !has_looked_for_writes {
        // The report says already that the round which looks at the stores was left out.
        return;
    }
    let watch = harness.server_watch();
    let uses_no_server = watch.has_looked && watch.servers.is_empty() && relays.is_empty();
    let is_for_dead_letters = |store: &Side| {
        let mut rules = harness.plan().options.rules.iter();
        rules.all(|rule| rule.input != *store && !regular_outputs(rule).contains(&store))
    };
    let is_unreachable = |store: &Side| {
        is_for_dead_letters(store) || (uses_no_server && matches!(store, Side::Command(_)))
    };
    let stores = harness.checker().untested_stores.iter().cloned();
    (result.unreachable_stores, result.untested_stores) = stores.partition(is_unreachable);
}

/// For a part of the test that is not a round. If it ends with the status of a round, the result is the default.
fn default_if_round_ended<T: Default>(outcome: Outcome<T>) -> Result<T, CrashTestError> {
    match outcome {
        Ok(value) => Ok(value),
        Err(RoundEnd::Status(_) | RoundEnd::Defect(_)) => Ok(T::default()),
        Err(RoundEnd::Error(error)) => Err(*error),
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
