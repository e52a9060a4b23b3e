//! A log line with its node and timestamp.

use chronik_model::NodeId;
use chronik_supervisor::{escape, is_error};

use crate::cli::output::render::Style;

/// Length of `2026-01-31T12:00:00`, the part by which a timestamp is recognized.
const STAMP: usize = 19;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    pub node: NodeId,
    pub text: String,
    /// The timestamp as text. A line without a timestamp gets that of the previous line.
    stamp: String,
}

impl Line {
    /// Wraps a line of a node's log. If `text` has no timestamp, the line gets `previous_timestamp`.
    pub(crate) fn new(node: NodeId, text: &str, previous_timestamp: &str) -> Self {
        let own = text.split_whitespace().next().filter(|word| is_stamp(word));
        Self {
            node,
            text: text.to_owned(),
            stamp: own.unwrap_or(previous_timestamp).to_owned(),
        }
    }

    /// The timestamp. Timestamps can be compared as text.
    pub(crate) fn time(&self) -> &str {
        &self.stamp
    }

    /// The line for printing: prefixed with the node, control characters escaped.
    pub(crate) fn show(&self, style: Style) -> String {
        let text = escape(&self.text);
        let text = if is_error(&self.text) {
            style.red(&text)
        } else {
            text
        };
        format!("{} {text}", style.cyan(&format!("{} |", self.node)))
    }
}

fn is_stamp(word: &str) -> bool {
    let form = b"0000-00-00T00:00:00";
    word.len() >= STAMP
        && word.bytes().zip(form).all(|(byte, form)| match form {
            b'0' => byte.is_ascii_digit(),
            other => byte == *other,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_line_without_a_timestamp_inherits_that_of_the_previous_line() {
        let first = Line::new(NodeId(1), "2026-01-31T12:00:00.5Z  INFO up", "");
        assert_eq!(first.time(), "2026-01-31T12:00:00.5Z");
        let second = Line::new(NodeId(1), "  at src/lib.rs:1", first.time());
        assert_eq!(second.time(), first.time());
    }

    #[test]
    fn control_characters_in_a_log_line_are_escaped() {
        let line = Line::new(NodeId(1), "a\u{1b}[2Jb", "");
        assert_eq!(line.show(Style::plain()), "node-1 | a\\u{1b}[2Jb");
    }
}
