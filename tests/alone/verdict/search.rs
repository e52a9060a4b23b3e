//! Searches for a wrong answer of a broker that the checker lets pass.

use std::collections::BTreeMap;

use chronik_report::Conclusion;
use chronik_scenarios::checker::check_history;
use chronik_scenarios::history::Event;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::change::{answers, change, one_of_each_shape, replace};
use super::legal::{Difference, why_legal};
use crate::recorded::{SCENARIOS, history, repeated_seed};

/// Changes of each history: more than 2,000 in all.
const CASES: usize = 225;
/// An event in a message is cut off after this number of characters.
const SHOWN: usize = 700;

#[derive(Debug, Default)]
struct Results {
    caught: usize,
    /// The number of changes that passed, by the reason why they may.
    legal: BTreeMap<&'static str, usize>,
    missed: Vec<String>,
}

#[test]
fn a_history_with_a_randomly_corrupted_response_never_passes_the_checker() {
    let _turn = crate::TURN.blocking_lock();
    let seed = repeated_seed().unwrap_or_else(rand::random);
    let results = std::thread::scope(|scope| {
        SCENARIOS
            .map(|scenario| scope.spawn(move || search(scenario, seed)))
            .map(|search| search.join().unwrap())
    });
    let mut missed = Vec::new();
    for (scenario, results) in SCENARIOS.iter().zip(results) {
        println!(
            "{scenario}: {} caught, legal: {:#?}",
            results.caught, results.legal
        );
        missed.extend(results.missed);
    }
    assert!(
        missed.is_empty(),
        "{}\n\n{} changes passed. Repeat with: VERDICT_SEED={seed} cargo test --test alone verdict::search",
        missed.join("\n\n"),
        missed.len(),
    );
}

fn search(scenario: &str, seed: u64) -> Results {
    let original = history(scenario);
    let mut changed = history(scenario);
    assert_eq!(
        check_history(&original).verdict,
        Conclusion::Pass,
        "{scenario}"
    );
    let kinds: Vec<_> = answers(&original)
        .into_iter()
        .map(|events| (one_of_each_shape(&events), events))
        .collect();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut results = Results::default();
    while results.caught + results.legal.values().sum::<usize>() + results.missed.len() < CASES {
        let (shapes, events) = kinds.choose(&mut rng).expect("brokers have answered");
        let others = if rng.random() { shapes } else { events };
        let other = others.choose(&mut rng).expect("no list is empty");
        let place = rng.random_range(0..events.len());
        let before = &events[place];
        let Some(change) = change(before, other, &mut rng) else {
            continue;
        };
        if replace(&mut changed, place, change.event.clone()).is_none() {
            continue;
        }
        let verdict = check_history(&changed).verdict;
        let after = &change.event;
        let difference = Difference {
            history: &original,
            before,
            after,
        };
        match (verdict == Conclusion::Pass).then(|| why_legal(&difference)) {
            None => results.caught += 1,
            Some(Some(why)) => *results.legal.entry(why).or_default() += 1,
            Some(None) => results.missed.push(format!(
                "{scenario}, {}\n  before: {}\n  after:  {}",
                change.what,
                show(before),
                show(after),
            )),
        }
        replace(&mut changed, place, before.clone()).expect("the history had this event");
    }
    results
}

fn show(event: &Event) -> String {
    serde_json::json!(event)
        .to_string()
        .chars()
        .take(SHOWN)
        .collect()
}
