//! Formats the times and the numbers of a report.

use std::time::Duration;

use chronik_supervisor::traffic::Traffic;

/// Formats a time as `3.10 s`.
pub(crate) fn format_seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

/// Formats the time `at` for the report and names the last fault that began by then, if any. Example: `at 3.10 s,
/// during kill node-1`.
pub(crate) fn describe_time(traffic: &Traffic, at: Duration) -> String {
    let fault = traffic
        .faults
        .iter()
        .rfind(|fault| fault.began <= at)
        .map(|fault| {
            let word = if fault.ended.is_some_and(|ended| ended < at) {
                "after"
            } else {
                "during"
            };
            format!(", {word} {}", fault.fault)
        });
    format!("at {}{}", format_seconds(at), fault.unwrap_or_default())
}

/// Formats a number with thousands separators: `12,403`.
pub(crate) fn format_thousands(number: u64) -> String {
    indicatif::HumanCount(number).to_string()
}

/// A count with its noun: `1 record`, `12,403 records`.
pub fn format_count(number: u64, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", format_thousands(number))
}
