//! The rules of `--expect`: each id of an input must appear in an output.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize, Serializer};

use crate::without_passwords;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    pub input: Side,
    /// An id may be in any of these.
    pub outputs: Vec<Side>,
    pub exactly_once: bool,
    /// Whether the records of each key must keep their order.
    pub in_order: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Side {
    /// `TOPIC` for the keys of its records, or `TOPIC.FIELD` for a field of their JSON values.
    Topic(String),
    /// A shell command that prints one id a line.
    Command(#[serde(serialize_with = "serialize_command")] String),
}

fn serialize_command<S: Serializer>(command: &str, output: S) -> Result<S::Ok, S::Error> {
    output.serialize_str(&without_passwords(command))
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error(
        "expected 'A -> B' or 'A => B' in quotes; a side is TOPIC, TOPIC.FIELD or exec:COMMAND"
    )]
    Syntax,
    #[error("`in order` needs a topic as its input, because it compares the records of each key")]
    OrderOfCommand,
}

impl FromStr for Rule {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<Self, RuleError> {
        let unordered = text.trim_end().strip_suffix(" in order");
        let text = unordered.unwrap_or(text);
        let in_order = unordered.is_some();
        // A command may contain an arrow, as SQL does, so one between spaces takes precedence.
        let first = |arrows: [&str; 2]| arrows.iter().filter_map(|arrow| text.find(arrow)).min();
        let at = first([" -> ", " => "])
            .map(|space| space + 1)
            .or(first(["->", "=>"]))
            .ok_or(RuleError::Syntax)?;
        let input = text[..at].parse()?;
        if in_order && matches!(input, Side::Command(_)) {
            return Err(RuleError::OrderOfCommand);
        }
        Ok(Self {
            input,
            outputs: alternatives(&text[at + 2..])?,
            exactly_once: text[at..].starts_with('='),
            in_order,
        })
    }
}

/// A command takes the rest of the text, because it may contain a pipe.
fn alternatives(text: &str) -> Result<Vec<Side>, RuleError> {
    let topics = text.split("exec:").next().unwrap_or_default();
    text.splitn(topics.matches('|').count() + 1, '|')
        .map(str::parse)
        .collect()
}

impl FromStr for Side {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<Self, RuleError> {
        let text = text.trim();
        match text.strip_prefix("exec:") {
            Some(command) if !command.is_empty() => Ok(Self::Command(command.to_owned())),
            None if !text.is_empty() && !text.contains([' ', '>', '|']) => {
                Ok(Self::Topic(text.to_owned()))
            }
            _ => Err(RuleError::Syntax),
        }
    }
}

impl Rule {
    /// Returns the data sources that this `--expect` rule compares: first the application's input, then its outputs.
    pub fn sides(&self) -> impl Iterator<Item = &Side> {
        std::iter::once(&self.input).chain(&self.outputs)
    }

    /// Formats the outputs in which this `--expect` rule looks for records, in command-line syntax: separated by `|`.
    pub fn output_text(&self) -> String {
        let outputs: Vec<String> = self.outputs.iter().map(Side::to_string).collect();
        outputs.join("|")
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arrow = if self.exactly_once { "=>" } else { "->" };
        let order = if self.in_order { " in order" } else { "" };
        write!(f, "{} {arrow} {}{order}", self.input, self.output_text())
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(text) => f.write_str(text),
            Self::Command(command) => write!(f, "exec:{}", without_passwords(command)),
        }
    }
}

impl Side {
    /// Extracts the topic name from a rule operand of the form `TOPIC` or `TOPIC.FIELD`. Topic names may contain dots,
    /// so this picks the longest prefix for which `exists` is true. Returns `None` if no prefix is a topic, or if the
    /// operand is a shell command.
    pub fn topic(&self, exists: impl Fn(&str) -> bool) -> Option<&str> {
        let Self::Topic(text) = self else { return None };
        let mut prefixes = std::iter::successors(Some(text.as_str()), |prefix| {
            Some(prefix.rsplit_once('.')?.0)
        });
        prefixes.find(|name| exists(name))
    }

    /// Returns the path of the JSON field that identifies the records of `topic`, according to this side of an
    /// `--expect 'INPUT -> OUTPUT'` rule. For example, `orders.id` gives `id` for the topic `orders`. Returns `None` if
    /// this side names no field of `topic`.
    pub fn field(&self, topic: &str) -> Option<&str> {
        let Self::Topic(text) = self else { return None };
        text.strip_prefix(topic)?.strip_prefix('.')
    }
}
