//! The last error lines of a node's log, safe to print.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

/// Maximum number of lines that are shown.
const LINES: usize = 5;
/// Only this many bytes at the end of the log are searched.
const WINDOW: u64 = 64 << 10;
/// What marks an error line: the log level, or the text that a panic prints.
const ERRORS: [&str; 2] = ["ERROR", "panicked"];

/// Returns the last few error lines of the log file `path`, ignoring everything before `start_byte`. If there are no
/// error lines, returns the last few lines of any kind.
///
/// Returns an empty list if the file cannot be read, because the lines only add detail to another error.
pub(super) fn last_errors(path: &Path, start_byte: u64) -> Vec<String> {
    let text = tail(path, start_byte).unwrap_or_default();
    let lines: Vec<&str> = text
        .lines()
        .filter(|line| !line.trim().is_empty() && !is_stack_frame(line))
        .collect();
    let errors: Vec<&str> = lines
        .iter()
        .copied()
        .filter(|line| is_error(line) || is_exception(line))
        .collect();
    let chosen = if errors.is_empty() { &lines } else { &errors };
    let skipped = chosen.len().saturating_sub(LINES);
    chosen[skipped..].iter().map(|line| escape(line)).collect()
}

/// Whether a line is part of a stack trace of the JVM or of Rust.
fn is_stack_frame(line: &str) -> bool {
    line.starts_with(char::is_whitespace)
        && ["at ", "... "]
            .iter()
            .any(|start| line.trim_start().starts_with(start))
}

/// Whether a line names an exception. A logger prints that below its own line, without a time or a level.
fn is_exception(line: &str) -> bool {
    let class = line.trim_start().split(':').next().unwrap_or_default();
    class == "Caused by"
        || class.starts_with("Exception in thread")
        || class.ends_with("Exception")
        || class.ends_with("Error")
}

/// Whether a log line contains `ERROR` or `panicked`.
pub fn is_error(line: &str) -> bool {
    ERRORS.iter().any(|mark| line.contains(mark))
}

/// Returns the last non-blank line of a log file, with control characters escaped. `None` if there is no such line or
/// the file is unreadable.
pub fn last_line(path: &Path) -> Option<String> {
    let text = tail(path, 0).ok()?;
    text.lines()
        .rfind(|line| !line.trim().is_empty())
        .map(escape)
}

/// Escapes control characters. Otherwise a log line could control the terminal or reverse the text
/// next to it.
pub fn escape(line: &str) -> String {
    let mut safe = String::with_capacity(line.len());
    for c in line.chars() {
        if (c.is_control() && c != '\t') || turns(c) {
            safe.extend(c.escape_default());
        } else {
            safe.push(c);
        }
    }
    safe
}

/// Whether a character changes the direction of text, or is an invisible line break.
fn turns(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn tail(path: &Path, from: u64) -> std::io::Result<String> {
    let mut file = File::open(path)?;
    let end = file.metadata()?.len();
    // The log may have been rotated since.
    let from = if from > end { 0 } else { from };
    file.seek(SeekFrom::Start(from.max(end.saturating_sub(WINDOW))))?;
    let mut bytes = Vec::new();
    file.take(WINDOW).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exception_of_a_jvm_is_shown_without_its_stack_trace() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let shown = [
            "ERROR Exiting",
            "a.ConfigException: Invalid value 1h",
            "Caused by: b.Failure",
        ];
        let frames = "\n\tat a.B.c(B.java:1)".repeat(9) + "\n\t... 3 more\n";
        std::fs::write(&log, shown.join(&frames) + &frames + "INFO stopped").unwrap();
        assert_eq!(last_errors(log.path(), 0), shown);
    }

    #[test]
    fn error_lines_read_from_a_node_log_have_their_control_characters_escaped() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("node.log");
        let old = "ERROR of another life\n";
        std::fs::write(&path, format!("{old}INFO fine\nERROR \u{1b}[2J gone\n")).unwrap();
        let lines = last_errors(&path, old.len() as u64);
        assert_eq!(lines, ["ERROR \\u{1b}[2J gone"]);
        assert_eq!(
            escape("a\u{202e}b\u{2067}c é日"),
            "a\\u{202e}b\\u{2067}c é日"
        );
        std::fs::write(&path, "one\ntwo\n").unwrap();
        assert_eq!(last_errors(&path, 0), ["one", "two"]);
        assert_eq!(
            last_errors(&place.path().join("none"), 0),
            [] as [String; 0]
        );
    }
}
