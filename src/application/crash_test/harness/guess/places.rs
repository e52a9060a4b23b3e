//! Finds known ids in records, and chooses the rules that fit them. It does no I/O.

use std::collections::BTreeSet;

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

/// Returns one rule for each place that has all ids of an input. If no place has all, the input gets one rule with all
/// places that have some. An input whose ids are only in dead letters gets none.
///
/// The test feeds all inputs the same numbers, so an output can show the losses of only one input. The first such input gets it.
pub(super) fn choose_rules<'a>(
    inputs: impl Iterator<Item = (&'a Side, &'a BTreeSet<String>)>,
    places: &[Place],
) -> Vec<Rule> {
    let mut unused: Vec<&Place> = places
        .iter()
        .filter(|place| !(place.side.is_store() && has_word(&place.side.to_string(), &QUEUE_WORDS)))
        .collect();
    let mut rules = Vec::new();
    for (input, ids) in inputs {
        let own: Vec<_> = unused
            .extract_if(.., |place| !place.ids.is_disjoint(ids))
            .collect();
        let mut regular = own.clone();
        regular.retain(|place| !names_dead_letters(&place.side.to_string()));
        let complete: Vec<_> = regular
            .iter()
            .filter(|place| place.ids.is_superset(ids))
            .collect();
        if complete.is_empty() && !regular.is_empty() {
            let sides = own.iter().map(|place| place.side.clone()).collect();
            rules.push(Rule::at_least_once(input.clone(), sides));
        }
        for place in complete {
            rules.push(Rule::at_least_once(input.clone(), vec![place.side.clone()]));
        }
    }
    rules
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(digits: &str) -> BTreeSet<String> {
        digits.chars().map(String::from).collect()
    }

    fn rules(inputs: &[(&str, &str)], places: &[(&str, &str)]) -> Vec<String> {
        let parse = |(side, digits): &(&str, &str)| Place {
            side: side.parse().unwrap(),
            ids: ids(digits),
        };
        let inputs: Vec<_> = inputs.iter().map(parse).collect();
        let places: Vec<_> = places.iter().map(parse).collect();
        let inputs = inputs.iter().map(|input| (&input.side, &input.ids));
        choose_rules(inputs, &places)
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
            ["a -> x", "b -> y"]
        );
    }
}
