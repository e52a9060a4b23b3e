//! Describes mistakes in the user's files.

use std::fmt::Display;
use std::path::Path;

use super::outcome::Failure;
use crate::model::similar;
use crate::supervisor::escape;

/// An error shows this many characters of a line.
const SHOWN_CHARS: usize = 120;

/// A usage error that names and shows a line of a file. `number` counts from 1.
pub fn at_line(path: &Path, number: usize, line: &str, what: impl Display) -> Failure {
    let shown: String = line.trim_end().chars().take(SHOWN_CHARS).collect();
    Failure::usage(format!(
        "{}, line {number}: {}",
        path.display(),
        escape(&what.to_string())
    ))
    .fact(format!("{number} | {}", escape(&shown)))
}

/// Describes an error in one line of JSON, without its position.
pub fn in_json(error: &serde_json::Error) -> String {
    let position = format!(" at line {} column {}", error.line(), error.column());
    with_nearest_key(error.to_string().trim_end_matches(&position))
}

/// Rewrites serde's message about an unknown field, so that it names the nearest one. serde has no structured errors.
/// Returns other messages unchanged.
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
