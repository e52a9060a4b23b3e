//! Parses dates and date math: `2026-01-31`, `now-1h/d`, `2026-01-31||+1M`.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use regex::Regex;
use time::{Date, Month, OffsetDateTime, PrimitiveDateTime, Time, UtcOffset};

/// Nanoseconds since the epoch.
pub(crate) type Nanos = i128;

pub(crate) const NANOS_PER_MS: Nanos = 1_000_000;

/// Whether a date that names a whole day, month or other period means its first or its last moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rounding {
    Down,
    Up,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    Year,
    Month,
    Week,
    Day,
    Hour,
    Minute,
    Second,
    Milli,
    Micro,
    Nano,
}

/// Maximum steps of date math in one expression.
const MAX_STEPS: usize = 16;

/// The first and the last moment that a date in a query means, such as a whole day. `now_ms` is the value of
/// `now`. Four digits are a year, and any other integer is ms. `None` if the text is no date.
pub(crate) fn period(text: &str, now_ms: i64) -> Option<RangeInclusive<Nanos>> {
    if text.len() != 4 && is_integer(text) {
        return text.parse().ok().map(period_of_ms);
    }
    let first = expression(text, now_ms, Rounding::Down)?.unix_timestamp_nanos();
    let last = expression(text, now_ms, Rounding::Up)?.unix_timestamp_nanos();
    Some(first..=last.max(first))
}

pub(crate) fn period_of_ms(ms: i64) -> RangeInclusive<Nanos> {
    let first = Nanos::from(ms) * NANOS_PER_MS;
    first..=first + NANOS_PER_MS - 1
}

/// The time of a text in a record, if it is a date with or without a time of day. The default zone is UTC.
pub(crate) fn instant(text: &str) -> Option<Nanos> {
    // This runs for many texts, so most of them must fail at once.
    if !matches!(text.as_bytes().get(7), Some(b'-' | b'/')) {
        return None;
    }
    Some(literal(text)?.0.unix_timestamp_nanos())
}

/// Whether a text begins as date math does, or has the shape `2026-1-31`. An id such as `2026-0001` has neither.
pub(crate) fn begins_like_date(text: &str) -> bool {
    static SHAPE: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^(?i:now *(?:[-+] *\d|/|$))|^\d{4}[-/]\d\d?[-/]\d")
            .expect("the pattern is valid")
    });
    SHAPE.is_match(text)
}

fn expression(text: &str, now_ms: i64, rounding: Rounding) -> Option<OffsetDateTime> {
    if let Some(steps) = text.strip_prefix("now") {
        return walk(from_ms(now_ms)?, steps, rounding);
    }
    if let Some((date, steps)) = text.split_once("||") {
        return walk(literal(date)?.0, steps, rounding);
    }
    let (from, unit) = literal(text)?;
    match rounding {
        Rounding::Down => Some(from),
        Rounding::Up => last_of(from, unit),
    }
}

/// Whether text consists of digits, with or without a minus sign before them.
fn is_integer(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
}

fn from_ms(ms: i64) -> Option<OffsetDateTime> {
    OffsetDateTime::from_unix_timestamp_nanos(Nanos::from(ms) * NANOS_PER_MS).ok()
}

/// Applies steps such as `+1d`, `-2h` and `/d`, in order.
fn walk(from: OffsetDateTime, steps: &str, rounding: Rounding) -> Option<OffsetDateTime> {
    let mut moment = from;
    let mut rest = steps;
    for _ in 0..MAX_STEPS {
        let Some(sign) = rest.chars().next() else {
            return Some(moment);
        };
        rest = &rest[sign.len_utf8()..];
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let count = match &rest[..digits] {
            "" => 1,
            count => count.parse::<i32>().ok()?,
        };
        let unit = rest[digits..].chars().next()?;
        rest = &rest[digits + unit.len_utf8()..];
        let unit = unit_of(unit)?;
        moment = match (sign, digits, rounding) {
            ('+', _, _) => add(moment, unit, count)?,
            ('-', _, _) => add(moment, unit, -count)?,
            ('/', 0, Rounding::Down) => first_of(moment, unit)?,
            ('/', 0, Rounding::Up) => last_of(first_of(moment, unit)?, unit)?,
            _ => return None,
        };
    }
    None
}

fn unit_of(letter: char) -> Option<Unit> {
    Some(match letter {
        'y' => Unit::Year,
        'M' => Unit::Month,
        'w' => Unit::Week,
        'd' => Unit::Day,
        'h' | 'H' => Unit::Hour,
        'm' => Unit::Minute,
        's' => Unit::Second,
        _ => return None,
    })
}

fn add(moment: OffsetDateTime, unit: Unit, count: i32) -> Option<OffsetDateTime> {
    let seconds = match unit {
        Unit::Year => return add_months(moment, count.checked_mul(12)?),
        Unit::Month => return add_months(moment, count),
        Unit::Week => 7 * 86_400,
        Unit::Day => 86_400,
        Unit::Hour => 3_600,
        Unit::Minute => 60,
        Unit::Second => 1,
        Unit::Milli => return moment.checked_add(time::Duration::milliseconds(count.into())),
        Unit::Micro => return moment.checked_add(time::Duration::microseconds(count.into())),
        Unit::Nano => return moment.checked_add(time::Duration::nanoseconds(count.into())),
    };
    moment.checked_add(time::Duration::seconds(seconds * i64::from(count)))
}

