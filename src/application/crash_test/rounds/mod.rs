//! The rounds of `crash-test`. [`table`] lists them, and each has a file with one function over the [`Harness`].
//!
//! A round injects its fault and returns. The test then heals what is left, and lets the service catch up. A round with
//! several parts lets the service catch up between them, or a later part could repair what an earlier one broke.

mod aborted_input;
mod bad_input;
mod broker_kill;
mod dependency_outage;
mod end_txn_outage;
mod evidence;
mod failed_write;
mod first_write_error;
mod frozen_instance;
mod kill_after;
mod kill_after_write;
mod kill_before;
mod kill_before_produce;
mod kill_before_write;
mod large_batches;
mod lost_response;
mod lost_write_response;
mod no_fault;
mod no_offsets;
mod produce_outage;
mod refused_commit;
mod retention;
mod retry;
mod second_instance;
mod shared;
mod sigterm;
mod table;
mod without_group;
mod write_error;

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use chronik_supervisor::FaultApi;
use clap::ValueEnum;
use futures::future::LocalBoxFuture;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

pub(super) use self::evidence::{Evidence, RoundTraffic};
use self::table::KINDS;
use super::error::Outcome;
use super::harness::Harness;
use super::profile::Trigger;
use super::progress::Pace;
use super::wait_limits::AUTO_COMMIT;
use crate::fault::{ErrorSequence, STEPS};

/// A service may send these requests only when it writes a dead letter.
pub(super) const WRITING_STEPS: [FaultApi; 5] = [
    FaultApi::Produce,
    FaultApi::AddPartitionsToTxn,
    FaultApi::AddOffsetsToTxn,
    FaultApi::TxnOffsetCommit,
    FaultApi::EndTxn,
];

/// A row of the table. In its name and its description, `{step}` stands for a Kafka request.
struct RoundKind {
    name: &'static str,
    /// Describes the round's fault in the report of a failure, and in docs/rounds.md.
    description: &'static str,
    needs: &'static [Precondition],
    selection: Selection,
    /// The round passes only if the traffic shows this.
    evidence: Evidence,
    /// About how long the round takes for a fast service.
    seconds: u32,
    /// About how often the round starts the service.
    starts: u32,
    /// About how often the round waits for the outputs of new inputs. For a sweep, this and `starts` are per error.
    catch_ups: u32,
    /// The fault that causes a step again, if the service first takes that step in this round.
    trigger: Option<Trigger>,
    run: RoundFunction,
}

