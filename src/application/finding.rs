//! A finding as a report shows it, with its kind and severity.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A finding lists this many examples.
pub(crate) const EXAMPLES: usize = 3;

#[derive(Debug, Clone, Serialize)]
pub struct Finding {
    pub severity: Severity,
    pub kind: FindingKind,
    /// A client id, a rule, or the run as a whole.
    pub subject: String,
    pub message: String,
    pub details: Vec<String>,
    /// The times that the timeline marks.
    #[serde(skip)]
    pub marks: Vec<Duration>,
}

impl Finding {
    /// Creates a finding about the application under test, with the default severity of `kind`. `subject` names what
    /// the finding concerns, such as a client id or an `--expect` rule.
    pub fn new(kind: FindingKind, subject: &str, message: impl Into<String>) -> Self {
        Self {
            severity: kind.severity(),
            kind,
            subject: subject.to_owned(),
            message: message.into(),
            details: Vec::new(),
            marks: Vec::new(),
        }
    }

    /// Appends `detail` to the finding's list of details.
    #[must_use]
    pub fn detail(mut self, detail: impl Into<String>) -> Self {
        self.details.push(detail.into());
        self
    }

    /// Appends `advice`, a suggestion for how to fix the application, to the finding's details. Does nothing for
    /// `None`.
    #[must_use]
    pub fn with_advice(mut self, advice: Option<&str>) -> Self {
        self.details.extend(advice.map(String::from));
        self
    }

    /// Adds the first three `examples` of the problem to this finding's details.
    #[must_use]
    pub fn examples(self, examples: impl IntoIterator<Item = String>) -> Self {
        examples.into_iter().take(EXAMPLES).fold(self, Self::detail)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Error,
    Unknown,
    Warning,
    /// A fact, also with `--strict`.
    Note,
}

impl FindingKind {
    /// Without `--strict` and `--allow`.
    fn severity(self) -> Severity {
        match self {
            Self::Denied
            | Self::Unacked
            | Self::Lost
            | Self::TornTransaction
            | Self::CommandFailed
            | Self::MissingOutput
            | Self::RepeatedOutput
            | Self::UnexpectedOutput
            | Self::WrongAmount
            | Self::StoppedConsumer
            | Self::OutOfOrder
            | Self::RebalanceLoop
            | Self::StuckGroup
            | Self::EarlyCommit => Severity::Error,
            Self::NoTraffic | Self::Pending | Self::NoFault | Self::Undecided => Severity::Unknown,
            Self::AbortedInput
            | Self::Duplicate
            | Self::SkippedOffsets
            | Self::WeakAcks
            | Self::NotTested
            | Self::NoIdempotence => Severity::Warning,
            Self::ConsumedAgain | Self::NotChecked | Self::DeletedTopic | Self::RefusedRequest => {
                Severity::Note
            }
        }
    }
}

impl Severity {
    pub fn label(self) -> &'static str {
        match self {
            Self::Error => "✗ error",
            Self::Unknown => "? unknown",
            Self::Warning => "! warning",
            Self::Note => "note",
        }
    }
}

/// The values of `--allow` are those that are not skipped. Of equally severe findings, earlier kinds come first.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
pub enum FindingKind {
    Denied,
    Unacked,
    #[value(skip)]
    Lost,
    #[value(skip)]
    TornTransaction,
    #[value(skip)]
    CommandFailed,
    #[value(skip)]
    MissingOutput,
    #[value(skip)]
    RepeatedOutput,
    #[value(skip)]
    UnexpectedOutput,
    #[value(skip)]
    WrongAmount,
    #[value(skip)]
    OutOfOrder,
    #[value(skip)]
    RebalanceLoop,
    StuckGroup,
    #[value(skip)]
    StoppedConsumer,
    AbortedInput,
    Duplicate,
    ConsumedAgain,
    SkippedOffsets,
    EarlyCommit,
    WeakAcks,
    NoIdempotence,
    NotTested,
    #[value(skip)]
    RefusedRequest,
    #[value(skip)]
    NoTraffic,
    #[value(skip)]
    Pending,
    #[value(skip)]
    NoFault,
    #[value(skip)]
    NotChecked,
    #[value(skip)]
    DeletedTopic,
    #[value(skip)]
    Undecided,
}
