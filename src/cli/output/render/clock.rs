//! Timestamps: UTC, RFC 3339, milliseconds.

use std::time::{SystemTime, UNIX_EPOCH};

use time::OffsetDateTime;

/// Formats a time as `2026-01-31T12:00:00.000Z`.
pub(crate) fn timestamp(time: SystemTime) -> String {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    timestamp_of(since.as_millis() as i64).unwrap_or_default()
}

/// Formats `ms`, in milliseconds since the Unix epoch, as a UTC timestamp such as `2024-01-31T12:00:00.000Z`. `None` if
/// the year is before 1970 or after 9999.
pub(crate) fn timestamp_of(ms: i64) -> Option<String> {
    let nanos = i128::from(ms) * 1_000_000;
    let time = OffsetDateTime::from_unix_timestamp_nanos(nanos).ok()?;
    let (year, month, day) = time.to_calendar_date();
    let (hour, minute, second, milli) = time.to_hms_milli();
    let month = u8::from(month);
    (ms >= 0).then(|| {
        format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z")
    })
}

/// The current time of day in UTC, such as `12:00:00`.
pub(crate) fn time_of_day() -> String {
    let timestamp = timestamp(SystemTime::now());
    timestamp.get(11..19).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unix_milliseconds_are_formatted_as_iso_8601_timestamps_in_utc() {
        let at = |seconds: i64| timestamp_of(seconds * 1000).unwrap();
        assert_eq!(at(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(at(951_782_400), "2000-02-29T00:00:00.000Z");
        assert_eq!(at(1_767_225_599), "2025-12-31T23:59:59.000Z");
        assert_eq!(timestamp_of(-1), None);
        assert_eq!(timestamp_of(i64::MAX), None);
    }
}
