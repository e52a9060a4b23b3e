//! Formats the explanation of a failure, for an application and for a scenario.

use chronik_report::{Explanation, Row};
use chronik_supervisor::escape;

use super::Style;

/// Wider lines are hard to read.
const MAX_COLUMNS: usize = 100;
/// For a pipe or a file.
const DEFAULT_COLUMNS: usize = 80;

/// The steps, the cause and the fix, wrapped to the terminal. Their texts come from clients, so control characters are
/// escaped.
pub(crate) fn explanation_lines(
    explanation: &Explanation,
    indent: &str,
    style: Style,
) -> Vec<String> {
    let columns = style
        .columns()
        .map_or(DEFAULT_COLUMNS, usize::from)
        .min(MAX_COLUMNS);
    let rows = explanation.rows(columns.saturating_sub(indent.len()));
    rows.into_iter()
        .map(|row| {
            let text = escape(&row.text);
            let text = if row.is_marked {
                style.red(&text)
            } else {
                text
            };
            format!("{indent}{}{text}", row.label)
        })
        .collect()
}

/// A label and its text. Only a terminal gets wrapped lines, so that a script finds each message on one line.
pub(crate) fn labeled_rows(label: &str, text: &str, indent: &str, style: Style) -> Vec<Row> {
    let columns = style
        .columns()
        .map_or(usize::MAX, |columns| usize::from(columns).min(MAX_COLUMNS));
    Row::new(label, &escape(text)).wrap(columns.saturating_sub(indent.len()))
}
