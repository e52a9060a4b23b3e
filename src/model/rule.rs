//! The rules of `--expect`: each id of an input must appear in an output, or a number in a store must follow the inputs.

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use regex::{Captures, Regex};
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
    /// Set if the rule compares a number instead of ids. Its only output is then a store, whose numbers are added up.
    pub amount: Option<Amount>,
}

/// Defines how each input record changes the number in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    pub function: AmountFunction,
    /// Whether the number falls, as a stock does.
    pub is_subtracted: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AmountFunction {
    Count,
    /// Of the field that the rule's input names.
    Sum,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Side {
    /// `TOPIC` for the keys of its records, or `TOPIC.FIELD` for a field of their JSON values.
    Topic(String),
    /// A shell command that prints one id a line.
    Command(#[serde(serialize_with = "serialize_without_passwords")] String),
    Column(Column),
}

/// A column of a PostgreSQL table: `postgres:TABLE.COLUMN`, or `URL#TABLE.COLUMN`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Column {
    #[serde(serialize_with = "serialize_url")]
    pub url: Option<String>,
    /// It may begin with its schema and a dot.
    pub table: String,
    pub name: String,
}

fn serialize_without_passwords<S: Serializer>(text: &str, output: S) -> Result<S::Ok, S::Error> {
    output.serialize_str(&without_passwords(text))
}

#[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
fn serialize_url<S: Serializer>(url: &Option<String>, output: S) -> Result<S::Ok, S::Error> {
    url.as_deref().map(without_passwords).serialize(output)
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error(
        "expected 'A -> B' or 'A => B' in quotes; a side is TOPIC, TOPIC.FIELD, postgres:TABLE.COLUMN or exec:COMMAND"
    )]
    Syntax,
    #[error("`in order` needs a topic as its input, because it compares the records of each key")]
    OrderOfCommand,
    #[error("the rows of a table have no order; for `in order`, list them with exec:COMMAND")]
    OrderOfColumn,
    #[error(
        "expected 'count(TOPIC) == STORE' or 'sum(TOPIC.FIELD) == STORE'; a store is postgres:TABLE.COLUMN or exec:COMMAND"
    )]
    AmountSyntax,
}

impl FromStr for Rule {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<Self, RuleError> {
        if let Some(parts) = AMOUNT.captures(text) {
            return amount_rule(&parts).ok_or(RuleError::AmountSyntax);
        }
        let unordered = text.trim_end().strip_suffix(" in order");
        let text = unordered.unwrap_or(text);
        let in_order = unordered.is_some();
        // A command may contain an arrow, as SQL does, so one between spaces takes precedence.
        let first = |arrows: [&str; 2]| arrows.iter().filter_map(|arrow| text.find(arrow)).min();
        let at = first([" -> ", " => "])
            .map(|space| space + 1)
            .or(first(["->", "=>"]))
            .ok_or(RuleError::Syntax)?;
        let input: Side = text[..at].parse()?;
        let outputs = alternatives(&text[at + 2..])?;
        if in_order && input.is_store() {
            return Err(RuleError::OrderOfCommand);
        }
        if in_order && outputs.iter().any(|side| matches!(side, Side::Column(_))) {
            return Err(RuleError::OrderOfColumn);
        }
        Ok(Self {
            input,
            outputs,
            amount: None,
            exactly_once: text[at..].starts_with('='),
            in_order,
        })
    }
}

/// The beginning of a rule for an amount, and the rest of its text.
static AMOUNT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?s)^\s*(?<minus>-)?\s*(?<function>count|sum)\((?<input>[^)]*)\)(?<rest>.*)")
        .expect("the pattern is valid")
});

