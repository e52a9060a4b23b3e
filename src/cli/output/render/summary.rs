//! Colors the summary of scenarios: blue for information, green for success, yellow for doubt, red
//! for failure, magenta for headers, bold for metrics. Words and symbols say the same as the
//! colors.

use chronik_scenarios::report::{Line, Report, SpanStyle, summary, title};

use super::Style;

/// Formats the summary of all scenario runs for the terminal.
pub(crate) fn text(report: &Report, style: Style) -> String {
    let lines = summary(report);
    let painted: Vec<String> = lines.iter().map(|line| paint(line, style)).collect();
    painted.join("\n")
}

/// Formats the title line that is printed above a scenario's progress output.
pub(crate) fn header(scenario: &str, style: Style) -> String {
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
    use chronik_scenarios::report::Span;

    use super::*;

    #[test]
    fn each_style_has_its_color_and_the_same_text_without_colors() {
        for (style, code) in [
            (SpanStyle::Header, "35m\u{1b}[1"),
            (SpanStyle::Info, "34"),
            (SpanStyle::Good, "32"),
            (SpanStyle::Doubt, "33"),
            (SpanStyle::Bad, "31m\u{1b}[1"),
            (SpanStyle::Metric, "1"),
            (SpanStyle::Aside, "2"),
        ] {
            let line = Line(vec![Span {
                style,
                text: "text".into(),
            }]);
            assert_eq!(
                paint(&line, Style::colored()),
                format!("\u{1b}[{code}mtext\u{1b}[0m")
            );
            assert_eq!(paint(&line, Style::plain()), "text");
        }
    }

    #[test]
    fn the_output_header_shows_the_scenario_name_in_title_case() {
        assert_eq!(
            header("clean-startup", Style::plain()),
            "── Clean Startup ──"
        );
    }
}
