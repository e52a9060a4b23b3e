//! The times in histories and reports.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Microseconds since the start of a test, on a monotonic clock, or the length of a time.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Micros(pub u64);

impl Micros {
    pub const MAX: Self = Self(u64::MAX);

    /// Converts a duration to whole microseconds, saturating at `u64::MAX`.
    pub fn of(elapsed: Duration) -> Self {
        Self(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX))
    }

    pub fn duration(self) -> Duration {
        Duration::from_micros(self.0)
    }

    /// The time in milliseconds, with fractions.
    pub fn ms(self) -> f64 {
        self.0 as f64 / 1e3
    }

    /// The period of this length that ends at this time.
    pub fn preceding(self, length: Duration) -> std::ops::Range<Self> {
        Self::of(self.duration().saturating_sub(length))..self
    }

    /// The duration from `earlier` to this time. Zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

/// The duration in milliseconds, with microsecond precision.
pub fn millis(duration: Duration) -> f64 {
    Micros::of(duration).ms()
}

impl fmt::Display for Micros {
    /// Seconds with three decimals, for example `1.250s`. Histories keep the microseconds.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3}s", self.duration().as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_timestamp_is_displayed_in_seconds_with_three_decimal_places() {
        assert_eq!(Micros(1_250_013).to_string(), "1.250s");
        assert_eq!(Micros(5).since(Micros(7)), Duration::ZERO);
    }
}
