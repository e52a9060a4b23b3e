//! The names, descriptions and preconditions of all rounds, in the order in which they run.

use chronik_supervisor::FaultApi::{Fetch, JoinGroup};

use super::Precondition::{
    Commits, Dependency, InputSchema, OwnFeed, SeveralPartitions, Step, TransactionalInput,
};
use super::RoundFunction::{AtEachStep, Once};
use super::{
    RoundKind, Selection, aborted_input, bad_input, dependency_outage, failed_write,
    frozen_instance, kill_after, kill_after_write, kill_before, kill_before_write, leader_kill,
    lost_response, lost_write_response, no_fault, no_offsets, retention, retry, second_instance,
    sigterm, write_error,
};
use crate::crash_test::feed::BadInput;
use crate::crash_test::profile::Trigger;

pub(super) const DEPENDENCY_OUTAGE: &str = "dependency-outage";
pub(super) const WRITE_ERROR: &str = "write-error";
pub(super) const KILL_AFTER_WRITE: &str = "kill-after-write";
pub(super) const KILL_BEFORE: &str = "kill-before-{step}";
pub(super) const KILL_BEFORE_PRODUCE_SECONDS: u64 = 12;

pub(super) static KINDS: &[RoundKind] = &[
    RoundKind {
        name: "no-fault",
        description: "No fault was injected. The rule or the service is wrong, or the service rejects the records. If it accepts only certain ids, give the first of them with --first-id.",
        needs: &[],
        selection: Selection::Always,
        seconds: 2,
        trigger: None,
        run: Once(|harness| Box::pin(no_fault::run(harness))),
    },
    RoundKind {
        name: "kill-before-write",
        description: "The service was killed while a message to its dependency was on its way.",
        needs: &[Dependency],
        selection: Selection::Default,
        seconds: 14,
        trigger: Some(Trigger::DependencyOutage),
        run: Once(|harness| Box::pin(kill_before_write::run(harness))),
    },
    RoundKind {
        name: KILL_AFTER_WRITE,
        description: "The service was killed right after its dependency had executed a message.",
        needs: &[Dependency],
        selection: Selection::Default,
        seconds: 5,
        trigger: Some(Trigger::DependencyOutage),
        run: Once(|harness| Box::pin(kill_after_write::run(harness))),
    },
    RoundKind {
        name: "failed-write",
        description: "A connection to the dependency was reset before a message arrived.",
        needs: &[Dependency],
        selection: Selection::Default,
        seconds: 4,
        trigger: Some(Trigger::DependencyOutage),
        run: Once(|harness| Box::pin(failed_write::run(harness))),
    },
    RoundKind {
        name: "lost-write-response",
        description: "The dependency executed a message, and its response was lost.",
        needs: &[Dependency],
        selection: Selection::Default,
        seconds: 4,
        trigger: Some(Trigger::DependencyOutage),
        run: Once(|harness| Box::pin(lost_write_response::run(harness))),
    },
    RoundKind {
        name: DEPENDENCY_OUTAGE,
        description: "The dependency was unreachable for some seconds.",
        needs: &[Dependency],
        selection: Selection::Default,
        seconds: 6,
        trigger: Some(Trigger::DependencyOutage),
        run: Once(|harness| Box::pin(dependency_outage::run(harness))),
    },
    RoundKind {
        name: WRITE_ERROR,
        description: "The dependency answered one statement or request with an error: a deadlock, or HTTP status 503.",
        needs: &[Dependency],
        selection: Selection::DefaultWith("failed-write"),
        seconds: 4,
        trigger: Some(Trigger::ErrorResponses),
        run: Once(|harness| Box::pin(write_error::run(harness))),
    },
    RoundKind {
        name: KILL_BEFORE,
        description: "The service was killed while its {step} request was on its way.",
        needs: &[],
        selection: Selection::Default,
        seconds: 1,
        trigger: None,
        run: AtEachStep(|harness, step| Box::pin(kill_before::run(harness, step))),
    },
    RoundKind {
        name: "kill-after-{step}",
        description: "The service was killed right after its {step} request had succeeded.",
        needs: &[],
        selection: Selection::Default,
        seconds: 1,
        trigger: None,
        run: AtEachStep(|harness, step| Box::pin(kill_after::run(harness, step))),
    },
    RoundKind {
        name: "lost-{step}-response",
        description: "The broker executed one {step} request, and its response was lost.",
        needs: &[],
        selection: Selection::Default,
        seconds: 1,
        trigger: None,
        run: AtEachStep(|harness, step| Box::pin(lost_response::run(harness, step))),
    },
    RoundKind {
        name: "retry-{step}",
        description: "One {step} request got a retriable error, and later ones succeeded.",
        needs: &[],
        selection: Selection::Default,
        seconds: 1,
        trigger: None,
        run: AtEachStep(|harness, step| Box::pin(retry::run(harness, step))),
    },
    RoundKind {
        name: "sigterm",
        description: "The service got SIGTERM while it was processing records.",
        needs: &[],
        selection: Selection::Default,
        seconds: 5,
        trigger: None,
        run: Once(|harness| Box::pin(sigterm::run(harness))),
    },
    RoundKind {
        name: "aborted-input",
        description: "The input had records of an aborted transaction, followed by an abort marker.",
        needs: &[Step(Fetch), TransactionalInput, OwnFeed],
        selection: Selection::Default,
        seconds: 2,
        trigger: None,
        run: Once(|harness| Box::pin(aborted_input::run(harness))),
    },
    RoundKind {
        name: "second-instance",
        description: "A second member of the group took over partitions, and gave them back.",
        needs: &[Step(JoinGroup), SeveralPartitions],
        selection: Selection::Default,
        seconds: 12,
        trigger: None,
        run: Once(|harness| Box::pin(second_instance::run(harness))),
    },
    RoundKind {
        name: "frozen-instance",
        description: "An instance was paused, and went on after its partitions had moved.",
        needs: &[Step(JoinGroup)],
        selection: Selection::Default,
        seconds: 12,
        trigger: None,
        run: Once(|harness| Box::pin(frozen_instance::run(harness))),
    },
    RoundKind {
        name: "leader-kill",
        description: "A leader was killed, and its partitions had none for as long as in Kafka.",
        needs: &[],
        selection: Selection::Default,
        seconds: 10,
        trigger: None,
        run: Once(|harness| Box::pin(leader_kill::run(harness))),
    },
    RoundKind {
        name: "no-offsets",
        description: "The service was killed before its first commit, and more records arrived.",
        needs: &[Step(Fetch), Commits],
        selection: Selection::Default,
        seconds: 2,
        trigger: None,
        run: Once(|harness| Box::pin(no_offsets::run(harness))),
    },
    RoundKind {
        name: "retention",
        description: "Retention deleted inputs before the service had read them. It must process those that remain.",
        needs: &[Step(Fetch), OwnFeed],
        selection: Selection::OnRequest,
        seconds: 2,
        trigger: None,
        run: Once(|harness| Box::pin(retention::run(harness))),
    },
    // These come last, because the rules accept outputs without an input after a bad record.
    RoundKind {
        name: "repeated-input",
        description: "Each input partition had a copy of a record. \
            The service must skip it, or send it to a dead-letter topic.",
        needs: &[Step(Fetch), OwnFeed],
        selection: Selection::OnRequest,
        seconds: 1,
        trigger: Some(Trigger::BadInput(BadInput::Repeated)),
        run: Once(|harness| Box::pin(bad_input::run(harness, BadInput::Repeated))),
    },
    RoundKind {
        name: "malformed-input",
        description: "Each input partition had a record that cannot be parsed. \
            The service must skip it, or send it to a dead-letter topic.",
        needs: &[Step(Fetch), OwnFeed],
        selection: Selection::OnRequest,
        seconds: 1,
        trigger: Some(Trigger::BadInput(BadInput::Malformed)),
        run: Once(|harness| Box::pin(bad_input::run(harness, BadInput::Malformed))),
    },
    RoundKind {
        name: "tombstone",
        description: "Each input partition had a record without a value. \
            The service must skip it, or send it to a dead-letter topic.",
        needs: &[Step(Fetch), OwnFeed],
        selection: Selection::OnRequest,
        seconds: 1,
        trigger: Some(Trigger::BadInput(BadInput::Tombstone)),
        run: Once(|harness| Box::pin(bad_input::run(harness, BadInput::Tombstone))),
    },
    RoundKind {
        name: "unknown-schema",
        description: "Each input partition had a record with an unknown schema id. \
            The service must skip it, or send it to a dead-letter topic.",
        needs: &[Step(Fetch), OwnFeed, InputSchema],
        selection: Selection::OnRequest,
        seconds: 1,
        trigger: Some(Trigger::BadInput(BadInput::UnknownSchema)),
        run: Once(|harness| Box::pin(bad_input::run(harness, BadInput::UnknownSchema))),
    },
];
