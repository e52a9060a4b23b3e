//! Finds known ids in records, and chooses the rules that fit them. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use chronik_model::rule::{Rule, Side};
use chronik_protocol::records::Record;
use serde_json::Value;

use crate::late_output::{has_word, names_dead_letters};
use crate::outcome::id_of;

/// The words in the name of a table whose rows a service deletes when it has sent them.
const QUEUE_WORDS: [&str; 2] = ["outbox", "queue"];

/// A key, a field or a column, with the known ids that it has.
#[derive(Debug)]
pub(crate) struct Place {
    pub side: Side,
    pub ids: BTreeSet<String>,
}

/// The records that the test has written to one input, and where their ids have arrived.
pub(super) struct Trace {
    pub topic: String,
    /// The part of those records that has the id.
    pub input: Side,
    pub ids: BTreeSet<String>,
    /// The places that have these ids, by the name of the topic or the table. A place can be another input.
    pub places: BTreeMap<String, Place>,
}

impl Trace {
    /// Whether each id has arrived somewhere.
    pub(super) fn is_complete(&self) -> bool {
        let is_found = |id| self.places.values().any(|place| place.ids.contains(id));
        self.ids.iter().all(is_found)
    }
}

/// The key or the JSON field that has the most of `known`. The key wins a tie. `None` if there is no such id.
pub(crate) fn place_in_topic(
    topic: &str,
    records: &[Record],
    known: &BTreeSet<String>,
) -> Option<Place> {
    let mut paths = BTreeSet::from([topic.to_owned()]);
    for value in records
        .iter()
        .filter_map(|record| serde_json::from_slice(record.value.as_ref()?).ok())
    {
        add_paths(topic, &value, &mut paths);
    }
    let with_ids = |path| {
        let side = Side::Topic(path);
        let ids = records
            .iter()
            .filter_map(|record| id_of(&side, topic, record));
        let ids = ids.filter(|id| known.contains(id)).collect();
        Place { side, ids }
    };
    paths
        .into_iter()
        .rev()
        .map(with_ids)
        .filter(|place| !place.ids.is_empty())
        .max_by_key(|place| place.ids.len())
}

fn add_paths(prefix: &str, value: &Value, paths: &mut BTreeSet<String>) {
    for (name, field) in value.as_object().into_iter().flatten() {
        let path = format!("{prefix}.{name}");
        add_paths(&path, field, paths);
        paths.insert(path);
    }
}

/// Returns the rules of all inputs, beginning with those of the first stages.
pub(super) fn choose_rules(traces: &[Trace]) -> Vec<Rule> {
    // A topic for retries is no input of its own. It counts only if the service has written to it.
    let is_unused_retry_topic = |trace: &Trace| {
        traces.iter().any(|other| !names_dead_letters(&other.topic))
            && names_dead_letters(&trace.topic)
            && traces
                .iter()
                .all(|other| !other.places.contains_key(&trace.topic))
    };
    let used: Vec<_> = traces
        .iter()
        .filter(|trace| !is_unused_retry_topic(trace))
        .collect();
    let pipeline = Pipeline(&used);
    let mut ordered = used.clone();
    ordered.sort_by_key(|trace| pipeline.sources_of(&trace.topic).count());
    ordered
        .into_iter()
        .flat_map(|trace| pipeline.rules_of(trace))
        .collect()
}

