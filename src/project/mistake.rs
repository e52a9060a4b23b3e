//! Describes mistakes in the user's files.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use chronik_model::closest_match;

/// A line of a project file or a seed file that is not valid. The texts may contain control characters.
#[derive(Debug, thiserror::Error)]
#[error("{}, line {line_number}: {message}", .path.display())]
pub struct Mistake {
    pub path: PathBuf,
    /// Counts from 1.
    pub line_number: usize,
    /// The text of the line, or a remark if the line may have a password.
    pub line: String,
    pub message: String,
    pub kind: MistakeKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MistakeKind {
    Invalid,
    /// TOML has read a name with dots as nested tables.
    UnquotedName,
    /// The file names a command, but belongs to another user.
    UntrustedCommand,
}

impl Mistake {
    pub(crate) fn new(path: &Path, line_number: usize, line: &str, message: impl Display) -> Self {
        Self {
            path: path.to_owned(),
            line_number,
            line: line.to_owned(),
            message: message.to_string(),
            kind: MistakeKind::Invalid,
        }
    }
}

/// Returns the message to show the user for a JSON parse error, without the line and column numbers.
pub fn json_error_message(error: &serde_json::Error) -> String {
    let position = format!(" at line {} column {}", error.line(), error.column());
    with_nearest_key(error.to_string().trim_end_matches(&position))
}

/// Rewrites serde's "unknown field" error message to suggest the valid key with the most similar spelling. Returns
/// `message` unchanged if it is about another error, or if no key is similar.
pub(crate) fn with_nearest_key(message: &str) -> String {
    let mut quoted = message.split('`').skip(1).step_by(2);
    let unknown = quoted
        .next()
        .filter(|_| message.starts_with("unknown field"));
    match unknown.and_then(|key| Some((key, closest_match(key, quoted)?))) {
        Some((key, nearest)) => format!("unknown key {key:?}; did you mean {nearest}?"),
        None => message.to_owned(),
    }
}
