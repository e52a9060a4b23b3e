//! Rules for several inputs that lead to the same output.

use super::*;
use crate::outcome::InputRelation;

#[test]
fn the_check_is_unknown_if_two_merged_inputs_have_the_same_ids() {
    let with = |arrow: &str, other_input, outputs| {
        run()
            .expect(&format!("in {arrow} out"))
            .expect(&format!("web {arrow} out"))
            .stored("in", "abc")
            .stored("web", other_input)
            .fetched(0, 3)
            .acked(outputs)
            .committed(3)
    };
    for arrow in ["->", "=>"] {
        with(arrow, "abc", "abcabc").finds(&[Undecided, Undecided]);
        with(arrow, "abc", "abcab").finds(&[Undecided, Undecided]);
        with(arrow, "xyz", "abcxyz").finds(&[]);
        // A join writes one output for both inputs.
        with(arrow, "abc", "abc").finds(&[]);
    }
}

/// The inputs `in` and `web` lead to a store with a unique key, which `ls` and `dir` both list.
fn with_one_store(other_rule: &str, other_input: &str) -> Run {
    let ids: BTreeSet<_> = "ab".chars().chain(other_input.chars()).collect();
    let listing = Listing {
        ids: ids.iter().map(ToString::to_string).collect(),
        ..Listing::default()
    };
    let listings = ["ls", "dir"].map(|command| (Side::Command(command.into()), listing.clone()));
    run()
        .expect("in => exec:ls")
        .stored("in", "ab")
        .fetched(0, 2)
        .expect(other_rule)
        .stored("web", other_input)
        .committed(2)
        .with(|run| run.topics.listings = listings.into())
}

#[test]
fn equal_ids_in_a_store_with_a_unique_key_pass_only_for_a_proven_join() {
    let equal_ids = || with_one_store("web => exec:ls", "ab");
    equal_ids().finds(&[Undecided, Undecided]);
    equal_ids()
        .with(|run| run.topics.input_relation = InputRelation::NotMerged)
        .finds(&[]);
}

#[test]
fn a_command_may_list_the_outputs_for_the_input_of_another_rule() {
    with_one_store("web => exec:dir", "xy").finds(&[]);
    with_one_store("web => exec:dir", "xy")
        .with(|run| run.options.rules.truncate(1))
        .finds(&[UnexpectedOutput]);
}

#[test]
fn a_proven_join_with_several_records_for_an_id_gets_only_a_warning() {
    let two_outputs = || {
        run()
            .expect("in -> out")
            .expect("web -> out")
            .stored("in", "ab")
            .stored("web", "ab")
            .fetched(0, 2)
            .acked("aabb")
            .committed(2)
    };
    two_outputs().finds(&[Undecided, Undecided]);
    two_outputs()
        .with(|run| run.topics.input_relation = InputRelation::NotMerged)
        .finds(&[NotTested]);
}

#[test]
fn one_dead_letter_does_not_count_for_the_records_of_two_inputs() {
    let with = |stored_id: &str, dead_letters| {
        let listing = Listing {
            ids: vec![stored_id.into()],
            ..Listing::default()
        };
        run()
            .expect("in -> out|dead")
            .expect("web -> dead|exec:ls")
            .stored("in", "a")
            .stored("web", "a")
            .fetched(0, 1)
            .stored("dead", dead_letters)
            .committed(1)
            .with(|run| run.topics.listings = [(Side::Command("ls".into()), listing)].into())
    };
    with("x", "a").finds(&[Undecided, Undecided]);
    with("x", "aa").finds(&[NotTested]);
    with("a", "a").finds(&[NotTested]);
    with("a", "a")
        .with(|run| run.options.rules[1].exactly_once = true)
        .finds(&[Undecided]);
}

#[test]
fn the_checker_warns_if_an_input_without_a_rule_may_write_the_same_ids() {
    let reading = |topic: &'static str, outputs| {
        run()
            .expect("in -> out")
            .stored("in", "ab")
            .fetched(0, 1)
            .with(|run| run.traffic.fetches[0].partition = partition(topic))
            .fetched(0, 2)
            .acked(outputs)
            .committed(2)
            .report()
            .has(NotTested)
    };
    assert!(reading("web", "aabb"));
    assert!(!reading("web", "ab"));
    assert!(!reading("in", "aabb"));
}