fn add_months(moment: OffsetDateTime, count: i32) -> Option<OffsetDateTime> {
    let months = moment
        .year()
        .checked_mul(12)?
        .checked_add(i32::from(u8::from(moment.month())) - 1)?;
    let months = months.checked_add(count)?;
    let year = months.div_euclid(12);
    let month = Month::try_from(u8::try_from(months.rem_euclid(12) + 1).ok()?).ok()?;
    let day = moment.day().min(month.length(year));
    let date = Date::from_calendar_date(year, month, day).ok()?;
    Some(moment.replace_date(date))
}

fn first_of(moment: OffsetDateTime, unit: Unit) -> Option<OffsetDateTime> {
    let time = moment.time();
    let (hour, minute, second) = time.as_hms();
    let date = moment.date();
    let date = match unit {
        Unit::Year => date.replace_ordinal(1).ok()?,
        Unit::Month => date.replace_day(1).ok()?,
        Unit::Week => {
            let back = date.weekday().number_days_from_monday();
            date.checked_sub(time::Duration::days(back.into()))?
        }
        _ => date,
    };
    let time = match unit {
        Unit::Hour => Time::from_hms(hour, 0, 0),
        Unit::Minute => Time::from_hms(hour, minute, 0),
        Unit::Second => Time::from_hms(hour, minute, second),
        Unit::Milli | Unit::Micro | Unit::Nano => return Some(moment),
        _ => Ok(Time::MIDNIGHT),
    };
    Some(moment.replace_date(date).replace_time(time.ok()?))
}

/// The last moment of the unit that begins at `first`.
fn last_of(first: OffsetDateTime, unit: Unit) -> Option<OffsetDateTime> {
    match add(first, unit, 1) {
        Some(next) => next.checked_sub(time::Duration::NANOSECOND),
        // The `time` crate supports no dates after the year 9999.
        None => Some(PrimitiveDateTime::MAX.assume_utc()),
    }
}

/// Parses `2026[-01[-31[T12[:30[:00[.123]]]]]][Z|+02:00]`. The date may have slashes instead of dashes. Also
/// returns the smallest unit that is given.
fn literal(text: &str) -> Option<(OffsetDateTime, Unit)> {
    let (date, time) = match text.split_once(['T', ' ']) {
        Some((date, time)) => (date, Some(time)),
        None => (text, None),
    };
    let mut parts = date.split(['-', '/']);
    let year = digits(parts.next()?, 4)?;
    let month = parts.next().map(|month| digits(month, 2));
    let day = parts.next().map(|day| digits(day, 2));
    if parts.next().is_some() || (time.is_some() && day.is_none()) {
        return None;
    }
    let unit = match (month, day) {
        (None, _) => Unit::Year,
        (_, None) => Unit::Month,
        _ => Unit::Day,
    };
    let month = Month::try_from(month.unwrap_or(Some(1))? as u8).ok()?;
    let date = Date::from_calendar_date(year, month, day.unwrap_or(Some(1))? as u8).ok()?;
    let Some(time) = time else {
        return Some((date.midnight().assume_utc(), unit));
    };
    let (time, offset) = zoned(time)?;
    let (time, unit) = clock(time)?;
    let moment = OffsetDateTime::new_in_offset(date, time, offset);
    Some((moment, unit))
}

fn digits(text: &str, width: usize) -> Option<i32> {
    let plain = text.len() == width && text.bytes().all(|byte| byte.is_ascii_digit());
    plain.then(|| text.parse().ok())?
}

/// A name after the offset is ignored, as in Go's `+0100 CET` and Java's `+01:00[Europe/Paris]`. Without an offset, the
/// only names are those of UTC.
fn zoned(text: &str) -> Option<(&str, UtcOffset)> {
    let (time, zone) = text.split_at(text.find([' ', '+', '-', 'Z', 'z']).unwrap_or(text.len()));
    let zone = zone.trim_start().split([' ', '[']).next()?;
    if ["", "Z", "z", "UTC", "GMT"].contains(&zone) {
        return Some((time, UtcOffset::UTC));
    }
    if !zone.starts_with(['+', '-']) {
        return None;
    }
    let sign = if zone.starts_with('-') { -1 } else { 1 };
    let (hours, minutes) = match zone[1..].split_once(':') {
        Some(parts) => parts,
        None if zone.len() == 5 => zone[1..].split_at_checked(2)?,
        None => (&zone[1..], "00"),
    };
    let hours = digits(hours, 2)? as i8;
    let minutes = digits(minutes, 2)? as i8;
    let offset = UtcOffset::from_hms(sign * hours, sign * minutes, 0).ok()?;
    Some((time, offset))
}

