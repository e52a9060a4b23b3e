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
        description: "None: this first round injects no fault. Check the rule, and whether the service accepts the records of the test. If the service accepts only certain ids, give the first of them with --first-id.",
        needs: &[],
        selection: Selection::Always,
        seconds: 2,
        trigger: None,
        run: Once(|harness| Box::pin(no_fault::run(harness))),
    },
    RoundKind {
        name: "kill-before-write",
        description: "The test held back a request to the dependency, and killed the service. The request never arrived.",
        needs: &[Dependency],
        selection: Selection::Default,
        seconds: 14,
        trigger: Some(Trigger::DependencyOutage),
        run: Once(|harness| Box::pin(kill_before_write::run(harness))),
    },
    RoundKind {
        name: KILL_AFTER_WRITE,
        description: "The test killed the service right after the dependency had executed a request.",
        needs: &[Dependency],
        selection: Selection::Default,
        seconds: 5,
        trigger: Some(Trigger::DependencyOutage),
        run: Once(|harness| Box::pin(kill_after_write::run(harness))),
    },
    RoundKind {
        name: "failed-write",
        description: "The test reset the connection to the dependency before a request arrived.",
        needs: &[Dependency],
        selection: Selection::Default,
        seconds: 4,
        trigger: Some(Trigger::DependencyOutage),
        run: Once(|harness| Box::pin(failed_write::run(harness))),
    },
    RoundKind {
        name: "lost-write-response",
        description: "The dependency executed a request, but the test reset the connection instead of delivering the response.",
        needs: &[Dependency],
        selection: Selection::Default,
        seconds: 4,
        trigger: Some(Trigger::DependencyOutage),
        run: Once(|harness| Box::pin(lost_write_response::run(harness))),
    },
    RoundKind {
        name: DEPENDENCY_OUTAGE,
        description: "The dependency was unreachable for at least 5 s.",
        needs: &[Dependency],
        selection: Selection::Default,
        seconds: 6,
        trigger: Some(Trigger::DependencyOutage),
        run: Once(|harness| Box::pin(dependency_outage::run(harness))),
    },
    RoundKind {
        name: WRITE_ERROR,
        description: "One statement or request to the dependency got an error: a deadlock from PostgreSQL, or status 503 from an HTTP API.",
        needs: &[Dependency],
        selection: Selection::DefaultWith("failed-write"),
        seconds: 4,
        trigger: Some(Trigger::ErrorResponses),
        run: Once(|harness| Box::pin(write_error::run(harness))),
    },
    RoundKind {
        name: KILL_BEFORE,
        description: "The test held back the service's {step} request, and killed the service. The request never arrived.",
        needs: &[],
        selection: Selection::Default,
        seconds: 1,
        trigger: None,
        run: AtEachStep(|harness, step| Box::pin(kill_before::run(harness, step))),
    },
    RoundKind {
        name: "kill-after-{step}",
        description: "The test killed the service right after its {step} request had succeeded.",
        needs: &[],
        selection: Selection::Default,
        seconds: 1,
        trigger: None,
        run: AtEachStep(|harness, step| Box::pin(kill_after::run(harness, step))),
    },
    RoundKind {
        name: "lost-{step}-response",
        description: "The broker executed one {step} request, but the test reset the connection instead of delivering the response.",
        needs: &[],
        selection: Selection::Default,
        seconds: 1,
        trigger: None,
        run: AtEachStep(|harness, step| Box::pin(lost_response::run(harness, step))),
    },
    RoundKind {
        name: "retry-{step}",
        description: "One {step} request was not executed, and got a retriable error. Later ones succeeded.",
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
        description: "The test paused the service with SIGSTOP, and resumed it after its partitions had moved to another member of the group.",
        needs: &[Step(JoinGroup)],
        selection: Selection::Default,
        seconds: 12,
        trigger: None,
        run: Once(|harness| Box::pin(frozen_instance::run(harness))),
    },
    RoundKind {
        name: "leader-kill",
        description: "The test killed a broker. Its partitions had no leader until the failover, which takes 9 s by default, as in Apache Kafka.",
        needs: &[],
        selection: Selection::Default,
        seconds: 10,
        trigger: None,
        run: Once(|harness| Box::pin(leader_kill::run(harness))),
    },
    RoundKind {
        name: "no-offsets",
        description: "The group had no committed offsets. The test killed the service before its first commit, and wrote more records.",
        needs: &[Step(Fetch), Commits],
        selection: Selection::Default,
        seconds: 2,
        trigger: None,
        run: Once(|harness| Box::pin(no_offsets::run(harness))),
    },
    RoundKind {
        name: "retention",
        description: "Retention deleted inputs before the service had read them. The service must process those that remain.",
        needs: &[Step(Fetch), OwnFeed],
        selection: Selection::OnRequest,
        seconds: 2,
        trigger: None,
        run: Once(|harness| Box::pin(retention::run(harness))),
    },
    // These come last, because the rules accept outputs without an input after a bad record.
    RoundKind {
        name: "repeated-input",
        description: "Each input partition had one record twice. \
            The service must skip the copy, or send it to a dead-letter topic.",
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