#[derive(Clone, Copy)]
enum RoundFunction {
    Once(for<'h> fn(&'h mut Harness<'_>) -> LocalBoxFuture<'h, Outcome>),
    /// Gives one round for each of [`STEPS`].
    AtEachStep(for<'h> fn(&'h mut Harness<'_>, FaultApi) -> LocalBoxFuture<'h, Outcome>),
    /// Gives one round for each kind of request, which injects each of its errors.
    Sweep,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Precondition {
    /// The service sends this request.
    Step(FaultApi),
    Commits,
    /// The commits name a member of the group, so the coordinator refuses them after a rebalance.
    MemberCommits,
    /// The test writes the inputs, and not a command of the user.
    OwnFeed,
    InputSchema,
    /// If the service has a group, its input has several partitions.
    SeveralPartitions,
    /// The user has not ruled out that a producer of the input uses transactions.
    TransactionalInput,
    /// The service uses a relay of `--dependency`.
    Dependency,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Selection {
    /// The round without a fault. It runs even with `--only`.
    Always,
    Default,
    /// A default round that `--only` also runs with the round of this name.
    DefaultWith(&'static str),
    /// It needs `--also` or `--only`.
    OnRequest,
}

/// One round, such as `sigterm` or `kill-before-produce`. Its text form is its name. A sweep can be narrowed to one error,
/// as in `retry-fetch:NOT_LEADER_OR_FOLLOWER`.
#[derive(Clone, Copy)]
pub struct Round {
    kind: &'static RoundKind,
    step: Option<FaultApi>,
    /// For a narrowed sweep: an index into the list that [`ErrorSequence::all_of`] returns for the step.
    errors: Option<usize>,
}

#[derive(Debug, thiserror::Error)]
#[error("no round has this name")]
pub struct UnknownRound;

impl Round {
    /// All rounds, in the order in which they run. The rounds of one step follow each other.
    pub fn all() -> Vec<Self> {
        let has_step = |kind: &RoundKind| matches!(kind.run, RoundFunction::AtEachStep(_));
        let mut all = Vec::new();
        for kinds in KINDS.chunk_by(|first, next| has_step(first) && has_step(next)) {
            let steps: Vec<_> = match kinds[0].run {
                RoundFunction::Once(_) => vec![None],
                RoundFunction::AtEachStep(_) => STEPS.map(Some).into(),
                RoundFunction::Sweep => FaultApi::value_variants()
                    .iter()
                    .copied()
                    .map(Some)
                    .collect(),
            };
            for step in steps {
                all.extend(kinds.iter().map(|kind| Self {
                    kind,
                    step,
                    errors: None,
                }));
            }
        }
        all
    }

    /// The round `no-fault`, with which each test begins.
    pub fn first() -> Self {
        Self::all()[0]
    }

    /// The name of the round's row in the table, such as `kill-before-{step}`.
    pub fn kind(self) -> &'static str {
        self.kind.name
    }

    /// Describes the round's fault in one or two sentences.
    pub fn description(self) -> String {
        match self.errors() {
            Some(errors) => errors.describe(),
            None => self.with_step(self.kind.description),
        }
    }

    /// For a sweep, the round for each of its errors. Empty for another round.
    pub fn with_each_error(self) -> impl Iterator<Item = Self> {
        let count = match self.step {
            Some(step) if self.is_sweep() => ErrorSequence::all_of(step).len(),
            _ => 0,
        };
        (0..count).map(move |index| Self {
            errors: Some(index),
            ..self
        })
    }

    /// The round with all its errors.
    #[must_use]
    pub(crate) fn whole(self) -> Self {
        Self {
            errors: None,
            ..self
        }
    }

    fn errors(self) -> Option<ErrorSequence> {
        Some(ErrorSequence::all_of(self.step?).swap_remove(self.errors?))
    }

    fn expect_step(self) -> FaultApi {
        self.step.expect("`all` has given the round a step")
    }

    pub(super) fn is_sweep(self) -> bool {
        matches!(self.kind.run, RoundFunction::Sweep)
    }

    pub(super) fn evidence(self) -> Evidence {
        match self.step {
            // `kill-after-fetch` holds no response, because the service must receive the records before the kill.
            Some(FaultApi::Fetch) if self.kind.name == table::KILL_AFTER => {
                Evidence::UnfinishedInputs
            }
            _ => self.kind.evidence,
        }
    }

    /// Whether the round runs only with `--also` or `--only`.
    pub fn is_optional(self) -> bool {
        self.selection() == Selection::OnRequest
    }

    pub(crate) fn is_kill_before_produce(self) -> bool {
        self.kind.name == table::KILL_BEFORE && self.step == Some(FaultApi::Produce)
    }

    pub(crate) fn is_leader_kill(self) -> bool {
        self.kind.name == table::LEADER_KILL
    }

    /// Whether the round makes a service write its dead letters, if it has any.
    pub(super) fn causes_dead_letters(self) -> bool {
        [table::DEPENDENCY_OUTAGE, table::WRITE_ERROR].contains(&self.kind.name)
    }

    /// Whether the round causes dead letters, or aims at requests that a service may send only for a dead letter.
    pub(super) fn may_involve_dead_letters(self) -> bool {
        let is_write =
            |need| matches!(need, Precondition::Step(step) if WRITING_STEPS.contains(&step));
        // Most optional rounds feed a bad input.
        self.causes_dead_letters() || self.is_optional() || self.preconditions().any(is_write)
    }

    pub(crate) fn is_kill_after_write(self) -> bool {
        self.kind.name == table::KILL_AFTER_WRITE
    }

    pub(super) fn hits_commits(self) -> bool {
        let is_commit = |step| [FaultApi::OffsetCommit, FaultApi::TxnOffsetCommit].contains(&step);
        self.evidence() == Evidence::RefusedCommit || self.step.is_some_and(is_commit)
    }

    pub(super) fn selection(self) -> Selection {
        self.kind.selection
    }

    /// About how long the round takes for a service with this pace.
    pub(super) fn expected_duration(self, pace: Pace) -> Duration {
        if self.is_kill_before_produce() {
            // Only the outputs are held until the next commit, and that happens twice.
            return 2 * (pace.commit_interval.max(AUTO_COMMIT) + pace.start + pace.catch_up);
        }
        let kind = self.kind;
        let errors = self.with_each_error().count().max(1) as u32;
        let restarts = self
            .step
            .is_none_or(|step| !self.is_sweep() || retry::restarts_for(step));
        let starts = if restarts { kind.starts } else { 0 };
        Duration::from_secs(kind.seconds.into())
            + errors * (starts * pace.start + kind.catch_ups * pace.catch_up)
    }

    pub(super) fn trigger(self) -> Option<Trigger> {
        self.kind.trigger
    }

    /// False only for `no-fault`.
    pub fn has_fault(self) -> bool {
        self.selection() != Selection::Always
    }

    pub(super) fn preconditions(self) -> impl Iterator<Item = Precondition> {
        // A service sends these two only after an event that its sweep may have to cause first.
        let step = self.step.map(|step| match step {
            FaultApi::LeaveGroup => Precondition::Step(FaultApi::JoinGroup),
            FaultApi::OffsetForLeaderEpoch => Precondition::Step(FaultApi::Fetch),
            other => Precondition::Step(other),
        });
        step.into_iter().chain(self.kind.needs.iter().copied())
    }

    pub(super) async fn run(self, harness: &mut Harness<'_>) -> Outcome {
        match self.kind.run {
            RoundFunction::Once(run) => run(harness).await,
            RoundFunction::AtEachStep(run) => run(harness, self.expect_step()).await,
            RoundFunction::Sweep => Box::pin(retry::run(harness, self)).await,
        }
    }

    fn with_step(self, text: &str) -> String {
        let step = self.step.map(|step| step.to_string());
        text.replace("{step}", &step.unwrap_or_default())
    }
}

impl PartialEq for Round {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.kind, other.kind)
            && self.step == other.step
            && self.errors == other.errors
    }
}

