//! A place in each partition of a topic, as `consume --offset` and `group reset --to` name it.

use std::collections::BTreeMap;
use std::str::FromStr;

use chronik_client::CallError;
use chronik_client::admin::{ClusterAdmin, OffsetSpec};
use chronik_model::parse_duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const EXPECTED: &str = "expected start, end, an offset, or a time: @-5m, @2026-01-31, @2026-01-31T09:00:00Z, or @MS since 1970";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogPosition {
    Start,
    End,
    Offset(i64),
    /// This many offsets before the end.
    BeforeEnd(i64),
    /// The first record at or after this Unix time in ms.
    Time(i64),
}

impl FromStr for LogPosition {
    type Err = &'static str;

    /// Takes the spellings of rpk, kcat and Kafka's tools.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some(time) = text.strip_prefix('@').or(text.strip_prefix("s@")) {
            return unix_ms(time)
                .filter(|ms| *ms >= 0)
                .map(Self::Time)
                .ok_or(EXPECTED);
        }
        match (text, text.parse::<i64>()) {
            ("start" | "earliest" | "beginning" | "oldest", _) => Ok(Self::Start),
            ("end" | "latest" | "newest", _) => Ok(Self::End),
            (_, Ok(offset @ 0..)) => Ok(Self::Offset(offset)),
            (_, Ok(negative)) => Ok(Self::BeforeEnd(negative.saturating_neg())),
            (_, Err(_)) => Err(EXPECTED),
        }
    }
}

/// A date or a time without a zone is in UTC.
fn unix_ms(text: &str) -> Option<i64> {
    if let Ok(ms) = text.parse() {
        return Some(ms);
    }
    let time = match text.strip_prefix('-') {
        Some(ago) => {
            OffsetDateTime::now_utc().checked_sub(parse_duration(ago).ok()?.try_into().ok()?)?
        }
        None => ["", "Z", "T00:00:00Z"]
            .iter()
            .find_map(|rest| OffsetDateTime::parse(&format!("{text}{rest}"), &Rfc3339).ok())?,
    };
    i64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()
}

impl LogPosition {
    /// The nearest offset that the log has, by partition. Fails if the topic is unknown or a leader does not answer.
    pub(crate) async fn offsets(
        self,
        admin: &ClusterAdmin,
        topic: &str,
        only_partition: Option<u32>,
    ) -> Result<BTreeMap<u32, i64>, CallError> {
        let mut offsets = BTreeMap::new();
        for (partition, range) in admin.offset_ranges(topic, only_partition).await? {
            let offset = match self {
                Self::Start => range.start,
                Self::End => range.end,
                Self::Offset(offset) => offset,
                Self::BeforeEnd(count) => range.end.saturating_sub(count),
                Self::Time(ms) => match admin.offset(topic, partition, OffsetSpec::Time(ms)).await?
                {
                    ..0 => range.end,
                    offset => offset,
                },
            };
            offsets.insert(partition, offset.max(range.start).min(range.end));
        }
        Ok(offsets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_a_number_or_a_date_since_1970() {
        for text in [
            "@86400000",
            "s@86400000",
            "@1970-01-02",
            "@1970-01-02T00:00:00",
            "@1970-01-02T01:00:00+01:00",
        ] {
            assert_eq!(text.parse(), Ok(LogPosition::Time(86_400_000)), "{text}");
        }
        for text in ["", "@", "@-1", "@1969-12-31", "@-999999999h", "e@5", "1:5"] {
            assert_eq!(text.parse::<LogPosition>(), Err(EXPECTED), "{text}");
        }
    }
}
