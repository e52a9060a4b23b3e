//! Decides whether inputs that lead to the same output get the same ids.
//!
//! A join needs the same ids in all its inputs. But if the service merges the inputs, the output for one of them would
//! hide the loss of the same id in another. The rules look alike in both cases, so the test tries it out.

use std::collections::{BTreeMap, BTreeSet};

use chronik_model::rule::{Rule, Side};

use super::guess::OutputWait;
use super::{Harness, Load};
use crate::crash_test::CrashTestPlan;
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::Input;
use crate::crash_test::wait_limits::MOMENT;
use crate::late_output::regular_outputs;

/// Gives each input that shares an output with another input its own numbers, unless the service writes nothing to that
/// output then.
pub(super) async fn separate_merged_inputs(harness: &mut Harness<'_>) -> Outcome {
    let mut silent = shared_outputs(&harness.plan);
    if silent.is_empty() {
        silent = possibly_shared_outputs(&harness.plan);
    }
    if silent.is_empty() {
        return Ok(());
    }
    harness.feed.separate(inputs_of(&silent));
    harness.feed_and_wait(Input::OnePerPartition).await?;
    let mut wait = OutputWait::begin(harness);
    while !wait.is_over(harness) {
        harness.pass_time(Load::Idle, MOMENT).await?;
        // The first round explains a store that cannot be read.
        let summaries = harness.check().await.map_or_default(|report| report.rules);
        let has_output = |rule: &usize| summaries.get(*rule).is_some_and(|rule| rule.done > 0);
        silent.retain(|output| !output.rules.iter().any(has_output));
        if silent.is_empty() {
            return Ok(());
        }
    }
    harness.checker.topics.has_joined_inputs = true;
    // A join may commit nothing while a record waits for its partner.
    for record in harness.feed.end_separation(&inputs_of(&silent))? {
        harness.environment.queue(&record)?;
    }
    harness.wait_for_outputs().await?;
    // The partners may have come too late for the window of the join.
    harness.ignore_earlier_records().await
}

/// A topic or a store in which the ids of several fed topics meet.
struct SharedOutput {
    /// The fed topics whose ids reach it.
    inputs: Vec<String>,
    /// The positions of the rules that have this output.
    rules: Vec<usize>,
}

fn inputs_of(outputs: &[SharedOutput]) -> BTreeSet<String> {
    outputs
        .iter()
        .flat_map(|output| output.inputs.clone())
        .collect()
}

fn shared_outputs(plan: &CrashTestPlan) -> Vec<SharedOutput> {
    let mut inputs_by_place = BTreeMap::<String, Vec<String>>::new();
    for topic in plan.feed.topics.keys() {
        for place in reached_places(plan, topic) {
            inputs_by_place
                .entry(place)
                .or_default()
                .push(topic.clone());
        }
    }
    let rules = &plan.options.rules;
    inputs_by_place
        .into_iter()
        .filter(|(_, inputs)| inputs.len() > 1)
        .map(|(place, inputs)| SharedOutput {
            inputs,
            rules: (0..rules.len())
                .filter(|index| output_places(plan, &rules[*index]).contains(&place))
                .collect(),
        })
        .collect()
}

/// A command may read the same store as the output of another rule, however it is written. Then each output counts as shared
/// by all inputs, so they keep their own numbers only if every rule has outputs that way.
fn possibly_shared_outputs(plan: &CrashTestPlan) -> Vec<SharedOutput> {
    let rules = &plan.options.rules;
    let mut inputs = Vec::from_iter(plan.feed.topics.keys().cloned());
    inputs.retain(|topic| !reached_places(plan, topic).is_empty());
    let mut outputs = rules.iter().flat_map(|rule| &rule.outputs);
    if inputs.len() < 2 || !outputs.any(|side| matches!(side, Side::Command(_))) {
        return Vec::new();
    }
    (0..rules.len())
        .filter(|index| rules[*index].amount.is_none())
        .map(|index| SharedOutput {
            inputs: inputs.clone(),
            rules: vec![index],
        })
        .collect()
}

/// The outputs that the ids of `topic` reach, also through later stages.
fn reached_places(plan: &CrashTestPlan, topic: &str) -> BTreeSet<String> {
    let mut reached = BTreeSet::new();
    let mut inputs = vec![topic.to_owned()];
    while let Some(input) = inputs.pop() {
        let rules = plan.options.rules.iter();
        let places = rules
            .filter(|rule| plan.input_of(rule) == Some(&input))
            .flat_map(|rule| output_places(plan, rule));
        inputs.extend(places.filter(|place| reached.insert(place.clone())));
    }
    reached
}

/// The topics and stores in which a rule looks for ids, without those for dead letters.
fn output_places(plan: &CrashTestPlan, rule: &Rule) -> Vec<String> {
    let name = |side: &Side| {
        let topic = side.topic(|name| plan.topics.contains_key(name));
        topic.map_or_else(|| side.to_string(), str::to_owned)
    };
    match rule.amount {
        Some(_) => Vec::new(),
        None => regular_outputs(rule).into_iter().map(name).collect(),
    }
}
