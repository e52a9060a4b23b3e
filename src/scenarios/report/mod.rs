//! Reports on scenario runs, for people and for programs.
//!
//! A [`RunReport`] combines a history's header with the checker's result and the metrics. Of the
//! history itself it keeps only what the charts need, so that a hundred runs fit in memory. A
//! [`Report`] is rendered as JSON ([`json_summary`]), as a printed summary ([`summary()`]), as JUnit
//! (`junit`), as a web page ([`html()`]), or as a directory with all of them ([`write()`],
//! [`save_node_files`]). This module checks nothing and prints nothing.

mod directory;
mod failures;
mod html;
mod json;
mod junit;
mod model;
mod summary;
#[cfg(test)]
mod tests;
mod text;
mod timeline_data;

pub use directory::{NodeFiles, REPORT_FILES, create_history, save_node_files, write};
pub use html::html;
pub use json::{full_report, json_summary};
use junit::junit;
pub use model::{Report, RunReport, ScenarioReport, SkippedScenario};
pub use summary::{Line, Span, SpanStyle, summary};
pub use text::title;
