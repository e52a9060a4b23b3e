//! The doubt about an output that has the missing ids, but not where its rule looks for them.
//!
//! The first round shows that for a regular output. A place for dead letters gets its first record only under a fault, and
//! may have another key, or wrap the input.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_model::rule::Side;
use chronik_protocol::records::Record;

use super::ids::{MIN_ID_CHARS, SortedInputs, rules_for_ids};
use crate::checks::matching::Occurrence;
use crate::crash_test::error::CrashTestError;
use crate::crash_test::harness::{Harness, place_in_topic};
use crate::late_output::names_dead_letters;
use crate::outcome::id_of;
use crate::report::ApplicationReport;

pub(super) async fn explain_by_wrong_place(
    harness: &Harness<'_>,
    report: &ApplicationReport,
) -> Result<Option<String>, CrashTestError> {
    for matching in rules_for_ids(report) {
        let missing = SortedInputs::of(&matching).missing;
        let late_topic = report.recording.late_output();
        // Such a command may list the regular outputs well, and the dead letters badly.
        let reads_late_topic = |side: &&Side| match side {
            Side::Command(text) => late_topic.is_some_and(|topic| text.contains(topic)),
            _ => false,
        };
        let commands = matching.rule.outputs.iter().filter(reads_late_topic);
        for side in matching.unused_outputs().chain(commands) {
            if let Some(remedy) = find_remedy(harness, side, &missing).await? {
                return Ok(Some(format!(
                    "missing ids have arrived, but {side} does not show them; {remedy}"
                )));
            }
        }
    }
    Ok(None)
}

/// The key or the field of `topic` that has the most ids of `inputs`. `None` if none has any, or if the topic cannot be read.
pub(super) async fn side_for_ids(
    harness: &Harness<'_>,
    topic: &str,
    inputs: &[Occurrence<'_>],
) -> Option<Side> {
    let records = harness.environment().last_records(topic).await.ok()?;
    Some(place_in_topic(topic, &records, &id_set(inputs))?.side)
}

/// `None` unless an id of `missing` is in the table or the topic of `side`, or in a topic that `side` may mean.
async fn find_remedy(
    harness: &Harness<'_>,
    side: &Side,
    missing: &[Occurrence<'_>],
) -> Result<Option<String>, CrashTestError> {
    let Some(first) = missing.first() else {
        return Ok(None);
    };
    if let Side::Column(column) = side {
        let rows = harness.environment().rows_with(first.id_text).await?;
        let is_in_table = rows.iter().any(|row| row.table == column.table);
        return Ok((is_in_table && first.id_text.len() >= MIN_ID_CHARS)
            .then(|| "name the column with the id, or a command that prints the ids".into()));
    }
    let checker = harness.checker();
    let written = checker.outputs_since(Duration::ZERO);
    // The name of the topic may be misspelled, or a command may fail to list it. A topic for logs or retries is no output.
    let unnamed = checker.recording.late_output();
    let unnamed = unnamed
        .filter(|topic| names_dead_letters(topic) && !checker.consumed_topics().contains(topic));
    let Some(topic) = side.topic(|name| written.contains(name)).or(unnamed) else {
        return Ok(None);
    };
    let records = harness.environment().last_records(topic).await?;
    let remedy = remedy_in_topic(side, topic, &records, &id_set(missing));
    Ok(remedy.map(|remedy| format!("if a record in {topic} counts as handled, {remedy}")))
}

fn remedy_in_topic(
    side: &Side,
    topic: &str,
    records: &[Record],
    missing: &BTreeSet<String>,
) -> Option<String> {
    if let Some(place) = place_in_topic(topic, records, missing) {
        // A record with the id in the right place belongs to an aborted transaction.
        let is_compared = side.topic(|name| name == topic).is_some()
            && records
                .iter()
                .filter_map(|record| id_of(side, topic, record))
                .any(|id| missing.contains(&id));
        return (!is_compared).then(|| match side {
            Side::Command(_) => format!("put {}| before the command in the rule", place.side),
            _ => format!("write {} in the rule instead", place.side),
        });
    }
    let parts = records
        .iter()
        .flat_map(|record| record.key.iter().chain(&record.value));
    let mut texts = parts.map(|bytes| String::from_utf8_lossy(bytes));
    let long_ids = || missing.iter().filter(|id| id.len() >= MIN_ID_CHARS);
    texts
        .any(|text| long_ids().any(|id| text.contains(id)))
        .then(|| {
            format!("write exec:COMMAND in the rule, with a command that prints the ids inside the records of {topic}")
        })
}

fn id_set(inputs: &[Occurrence<'_>]) -> BTreeSet<String> {
    inputs.iter().map(|input| input.id_text.into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remedy(key: &'static str, value: &'static str) -> Option<String> {
        remedy_for(&Side::Topic("dead".into()), key, value)
    }

    fn remedy_for(side: &Side, key: &'static str, value: &'static str) -> Option<String> {
        let record = Record {
            offset: 0,
            timestamp: 0,
            key: Some(key.into()),
            value: Some(value.into()),
            headers: Vec::new(),
        };
        remedy_in_topic(side, "dead", &[record], &["1234567".to_owned()].into())
    }

    #[test]
    fn a_dead_letter_with_the_id_in_another_place_gets_the_side_for_that_place() {
        let in_field = remedy("error", r#"{"order": {"id": 1234567}}"#).unwrap();
        assert!(in_field.contains("dead.order.id"), "{in_field}");
        let in_text = remedy("error", r#"{"input": "{\"id\": 1234567}"}"#).unwrap();
        assert!(in_text.contains("exec:"), "{in_text}");
    }

    #[test]
    fn a_dead_letter_that_a_command_or_a_misspelled_topic_misses_gets_the_side_for_its_topic() {
        for side in [Side::Command("true".into()), Side::Topic("daed".into())] {
            let remedy = remedy_for(&side, "1234567", "{}");
            assert!(remedy.unwrap().contains("dead"), "{side}");
        }
    }

    #[test]
    fn a_dead_letter_of_another_input_or_of_an_aborted_transaction_is_no_doubt() {
        assert_eq!(remedy("error", r#"{"id": 7654321}"#), None);
        assert_eq!(remedy("1234567", r#"{"id": 1234567}"#), None);
    }
}
