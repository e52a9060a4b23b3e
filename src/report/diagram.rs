//! An [`Explanation`] as HTML: a sequence diagram, the cause and the fix.
//!
//! The diagram is an ordered list on a CSS grid, and no picture. So its text wraps on a narrow screen, and a screen reader
//! reads the steps in their order.

use maud::{Markup, html};

use crate::{Explanation, Participant, Role, Step};

impl Explanation {
    /// The diagram, with the cause and the fix beside it or above it.
    pub fn html(&self) -> Markup {
        html! {
            div.explanation {
                div.advice {
                    h3 { "Cause" }
                    p { (with_code(self.cause_text())) }
                    @if let Some(fix) = &self.fix {
                        h3 { (self.fix_label()) }
                        p { (with_code(fix)) }
                    }
                    @for (library, text) in self.fixes_by_library() {
                        p { b { "In " (library) ": " } (with_code(&text)) }
                    }
                }
                (self.diagram())
            }
        }
    }

    /// The sequence diagram alone; empty without steps.
    pub fn diagram(&self) -> Markup {
        let columns = self.participants();
        let has_log = self.steps.iter().any(|step| !step.log.is_empty());
        html! {
            @if !self.steps.is_empty() {
                figure.sequence.with-log[has_log] style={ "--columns:" (columns.len()) } {
                    @if let Some(record) = &self.record {
                        figcaption { "What happened to " code { (record) } }
                    }
                    div.row aria-hidden="true" {
                        div.lanes.names { @for column in &columns { b { (column.name.trim_start_matches("the ")) } } }
                        @if has_log { div.log { "log of the service" } }
                    }
                    ol { @for step in &self.steps { (row(step, &columns)) } }
                }
            }
        }
    }

    /// By role, and then in the order of their first steps.
    fn participants(&self) -> Vec<&Participant> {
        let mut columns = Vec::new();
        for step in &self.steps {
            for participant in std::iter::once(&step.from).chain(&step.to) {
                if !columns.contains(&participant) {
                    columns.push(participant);
                }
            }
        }
        columns.sort_by_key(|participant| participant.role);
        columns
    }
}

fn row(step: &Step, columns: &[&Participant]) -> Markup {
    let column_of = |participant: &Participant| {
        let found = columns.iter().position(|column| *column == participant);
        found.expect("each participant has a column")
    };
    let from = column_of(&step.from);
    let to = step.to.as_ref().map_or(from, column_of);
    let position = format!("--first:{};--span:{}", from.min(to), from.abs_diff(to));
    html! {
        li.row.marked[step.mark.is_some()].missing[step.at.is_none()].failed[step.has_failed].by-test[step.from.role == Role::Test] {
            time { (step.time()) }
            div.lanes style=(position) {
                p {
                    span { (step.text) }
                    @if let Some(mark) = step.mark { " " mark { (mark.label()) } }
                }
                div.arrow.leftward[to < from].event[to == from] aria-hidden="true" {}
            }
            @if !step.log.is_empty() {
                div.log { @for line in &step.log { samp title=(line) { (line) } } }
            }
        }
    }
}

/// Shows the parts between backticks as code.
fn with_code(text: &str) -> Markup {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}
