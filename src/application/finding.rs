//! A finding as a report shows it, with its kind and severity.

use chronik_report::Explanation;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// A finding lists this many examples.
pub(crate) const EXAMPLES: usize = 3;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Finding {
    pub severity: Severity,
    pub kind: FindingKind,
    /// A client id, a rule, or the run as a whole.
    pub subject: String,
    pub message: String,
    pub details: Vec<String>,
    /// `None` for a finding that no sequence of events explains, such as a weak setting.
    pub explanation: Option<Explanation>,
    /// The kinds of warning that would only repeat the cause in the explanation.
    #[serde(skip)]
    pub(crate) restated_by: &'static [FindingKind],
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
            explanation: None,
            restated_by: &[],
        }
    }

    /// The message, followed by the finding's name if `--allow` can accept the finding.
    pub fn headline(&self) -> String {
        match self.kind.to_possible_value() {
            Some(value) if self.severity != Severity::Note => {
                format!("{} [finding: {}]", self.message, value.get_name())
            }
            _ => self.message.clone(),
        }
    }

    /// Whether this says that a part was not tested, although another option would let the test check it.
    pub(crate) fn is_gap(&self) -> bool {
        self.kind == FindingKind::NotTested && self.severity != Severity::Note
    }

    /// Appends `detail` to the finding's list of details.
    #[must_use]
    pub fn detail(mut self, detail: impl Into<String>) -> Self {
        self.details.push(detail.into());
        self
    }

    /// Adds the first three `examples` of the problem to this finding's details, and the number of the others.
    #[must_use]
    pub fn examples(mut self, examples: impl ExactSizeIterator<Item = String>) -> Self {
        let others = examples.len().saturating_sub(EXAMPLES);
        self.details.extend(examples.take(EXAMPLES));
        if others > 0 {
            self.details.push(format!("and {others} more like these"));
        }
        self
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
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
            Self::LibraryDefect
            | Self::WrongStartOffset
            | Self::Denied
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
            | Self::SecondInstance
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum FindingKind {
    Denied,
    LibraryDefect,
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
    WrongStartOffset,
    #[value(skip)]
    RebalanceLoop,
    StuckGroup,
    #[value(skip)]
    StoppedConsumer,
    AbortedInput,
    Duplicate,
    ConsumedAgain,
    SkippedOffsets,
    SecondInstance,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headline_names_only_a_finding_that_can_be_allowed() {
        let headline = |kind| Finding::new(kind, "client", "text").headline();
        assert_eq!(headline(FindingKind::WeakAcks), "text [finding: weak-acks]");
        assert_eq!(headline(FindingKind::MissingOutput), "text");
    }

    #[test]
    fn the_findings_page_has_a_row_for_each_finding() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/findings.md");
        let page = std::fs::read_to_string(path).unwrap();
        // Only serde knows all names. Its error is "unknown variant `x`, expected one of `denied`, ...".
        let error = serde_json::from_str::<FindingKind>(r#""x""#).unwrap_err();
        let error = error.to_string();
        let names: Vec<_> = error.split('`').skip(3).step_by(2).collect();
        assert!(names.contains(&"missing-output"), "{error}");
        for name in names {
            let row = format!("\n| `{name}` |");
            assert!(page.contains(&row), "docs/findings.md lacks {name}");
        }
    }
}
