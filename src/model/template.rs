//! TOML files that users write: texts with placeholders such as `{id}`, durations, and errors that
//! name the line.

use std::sync::LazyLock;
use std::time::Duration;

use regex::{Captures, Regex};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use toml::Spanned;

use super::parse_duration;

/// `{name}` is a placeholder. `{{name}}` stands for the text `{name}`, and a shell's `${name}` stays
/// as it is.
static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"\$\{[a-z_]+\}|\{(?<text>\{[a-z_]+\})\}|\{(?<name>[a-z_]+)\}";
    Regex::new(pattern).expect("the pattern is valid")
});

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct LineError {
    pub line: usize,
    pub message: String,
}

impl LineError {
    /// An error for the line that contains byte `offset` of `file_text`.
    pub fn at(file_text: &str, offset: usize, message: impl Into<String>) -> Self {
        let before = file_text.get(..offset).unwrap_or(file_text);
        Self {
            line: before.matches('\n').count() + 1,
            message: message.into(),
        }
    }
}

/// Parses TOML text. Fails with the line number if the text is not TOML or does not match `T`.
pub fn parse_toml<T: DeserializeOwned>(text: &str) -> Result<T, LineError> {
    toml::from_str(text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        LineError::at(text, offset, error.message())
    })
}

/// Deserializes a time limit such as `"30s"`. Fails unless it is a duration above 0 and at most 5 minutes.
pub fn time_limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let limit = parse_duration(&String::deserialize(deserializer)?).map_err(D::Error::custom)?;
    if limit.is_zero() || limit > Duration::from_mins(5) {
        return Err(D::Error::custom(
            "a time limit must be above 0 and at most 5m",
        ));
    }
    Ok(limit)
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(transparent)]
pub struct Template(Spanned<String>);

impl Template {
    /// The names of the `{name}` placeholders, in order of appearance.
    pub(crate) fn placeholders(&self) -> impl Iterator<Item = &str> {
        let found = PLACEHOLDER.captures_iter(self.0.get_ref());
        found.filter_map(|found| Some(found.name("name")?.as_str()))
    }

    /// Checks that the template uses only placeholders from `known_names`. The error names the first unknown
    /// placeholder and its line in `source_text`, which is the text that the template was parsed from.
    pub fn check(&self, source_text: &str, known_names: &[&str]) -> Result<(), LineError> {
        let Some(name) = self.placeholders().find(|name| !known_names.contains(name)) else {
            return Ok(());
        };
        let start = self.0.span().start;
        let within = source_text[self.0.span()].find(&format!("{{{name}}}"));
        let message = format!(
            "unknown placeholder {{{name}}}; known are {}",
            known_names.join(", ")
        );
        Err(LineError::at(
            source_text,
            start + within.unwrap_or(0),
            message,
        ))
    }

    /// Replaces each placeholder with the result of `value_of` for its name.
    pub fn fill(&self, value_of: impl Fn(&str) -> String) -> String {
        let replace = |found: &Captures| match (found.name("name"), found.name("text")) {
            (Some(name), _) => value_of(name.as_str()),
            (None, Some(text)) => text.as_str().to_owned(),
            (None, None) => found[0].to_owned(),
        };
        PLACEHOLDER.replace_all(self.0.get_ref(), replace).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filling_a_template_does_not_substitute_escaped_placeholders_or_shell_variables() {
        let template = Template(Spanned::new(0..0, "{id} {{id}} ${id} {A-b}".into()));
        assert_eq!(template.fill(|_| "{id}7".into()), "{id}7 {id} ${id} {A-b}");
    }
}
