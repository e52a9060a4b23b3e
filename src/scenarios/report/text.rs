//! Formats names, times and metrics for people.

use std::time::Duration;

use crate::metrics::{Distribution, Metric, Unit};

/// Turns `leader-failover` into `Leader Failover`.
pub fn title(name: &str) -> String {
    let words = name.split('-').map(|word| {
        let mut letters = word.chars();
        letters
            .next()
            .map_or_default(|first| first.to_uppercase().to_string())
            + letters.as_str()
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Seconds as `0.21s`, or with a third decimal below 0.01 s.
pub(super) fn seconds(duration: Duration) -> String {
    let seconds = duration.as_secs_f64();
    if seconds >= 0.01 || seconds == 0.0 {
        format!("{seconds:.2}s")
    } else {
        format!("{seconds:.3}s")
    }
}

/// Formats `value` in the unit of `metric`. Times are passed in ms and shown in seconds, such as `0.21s`. Counts are
/// shown as whole numbers.
pub(super) fn format_value(metric: Metric, value: f64) -> String {
    match metric.unit() {
        Unit::Millis => seconds(Duration::from_secs_f64(value / 1e3)),
        Unit::Count => format!("{value:.0}"),
    }
}

/// Formats a distribution as `min 0.04s, p50 0.05s, p95 0.06s, max 0.07s`.
pub(super) fn distribution(metric: Metric, distribution: &Distribution) -> String {
    let show = |figure| format_value(metric, figure);
    format!(
        "min {}, p50 {}, p95 {}, max {}",
        show(distribution.min),
        show(distribution.p50),
        show(distribution.p95),
        show(distribution.max)
    )
}

/// A count with its noun: `1 run`, `2 runs`.
pub(super) fn count_with_noun(number: usize, noun: &str) -> String {
    match number {
        1 => format!("1 {noun}"),
        _ if noun.ends_with(char::is_uppercase) => format!("{number} {noun}S"),
        _ => format!("{number} {noun}s"),
    }
}

/// Replaces control characters, which texts from brokers may contain, with spaces.
pub(super) fn one_line(text: &str) -> String {
    text.chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hyphenated_names_are_converted_to_title_case() {
        assert_eq!(title("clean-startup"), "Clean Startup");
        assert_eq!(title("chaos"), "Chaos");
        assert_eq!(title(""), "");
    }

    #[test]
    fn durations_of_a_few_milliseconds_are_shown_as_seconds_with_three_decimals() {
        let shown = |micros| seconds(Duration::from_micros(micros));
        assert_eq!(shown(210_400), "0.21s");
        assert_eq!(shown(3_400), "0.003s");
        assert_eq!(shown(18_450_000), "18.45s");
        assert_eq!(shown(0), "0.00s");
    }
}