fn clock(text: &str) -> Option<(Time, Unit)> {
    let (text, fraction) = match text.split_once(['.', ',']) {
        Some((text, fraction)) => (text, Some(fraction)),
        None => (text, None),
    };
    let mut parts = text.split(':');
    let hour = digits(parts.next()?, 2)? as u8;
    let minute = parts.next().map(|part| digits(part, 2));
    let second = parts.next().map(|part| digits(part, 2));
    if parts.next().is_some() || (fraction.is_some() && second.is_none()) {
        return None;
    }
    let unit = match (minute, second, fraction.map(str::len)) {
        (None, ..) => Unit::Hour,
        (_, None, _) => Unit::Minute,
        (.., None) => Unit::Second,
        (.., Some(..=3)) => Unit::Milli,
        (.., Some(..=6)) => Unit::Micro,
        _ => Unit::Nano,
    };
    let nanos = fraction.map_or(Some(0), nanos)?;
    let minute = minute.unwrap_or(Some(0))?;
    let second = second.unwrap_or(Some(0))?;
    let time = Time::from_hms_nano(hour, minute as u8, second as u8, nanos).ok()?;
    Some((time, unit))
}

fn nanos(fraction: &str) -> Option<u32> {
    let plain = (1..=9).contains(&fraction.len()) && fraction.bytes().all(|b| b.is_ascii_digit());
    plain.then(|| format!("{fraction:0<9}").parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-03-31T10:20:30.500Z
    const NOW: i64 = 1_774_952_430_500;

    fn down(text: &str) -> i64 {
        (period(text, NOW).unwrap().start() / NANOS_PER_MS) as i64
    }

    fn up(text: &str) -> i64 {
        (period(text, NOW).unwrap().end() / NANOS_PER_MS) as i64
    }

    #[test]
    fn the_date_math_parser_evaluates_expressions_relative_to_now() {
        assert_eq!(down("now"), NOW);
        assert_eq!(down("now-1h"), NOW - 3_600_000);
        assert_eq!(down("now/d"), down("2026-03-31"));
        assert_eq!(up("now/d"), down("2026-04-01") - 1);
        assert_eq!(down("now-1M"), down("2026-02-28T10:20:30.500"));
        assert_eq!(down("now+1y-1d/M"), down("2027-03-01"));
        assert_eq!(down("now/w"), down("2026-03-30"));
    }

    #[test]
    fn a_partial_date_rounds_to_the_start_or_end_of_the_period_that_it_names() {
        assert_eq!(down("1970-01-01"), 0);
        assert_eq!(down("1970-01-01T00:00:01.5Z"), 1_500);
        assert_eq!(down("1970-01-01T02:00+02:00"), 0);
        assert_eq!(up("1970-01-01"), 86_400_000 - 1);
        assert_eq!(up("1970-01"), down("1970-02-01") - 1);
        assert_eq!(up("1970"), down("1971-01-01") - 1);
        assert_eq!(up("9999-12-31"), 253_402_300_799_999);
        assert_eq!(up("1970-01-01T00:00:01.5Z"), 1_500);
        assert_eq!(down("1774952430500"), NOW);
        assert_eq!(down("2024-01-31||+1M"), down("2024-02-29"));
    }

    #[test]
    fn a_text_in_a_record_is_a_date_only_if_it_names_a_day() {
        assert_eq!(instant("1970-01-02"), Some(86_400_000 * NANOS_PER_MS));
        assert_eq!(instant("1970/01/01 00:00:00.000002"), Some(2000));
        assert_eq!(instant("1970-01-01T00:00:01Z"), Some(1000 * NANOS_PER_MS));
        assert_eq!(instant("1970-01-01T00:00:01"), Some(1000 * NANOS_PER_MS));
        assert_eq!(instant("1970-01-01T01:00:00+01:00"), Some(0));
        for time in [
            "01:00:00 +0100",
            "01:00:00 +01:00",
            "01:00:00 +0100 CET",
            "00:00:00 UTC",
            "00:00Z[UTC]",
            "01:00+01:00[Europe/Paris]",
        ] {
            assert_eq!(instant(&format!("1970-01-01 {time}")), Some(0), "{time}");
        }
        for text in [
            "1970-01-01 01:00:00 CET",
            "",
            "1970",
            "1970-01",
            "1970-13-01",
            "1970-01-01 and",
            "1970-01-0é",
        ] {
            assert_eq!(instant(text), None, "{text}");
        }
    }

    #[test]
    fn an_invalid_date_is_no_period() {
        for text in [
            "",
            "yesterday",
            "now-",
            "now-1",
            "now-1x",
            "now/2d",
            "2026-13-01",
            "2026-02-30",
            "2026-01-01T",
            "2026-01-01T25",
            "2026-01-01T10:00+99:99",
            "2026-01T10",
            "||",
            "now+999999999y",
            "2026-01-01||*1d",
            "nowé",
            "2026-01-01T10:00:00.",
            "now+1d+1d+1d+1d+1d+1d+1d+1d+1d+1d+1d+1d+1d+1d+1d+1d+1d",
        ] {
            assert_eq!(period(text, NOW), None, "{text}");
        }
    }
}
