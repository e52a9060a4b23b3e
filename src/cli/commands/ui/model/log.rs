//! The log pane: the last lines of all nodes, filtered by node and text.

use std::collections::VecDeque;

use chronik_model::NodeId;
use regex::{Regex, RegexBuilder};

use crate::cli::commands::logs::Line;

/// Maximum number of lines that are kept, for all nodes together.
const KEPT: usize = 5_000;
/// Maximum length of a filter.
const LONGEST: usize = 200;

#[derive(Debug, Default)]
pub(crate) struct LogPane {
    lines: VecDeque<Line>,
    /// The node whose lines are shown; `None` for all nodes.
    node: Option<NodeId>,
    filter: Filter,
}

#[derive(Debug, Default)]
pub(crate) struct Filter {
    text: String,
    regex: Option<Regex>,
}

impl Filter {
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Whether the log filter's text is empty or a valid regular expression.
    pub(crate) fn is_valid(&self) -> bool {
        self.text.is_empty() || self.regex.is_some()
    }

    /// An invalid regular expression hides no lines: the user may still be typing it.
    fn wants(&self, text: &str) -> bool {
        self.regex.as_ref().is_none_or(|regex| regex.is_match(text))
    }
}

impl LogPane {
    /// Appends log lines to the pane. Returns whether any of them passes the pane's filters.
    pub(crate) fn add(&mut self, lines: Vec<Line>) -> bool {
        let shown = lines.iter().any(|line| self.wants(line));
        self.lines.extend(lines);
        let over = self.lines.len().saturating_sub(KEPT);
        self.lines.drain(..over);
        shown
    }

    /// Returns up to `max_lines` of the newest log lines that pass the pane's filters, in chronological order.
    pub(crate) fn newest_lines(&self, max_lines: usize) -> Vec<&Line> {
        let mut last: Vec<&Line> = self
            .lines
            .iter()
            .rev()
            .filter(|line| self.wants(line))
            .take(max_lines)
            .collect();
        last.reverse();
        last
    }

    /// The node whose lines are shown; `None` for all nodes.
    pub(crate) fn node(&self) -> Option<NodeId> {
        self.node
    }

    pub(crate) fn filter(&self) -> &Filter {
        &self.filter
    }

    /// Switches the pane to the log of the next node in `nodes`. After the last node, the pane shows the logs of all
    /// nodes together.
    pub(crate) fn next_node(&mut self, nodes: &[NodeId]) {
        self.node = match self.node {
            None => nodes.first().copied(),
            Some(node) => nodes.iter().copied().find(|next| *next > node),
        };
    }

    /// Shows only log lines that match the regular expression `text`. Case is ignored unless `text` has a capital
    /// letter. An empty or invalid expression turns filtering off.
    pub(crate) fn set_filter(&mut self, text: &str) {
        let text: String = text.chars().take(LONGEST).collect();
        let any_case = !text.chars().any(char::is_uppercase);
        let regex = RegexBuilder::new(&text).case_insensitive(any_case).build();
        self.filter = Filter {
            regex: regex.ok().filter(|_| !text.is_empty()),
            text,
        };
    }

    /// Returns the `chronik-dev` arguments that print the same log lines as this dashboard pane, such as `logs 2 -f`.
    pub(crate) fn cli_arguments(&self) -> String {
        let node = self.node.map(|node| format!(" {}", node.0));
        let words = format!("logs{} -f", node.unwrap_or_default());
        if self.filter.text.is_empty() {
            return words;
        }
        let any_case = !self.filter.text.chars().any(char::is_uppercase);
        let case = if any_case { "(?i)" } else { "" };
        let quoted = self.filter.text.replace('\'', r"'\''");
        format!("{words} --grep '{case}{quoted}'")
    }

    fn wants(&self, line: &Line) -> bool {
        self.node.is_none_or(|node| node == line.node) && self.filter.wants(&line.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(node: u64, text: &str) -> Line {
        Line::new(NodeId(node), text, "")
    }

    fn texts(pane: &LogPane) -> Vec<&str> {
        let last = pane.newest_lines(10);
        last.iter().map(|line| line.text.as_str()).collect()
    }

    #[test]
    fn the_log_pane_shows_only_lines_that_match_the_filter_text_and_the_selected_node() {
        let mut pane = LogPane::default();
        assert!(pane.add(vec![line(1, "INFO up"), line(2, "ERROR down")]));
        pane.set_filter("err");
        assert_eq!(texts(&pane), ["ERROR down"]);
        assert!(!pane.add(vec![line(1, "INFO more")]), "nothing new to see");
        pane.next_node(&[NodeId(1), NodeId(2)]);
        assert_eq!(texts(&pane), [] as [&str; 0]);
        assert_eq!(pane.cli_arguments(), "logs 1 -f --grep '(?i)err'");
        pane.next_node(&[NodeId(1), NodeId(2)]);
        pane.set_filter("");
        assert_eq!(texts(&pane), ["ERROR down"]);
        pane.next_node(&[NodeId(1), NodeId(2)]);
        assert_eq!(pane.node(), None);
    }

    #[test]
    fn an_invalid_regex_in_the_log_filter_is_marked_invalid_and_hides_no_lines() {
        let mut pane = LogPane::default();
        pane.add(vec![line(1, "one")]);
        pane.set_filter("(o");
        assert!(!pane.filter().is_valid());
        assert_eq!(texts(&pane), ["one"]);
    }

    #[test]
    fn the_log_pane_keeps_only_the_newest_lines() {
        let mut pane = LogPane::default();
        pane.add(
            (0..KEPT + 10)
                .map(|number| line(1, &number.to_string()))
                .collect(),
        );
        assert_eq!(pane.lines.len(), KEPT);
        assert_eq!(pane.newest_lines(1)[0].text, (KEPT + 9).to_string());
    }
}
