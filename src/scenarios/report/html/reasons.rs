//! Why a run did not pass, in the words and the order of the terminal's summary.

use chronik_report::Conclusion;
use maud::{Markup, html};

use crate::report::failures::ShownDefects;
use crate::report::model::{Report, RunReport};
use crate::report::text::title;

/// The main reason of each scenario that did not pass, with a link to its section.
pub(super) fn first_reasons(report: &Report) -> Markup {
    html! {
        @for scenario in &report.scenarios {
            @if let Some(first) = texts(scenario.reported_run()).first() {
                div.reasons.(scenario.conclusion().name()) {
                    p { a href={ "#" (scenario.name) } { b { (title(&scenario.name)) } } ": " (first) }
                }
            }
        }
    }
}

/// All reasons of a run, and the command that repeats it.
pub(super) fn reasons(run: &RunReport) -> Markup {
    let texts = texts(run);
    html! {
        @if let Some((first, others)) = texts.split_first() {
            div.reasons.(run.conclusion.name()) {
                p { b { (first) } }
                ul { @for other in others { li { (other) } } }
                p.repeat { "Repeat with " code { (run.header.repeat) } }
            }
            @if let Some(explanation) = ShownDefects::default().list(run).explanation { (explanation.html()) }
        }
    }
}

fn texts(run: &RunReport) -> Vec<String> {
    if run.conclusion == Conclusion::Pass {
        return Vec::new();
    }
    let failures = ShownDefects::default().list(run);
    if failures.described.is_empty() {
        return run.check.reasons.clone();
    }
    let mut texts = failures.described;
    texts.extend(failures.unjudged_ending);
    texts
}
