//! Tells which rules of a test follow each other as stages, and which of them end in the same place.

use std::collections::BTreeSet;

use chronik_model::rule::{Rule, Side};

/// The rules that compare ids. Rules for an amount are left out, because their stores hold totals.
pub(crate) struct RuleGraph<'a> {
    rules: Vec<&'a Rule>,
    /// The topics that exist. They are needed to split a side such as `shop.orders.id` into a topic and a field.
    topics: BTreeSet<&'a str>,
}

impl<'a> RuleGraph<'a> {
    pub(crate) fn new(rules: &'a [Rule], topics: impl Iterator<Item = &'a str>) -> Self {
        Self {
            rules: rules.iter().filter(|rule| rule.amount.is_none()).collect(),
            topics: topics.collect(),
        }
    }

    /// Whether both sides name the same store, or parts of the records of one topic.
    fn is_same_place(&self, one: &Side, other: &Side) -> bool {
        let exists = |name: &str| self.topics.contains(name);
        one == other
            || one
                .topic(exists)
                .is_some_and(|name| other.topic(exists) == Some(name))
    }

    /// The rules for `input`, and the rules of all later stages that its ids reach.
    fn stages_of(&self, input: &Side) -> Vec<&'a Rule> {
        let mut stages = Vec::<&Rule>::new();
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            for rule in &self.rules {
                if self.is_same_place(&rule.input, input) && !stages.contains(rule) {
                    stages.push(rule);
                    inputs.extend(&rule.outputs);
                }
            }
        }
        stages
    }

    /// Whether one rule is a later stage of the other, as the rule for a retry topic is, or both have the same input topic.
    pub(crate) fn is_on_same_path(&self, one: &Rule, other: &Rule) -> bool {
        let reaches = |from: &Rule, to: &Rule| {
            self.stages_of(&from.input)
                .iter()
                .any(|stage| stage.input == to.input)
        };
        reaches(one, other) || reaches(other, one)
    }

    /// Whether `side` names the same place as one of the outputs of `rule`.
    pub(crate) fn is_output_of(&self, side: &Side, rule: &Rule) -> bool {
        rule.outputs
            .iter()
            .any(|output| self.is_same_place(output, side))
    }

    /// Whether an output for one rule may count for the other rule too.
    ///
    /// The test cannot tell which store a command reads. So a command may share its output with any rule that is not an
    /// earlier or later stage of its own rule.
    fn may_share_output(&self, one: &Rule, other: &Rule) -> bool {
        let has_command = one
            .outputs
            .iter()
            .chain(&other.outputs)
            .any(|side| matches!(side, Side::Command(_)));
        one.outputs
            .iter()
            .any(|side| self.is_output_of(side, other))
            || (has_command && !self.is_on_same_path(one, other))
    }

    /// The rules with another input than `rule` that may share an output with it.
    pub(crate) fn rules_with_shared_output(&self, rule: &Rule) -> Vec<&'a Rule> {
        let mut others = self.rules.clone();
        others.retain(|other| {
            rule.amount.is_none() && other.input != rule.input && self.may_share_output(rule, other)
        });
        others
    }
}
