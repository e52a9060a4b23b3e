//! The results of the rounds of `crash-test`. Each round has one fault.
//!
//! As in Filibuster (Meiklejohn et al., SoCC 2021), a run without faults shows the steps, and each step gets each fault.

use std::time::Duration;

use chronik_scenarios::checker::Conclusion;
use chronik_supervisor::FaultApi;
use serde::{Deserialize, Serialize};

use crate::fault::ApplicationFault;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct CrashTestResult {
    pub rounds: Vec<RoundResult>,
    /// The command that repeats the worst round.
    pub repeat: String,
    /// The last lines that the service has printed.
    pub output: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RoundResult {
    pub round: ApplicationFault,
    pub status: RoundStatus,
    pub took: Duration,
}

/// Each but the first has its reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoundStatus {
    Passed,
    NotApplicable(String),
    /// The rules hold, but the fault did not hit the service.
    Missed(String),
    Undecided(String),
    Failed(String),
}

impl RoundStatus {
    /// Whether this crash test round counts as passed, failed or unknown. A round that does not apply counts as passed.
    pub fn conclusion(&self) -> Conclusion {
        match self {
            Self::Passed | Self::NotApplicable(_) => Conclusion::Pass,
            Self::Missed(_) | Self::Undecided(_) => Conclusion::Unknown,
            Self::Failed(_) => Conclusion::Fail,
        }
    }

    /// Whether this round failed or was inconclusive, which stops the crash test. If the test continued, later rounds
    /// would be blamed for this round's problems.
    pub fn ends_the_test(&self) -> bool {
        matches!(self, Self::Undecided(_) | Self::Failed(_))
    }

    /// `pass`, `skipped`, `unknown` or `fail`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::NotApplicable(_) => "skipped",
            other => other.conclusion().name(),
        }
    }

    /// Why the crash test round did not pass; empty if it passed.
    pub fn reason(&self) -> &str {
        match self {
            Self::Passed => "",
            Self::NotApplicable(why)
            | Self::Missed(why)
            | Self::Undecided(why)
            | Self::Failed(why) => why,
        }
    }
}

impl CrashTestResult {
    /// Marks the crash test round `kill-before-produce` as `Missed` if it had passed. Call this if the application was
    /// seen to commit input offsets before producing the output. A kill between those two steps loses records, so the
    /// round passed only because its kill missed that window.
    pub fn note_early_commit(&mut self) {
        for result in &mut self.rounds {
            if result.round == ApplicationFault::KillBefore(FaultApi::Produce)
                && result.status == RoundStatus::Passed
            {
                let why = "commits came before their outputs, but no kill fell into such a gap";
                result.status = RoundStatus::Missed(why.into());
            }
        }
    }

    /// Returns the test round with the worst result, which decides the overall verdict. `None` if all rounds passed.
    pub fn worst(&self) -> Option<&RoundResult> {
        let open = self
            .rounds
            .iter()
            .filter(|round| round.status.conclusion() != Conclusion::Pass);
        open.rev()
            .max_by_key(|round| (round.status.conclusion(), round.status.ends_the_test()))
    }
}