impl Eq for Round {}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.with_step(self.kind.name);
        match self.errors() {
            Some(errors) => f.pad(&format!("{name}:{errors}")),
            None => f.pad(&name),
        }
    }
}

impl fmt::Debug for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Round {
    type Err = UnknownRound;

    fn from_str(name: &str) -> Result<Self, UnknownRound> {
        Self::all()
            .into_iter()
            .flat_map(|round| std::iter::once(round).chain(round.with_each_error()))
            .find(|round| round.to_string() == name)
            .ok_or(UnknownRound)
    }
}

impl Serialize for Round {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        output.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Round {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        String::deserialize(input)?
            .parse()
            .map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The name of the table in docs/rounds.md that lists a round. `None` for `no-fault`, which the text describes.
    fn table_of(kind: &RoundKind) -> Option<&'static str> {
        match kind.selection {
            Selection::Always => None,
            Selection::OnRequest => Some("optional"),
            _ if !matches!(kind.run, RoundFunction::Once(_)) => Some("requests"),
            _ if kind.needs.contains(&Precondition::Dependency) => Some("dependency"),
            _ => Some("outages"),
        }
    }

    fn markdown(table: &str) -> String {
        let mut lines = vec![String::from(
            "| round | the fault, as the report describes it |\n|---|---|",
        )];
        for kind in KINDS.iter().filter(|kind| table_of(kind) == Some(table)) {
            lines.push(format!("| `{}` | {} |", kind.name, kind.description));
        }
        lines.join("\n").replace("{step}", "STEP")
    }

    #[test]
    fn the_rounds_page_matches_the_table() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/rounds.md");
        let old = std::fs::read_to_string(path).unwrap();
        let mut page = old.clone();
        for table in ["requests", "outages", "dependency", "optional"] {
            let mark = format!("<!-- generated: {table} -->\n\n");
            let start = page.find(&mark).expect(&mark) + mark.len();
            let length = page[start..].find("\n\n<!-- end -->").expect(&mark);
            page.replace_range(start..start + length, &markdown(table));
        }
        if page != old {
            std::fs::write(path, page).unwrap();
            panic!("docs/rounds.md was out of date, and has been written again");
        }
    }
}