/// The inputs of a service. Some of them may be *later stages*, which the service fills from other inputs.
#[derive(Clone, Copy)]
struct Pipeline<'a>(&'a [&'a Trace]);

impl<'a> Pipeline<'a> {
    fn input(self, name: &str) -> Option<&'a Trace> {
        self.0.iter().copied().find(|trace| trace.topic == name)
    }

    /// The inputs whose ids have arrived in a topic.
    fn sources_of(self, topic: &str) -> impl Iterator<Item = &'a Trace> {
        self.0
            .iter()
            .copied()
            .filter(move |trace| trace.places.contains_key(topic))
    }

    /// An input that only the test fills, and whose ids have arrived in `topic`. Topics in a cycle have no such input.
    fn first_stage_of(self, topic: &str) -> Option<&'a Trace> {
        self.sources_of(topic)
            .find(|source| self.sources_of(&source.topic).next().is_none())
    }

    /// Whether the ids of `trace` get to `place`, also if they are still on their way through a later stage.
    fn leads_to(self, trace: &Trace, place: &str) -> bool {
        let mut reached = BTreeSet::new();
        let mut stages = vec![trace];
        while let Some(stage) = stages.pop() {
            let new = stage
                .places
                .keys()
                .filter(|name| reached.insert(name.as_str()));
            stages.extend(new.filter_map(|name| self.input(name)));
        }
        reached.contains(place)
    }

    /// The places that get the ids of `trace` without a stage in between. Each place lists only the ids that have arrived
    /// there directly.
    fn direct_outputs(self, trace: &Trace) -> Vec<Place> {
        let first_stage = self.first_stage_of(&trace.topic).unwrap_or(trace);
        let mut outputs = Vec::new();
        for (name, place) in &trace.places {
            let is_queue = place.side.is_store() && has_word(name, &QUEUE_WORDS);
            let is_in_cycle = self.input(name).is_some() && self.first_stage_of(name).is_none();
            let mut ids = place.ids.clone();
            ids.retain(|id| !self.has_passed_stage(trace, id, name));
            if !is_queue && !is_in_cycle && !ids.is_empty() {
                // The real records of a later stage may have their id in another field than the test's own.
                let side = first_stage.places.get(name).unwrap_or(place).side.clone();
                outputs.push(Place { side, ids });
            }
        }
        outputs
    }

    /// Whether an id of `trace` has gone through another input on its way to `place`.
    fn has_passed_stage(self, trace: &Trace, id: &str, place: &str) -> bool {
        let stages = trace
            .places
            .iter()
            .filter(|(_, found)| found.ids.contains(id))
            .filter_map(|(name, _)| self.input(name));
        stages
            .filter(|stage| !self.leads_to(stage, &stage.topic))
            .any(|stage| self.leads_to(stage, place))
    }

    /// Returns one rule for each place that has all ids of an input. If no place has all, the input gets one rule with all
    /// places that have some. An input whose ids are only in dead letters gets none.
    fn rules_of(self, trace: &Trace) -> Vec<Rule> {
        let first_stage = self.first_stage_of(&trace.topic);
        let input = first_stage.map_or(&trace.input, |first| &first.places[&trace.topic].side);
        let rule = |outputs| Rule::at_least_once(input.clone(), outputs);
        let (dead_letters, regular): (Vec<_>, Vec<_>) = self
            .direct_outputs(trace)
            .into_iter()
            .partition(|place| names_dead_letters(&place.side.to_string()));
        let complete: Vec<_> = regular
            .iter()
            .filter(|place| place.ids.is_superset(&trace.ids))
            .map(|place| rule(vec![place.side.clone()]))
            .collect();
        if !complete.is_empty() || regular.is_empty() {
            return complete;
        }
        let outputs = regular.into_iter().chain(dead_letters);
        vec![rule(outputs.map(|place| place.side).collect())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(digits: &str) -> BTreeSet<String> {
        digits.chars().map(String::from).collect()
    }

    /// Each input and each place has a side and its ids. An input that is a later stage is also among the places.
    fn rules(inputs: &[(&str, &str)], places: &[(&str, &str)]) -> Vec<String> {
        let trace = |(topic, digits): &(&str, &str)| {
            let own = ids(digits);
            let found = places.iter().map(|(side, digits)| {
                let place = Place {
                    side: side.parse().unwrap(),
                    ids: &ids(digits) & &own,
                };
                (side.split('.').next().unwrap().to_owned(), place)
            });
            Trace {
                topic: (*topic).to_owned(),
                input: topic.parse().unwrap(),
                places: found.filter(|(_, place)| !place.ids.is_empty()).collect(),
                ids: own,
            }
        };
        let traces: Vec<_> = inputs.iter().map(trace).collect();
        choose_rules(&traces)
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    #[test]
    fn an_id_is_found_in_the_key_or_else_in_a_nested_field() {
        let place = |key: &'static str| {
            let record = Record {
                offset: 0,
                timestamp: 0,
                key: Some(key.into()),
                value: Some(r#"{"id":1,"order":{"id":"7"}}"#.into()),
                headers: Vec::new(),
            };
            place_in_topic("out", &[record], &ids("7"))
                .unwrap()
                .side
                .to_string()
        };
        assert_eq!([place("7"), place("customer")], ["out", "out.order.id"]);
    }

    #[test]
    fn each_input_gets_the_outputs_that_have_its_ids() {
        let one = [("a", "12")];
        assert_eq!(
            rules(&one, &[("x", "12"), ("y.id", "12"), ("z", "1")]),
            ["a -> x", "a -> y.id"]
        );
        assert_eq!(rules(&one, &[("x", "1"), ("a-dlt", "2")]), ["a -> x|a-dlt"]);
        assert_eq!(
            rules(&one, &[("a-dlt", "12"), ("postgres:outbox.id", "12")]),
            [] as [String; 0]
        );
        let three = [("a", "1"), ("b", "2"), ("c", "3")];
        assert_eq!(
            rules(&three, &[("x", "13"), ("y", "2")]),
            ["a -> x", "b -> y", "c -> x"]
        );
    }

    #[test]
    fn each_stage_gets_the_outputs_that_it_writes_itself() {
        let stages = [("c", "3"), ("b", "2"), ("a", "1")];
        assert_eq!(
            rules(&stages, &[("b.id", "1"), ("c", "12"), ("x", "13")]),
            ["a -> b.id", "b.id -> c", "c -> x"]
        );
        let branches = [("a", "12"), ("b", "3"), ("c", "4")];
        assert_eq!(
            rules(&branches, &[("b", "1"), ("c", "2"), ("x", "1234")]),
            ["a -> b|c", "b -> x", "c -> x"]
        );
    }

    #[test]
    fn a_retry_topic_gets_a_rule_only_if_the_service_has_written_to_it() {
        let inputs = [("a", "12"), ("retry", "3")];
        assert_eq!(rules(&inputs, &[("x", "123")]), ["a -> x"]);
        assert_eq!(
            rules(&inputs, &[("retry", "2"), ("x", "123")]),
            ["a -> x|retry", "retry -> x"]
        );
        // The service copies the records of the retry topic back to its input.
        assert_eq!(rules(&inputs, &[("a.id", "3"), ("x", "123")]), ["a -> x"]);
    }
}
