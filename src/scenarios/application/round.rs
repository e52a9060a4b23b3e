//! The rounds of `crash-test`, and their results.
//!
//! As in Filibuster (Meiklejohn et al., SoCC 2021), a run without faults shows the steps, and each step gets each fault.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::scenarios::checker::Conclusion;
use crate::supervisor::FaultApi;

/// The steps that most often hide a loss come first.
const STEPS: [FaultApi; 6] = [
    FaultApi::Produce,
    FaultApi::OffsetCommit,
    FaultApi::TxnOffsetCommit,
    FaultApi::EndTxn,
    FaultApi::Fetch,
    FaultApi::JoinGroup,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Round {
    NoFault,
    KillBefore(FaultApi),
    KillAfter(FaultApi),
    LostResponse(FaultApi),
    Retry(FaultApi),
    Sigterm,
    AbortedInput,
    SecondInstance,
    FrozenInstance,
    LeaderOutage,
    NoOffsets,
}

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
    pub round: Round,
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

impl Round {
    /// Returns all rounds of the crash test in the order in which they run. The first round injects no fault.
    pub fn all() -> impl Iterator<Item = Self> {
        let kills = STEPS
            .into_iter()
            .flat_map(|step| [Self::KillBefore(step), Self::KillAfter(step)]);
        let errors = STEPS
            .into_iter()
            .flat_map(|step| [Self::LostResponse(step), Self::Retry(step)]);
        let others = [
            Self::Sigterm,
            Self::AbortedInput,
            Self::SecondInstance,
            Self::FrozenInstance,
            Self::LeaderOutage,
            Self::NoOffsets,
        ];
        std::iter::once(Self::NoFault)
            .chain(kills)
            .chain(errors)
            .chain(others)
    }

    /// The Kafka API that an application must use for this crash test round to apply. `None` if the round requires no
    /// particular API.
    pub fn required_api(self) -> Option<FaultApi> {
        match self {
            Self::KillBefore(step)
            | Self::KillAfter(step)
            | Self::LostResponse(step)
            | Self::Retry(step) => Some(step),
            Self::SecondInstance | Self::FrozenInstance => Some(FaultApi::JoinGroup),
            Self::AbortedInput | Self::NoOffsets => Some(FaultApi::Fetch),
            Self::NoFault | Self::Sigterm | Self::LeaderOutage => None,
        }
    }

    /// What the round does, as a sentence.
    pub fn description(self) -> String {
        match self {
            Self::NoFault => "None, so the rule or the service is wrong.".into(),
            Self::KillBefore(step) => {
                format!("The service was killed while its {step} request was on its way.")
            }
            Self::KillAfter(step) => {
                format!("The service was killed right after its {step} request had succeeded.")
            }
            Self::LostResponse(step) => {
                format!("The broker executed one {step} request, and its response was lost.")
            }
            Self::Retry(step) => {
                format!("One {step} request got a retriable error, and later ones succeeded.")
            }
            Self::Sigterm => "The service got SIGTERM while it was processing records.".into(),
            Self::AbortedInput => "The input had records of an aborted transaction.".into(),
            Self::SecondInstance => {
                "A second instance took over partitions, and gave them back.".into()
            }
            Self::FrozenInstance => {
                "An instance was paused, and went on after its partitions had moved.".into()
            }
            Self::LeaderOutage => {
                "A partition had no leader for as long as in a failover of Kafka.".into()
            }
            Self::NoOffsets => {
                "The service was killed before its first commit, and more records arrived.".into()
            }
        }
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoFault => f.write_str("no-fault"),
            Self::KillBefore(step) => write!(f, "kill-before-{step}"),
            Self::KillAfter(step) => write!(f, "kill-after-{step}"),
            Self::LostResponse(step) => write!(f, "lost-{step}-response"),
            Self::Retry(step) => write!(f, "retry-{step}"),
            Self::Sigterm => f.write_str("sigterm"),
            Self::AbortedInput => f.write_str("aborted-input"),
            Self::SecondInstance => f.write_str("second-instance"),
            Self::FrozenInstance => f.write_str("frozen-instance"),
            Self::LeaderOutage => f.write_str("leader-outage"),
            Self::NoOffsets => f.write_str("no-offsets"),
        }
    }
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
            if result.round == Round::KillBefore(FaultApi::Produce)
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
