//! Finds out how the inputs of a service depend on each other, and chooses their ids accordingly.
//!
//! A join needs the same ids in all its inputs. But if the service merges the inputs, the output for one of them would
//! hide the loss of the same id in another. The rules do not show which is the case, because two rules can name one store
//! in different ways, and an input may have no rule. So the test makes a *trial*:
//!
//! 1. Each input that has a rule misses some ids that all other inputs get, as if the service had lost these records.
//! 2. All inputs get further ids. When those outputs arrive, the service has processed the earlier records too.
//! 3. If a rule finds an output for an id that its input has missed, equal ids would hide a loss.
//!
//! A dead letter is no output in the last step, because a join may write one for a record without a partner.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_model::rule::Rule;
use tokio::time::Instant;

use super::{Harness, Load};
use crate::Recording;
use crate::checks::matching::{Matching, RecordId};
use crate::crash_test::CrashTestPlan;
use crate::crash_test::error::Outcome;
use crate::crash_test::feed::{FedRecord, Input};
use crate::crash_test::wait_limits::{MAX_EXITS, MOMENT};
use crate::finding::FindingKind;
use crate::late_output::is_named_for_dead_letters;
use crate::outcome::InputRelation;
use crate::rule_graph::RuleGraph;

/// What the service did with the ids that one of its inputs had missed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TrialResult {
    /// The rule of that input found outputs for them, and another rule with the same output accounts for those outputs.
    Merged,
    /// The rule of that input found outputs for them, and no other rule accounts for those outputs.
    MergedWithUnknownInput,
    /// Each input got its outputs without the records of the other inputs.
    Independent,
    /// Some inputs got no output without their partner.
    NeedsPartners,
    /// The service did not process the last records in time, or a store could not be read. The first round explains that.
    Unknown,
}

impl TrialResult {
    fn hides_losses(self) -> bool {
        matches!(self, Self::Merged | Self::MergedWithUnknownInput)
    }

    fn relation(self) -> InputRelation {
        match self {
            Self::MergedWithUnknownInput => InputRelation::MergedWithUnknownInput,
            Self::Independent | Self::NeedsPartners => InputRelation::NotMerged,
            Self::Merged | Self::Unknown => InputRelation::Unknown,
        }
    }
}

/// Gives different ids to the inputs if equal ids would hide a loss. Also notes whether an input can be fed on its own.
pub(super) async fn choose_ids_of_inputs(harness: &mut Harness<'_>) -> Outcome {
    let with_rule = inputs_with_rule(&harness.plan);
    if harness.plan.feed.topics.len() < 2 || with_rule.is_empty() {
        return Ok(());
    }
    let result = run_trial(harness, &with_rule).await?;
    harness.checker.topics.input_relation = result.relation();
    if result.hides_losses() {
        separate_ids(harness, &with_rule).await?;
    } else if result != TrialResult::Independent {
        return Ok(());
    } else if has_shared_output(&harness.plan) {
        // Under a fault, both inputs may lead to that output, for example as dead letters.
        harness.feed.separate_topics.clone_from(&with_rule);
    }
    harness.feed.independent_topics = with_rule;
    Ok(())
}

/// Gives different ids to the inputs that have a rule. An input without a rule still gets all ids, because the service may
/// use it for lookups. If that hides a loss, it gets its own ids too.
async fn separate_ids(harness: &mut Harness<'_>, with_rule: &BTreeSet<String>) -> Outcome {
    let all: BTreeSet<_> = harness.plan.feed.topics.keys().cloned().collect();
    if with_rule.len() > 1 && *with_rule != all {
        harness.feed.separate_topics.clone_from(with_rule);
        if !run_trial(harness, with_rule).await?.hides_losses() {
            return Ok(());
        }
        harness.checker.topics.input_relation = InputRelation::MergedWithUnknownInput;
    }
    harness.feed.separate_topics = all;
    Ok(())
}

/// Whether the rules for two unrelated inputs may share an output.
fn has_shared_output(plan: &CrashTestPlan) -> bool {
    let graph = RuleGraph::new(&plan.options.rules, plan.topics.keys().map(String::as_str));
    main_rules(plan).any(|rule| {
        let others = graph.rules_with_shared_output(rule);
        others
            .iter()
            .any(|other| !graph.is_on_same_path(rule, other))
    })
}

/// Lets each of `inputs` miss some ids. Later checks ignore all records of the trial, unless a store cannot be read.
async fn run_trial(harness: &mut Harness<'_>, inputs: &BTreeSet<String>) -> Outcome<TrialResult> {
    harness.show_waiting_for("the first outputs");
    let mut withheld = Vec::new();
    for input in inputs {
        withheld.extend(feed_except(harness, input)?);
    }
    let has_processed_all = process_last_records(harness).await?;
    let report = harness.check().await;
    // A join may commit nothing while a record waits for its partner.
    for record in &withheld {
        harness.environment.queue(record)?;
    }
    let Ok(report) = report else {
        return Ok(TrialResult::Unknown);
    };
    if has_processed_all {
        harness.ignore_pending_outputs().await?;
    } else {
        harness.ignore_earlier_records().await?;
    }
    let with_all_ids = harness.check().await?.recording;
    Ok(
        match judge(&harness.plan, &report.recording, &with_all_ids) {
            TrialResult::NeedsPartners if !has_processed_all => TrialResult::Unknown,
            result => result,
        },
    )
}

