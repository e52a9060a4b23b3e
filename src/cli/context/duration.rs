//! Durations: formatted as milliseconds, and parsed for `--for`.

use std::time::Duration;

use chronik_model::{DurationError, parse_duration};

/// Milliseconds with fractions, for JSON fields whose name ends in `_ms`.
pub(crate) fn millis(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 1e6).round() / 1e3
}

/// Parses how long a fault lasts, such as `5s`. Fails if the duration is malformed or zero.
pub(crate) fn parse_fault_duration(text: &str) -> Result<Duration, LastingError> {
    let duration = parse_duration(text)?;
    if duration.is_zero() {
        return Err(LastingError::Zero);
    }
    Ok(duration)
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LastingError {
    #[error(transparent)]
    Syntax(#[from] DurationError),
    #[error("the duration must be longer than zero")]
    Zero,
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_converts_to_fractional_milliseconds_without_rounding() {
        assert!((millis(Duration::from_micros(1500)) - 1.5).abs() < 1e-9);
    }

    #[test]
    fn a_fault_duration_must_not_be_zero() {
        assert_eq!(parse_fault_duration("10s"), Ok(Duration::from_secs(10)));
        assert!(parse_fault_duration("0s").is_err() && parse_fault_duration("soon").is_err());
    }
}
