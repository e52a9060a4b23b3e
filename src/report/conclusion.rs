//! The result of a run, as reports and exit codes show it.

use serde::Serialize;

/// The result of a scenario, of a round of `crash-test`, or of an application's whole test. If the parts of a test have
/// different conclusions, the test gets the one that is last in this enum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Conclusion {
    /// All checks held, and the evidence was sufficient.
    Pass,
    /// No check failed, but there was too little evidence for a pass.
    Unknown,
    /// The run was interrupted, and no check had failed until then.
    Interrupted,
    /// Faults lost acked records, as the engine's settings allow.
    ExpectedLoss,
    /// A check failed.
    Fail,
}

impl Conclusion {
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

    /// A character that shows the result without color.
    pub fn symbol(self) -> char {
        match self {
            Self::Pass => '✓',
            Self::Fail => '✗',
            Self::Unknown => '?',
            Self::ExpectedLoss => '!',
            Self::Interrupted => '■',
        }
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
