//! Tables with aligned columns under headers, without borders. Color codes do not count as width.

use console::{Alignment, measure_text_width, pad_str};

use super::Style;

/// Spaces between two columns.
pub(super) const GAP: usize = 2;

/// A row may have fewer cells than there are headers.
#[derive(Debug)]
pub(crate) struct Table {
    /// The first row has the headers.
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(crate) fn new(headers: &[&str]) -> Self {
        let headers = headers.iter().map(ToString::to_string).collect();
        Self {
            rows: vec![headers],
        }
    }

    /// Adds a row. No text may contain a line break.
    pub(crate) fn add_row(&mut self, texts: impl IntoIterator<Item = String>) {
        self.rows.push(texts.into_iter().collect());
    }

    /// The whole table, without trailing spaces.
    pub(crate) fn text(&self) -> String {
        self.first(&self.widths())
    }

    /// The table for printing. On a terminal, the last columns are left out if they do not fit,
    /// because wrapped lines are unreadable.
    pub(crate) fn render_to_fit(&self, style: Style) -> String {
        match style.columns() {
            Some(columns) => self.fitted(columns.into()),
            None => self.text(),
        }
    }

    /// The table with as many of its first columns as fit in `room` characters.
    fn fitted(&self, room: usize) -> String {
        let mut widths = self.widths();
        let needs = |widths: &[usize]| {
            let gaps = GAP * widths.len().saturating_sub(1);
            widths.iter().sum::<usize>() + gaps
        };
        while widths.len() > 1 && needs(&widths) > room {
            widths.pop();
        }
        self.first(&widths)
    }

    fn widths(&self) -> Vec<usize> {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let widest = |column: usize| {
            self.rows
                .iter()
                .filter_map(|row| row.get(column))
                .map(|text| measure_text_width(text))
                .max()
                .unwrap_or(0)
        };
        (0..columns).map(widest).collect()
    }

    /// The first columns of the table, one for each of `widths`.
    fn first(&self, widths: &[usize]) -> String {
        self.rows
            .iter()
            .map(|row| line(row, widths))
            .collect::<Vec<_>>()
            .join("\n")
    }
}

fn line(row: &[String], widths: &[usize]) -> String {
    let mut line = String::new();
    for (text, width) in row.iter().zip(widths) {
        line.push_str(&pad_str(text, width + GAP, Alignment::Left, None));
    }
    line.truncate(line.trim_end().len());
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(style: Style) -> Table {
        let mut table = Table::new(&["NODE", "STATE", "TERM"]);
        let row = |state: String, term: &str| ["node-1".to_owned(), state, term.to_owned()];
        table.add_row(row(style.green("● ready"), "1"));
        table.add_row(row(style.yellow("◐ not ready"), "日本"));
        table.add_row(["node-3".to_owned(), style.red("✗ silent")]);
        table
    }

    #[test]
    fn color_does_not_change_column_alignment() {
        let plain = table(Style::plain()).text();
        assert_eq!(
            plain,
            "NODE    STATE        TERM\n\
             node-1  ● ready      1\n\
             node-1  ◐ not ready  日本\n\
             node-3  ✗ silent"
        );
        let colored = table(Style::colored()).text();
        assert_ne!(colored, plain);
        assert_eq!(console::strip_ansi_codes(&colored), plain);
    }

    #[test]
    fn trailing_columns_are_dropped_if_they_do_not_fit() {
        let table = table(Style::plain());
        assert_eq!(table.fitted(25), table.text());
        let narrow = table.fitted(24);
        assert_eq!(narrow.lines().next(), Some("NODE    STATE"));
        assert_eq!(table.fitted(0).lines().next(), Some("NODE"));
    }
}