fn amount_rule(parts: &Captures<'_>) -> Option<Rule> {
    let input: Side = parts["input"].parse().ok()?;
    let store: Side = parts["rest"]
        .trim_start()
        .strip_prefix("==")?
        .parse()
        .ok()?;
    let function = match &parts["function"] {
        "count" => AmountFunction::Count,
        _ if parts["input"].contains('.') => AmountFunction::Sum,
        _ => return None,
    };
    (!input.is_store() && store.is_store()).then(|| Rule {
        input,
        outputs: vec![store],
        exactly_once: true,
        in_order: false,
        amount: Some(Amount {
            function,
            is_subtracted: parts.name("minus").is_some(),
        }),
    })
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
            None if text.starts_with("postgres:") || text.contains("://") => Column::parse(text)
                .map(Self::Column)
                .ok_or(RuleError::Syntax),
            None if !text.is_empty() && !text.contains([' ', '>', '|']) => {
                Ok(Self::Topic(text.to_owned()))
            }
            _ => Err(RuleError::Syntax),
        }
    }
}

impl Column {
    fn parse(text: &str) -> Option<Self> {
        let (url, path) = match text.rsplit_once('#') {
            Some((url, path)) if url.contains("://") && url.contains("postgres") => {
                (Some(url.to_owned()), path)
            }
            _ if text.contains("://") => return None,
            _ => (None, text.strip_prefix("postgres:")?),
        };
        let (table, name) = path.rsplit_once('.')?;
        path.split('.')
            .all(|part| !part.is_empty() && !part.contains('|'))
            .then(|| Self {
                url,
                table: table.to_owned(),
                name: name.to_owned(),
            })
    }
}

impl Rule {
    /// The rule `input -> outputs`.
    pub fn at_least_once(input: Side, outputs: Vec<Side>) -> Self {
        Self {
            input,
            outputs,
            exactly_once: false,
            in_order: false,
            amount: None,
        }
    }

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
        if let Some(amount) = self.amount {
            let minus = if amount.is_subtracted { "-" } else { "" };
            let function = match amount.function {
                AmountFunction::Count => "count",
                AmountFunction::Sum => "sum",
            };
            return write!(
                f,
                "{minus}{function}({}) == {}",
                self.input,
                self.output_text()
            );
        }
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
            Self::Column(Column { url, table, name }) => match url {
                Some(url) => write!(f, "{}#{table}.{name}", without_passwords(url)),
                None => write!(f, "postgres:{table}.{name}"),
            },
        }
    }
}

impl Side {
    /// Whether the side is outside Kafka.
    pub fn is_store(&self) -> bool {
        !matches!(self, Self::Topic(_))
    }

    /// Extracts the topic name from a rule operand of the form `TOPIC` or `TOPIC.FIELD`. Topic names may contain dots,
    /// so this picks the longest prefix for which `exists` is true. Returns `None` if no prefix is a topic, or if the
    /// operand is a store.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_shown_as_it_is_written() {
        for text in [
            "orders.id => postgres:billing.invoices.order_id",
            "orders -> dead|postgresql://app@db/shop#invoices.id",
            "postgres:orders.id -> events.id",
            "count(orders) == exec:psql -c 'select a -> b'",
            "-sum(orders.item.count) == postgres:stock.left",
        ] {
            assert_eq!(text.parse::<Rule>().unwrap().to_string(), text);
        }
        let rule: Rule = "a -> postgres://app:secret@db/shop#t.c".parse().unwrap();
        assert_eq!(rule.to_string(), "a -> postgres://app:***@db/shop#t.c");
    }

    #[test]
    fn an_invalid_table_or_amount_is_refused() {
        for (text, error) in [
            ("a -> postgres:invoices", RuleError::Syntax),
            ("a -> mysql://db/shop#t.c", RuleError::Syntax),
            ("a.id -> postgres:t.c in order", RuleError::OrderOfColumn),
            ("sum(orders) == postgres:t.c", RuleError::AmountSyntax),
            ("count(orders) == invoices", RuleError::AmountSyntax),
            ("count(orders) => postgres:t.c", RuleError::AmountSyntax),
        ] {
            assert_eq!(text.parse::<Rule>(), Err(error), "{text}");
        }
    }
}
