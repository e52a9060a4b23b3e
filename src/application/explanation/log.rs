//! Chooses the lines of the service's log that stand beside each step.

use std::sync::LazyLock;
use std::time::Duration;

use chronik_model::Micros;
use chronik_report::Explanation;
use regex::Regex;

use crate::crash_test::INSTANCE_MARK;
use crate::{LOG_MARK, LogLine, last_error};

const MAX_LINES_PER_STEP: usize = 2;
const MAX_LINE_CHARS: usize = 300;
/// A line this long after a step is no longer about that step.
const MAX_DELAY: Duration = Duration::from_secs(20);

/// The date and the time at the start of a line. For Spring Boot, also the process, the thread and the logger after the level.
static PREFIX: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(
        r"^\[?\d{4}[-/]\d\d[-/]\d\d[T ][\d:.,]+\S*\s+(?:(?<level>[A-Z]+ )\s*\d+ --- .*? : )?",
    )
    .expect("the pattern is valid")
});

/// Gives each step some of the lines up to the next step: those with the record's id, then an error, and then the first.
pub(crate) fn attach(explanation: &mut Explanation, log: &[LogLine]) {
    let id = explanation
        .record
        .as_deref()
        .and_then(|name| name.split('"').nth(1));
    let times: Vec<_> = explanation
        .steps
        .iter()
        .map(|step| step.at.map(Micros::duration))
        .collect();
    for (index, step) in explanation.steps.iter_mut().enumerate() {
        let Some(from) = times[index] else { continue };
        let next = times.get(index + 1).copied().flatten();
        let until = next
            .unwrap_or(Duration::MAX)
            .min(from.saturating_add(MAX_DELAY));
        let lines = log[log.partition_point(|line| line.at < from)..]
            .iter()
            .take_while(|line| line.at < until && !is_start_of_instance(&line.text))
            .map(|line| line.text.as_str())
            .filter(|text| !text.starts_with(LOG_MARK) && !text.trim().is_empty());
        step.log = choose(&lines.collect::<Vec<_>>(), id);
    }
}

/// The lines of a start say nothing about the kill or the exit before it.
fn is_start_of_instance(line: &str) -> bool {
    line.starts_with(LOG_MARK) && line.contains(INSTANCE_MARK)
}

fn choose(lines: &[&str], id: Option<&str>) -> Vec<String> {
    let mut indexes: Vec<_> = (0..lines.len()).collect();
    indexes.sort_by_cached_key(|index| {
        let line = lines[*index];
        let names_record = id.is_some_and(|id| line.contains(id));
        let is_error = last_error(std::iter::once(line)).is_some();
        (!(names_record && is_error), !is_error, !names_record)
    });
    indexes.truncate(MAX_LINES_PER_STEP);
    indexes.sort_unstable();
    indexes
        .into_iter()
        .map(|index| {
            PREFIX
                .replace(lines[index], "$level")
                .chars()
                .take(MAX_LINE_CHARS)
                .collect()
        })
        .collect()
}
