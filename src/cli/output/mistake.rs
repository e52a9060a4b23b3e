//! Describes mistakes in the user's files.

use std::fmt::Display;
use std::path::Path;

use super::outcome::Failure;
use crate::model::similar;
use crate::supervisor::escape;

/// An error shows this many characters of a line.
const SHOWN_CHARS: usize = 120;

/// Builds a usage error that quotes a faulty line of the file at `path`. `number` is the line number, from 1. `line` is
/// the line's text, and `what` describes the mistake.
pub fn at_line(path: &Path, number: usize, line: &str, what: impl Display) -> Failure {
    let shown: String = line.trim_end().chars().take(SHOWN_CHARS).collect();
    Failure::usage(format!(
        "{}, line {number}: {}",
        path.display(),
        escape(&what.to_string())
    ))
    .fact(format!("{number} | {}", escape(&shown)))
}

/// Returns the message to show the user for a JSON parse error, without the line and column numbers.
pub fn in_json(error: &serde_json::Error) -> String {
    let position = format!(" at line {} column {}", error.line(), error.column());
    with_nearest_key(error.to_string().trim_end_matches(&position))
}

/// Rewrites serde's "unknown field" error message to suggest the valid key with the most similar spelling. Returns
/// `message` unchanged if it is about another error, or if no key is similar.
pub fn with_nearest_key(message: &str) -> String {
    let mut quoted = message.split('`').skip(1).step_by(2);
    let unknown = quoted
        .next()
        .filter(|_| message.starts_with("unknown field"));
    match unknown.and_then(|key| Some((key, similar(key, quoted)?))) {
        Some((key, nearest)) => format!("unknown key {key:?}; did you mean {nearest}?"),
        None => message.to_owned(),
    }
}
