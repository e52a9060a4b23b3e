//! The result of a run, as reports and exit codes show it.

use super::Verdict;
use crate::history::{EndReason, History};

/// The checker's verdict, or that the run was interrupted. If the runs of a scenario have different
/// conclusions, the scenario gets the one that is last in this enum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Conclusion {
    /// All invariants held, and the evidence was sufficient.
    Pass,
    /// No invariant was violated, but there was too little evidence for a pass.
    Unknown,
    /// The run was interrupted, and no invariant had been violated until then.
    Interrupted,
    /// Faults lost acked records, as the engine's settings allow.
    ExpectedLoss,
    /// An invariant was violated.
    Fail,
}

impl Conclusion {
    /// Returns the final result of a run from the checker's `verdict`. If the run was interrupted, a passing or
    /// inconclusive verdict becomes `Interrupted`.
    pub fn of(history: &History, verdict: Verdict) -> Self {
        let interrupted = history
            .end
            .is_some_and(|end| end.how == EndReason::Interrupted);
        match verdict {
            Verdict::Failed => Self::Fail,
            Verdict::ExpectedLoss => Self::ExpectedLoss,
            Verdict::Passed | Verdict::Unknown if interrupted => Self::Interrupted,
            Verdict::Passed => Self::Pass,
            Verdict::Unknown => Self::Unknown,
        }
    }

    /// The name in JSON and JUnit.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Fail => "fail",
            Self::ExpectedLoss => "expected-loss",
            Self::Unknown => "unknown",
            Self::Interrupted => "interrupted",
        }
    }

    /// The name in capitals, such as `EXPECTED LOSS`.
    pub fn uppercase_name(self) -> String {
        self.name().to_uppercase().replace('-', " ")
    }

    /// Returns the emoji that represents this result in report summaries.
    pub fn emoji(self) -> &'static str {
        match self {
            Self::Pass => "✅",
            Self::Fail => "❌",
            Self::Unknown | Self::ExpectedLoss => "⚠️",
            Self::Interrupted => "⏹️",
        }
    }
}
