//! The doubt about an input in a store, such as a row of an outbox, that has no output after a fault.
//!
//! No commit shows that the service has given up on such an input. A correct publisher may have claimed the row, and send it
//! again when its lease or its back-off has ended, which can take many minutes.

use std::collections::BTreeSet;

use serde_json::Value;

use super::ids::{MIN_ID_CHARS, SortedInputs, rules_for_ids};
use crate::checks::matching::Occurrence;
use crate::crash_test::dependency::DependencyRelay;
use crate::crash_test::error::CrashTestError;
use crate::crash_test::feed::numbers::last_number;
use crate::crash_test::harness::Harness;
use crate::finding::{FindingKind, Severity};
use crate::postgres::TableRow;
use crate::report::ApplicationReport;

/// Each compared input costs a search of all tables.
const COMPARED_INPUTS: usize = 5;
/// A larger number is an id or an amount, and not a status or a count of attempts.
const MAX_STATUS: u64 = 9;

/// The table of a row, and those of its values that can say whether it has been sent.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RowState {
    table: String,
    /// Whether the service can have marked the row.
    has_updates: bool,
    /// By the name of the column. `None` stands for an id, a time or a payload.
    values: Vec<(String, Option<String>)>,
}

impl RowState {
    fn of(row: TableRow) -> Self {
        let status = |value: &Value| {
            let is_status = match value {
                Value::Null | Value::Bool(_) => true,
                Value::Number(number) => number.as_u64().is_some_and(|number| number <= MAX_STATUS),
                Value::String(text) => !text.contains(|letter: char| letter.is_ascii_digit()),
                Value::Array(_) | Value::Object(_) => false,
            };
            is_status.then(|| value.to_string())
        };
        let values = row.values.into_iter();
        Self {
            table: row.table,
            has_updates: row.has_updates,
            values: values.map(|(name, value)| (name, status(&value))).collect(),
        }
    }
}

/// A user who has set `--timeout` has said how long an output may take, so there is no doubt then.
pub(super) async fn explain_by_lease(
    harness: &Harness<'_>,
    report: &ApplicationReport,
) -> Option<String> {
    let is_only_missing = report
        .findings
        .iter()
        .filter(|finding| finding.severity == Severity::Error)
        .all(|finding| finding.kind == FindingKind::MissingOutput);
    if harness.plan().has_chosen_timeout || !is_only_missing {
        return None;
    }
    let mut evidence = None;
    for matching in rules_for_ids(report) {
        let inputs = SortedInputs::of(&matching);
        if let Some(first) = inputs.missing.first() {
            if first.partition.is_some() {
                return None;
            }
            evidence = Some(evidence_of_later_send(harness, &inputs).await?);
        }
    }
    Some(format!(
        "{}. The service may still send them after a lease or a back-off. Set --timeout to more than the longest lease or back-off of the service; an input that waits longer then gives FAIL. Each kill may take that time, so shorten the lease for the test if you can",
        evidence?
    ))
}

/// `None` if the service has nothing from which it could send one of the missing inputs later.
async fn evidence_of_later_send(
    harness: &Harness<'_>,
    inputs: &SortedInputs<'_>,
) -> Option<String> {
    match compare_rows(harness, inputs).await {
        Ok(RowComparison::LikeSentRows) => None,
        Ok(RowComparison::DiffersIn(table)) => Some(format!(
            "in the table {table}, the service keeps these inputs in another state than the sent ones"
        )),
        Ok(RowComparison::NoMarks) if has_stopped_polling(harness) => None,
        Ok(RowComparison::NoMarks) | Err(_) => {
            Some("the test cannot see whether the service has marked these inputs as sent".into())
        }
    }
}

enum RowComparison {
    /// The test cannot find the rows, because their store is not PostgreSQL or their ids are too short. Or the service
    /// never updates their tables, and so may keep a cursor elsewhere.
    NoMarks,
    /// The rows of some missing input say that it has been sent, or say nothing about that.
    LikeSentRows,
    /// Each compared input has a row that is unlike those of the sent inputs. This is the table of one such row.
    DiffersIn(String),
}

async fn compare_rows(
    harness: &Harness<'_>,
    inputs: &SortedInputs<'_>,
) -> Result<RowComparison, CrashTestError> {
    let mut all = inputs.arrived.iter().chain(&inputs.missing);
    if all.any(|input| input.id_text.len() < MIN_ID_CHARS) {
        return Ok(RowComparison::NoMarks);
    }
    // The last outputs may be from the batch that the fault has interrupted, whose rows are not marked yet.
    let mut oldest_first = Vec::from_iter(&inputs.arrived);
    oldest_first.sort_by_key(|input| last_number(input.id_text));
    let mut sent = BTreeSet::new();
    for input in oldest_first.into_iter().take(COMPARED_INPUTS) {
        sent.extend(states_of(harness, input).await?);
    }
    let mut comparison = RowComparison::NoMarks;
    for input in inputs.missing.iter().take(COMPARED_INPUTS) {
        let states = states_of(harness, input).await?;
        match states.difference(&sent).next() {
            Some(state) => comparison = RowComparison::DiffersIn(state.table.clone()),
            None if states.iter().any(|state| state.has_updates) => {
                return Ok(RowComparison::LikeSentRows);
            }
            None => {}
        }
    }
    Ok(comparison)
}

async fn states_of(
    harness: &Harness<'_>,
    input: &Occurrence<'_>,
) -> Result<BTreeSet<RowState>, CrashTestError> {
    let rows = harness.environment().rows_with(input.id_text).await?;
    Ok(rows.into_iter().map(RowState::of).collect())
}

/// Whether the service has sent nothing to any of its servers at the end of the wait for the missing outputs. A publisher
/// with a lease would have polled its store.
fn has_stopped_polling(harness: &Harness<'_>) -> bool {
    let watch = harness.server_watch();
    let mut dependencies = harness.plan().dependencies.iter();
    let knows_servers =
        watch.has_looked || dependencies.any(|server| server.compose_service().is_some());
    let relays = harness.relays();
    let relays_all_servers = knows_servers && !relays.is_empty() && watch.servers.is_empty();
    let idle_time = harness.plan().timeout * 4 / 5;
    let mut idle_times = relays.iter().filter_map(DependencyRelay::idle_time);
    relays_all_servers && idle_times.all(|time| time > idle_time)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn state(values: Value) -> RowState {
        RowState::of(TableRow {
            table: "outbox".into(),
            has_updates: true,
            values: serde_json::from_value(values).unwrap(),
        })
    }

    #[test]
    fn rows_differ_in_their_status_and_not_in_their_ids_times_or_payloads() {
        let row = |id: u64| json!({"id": id, "payload": {"id": id}, "status": "sent", "tries": 1, "sent_at": format!("12:{id}")});
        assert_eq!(state(row(41)), state(row(42)));
        for (column, value) in [
            ("status", json!("claimed")),
            ("tries", json!(2)),
            ("sent_at", Value::Null),
        ] {
            let mut pending = row(42);
            pending[column] = value;
            assert_ne!(state(row(41)), state(pending), "{column}");
        }
    }
}
