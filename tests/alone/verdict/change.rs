//! Changes one thing in one answer of a broker.
//!
//! An event is changed in its JSON form, at a random place. So this module knows no field by name
//! except those that the client chooses, and a new field is tested as soon as it is recorded.

use std::collections::BTreeMap;

use chronik_scenarios::history::{Event, History, Records, ValueId};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};

/// The fields of an event that come from the client, its clock, or other fields.
const NOT_ANSWERED: [&str; 24] = [
    "client",
    "number",
    "connection",
    "identity",
    "partition",
    "values",
    "intended",
    "sent",
    "answered",
    "at",
    "began",
    "ended",
    "broker",
    "node",
    "asked",
    "assignment",
    "goal",
    "group",
    "generation",
    "transactional_id",
    "session",
    "input",
    "from",
    "unread",
];
/// The same for single kinds of events.
const NOT_ANSWERED_IN: [(&str, &str); 3] = [
    ("commit", "offset"),
    ("transaction", "end"),
    ("replica", "end"),
];

/// The events with answers of brokers, one list for each kind that the history has.
pub(crate) fn answers(history: &History) -> Vec<Vec<Event>> {
    fn list<T: Clone>(events: &[T], event: fn(T) -> Event) -> Vec<Event> {
        events.iter().cloned().map(event).collect()
    }
    let mut lists = vec![
        list(&history.attempts, Event::Produce),
        list(&history.reads, Event::Read),
        list(&history.replicas, Event::Replica),
        list(&history.searches, Event::Search),
        list(&history.transactions, Event::Transaction),
        list(&history.stable_reads, Event::StableRead),
        list(&history.commits, Event::Commit),
        list(&history.committed, Event::Committed),
        list(&history.metadata, Event::Metadata),
        list(&history.log_ends, Event::LogEnd),
        list(&history.listed_ends, Event::ListedEnd),
    ];
    lists.retain(|list| !list.is_empty());
    lists
}

/// Puts an event in the place of another one of its kind. `None` if no history can have the event.
pub(crate) fn replace(history: &mut History, place: usize, event: Event) -> Option<()> {
    fn put<T>(list: &mut [T], place: usize, new: &mut Vec<T>) {
        if let Some(new) = new.pop() {
            list[place] = new;
        }
    }
    let mut new = History::new(history.header.clone());
    new.topics.clone_from(&history.topics);
    new.push(event).ok()?;
    put(&mut history.attempts, place, &mut new.attempts);
    put(&mut history.reads, place, &mut new.reads);
    put(&mut history.replicas, place, &mut new.replicas);
    put(&mut history.searches, place, &mut new.searches);
    put(&mut history.transactions, place, &mut new.transactions);
    put(&mut history.stable_reads, place, &mut new.stable_reads);
    put(&mut history.commits, place, &mut new.commits);
    put(&mut history.committed, place, &mut new.committed);
    put(&mut history.metadata, place, &mut new.metadata);
    put(&mut history.log_ends, place, &mut new.log_ends);
    put(&mut history.listed_ends, place, &mut new.listed_ends);
    Some(())
}

/// One event of each shape, so that rare answers such as errors are drawn as often as common ones.
pub(crate) fn one_of_each_shape(events: &[Event]) -> Vec<Event> {
    fn shape(value: &Value) -> String {
        match value {
            Value::Object(fields) => {
                let code = fields.get("code").map(Value::to_string);
                let fields = fields
                    .iter()
                    .map(|(name, value)| name.clone() + &shape(value));
                fields.chain(code).collect()
            }
            Value::Null => String::from("null"),
            Value::String(text) if text.chars().all(char::is_alphabetic) => text.clone(),
            _ => String::new(),
        }
    }
    let shapes: BTreeMap<_, _> = events
        .iter()
        .map(|event| (shape(&json!(event)), event))
        .collect();
    shapes.into_values().cloned().collect()
}

#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) event: Event,
    /// The place as a JSON pointer, and what happened there.
    pub(crate) what: String,
}

