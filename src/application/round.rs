//! The results of the rounds of `crash-test`. Each round has one fault.
//!
//! As in Filibuster (Meiklejohn et al., SoCC 2021), a run without faults shows the steps, and each step gets each fault.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_report::Conclusion;
use serde::{Deserialize, Serialize};

use crate::crash_test::Round;
use chronik_model::rule::Side;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct CrashTestResult {
    pub rounds: Vec<RoundResult>,
    /// The command that repeats the worst round.
    pub repeat: String,
    /// The last lines that the service has printed.
    pub output: Vec<String>,
    /// The rounds that apply, but were not chosen or not reached.
    pub not_run: Vec<Round>,
    /// The sides of rules that read a store whose writes no fault was seen to hit.
    pub untested_stores: Vec<Side>,
    /// Why a failure may not be the service's mistake. Its verdict is then unknown.
    pub doubt: Option<String>,
    /// The lines of `chronik.toml` for the feed and the rules, if the test has guessed the rules.
    pub guess: Option<Vec<String>>,
    /// By the port of a dependency: the times of the service's messages to it.
    pub messages: BTreeMap<u16, Vec<Duration>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RoundResult {
    pub round: Round,
    pub status: RoundStatus,
    /// Zero for a round that has not run.
    pub took: Duration,
}

/// Each but the first has its reason.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RoundStatus {
    Passed,
    NotApplicable(String),
    /// The round may apply, but all or a part of it needs another option.
    NotTested(String),
    /// The rules hold, but the fault did not hit the service.
    Missed(String),
    Undecided(String),
    Failed(String),
}

impl RoundStatus {
    /// Whether this crash test round counts as passed, failed or unknown. One that was not tested adds a finding.
    pub fn conclusion(&self) -> Conclusion {
        match self {
            Self::Passed | Self::NotApplicable(_) | Self::NotTested(_) => Conclusion::Pass,
            Self::Missed(_) | Self::Undecided(_) => Conclusion::Unknown,
            Self::Failed(_) => Conclusion::Fail,
        }
    }

    /// Whether this round failed or was unknown, which stops the crash test. If the test continued, later rounds
    /// would be blamed for this round's problems.
    pub fn ends_the_test(&self) -> bool {
        matches!(self, Self::Undecided(_) | Self::Failed(_))
    }

    /// The status of a round with two parts.
    #[must_use]
    pub(crate) fn or_worse(self, later: Self) -> Self {
        let rank = |status: &Self| {
            (
                status.conclusion(),
                status.ends_the_test(),
                *status != Self::Passed,
            )
        };
        if rank(&later) > rank(&self) {
            later
        } else {
            self
        }
    }

    /// `pass`, `skipped`, `untested`, `unknown` or `fail`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::NotApplicable(_) => "skipped",
            Self::NotTested(_) => "untested",
            other => other.conclusion().name(),
        }
    }

    /// Why the crash test round did not pass; empty if it passed.
    pub fn reason(&self) -> &str {
        match self {
            Self::Passed => "",
            Self::NotApplicable(why)
            | Self::NotTested(why)
            | Self::Missed(why)
            | Self::Undecided(why)
            | Self::Failed(why) => why,
        }
    }
}

impl RoundResult {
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
                let why = "the service has committed offsets before their outputs were acknowledged, but no kill fell between such a commit and its output";
                result.status = RoundStatus::Missed(why.into());
            }
        }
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
