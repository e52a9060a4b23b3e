//! Decides whether a round applies to the service.

use std::collections::BTreeSet;

use chronik_supervisor::{FaultApi, RequestFeature};

use crate::crash_test::harness::Harness;
use crate::crash_test::rounds::{Precondition, Round};
use crate::finding::FindingKind;
use crate::round::RoundStatus;

/// The observed properties of the service, which decide whether a round applies.
#[derive(Debug, Default)]
pub(crate) struct ServiceFacts {
    /// The APIs that it has used with success.
    pub steps: BTreeSet<FaultApi>,
    /// The values of `acks` in its produce requests. A request with 0 gets no response, so it is not in `steps`.
    pub acks: BTreeSet<i16>,
    pub has_member_commits: bool,
    pub dead_letters: DeadLetters,
    pub input: InputKind,
    pub has_one_partition: bool,
    pub allows_aborted_input: bool,
    pub dependencies: DependencyUse,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum InputKind {
    #[default]
    Plain,
    WithSchema,
    /// The user's command writes it.
    Command,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum DependencyUse {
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
pub(crate) enum DeadLetters {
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

impl ServiceFacts {
    pub(crate) fn of(harness: &Harness<'_>) -> Self {
        let inputs = harness.checker().input_ends();
        let batches = &harness.checker().recording.traffic.batches;
        Self {
            acks: batches.iter().map(|batch| batch.acks).collect(),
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
    pub(crate) fn obstacle(&self, round: Round) -> Option<RoundStatus> {
        round
            .preconditions()
            .find_map(|need| self.status_unless_met(need))
    }

    fn status_unless_met(&self, need: Precondition) -> Option<RoundStatus> {
        use RoundStatus::{Missed, NotApplicable, NotTested, Untestable};
        let has = |step| self.steps.contains(&step);
        let has_committed = has(FaultApi::OffsetCommit) || has(FaultApi::TxnOffsetCommit);
        Some(match need {
            Precondition::Commits | Precondition::Step(FaultApi::OffsetCommit)
                if !has_committed && has(FaultApi::JoinGroup) =>
            {
                NotTested("the service joined a group and committed nothing; if it commits rarely, raise --timeout".into())
            }
            Precondition::Step(FaultApi::Produce) if !has(FaultApi::Produce) && self.acks.contains(&0) => {
                NotTested("the producer uses acks=0, so it learns of no failed write; set acks=all".into())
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
                DependencyUse::OnlyDeadLetters => Untestable(
                    "the service needs its dependency only for dead letters, and only produce-outage makes those writes fail".into(),
                ),
                DependencyUse::Relayed => return None,
            },
            _ => return None,
        })
    }
}