/// Queues records for each partition and each sample of the other inputs. Returns the records that `input` would have got.
fn feed_except(harness: &mut Harness<'_>, input: &str) -> Outcome<Vec<FedRecord>> {
    let mut records = harness.next_records(Input::OnePerPartition)?;
    records.extend(harness.next_records(Input::Records(harness.feed.sample_count()))?);
    let (withheld, written): (Vec<_>, Vec<_>) = records
        .into_iter()
        .partition(|record| *record.partition.topic == *input);
    for record in &written {
        harness.environment.queue(record)?;
    }
    Ok(withheld)
}

/// Writes a record to each partition of every input, and returns whether their outputs have come.
///
/// With equal ids, an output may stem from the fastest input alone. So this also waits for a commit in each input. A correct
/// service may never commit, so after the outputs or the commits have come, the wait ends if no new output follows.
async fn process_last_records(harness: &mut Harness<'_>) -> Outcome<bool> {
    let began = harness.environment.traffic().await?.now;
    harness.feed_and_wait(Input::OnePerPartition).await?;
    let limits = harness.wait_limits();
    let max_exits = harness.instances.exits + MAX_EXITS;
    let mut outputs = 0;
    let mut last_output = Instant::now();
    loop {
        let mut has_outputs = false;
        let mut has_commits = false;
        if let Ok(report) = harness.check().await {
            has_outputs = has_last_outputs(&harness.plan, &report.recording);
            has_commits = has_commits_since(&harness.plan, &report.recording, began);
            let done: u64 = report.rules.iter().map(|rule| rule.done).sum();
            if done > outputs {
                outputs = done;
                last_output = Instant::now();
            }
        }
        let patience = if has_outputs || has_commits {
            limits.for_finding(FindingKind::MissingOutput)
        } else {
            limits.for_step()
        };
        let has_given_up =
            last_output.elapsed() >= patience || harness.instances.exits >= max_exits;
        // A service with several workers may finish an earlier record a little later.
        harness.pass_time(Load::Idle, MOMENT).await?;
        if (has_outputs && has_commits) || has_given_up {
            return Ok(has_outputs);
        }
    }
}

fn has_last_outputs(plan: &CrashTestPlan, recording: &Recording) -> bool {
    main_rules(plan).all(|rule| Matching::new(rule, recording).has_last_output())
}

fn has_commits_since(plan: &CrashTestPlan, recording: &Recording, time: Duration) -> bool {
    let commits = &recording.traffic.commits;
    plan.feed.topics.keys().all(|topic| {
        commits
            .iter()
            .any(|commit| commit.at > time && *commit.partition.topic == **topic)
    })
}

/// `trial` was recorded before the withheld records were written, and `with_all_ids` afterwards.
fn judge(plan: &CrashTestPlan, trial: &Recording, with_all_ids: &Recording) -> TrialResult {
    let mut is_merged = false;
    let mut needs_partners = false;
    for rule in main_rules(plan).map(without_dead_letters) {
        let matching = Matching::new(&rule, trial);
        let Matching {
            inputs, outputs, ..
        } = &matching;
        let all_inputs = Matching::new(&rule, with_all_ids).inputs;
        let other_inputs = matching.other_inputs();
        let was_withheld = |id: &&RecordId<'_>| !inputs.contains(**id) && all_inputs.contains(**id);
        for id in outputs.committed.keys().filter(was_withheld) {
            if !other_inputs.contains(*id) {
                return TrialResult::MergedWithUnknownInput;
            }
            is_merged = true;
        }
        needs_partners |= inputs.committed.keys().any(|id| !outputs.contains(*id));
    }
    if is_merged {
        TrialResult::Merged
    } else if needs_partners {
        TrialResult::NeedsPartners
    } else {
        TrialResult::Independent
    }
}

/// The fed topics that are the input of a rule for ids.
fn inputs_with_rule(plan: &CrashTestPlan) -> BTreeSet<String> {
    main_rules(plan)
        .filter_map(|rule| fed_input(plan, rule))
        .map(str::to_owned)
        .collect()
}

fn fed_input<'a>(plan: &CrashTestPlan, rule: &'a Rule) -> Option<&'a str> {
    plan.input_of(rule)
        .filter(|topic| plan.feed.topics.contains_key(*topic))
}

/// Leaves out the rules for an amount, and those for a retry topic that the service fills.
fn main_rules(plan: &CrashTestPlan) -> impl Iterator<Item = &Rule> {
    plan.options.rules.iter().filter(|rule| {
        let is_for_retries =
            fed_input(plan, rule).is_none() && is_named_for_dead_letters(&rule.input);
        rule.amount.is_none() && !is_for_retries
    })
}

fn without_dead_letters(rule: &Rule) -> Rule {
    let mut rule = rule.clone();
    if !rule.outputs.iter().all(is_named_for_dead_letters) {
        rule.outputs.retain(|side| !is_named_for_dead_letters(side));
    }
    rule
}
