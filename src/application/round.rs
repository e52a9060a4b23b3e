//! The results of the rounds of `crash-test`. Each round has one fault.
//!
//! As in Filibuster (Meiklejohn et al., SoCC 2021), a run without faults shows the steps, and each step gets each fault.

use std::time::Duration;

use chronik_report::Conclusion;
use serde::{Deserialize, Serialize};

use crate::crash_test::{LeftOut, Round, RoundChoice, Server};
use crate::finding::Finding;
use crate::known_defects::FoundDefect;
use chronik_model::rule::Side;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct CrashTestResult {
    pub rounds: Vec<RoundResult>,
    /// The command that repeats the worst round.
    pub repeat: String,
    /// The rounds that apply, but were not chosen or not reached.
    pub not_run: Vec<Round>,
    /// The rounds that the user has chosen, skipped or accepted.
    pub choice: RoundChoice,
    /// True in the report after each round, which remains if the test is interrupted.
    pub is_unfinished: bool,
    /// The stores of rules whose writes no fault was seen to hit, although `--dependency` could change that.
    pub untested_stores: Vec<Side>,
    /// Those for which no option can change that, such as a file, or a table for dead letters.
    pub unreachable_stores: Vec<Side>,
    /// The servers to which the service has connected without a relay.
    pub servers: Vec<Server>,
    /// The values of `--dependency`.
    pub dependencies: Vec<String>,
    /// Why a failure may not be the service's mistake. Its verdict is then unknown.
    pub doubt: Option<String>,
    /// The known defects of client libraries that the rounds have met.
    pub(crate) defects: Vec<FoundDefect>,
    /// The failure while two instances ran, if it is only a warning.
    pub second_instance: Option<String>,
    /// The lines of `chronik.toml` for the feed and the rules, if the test has guessed the rules.
    pub guess: Option<Vec<String>>,
    /// The topics that the service has read, but for which the test has guessed no rule.
    #[serde(default)]
    pub inputs_without_rule: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RoundResult {
    pub round: Round,
    pub status: RoundStatus,
    /// The time since the start of the cluster.
    #[serde(default)]
    pub began: Duration,
    /// Zero for a round that has not run.
    pub took: Duration,
    /// For a sweep that has not passed: the round for the one error that caused this.
    pub fault: Option<Round>,
    /// The round's last outage that ended without an exit or a dead letter.
    pub outage: Option<SurvivedOutage>,
    /// For a round that has failed: the finding that has decided it, with its explanation.
    pub finding: Option<Finding>,
}

/// How long the writes of a service have failed.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct SurvivedOutage {
    pub time: Duration,
    pub attempts: u32,
}

/// Each status but `Passed` carries its reason.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RoundStatus {
    Passed,
    NotApplicable(String),
    /// The round may apply, but all or a part of it needs another option.
    NotTested(String),
    /// With this service, no option lets the test reach all or a part of the round's state.
    Untestable(String),
    /// The rules hold, but the fault did not hit the service.
    Missed(String),
    /// The round has found something that is only a warning.
    Warned(String),
    /// The round has met a known defect of a client library that is an error. The test goes on.
    LibraryDefect(String),
    /// The round has failed, and the user has accepted that in advance.
    KnownFailure(String),
    Undecided(String),
    Failed(String),
}

impl RoundStatus {
    /// Whether this crash test round counts as passed, failed or unknown. One that was not tested adds a finding.
    pub fn conclusion(&self) -> Conclusion {
        match self {
            Self::Passed
            | Self::NotApplicable(_)
            | Self::NotTested(_)
            | Self::Untestable(_)
            | Self::Warned(_)
            | Self::KnownFailure(_) => Conclusion::Pass,
            Self::Missed(_) | Self::Undecided(_) => Conclusion::Unknown,
            Self::Failed(_) | Self::LibraryDefect(_) => Conclusion::Fail,
        }
    }