/// Changes an event at a random place. It may get the answer that `other` has there. `None` if the
/// draw changes nothing, or the result is no event.
pub(crate) fn change(event: &Event, other: &Event, rng: &mut StdRng) -> Option<Change> {
    let mut changed = expanded(event);
    let other = expanded(other);
    let pointer = place(&changed, rng)?;
    let target = changed.pointer_mut(&pointer)?;
    let how = match target {
        Value::Array(items) if !items.is_empty() && rng.random_ratio(3, 4) => rearrange(items, rng),
        Value::Number(number) if rng.random_ratio(3, 4) => {
            let by = *[-100, -3, -2, -1, 1, 2, 3, 100].choose(rng)?;
            *target = json!(number.as_i64()?.checked_add(by)?);
            format!("add {by}")
        }
        _ => {
            target.clone_from(other.pointer(&pointer)?);
            String::from("take the answer of another event")
        }
    };
    if changed == expanded(event) {
        return None;
    }
    visit_records(&mut changed, compress)?;
    Some(Change {
        event: serde_json::from_value(changed).ok()?,
        what: format!("{pointer}: {how}"),
    })
}

fn rearrange(items: &mut Vec<Value>, rng: &mut StdRng) -> String {
    let one = rng.random_range(0..items.len());
    let other = rng.random_range(0..items.len());
    // The ends of a list are where a check is most likely off by one.
    let one = *[0, one, one, items.len() - 1].choose(rng).unwrap_or(&one);
    match rng.random_range(0..3) {
        0 => format!("drop {}", items.remove(one)),
        1 => {
            items.insert(other, items[one].clone());
            format!("repeat item {one} at {other}")
        }
        _ => {
            items.swap(one, other);
            format!("swap items {one} and {other}")
        }
    }
}

/// Chooses a field that a broker has answered, and walks into it for a random number of steps.
fn place(event: &Value, rng: &mut StdRng) -> Option<String> {
    let (kind, fields) = event.as_object()?.iter().next()?;
    let answered = fields.as_object()?.keys().filter(|name| {
        !NOT_ANSWERED.contains(&name.as_str()) && !NOT_ANSWERED_IN.contains(&(kind, name))
    });
    let mut pointer = format!("/{kind}/{}", answered.collect::<Vec<_>>().choose(rng)?);
    while rng.random_ratio(3, 4) {
        let step = match event.pointer(&pointer)? {
            Value::Object(fields) => (*fields.keys().collect::<Vec<_>>().choose(rng)?).clone(),
            Value::Array(items) if !items.is_empty() => {
                rng.random_range(0..items.len()).to_string()
            }
            _ => break,
        };
        pointer = format!("{pointer}/{step}");
    }
    Some(pointer)
}

/// An event as JSON, with a list of single records in place of each [`Records`].
fn expanded(event: &Event) -> Value {
    let mut event = json!(event);
    visit_records(&mut event, expand).expect("an event has valid records");
    event
}

fn visit_records(event: &mut Value, convert: fn(&Value) -> Option<Value>) -> Option<()> {
    let places = [
        "/read/answer/records/records",
        "/replica/records",
        "/stable_read/records",
        "/search/hits",
    ];
    for pointer in places {
        if let Some(records) = event.pointer_mut(pointer) {
            *records = convert(records)?;
        }
    }
    Some(())
}

fn expand(records: &Value) -> Option<Value> {
    let records: Records = serde_json::from_value(records.clone()).ok()?;
    let singles = records.values.iter().flat_map(|run| run.pairs()).map(|(offset, value)| {
        json!({ "offset": offset, "value": value, "epoch": records.epoch_at(offset) })
    });
    Some(singles.collect())
}

fn compress(singles: &Value) -> Option<Value> {
    let mut records = Records::default();
    for single in singles.as_array()? {
        let offset = single["offset"].as_i64()?;
        records.push(offset, ValueId(single["value"].as_u64()?));
        if let Some(epoch) = single["epoch"].as_i64() {
            records.push_epoch(offset, epoch as i32);
        }
    }
    Some(json!(records))
}
