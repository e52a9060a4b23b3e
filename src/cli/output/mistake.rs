//! Describes mistakes in the user's files.

use std::fmt::Display;
use std::path::Path;

use super::outcome::Failure;
use crate::model::closest_match;
use crate::supervisor::escape;

/// An error shows this many characters of a line.
const SHOWN_CHARS: usize = 120;

/// Builds a usage error that shows `message` and quotes the faulty `line` of the file at `path`. `line_number` counts
/// from 1.
pub fn error_at_line(
    path: &Path,
    line_number: usize,
    line: &str,
    message: impl Display,
) -> Failure {
    let shown: String = line.trim_end().chars().take(SHOWN_CHARS).collect();
    Failure::usage(format!(
        "{}, line {line_number}: {}",
        path.display(),
        escape(&message.to_string())
    ))
    .fact(format!("{line_number} | {}", escape(&shown)))
}

/// Returns the message to show the user for a JSON parse error, without the line and column numbers.
pub fn json_error_message(error: &serde_json::Error) -> String {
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
    match unknown.and_then(|key| Some((key, closest_match(key, quoted)?))) {
        Some((key, nearest)) => format!("unknown key {key:?}; did you mean {nearest}?"),
        None => message.to_owned(),
    }
}
