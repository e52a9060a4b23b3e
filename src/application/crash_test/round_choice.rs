//! Decides which round comes next, and why one cannot run. It does no I/O.

use std::collections::BTreeSet;

use chronik_supervisor::{FaultApi, RequestFeature};

use super::harness::Harness;
use super::rounds::{Precondition, Round, Selection};
use crate::finding::FindingKind;
use crate::round::{RoundResult, RoundStatus};

/// The rounds that the user has named.
#[derive(Debug, Clone, Default)]
pub struct RoundChoice {
    /// They replace the default rounds after the first, unless this is empty.
    pub only: Vec<Round>,
    pub also: Vec<Round>,
}

/// The observed properties of the service, which decide whether a round applies.
#[derive(Debug, Default)]
pub(super) struct ServiceFacts {
    /// The APIs that it has used with success.
    pub steps: BTreeSet<FaultApi>,
    pub has_member_commits: bool,
    pub dead_letters: DeadLetters,
    pub input: InputKind,
    pub has_one_partition: bool,
    pub allows_aborted_input: bool,
    pub dependencies: DependencyUse,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum InputKind {
    #[default]
    Plain,
    WithSchema,
    /// The user's command writes it.
    Command,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum DependencyUse {
    #[default]
    NoneNamed,
    /// No message has passed a relay. The address is that of the first dependency.
    Bypassed(String),
    /// Ordinary records go to a topic, and cause no request. A rule allows dead letters in a store.
    OnlyDeadLetters,
    Relayed,
}

impl DependencyUse {
    fn of(harness: &Harness<'_>) -> Self {
        let Some(first) = harness.plan().dependencies.first() else {
            return Self::NoneNamed;
        };
        if harness.dependency_messages() == 0 {
            Self::Bypassed(first.address())
        } else if harness.uses_dependencies_only_for_dead_letters() {
            Self::OnlyDeadLetters
        } else {
            Self::Relayed
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum DeadLetters {
    /// No rule has several outputs.
    #[default]
    NotAllowed,
    CauseUnknown,
    /// A fault has made the service write to a dead-letter topic.
    CauseKnown,
}

impl DeadLetters {
    fn of(harness: &Harness<'_>) -> Self {
        let topics = &harness.profile().output_topics;
        if !harness.plan().allows_dead_letters() {
            Self::NotAllowed
        } else if topics.iter().any(|topic| topic.trigger.is_some()) {
            Self::CauseKnown
        } else {
            Self::CauseUnknown
        }
    }
}

impl RoundChoice {
    /// `None` after the last round, and after one that ends the test.
    pub(super) fn next(&self, facts: &ServiceFacts, done: &[RoundResult]) -> Option<Round> {
        if done.iter().any(|result| result.status.ends_the_test()) {
            return None;
        }
        // A step may show up late, so rounds are skipped last.
        remaining(done)
            .filter(|round| self.includes(*round, facts))
            .min_by_key(|round| facts.obstacle(*round).is_some())
    }

    /// The rounds that will still run, as far as the steps of the service are known.
    pub(super) fn upcoming(&self, facts: &ServiceFacts, done: &[RoundResult]) -> Vec<Round> {
        remaining(done)
            .filter(|round| self.includes(*round, facts) && facts.obstacle(*round).is_none())
            .collect()
    }

    fn includes(&self, round: Round, facts: &ServiceFacts) -> bool {
        let lacks_option = facts.dependencies == DependencyUse::NoneNamed
            && round
                .preconditions()
                .any(|need| need == Precondition::Dependency);
        let is_default = match round.selection() {
            Selection::Always => return true,
            Selection::DefaultWith(name)
                if self.only.iter().any(|chosen| chosen.kind() == name) =>
            {
                return !lacks_option;
            }
            Selection::Default | Selection::DefaultWith(_) => !lacks_option,
            Selection::OnRequest => false,
        };
        let is_needed =
            self.only.is_empty() || (round.causes_dead_letters() && self.waits_for_produce(facts));
        (is_default && is_needed) || is_among(round, &self.only) || is_among(round, &self.also)
    }

    /// The rounds for single errors to which the user has narrowed a sweep. Empty if the whole sweep runs.
    pub(super) fn chosen_errors(&self, sweep: Round) -> Vec<Round> {
        let named = || self.only.iter().chain(&self.also).copied();
        if self.only.is_empty() || named().any(|round| round == sweep) {
            return Vec::new();
        }
        named().filter(|chosen| chosen.whole() == sweep).collect()
    }

    /// Whether the user has asked for the round of this kind.
    pub(super) fn names(&self, kind: &str) -> bool {
        self.only
            .iter()
            .chain(&self.also)
            .any(|round| round.kind() == kind)
    }

    /// Whether a round of `--only` aims at produce requests, and the service has not yet sent any, or none for a dead letter.
    fn waits_for_produce(&self, facts: &ServiceFacts) -> bool {
        let mut needs = self.only.iter().flat_map(|round| round.preconditions());
        needs.any(|need| need == Precondition::Step(FaultApi::Produce))
            && (facts.dead_letters == DeadLetters::CauseUnknown
                || !facts.steps.contains(&FaultApi::Produce))
    }

    /// Decides a round that has tested nothing. If `--only` names the round, the verdict is unknown.
    pub(super) fn judge(&self, round: Round, status: RoundStatus) -> RoundStatus {
        match status {
            RoundStatus::NotApplicable(why) | RoundStatus::NotTested(why)
                if is_among(round, &self.only) =>
            {
                RoundStatus::Missed(why)
            }
            other => other,
        }
    }
}

fn is_among(round: Round, chosen: &[Round]) -> bool {
    chosen.iter().any(|other| other.whole() == round)
}

/// The rounds without a result, in their order.
pub(super) fn remaining(done: &[RoundResult]) -> impl Iterator<Item = Round> {
    Round::all()
        .into_iter()
        .filter(|round| done.iter().all(|result| result.round != *round))
}

impl ServiceFacts {
    pub(super) fn of(harness: &Harness<'_>) -> Self {
        let inputs = harness.checker().input_ends();
        Self {
            steps: harness.activity().steps.clone(),
            has_member_commits: [FaultApi::OffsetCommit, FaultApi::TxnOffsetCommit]
                .into_iter()
                .rfind(|step| harness.has_regular_step(*step))
                .is_some_and(|step| {
                    harness
                        .activity()
                        .features
                        .contains(&(step, RequestFeature::MemberId))
                }),
            dead_letters: DeadLetters::of(harness),
            has_one_partition: !inputs.is_empty()
                && inputs.keys().all(|partition| partition.index == 0),
            allows_aborted_input: harness
                .plan()
                .options
                .allowed
                .contains(&FindingKind::AbortedInput),
            input: match harness.plan().feed.command {
                Some(_) => InputKind::Command,
                None if harness.feed_state().has_schema() => InputKind::WithSchema,
                None => InputKind::Plain,
            },
            dependencies: DependencyUse::of(harness),
        }
    }

    /// The status of a round that cannot run; `None` if it can.
    pub(super) fn obstacle(&self, round: Round) -> Option<RoundStatus> {
        round
            .preconditions()
            .find_map(|need| self.status_unless_met(need))
    }

    fn status_unless_met(&self, need: Precondition) -> Option<RoundStatus> {
        use RoundStatus::{Missed, NotApplicable, NotTested};
        let has = |step| self.steps.contains(&step);
        let has_committed = has(FaultApi::OffsetCommit) || has(FaultApi::TxnOffsetCommit);
        Some(match need {
            Precondition::Commits | Precondition::Step(FaultApi::OffsetCommit)
                if !has_committed && has(FaultApi::JoinGroup) =>
            {
                NotTested("the service joined a group and committed nothing; if it commits rarely, raise --timeout".into())
            }
            Precondition::Step(step) if !has(step) => NotApplicable(format!("the service sends no {step} requests")),
            Precondition::Commits if !has_committed => NotApplicable("the service commits no offsets".into()),
            Precondition::MemberCommits if !self.has_member_commits => {
                NotApplicable("the commits of the service name no member of its group".into())
            }
            Precondition::OwnFeed if self.input == InputKind::Command => {
                NotTested("the round needs special input records, which the test can write only with --feed, not with --feed-command".into())
            }
            Precondition::InputSchema if self.input == InputKind::Plain => {
                NotApplicable("the input has no schema".into())
            }
            Precondition::SeveralPartitions if self.has_one_partition && has(FaultApi::JoinGroup) => {
                NotTested("the input has one partition; give it more with --topic NAME:3".into())
            }
            Precondition::TransactionalInput if self.allows_aborted_input => {
                NotApplicable("--allow aborted-input is set".into())
            }
            Precondition::Dependency => match &self.dependencies {
                DependencyUse::NoneNamed => NotTested("it needs --dependency".into()),
                DependencyUse::Bypassed(address) => Missed(format!(
                    "nothing passed the relay to {address}: the service must take the address from the variable that --dependency names. With --dependency 5433:5432, it must connect to port 5433"
                )),
                DependencyUse::OnlyDeadLetters => NotTested(
                    "the service needs its dependency only for dead letters, and only produce-outage makes those writes fail".into(),
                ),
                DependencyUse::Relayed => return None,
            },
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn sink() -> ServiceFacts {
        ServiceFacts {
            steps: [FaultApi::JoinGroup, FaultApi::Fetch, FaultApi::OffsetCommit].into(),
            ..ServiceFacts::default()
        }
    }

    #[test]
    fn allowing_aborted_inputs_skips_their_round() {
        let facts = ServiceFacts {
            allows_aborted_input: true,
            ..sink()
        };
        let status = facts.obstacle("aborted-input".parse().unwrap());
        assert!(matches!(status, Some(RoundStatus::NotApplicable(_))));
    }

    /// The result of each chosen round, if all pass that can run.
    fn results(choice: &RoundChoice, facts: &ServiceFacts) -> BTreeMap<String, &'static str> {
        let mut done = Vec::new();
        while let Some(round) = choice.next(facts, &done) {
            let status = choice.judge(round, facts.obstacle(round).unwrap_or(RoundStatus::Passed));
            done.push(RoundResult::new(round, status));
        }
        done.iter()
            .map(|result| (result.round.to_string(), result.status.name()))
            .collect()
    }

    #[test]
    fn a_step_that_the_service_lacks_does_not_apply_but_a_missing_commit_is_untested() {
        let mut facts = sink();
        facts.steps.remove(&FaultApi::OffsetCommit);
        let of_member = results(&RoundChoice::default(), &facts);
        assert_eq!(of_member["retry-produce"], "skipped");
        assert_eq!(of_member["retry-offset-commit"], "untested");
        facts.steps.remove(&FaultApi::JoinGroup);
        assert_eq!(
            results(&RoundChoice::default(), &facts)["retry-offset-commit"],
            "skipped"
        );
    }

    #[test]
    fn bad_inputs_run_only_on_request() {
        let mut choice = RoundChoice::default();
        assert!(!results(&choice, &sink()).contains_key("tombstone"));
        choice.also.push("tombstone".parse().unwrap());
        let results = results(&choice, &sink());
        assert_eq!([results["tombstone"], results["sigterm"]], ["pass"; 2]);
    }

    #[test]
    fn the_rounds_for_a_dependency_run_only_if_ordinary_records_reach_it() {
        let result = |dependencies| {
            results(
                &RoundChoice::default(),
                &ServiceFacts {
                    dependencies,
                    ..sink()
                },
            )
            .remove("failed-write")
        };
        assert_eq!(result(DependencyUse::NoneNamed), None);
        assert_eq!(result(DependencyUse::Relayed), Some("pass"));
        assert_eq!(result(DependencyUse::OnlyDeadLetters), Some("untested"));
        assert_eq!(
            result(DependencyUse::Bypassed("db:1".into())),
            Some("unknown")
        );
    }

    #[test]
    fn a_round_of_only_that_cannot_run_is_unknown() {
        let choice = RoundChoice {
            only: vec!["retry-produce".parse().unwrap()],
            also: Vec::new(),
        };
        assert_eq!(
            results(&choice, &sink()).into_values().collect::<Vec<_>>(),
            ["pass", "unknown"]
        );
    }

    #[test]
    fn no_round_follows_a_failed_one() {
        let failed = RoundResult::new(Round::first(), RoundStatus::Failed(String::new()));
        assert_eq!(RoundChoice::default().next(&sink(), &[failed]), None);
    }
}
