//! Parses and formats durations for users: `200ms`, `10s`, `1.5s`, `1m30s`, `2h`, or a plain number
//! of seconds.

use std::time::Duration;

use regex::Regex;

/// Hours, minutes, seconds and milliseconds in this order, or a plain number of seconds. `N` stands
/// for digits with at most one decimal point.
const FORMAT: &str = r"^(?:(N)h)?(?:(N)m)?(?:(N)s)?(?:(N)ms)?$|^(N)$";
/// The unit of each capture group of [`FORMAT`], in seconds.
const UNITS: [f64; 5] = [3600.0, 60.0, 1.0, 0.001, 1.0];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}: expected a duration such as 200ms, 10s, 1m30s or 2h")]
pub struct DurationError(pub String);

/// Parses text such as `500ms` or `1m30s`; a bare number means seconds. Fails on an invalid number, an
/// unknown unit, or units that are not in descending order.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    read(text).ok_or_else(|| DurationError(text.to_owned()))
}

fn read(text: &str) -> Option<Duration> {
    let format = Regex::new(&FORMAT.replace('N', r"[0-9]+(?:\.[0-9]+)?")).expect("it is valid");
    let parts = format.captures(text).filter(|_| !text.is_empty())?;
    let mut seconds = 0.0;
    for (amount, unit) in parts.iter().skip(1).zip(UNITS) {
        seconds += amount
            .map_or(Ok(0.0), |amount| amount.as_str().parse::<f64>())
            .ok()?
            * unit;
    }
    let exact = Duration::try_from_secs_f64(seconds).ok()?;
    // Floating-point numbers cannot represent a tenth of a millisecond exactly, so round to
    // microseconds.
    let micros = u64::try_from((exact.as_nanos() + 500) / 1000).ok()?;
    Some(Duration::from_micros(micros))
}

/// Formats a duration in the largest unit that needs no fraction. [`parse_duration`] reads the text
/// back, exact to the microsecond.
pub fn show_duration(duration: Duration) -> String {
    let micros = duration.as_micros();
    let whole = |unit: u128| micros >= unit && micros.is_multiple_of(unit);
    if whole(3_600_000_000) {
        return format!("{}h", micros / 3_600_000_000);
    }
    if whole(60_000_000) {
        return format!("{}m", micros / 60_000_000);
    }
    if whole(1_000_000) {
        return format!("{}s", micros / 1_000_000);
    }
    if micros.is_multiple_of(1000) {
        return format!("{}ms", micros / 1000);
    }
    format!("{}.{:03}ms", micros / 1000, micros % 1000)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_duration_parser_accepts_milliseconds_seconds_minutes_and_hours() {
        let read = |text| parse_duration(text).unwrap();
        assert_eq!(read("200ms"), Duration::from_millis(200));
        assert_eq!(read("10s"), Duration::from_secs(10));
        assert_eq!(read("1.5s"), Duration::from_millis(1500));
        assert_eq!(read("1m"), Duration::from_mins(1));
        assert_eq!(read("2h"), Duration::from_hours(2));
        assert_eq!(read("0s"), Duration::ZERO);
    }

    #[test]
    fn a_duration_such_as_1m30s_parses_only_if_larger_units_come_first() {
        let read = |text| parse_duration(text).unwrap();
        assert_eq!(read("1m30s"), Duration::from_secs(90));
        assert_eq!(read("1h5ms"), Duration::from_millis(3_600_005));
        assert_eq!(read("1h2m3s4ms"), Duration::from_millis(3_723_004));
        for text in ["30s1m", "1s1s", "1m30", "1mm", "1m 30s", "1ms1s", "m30s"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_number_without_a_unit_means_seconds() {
        let read = |text| parse_duration(text).unwrap();
        assert_eq!(read("10"), Duration::from_secs(10));
        assert_eq!(read("1.5"), Duration::from_millis(1500));
        assert_eq!(read("0"), Duration::ZERO);
    }

    #[test]
    fn invalid_durations_are_rejected() {
        for text in [
            "", "s", "-1s", "-1", "1.", "1e3", "+1s", ".s", "1..5s", "1e3s", "infs", "nanms",
            "1 s", "10d", "9s9",
        ] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
        let far = format!("{}h", "9".repeat(400));
        assert!(parse_duration(&far).is_err());
    }

    #[test]
    fn a_duration_is_formatted_in_the_largest_whole_unit() {
        let show = |micros| show_duration(Duration::from_micros(micros));
        assert_eq!(show(200_000), "200ms");
        assert_eq!(show(1_500_000), "1500ms");
        assert_eq!(show(120_000_000), "2m");
        assert_eq!(show(7_200_000_000), "2h");
        assert_eq!(show(1_250), "1.250ms");
        assert_eq!(show(0), "0ms");
    }

    proptest! {
        #[test]
        fn parsing_a_formatted_duration_returns_the_original_duration(micros in 0u64..100_000_000_000) {
            let duration = Duration::from_micros(micros);
            prop_assert_eq!(parse_duration(&show_duration(duration)), Ok(duration));
        }

        #[test]
        fn parsing_arbitrary_text_does_not_panic(text in "\\PC{0,20}") {
            let _ = parse_duration(&text);
        }
    }
}