    /// Whether the rules are broken after this round, or may be. The test then ends, unless `--keep-going` is set.
    pub fn ends_the_test(&self) -> bool {
        matches!(self, Self::Undecided(_) | Self::Failed(_))
    }

    /// Whether the fault of the round has caused this status, so that the round alone can repeat it.
    pub fn blames_the_fault(&self) -> bool {
        self.ends_the_test() || matches!(self, Self::LibraryDefect(_))
    }

    /// The status of a round with two parts.
    #[must_use]
    pub(crate) fn or_worse(self, later: Self) -> Self {
        let rank = |status: &Self| {
            (
                status.conclusion(),
                status.ends_the_test(),
                matches!(status, Self::KnownFailure(_)),
                matches!(status, Self::NotTested(_)),
                *status != Self::Passed,
            )
        };
        if rank(&later) > rank(&self) {
            later
        } else {
            self
        }
    }

    /// `pass`, `skipped`, `untested`, `warning`, `known`, `unknown` or `fail`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::NotApplicable(_) => "skipped",
            Self::NotTested(_) | Self::Untestable(_) => "untested",
            Self::KnownFailure(_) => "known",
            Self::Warned(_) => "warning",
            other => other.conclusion().name(),
        }
    }

    /// Why the crash test round did not pass; empty if it passed.
    pub fn reason(&self) -> &str {
        match self {
            Self::Passed => "",
            Self::NotApplicable(why)
            | Self::NotTested(why)
            | Self::Untestable(why)
            | Self::KnownFailure(why)
            | Self::Missed(why)
            | Self::Warned(why)
            | Self::LibraryDefect(why)
            | Self::Undecided(why)
            | Self::Failed(why) => why,
        }
    }
}

impl RoundResult {
    /// The result of a round that has not run.
    pub(crate) fn new(round: Round, status: RoundStatus) -> Self {
        Self {
            round,
            status,
            began: Duration::ZERO,
            took: Duration::ZERO,
            fault: None,
            outage: None,
            finding: None,
        }
    }

    /// The smallest round that repeats this result.
    pub fn narrowest(&self) -> Round {
        self.fault.unwrap_or(self.round)
    }

    pub(crate) fn is_passed_kill_before_produce(&self) -> bool {
        self.round.is_kill_before_produce() && self.status == RoundStatus::Passed
    }
}

impl CrashTestResult {
    /// Marks the crash test round `kill-before-produce` as `Missed` if it had passed. Call this if the application was
    /// seen to commit input offsets before producing the output. A kill between those two steps loses records, so the
    /// round passed only because its kill missed that window.
    pub(crate) fn note_early_commit(&mut self) {
        for result in &mut self.rounds {
            if result.is_passed_kill_before_produce() {
                let why = "the service has committed offsets before their outputs were acknowledged, but no kill fell between such a commit and its output; if its outputs are made from a topic that it writes itself, give each stage its own rule";
                result.status = RoundStatus::Missed(why.into());
            }
        }
    }

    /// The rounds whose failure the user has accepted, and that have failed.
    pub fn known_failures(&self) -> impl Iterator<Item = &RoundResult> {
        self.rounds
            .iter()
            .filter(|result| matches!(result.status, RoundStatus::KnownFailure(_)))
    }

    /// The rounds that apply to the service, and have not run for this reason.
    pub fn left_out(&self, reason: LeftOut) -> Vec<Round> {
        let mut rounds = self.not_run.clone();
        rounds.retain(|round| self.choice.why_left_out(*round) == reason);
        rounds
    }

    /// Returns the test round with the worst result, which decides the overall verdict. `None` if all rounds passed.
    pub fn worst(&self) -> Option<&RoundResult> {
        self.rounds
            .iter()
            .filter(|round| round.status.conclusion() != Conclusion::Pass)
            .rev()
            .max_by_key(|round| (round.status.conclusion(), round.status.ends_the_test()))
    }
}
