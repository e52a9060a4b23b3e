//! The explanation of a failure. The terminal, the HTML report, JSON and JUnit all show this one value.

use std::fmt;

use chronik_model::Micros;
use serde::{Deserialize, Serialize};

/// Stands in the place of a cause that the recorded events do not show.
const NO_CAUSE: &str = "The recorded events do not show the cause.";
const LABEL_COLUMNS: usize = 11;
const MARK_ARROW: &str = " ← ";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explanation {
    /// The record whose steps these are, such as `orders/0 offset 12 ("1042")`. `None` if no single record is affected.
    pub record: Option<String>,
    /// The events that have decided the result, in their order.
    pub steps: Vec<Step>,
    /// Full sentences. `None` if the recorded events do not show a cause.
    pub cause: Option<String>,
    /// Full sentences, with code in backticks. Without a cause, they say what to check.
    pub fix: Option<String>,
    /// The settings and calls for `fix`, as the libraries of the recorded clients spell them.
    pub client_fixes: Vec<ClientFix>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientFix {
    pub library: String,
    /// Full sentences, with code in backticks.
    pub text: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The time since the start of the cluster or the scenario. `None` for a step that should have happened, and has not.
    #[serde(rename = "at_us")]
    pub at: Option<Micros>,
    pub from: Participant,
    /// `None` for an event of one participant, such as an exit.
    pub to: Option<Participant>,
    /// A clause, such as `the service commits offset 21`.
    pub text: String,
    /// Whether this is a request that did not arrive, got an error, or got no response.
    pub has_failed: bool,
    pub mark: Option<Mark>,
    /// Some of the lines that the service has printed between this step and the next one.
    pub log: Vec<String>,
}

/// A column of the sequence diagram. Columns are ordered by role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Participant {
    pub role: Role,
    /// As it stands in a sentence, such as `the restarted service` or `node-2`.
    pub name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    Test,
    Client,
    Broker,
    /// A database, another server, or the store of a rule.
    Dependency,
}

/// What is wrong with a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mark {
    TooEarly,
    TooLate,
    Duplicate,
    Wrong,
    Never,
}

/// One line of an explanation as text.
#[derive(Debug)]
pub struct Row {
    /// A time, a word or nothing, padded to the same width in each row.
    pub label: String,
    pub text: String,
    /// Whether this is a step with a [`Mark`].
    pub is_marked: bool,
}

impl Row {
    /// Creates a row that is no marked step.
    pub fn new(label: &str, text: &str) -> Self {
        Self {
            label: label.to_lowercase(),
            text: text.to_owned(),
            is_marked: false,
        }
    }

    /// Breaks the row into rows of at most `columns` characters, including the label. A longer word is not broken.
    pub fn wrap(&self, columns: usize) -> Vec<Self> {
        let mut rows = Vec::<Self>::new();
        // A mark stays on one line with its arrow.
        let (text, mark) = self
            .text
            .split_at(self.text.rfind(MARK_ARROW).unwrap_or(self.text.len()));
        for word in text.split(' ').chain(mark.strip_prefix(' ')) {
            match rows.last_mut() {
                Some(row)
                    if LABEL_COLUMNS + row.text.chars().count() + word.chars().count()
                        < columns =>
                {
                    row.text.extend([" ", word]);
                }
                last => {
                    let label = if last.is_none() {
                        self.label.as_str()
                    } else {
                        ""
                    };
                    rows.push(Self {
                        label: format!("{label:<LABEL_COLUMNS$}"),
                        text: word.to_owned(),
                        is_marked: self.is_marked,
                    });
                }
            }
        }
        rows
    }
}

impl Explanation {
    /// The explanation as lines of at most `columns` characters.
    pub fn rows(&self, columns: usize) -> Vec<Row> {
        let mut rows = Vec::from_iter(self.record.iter().map(|name| Row::new("record", name)));
        rows.extend(self.steps.iter().map(Step::row));
        rows.push(Row::new("cause", self.cause_text()));
        rows.extend(self.fix.iter().map(|fix| Row::new(self.fix_label(), fix)));
        for (library, text) in self.fixes_by_library() {
            rows.push(Row::new("", &format!("In {library}: {text}")));
        }
        rows.iter().flat_map(|row| row.wrap(columns)).collect()
    }

    pub(crate) fn cause_text(&self) -> &str {
        self.cause.as_deref().unwrap_or(NO_CAUSE)
    }

    /// Advice without a known cause is no fix.
    pub(crate) fn fix_label(&self) -> &'static str {
        if self.cause.is_some() { "Fix" } else { "Check" }
    }

    /// Each library with all its sentences.
    pub(crate) fn fixes_by_library(&self) -> impl Iterator<Item = (&str, String)> {
        self.client_fixes
            .chunk_by(|fix, next| fix.library == next.library)
            .map(|fixes| {
                let texts: Vec<_> = fixes.iter().map(|fix| fix.text.as_str()).collect();
                (fixes[0].library.as_str(), texts.join(" "))
            })
    }
}

impl fmt::Display for Explanation {
    /// One line for each of the [rows](Self::rows).
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rows(usize::MAX)
            .iter()
            .try_for_each(|row| writeln!(f, "{}{}", row.label, row.text))
    }
}

impl Step {
    /// Creates a step of `from` alone. `action` is what follows its name in the sentence, such as `exits`.
    pub fn new(at: Option<Micros>, from: Participant, action: &str) -> Self {
        Self {
            at,
            text: format!("{} {action}", from.name),
            from,
            to: None,
            has_failed: false,
            mark: at.is_none().then_some(Mark::Never),
            log: Vec::new(),
        }
    }

    #[must_use]
    pub fn to(self, receiver: Participant) -> Self {
        Self {
            to: Some(receiver),
            ..self
        }
    }

    #[must_use]
    pub fn failed(self) -> Self {
        Self {
            has_failed: true,
            ..self
        }
    }

    #[must_use]
    pub fn marked(self, mark: Mark) -> Self {
        Self {
            mark: Some(mark),
            ..self
        }
    }

    /// Such as `2.751 s`; empty for a step that has not happened.
    pub(crate) fn time(&self) -> String {
        self.at
            .map_or_default(|at| format!("{:.3} s", at.duration().as_secs_f64()))
    }

    fn row(&self) -> Row {
        let mut text = self.text.clone();
        text.extend(
            self.mark
                .map(|mark| format!("{MARK_ARROW}{}", mark.label())),
        );
        Row {
            label: format!("{:>9}", self.time()),
            text,
            is_marked: self.mark.is_some(),
        }
    }
}

impl Participant {
    pub fn new(role: Role, name: impl Into<String>) -> Self {
        Self {
            role,
            name: name.into(),
        }
    }

    /// The participant that injects the faults and checks the result.
    pub fn test() -> Self {
        Self::new(Role::Test, "the test")
    }
}

impl Mark {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::TooEarly => "too early",
            Self::TooLate => "too late",
            Self::Duplicate => "duplicate",
            Self::Wrong => "wrong",
            Self::Never => "missing",
        }
    }
}
