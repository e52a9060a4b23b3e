//! Colors the summary of scenarios: blue for information, green for success, yellow for doubt, red
//! for failure, magenta for headers, bold for metrics. Words and symbols say the same as the
//! colors.

use super::Style;
use crate::scenarios::report::{Line, Report, SpanStyle, summary, title};

/// Formats the summary of all scenario runs for the terminal.
pub fn text(report: &Report, style: Style) -> String {
    let lines = summary(report);
    let painted: Vec<String> = lines.iter().map(|line| paint(line, style)).collect();
    painted.join("\n")
}

/// Formats the title line that is printed above a scenario's progress output.
pub fn header(scenario: &str, style: Style) -> String {
    style.magenta(&format!("── {} ──", title(scenario)))
}

fn paint(line: &Line, style: Style) -> String {
    let spans = line.0.iter().map(|span| match span.style {
        SpanStyle::Plain => span.text.clone(),
        SpanStyle::Header => style.magenta(&span.text),
        SpanStyle::Info => style.blue(&span.text),
        SpanStyle::Good => style.green(&span.text),
        SpanStyle::Doubt => style.yellow(&span.text),
        SpanStyle::Bad => style.red(&span.text),
        SpanStyle::Metric => style.bold(&span.text),
        SpanStyle::Aside => style.dim(&span.text),
    });
    spans.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios::report::samples;

    #[test]
    fn the_plain_summary_matches_its_snapshot() {
        let text = text(&samples::one_of_each(), Style::plain());
        assert!(!text.contains('\u{1b}'), "no control codes");
        insta::assert_snapshot!(text);
    }

    #[test]
    fn the_colored_summary_matches_its_snapshot() {
        let text = text(&samples::one_of_each(), Style::colored());
        let visible = text.replace('\u{1b}', "␛");
        insta::assert_snapshot!(visible);
        let plain = super::text(&samples::one_of_each(), Style::plain());
        assert_eq!(console::strip_ansi_codes(&text), plain);
    }

    #[test]
    fn the_output_header_shows_the_scenario_name_in_title_case() {
        assert_eq!(
            header("clean-startup", Style::plain()),
            "── Clean Startup ──"
        );
    }
}
