//! The types of the checker's result, which are also serialized as JSON. A [`ViolationLog`]
//! collects the violations of one invariant and derives the result.

use std::ops::Range;

use chronik_model::NodeId;
use chronik_report::{Conclusion, Explanation};
use serde::{Serialize, Serializer};

use super::facts::HistoryIndex;
use super::{explanation, related_events};
use crate::Invariant;
use crate::history::{
    ClientSpan, Expectation, History, Micros, ReplicaRead, TopicPartition, ValueId,
};
use crate::metrics::Gap;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum InvariantResult {
    Passed,
    /// The invariant was violated.
    Failed,
    /// There is no violation, but too little evidence for "passed".
    Unknown,
    /// Faults lost acked records, as the engine's settings allow.
    ExpectedLoss,
    /// The invariant does not apply to this scenario or cluster.
    NotApplicable,
}

impl InvariantResult {
    /// `None` if the invariant does not apply.
    pub fn conclusion(self) -> Option<Conclusion> {
        match self {
            Self::Passed => Some(Conclusion::Pass),
            Self::Failed => Some(Conclusion::Fail),
            Self::Unknown => Some(Conclusion::Unknown),
            Self::ExpectedLoss => Some(Conclusion::ExpectedLoss),
            Self::NotApplicable => None,
        }
    }

    /// The lowercase name for reports, such as `expected loss`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
            Self::ExpectedLoss => "expected loss",
            Self::NotApplicable => "not applicable",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct InvariantReport {
    pub invariant: Invariant,
    pub result: InvariantResult,
    /// Number of checked items, such as records, commits or nodes.
    pub examined: u64,
    /// Number of violations.
    pub broken: u64,
    /// The reason for "unknown" or "not applicable", and other remarks.
    pub remarks: Vec<String>,
    /// Details of the first violations.
    pub anomalies: Vec<Violation>,
}

/// A violation of an invariant, with the events that explain it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Violation {
    pub invariant: Invariant,
    /// A description in one line.
    pub what: String,
    /// For example `orders-0`.
    pub partition: Option<String>,
    pub offset: Option<i64>,
    pub value: Option<String>,
    /// Related events, sorted by time.
    pub evidence: Vec<RelatedEvent>,
    /// The few events that have decided the violation, and its cause.
    pub explanation: Explanation,
    /// The command that repeats the scenario.
    pub repeat: String,
    /// The expectation that was not met, if this is about one.
    #[serde(skip)]
    pub expectation: Option<String>,
    /// Whether it is known to occur without a fault.
    #[serde(skip)]
    pub needs_no_fault: bool,
}

/// An event that helps to explain a violation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct RelatedEvent {
    /// Time since the start of the scenario; in JSON, a number of milliseconds.
    #[serde(rename = "at_ms", serialize_with = "milliseconds")]
    pub at: Micros,
    pub what: String,
    #[serde(skip)]
    pub(crate) kind: EventKind,
    /// The node that got the request, that a fault has hit, or that has become leader.
    #[serde(skip)]
    pub(crate) node: Option<NodeId>,
    /// When the response came. It equals `at` for an event that is no request.
    #[serde(skip)]
    pub(crate) answered: Micros,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EventKind {
    Write,
    Read,
    /// The read of a whole replica, after the load.
    Replica,
    Transaction,
    Commit,
    OffsetFetch,
    Fault,
    Leader,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "the shape that serde calls"
)]
fn milliseconds<S: Serializer>(at: &Micros, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(at.ms())
}

/// Numbers of records. `None` means that a number was not determined, which is different from 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    pub acked: Option<u64>,
    /// Acked values that every replica has at the end.
    pub read: Option<u64>,
    /// Acked values that are missing on a replica.
    pub lost: Option<u64>,
    /// Violations of [`Invariant::NoDuplicate`]: values with more copies than retries explain,
    /// and batches that a broker wrongly rejected with a sequence error.
    pub duplicated: Option<u64>,
    /// Values of producers without idempotence whose copies are explained by retries.
    pub duplicates_allowed: Option<u64>,
    /// Violations of the order of records.
    pub reordered: Option<u64>,
    /// Values for which the producer never got a definite result.
    pub unknown: Option<u64>,
}

/// The result of all checks of a history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CheckReport {
    pub verdict: Conclusion,
    /// Why the verdict is not "passed", one line each.
    pub reasons: Vec<String>,
    pub invariants: Vec<InvariantReport>,
    pub counts: Counts,
}

impl CheckReport {
    /// The result of checking one invariant.
    pub fn invariant(&self, invariant: Invariant) -> &InvariantReport {
        self.invariants
            .iter()
            .find(|report| report.invariant == invariant)
            .expect("every invariant is checked")
    }

    /// Returns the violations of all invariants. Only the first ten of each invariant are kept.
    pub fn violations(&self) -> impl Iterator<Item = &Violation> {
        self.invariants
            .iter()
            .flat_map(|invariant| &invariant.anomalies)
    }
}

/// Maximum number of detailed violations for each invariant. More would not help the reader.
const KEPT: usize = 10;
/// Maximum number of remarks for each invariant, and of notes about missing evidence. Further ones
/// are dropped.
const REMARKS: usize = 10;

#[derive(Debug)]
pub(super) struct ViolationLog<'a> {
    invariant: Invariant,
    history: &'a History,
    /// Number of checked items.
    pub examined: u64,
    broken: u64,
    missing_evidence: Vec<String>,
    remarks: Vec<String>,
    anomalies: Vec<Violation>,
}

/// Where and when an invariant was violated. Fields that do not apply are `None`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ViolationLocation {
    pub partition: Option<TopicPartition>,
    pub offset: Option<i64>,
    pub value: Option<ValueId>,
    /// The time of the violation, if it is not about a record.
    pub moment: Option<Micros>,
}

impl ViolationLocation {
    /// The location of a violation that concerns a whole partition.
    pub(super) fn partition(partition: TopicPartition) -> Self {
        Self {
            partition: Some(partition),
            ..Self::default()
        }
    }

    /// The location of a violation at one offset of a partition.
    pub(super) fn offset(partition: TopicPartition, offset: i64) -> Self {
        Self {
            offset: Some(offset),
            ..Self::partition(partition)
        }
    }

    /// Sets which test record the violation is about. `value` is the unique id that the scenario gave the record.
    pub(super) fn with_value(self, value: ValueId) -> Self {
        Self {
            value: Some(value),
            ..self
        }
    }

    /// Adds the time of the violation.
    pub(super) fn at(self, moment: Micros) -> Self {
        Self {
            moment: Some(moment),
            ..self
        }
    }
}

impl<'a> ViolationLog<'a> {
    /// Creates an empty log for the violations of `invariant` in the history that `facts` indexes.
    pub(super) fn new(invariant: Invariant, facts: &HistoryIndex<'a>) -> Self {
        Self {
            invariant,
            history: facts.history,
            examined: 0,
            broken: 0,
            missing_evidence: Vec::new(),
            remarks: Vec::new(),
            anomalies: Vec::new(),
        }
    }

    /// Records a violation of the checked invariant at `location`. `describe` receives the name of the partition in
    /// `location` (empty if there is none), and returns the description. Only the first [`KEPT`] violations are
    /// described; later ones are just counted.
    pub(super) fn record_violation(
        &mut self,
        location: ViolationLocation,
        describe: impl FnOnce(&str) -> String,
    ) {
        self.broken += 1;
        if self.anomalies.len() >= KEPT {
            return;
        }
        let history = self.history;
        let partition = location
            .partition
            .map(|partition| history.name_of(partition));
        let with_value = related_events::with_acked_value(history, location);
        let evidence = related_events::find_related(history, with_value);
        self.anomalies.push(Violation {
            invariant: self.invariant,
            what: describe(partition.as_deref().unwrap_or_default()),
            partition,
            offset: location.offset,
            value: location.value.map(|value| value.to_string()),
            explanation: explanation::explain(history, self.invariant, with_value, &evidence),
            evidence,
            repeat: history.header.repeat.clone(),
            expectation: None,
            needs_no_fault: history.faults.is_empty(),
        });
    }

    /// Records that the client of `span` was not served in time during `gap`. `what` describes that in one line.
    pub(super) fn record_stall(&mut self, span: &ClientSpan, gap: &Gap, what: String) {
        let index = self.anomalies.len();
        let location = ViolationLocation::partition(span.partition).at(gap.during.start);
        self.record_violation(location, |_| what);
        if let Some(violation) = self.anomalies.get_mut(index) {
            violation.explanation = explanation::explain_stall(self.history, span, gap);
        }
    }

    /// Records a state at the end of a wait, which more time might have corrected. It is a violation unless the delays of
    /// the machine explain it.
    pub(super) fn record_after_wait(
        &mut self,
        wait: &Range<Micros>,
        location: ViolationLocation,
        describe: impl FnOnce(&str) -> String,
    ) {
        let excuse = self.history.excuse_for_deadline(wait);
        let Some(lost) = excuse.or_else(|| self.history.excuse_for_end_before(wait)) else {
            return self.record_violation(location, describe);
        };
        let name = location
            .partition
            .map(|partition| self.history.name_of(partition));
        self.record_missing_evidence(|| lost.explain(&describe(&name.unwrap_or_default())));
    }

    /// Records that a replica was not read to its end. It is a violation if the replica had its time.
    pub(super) fn record_incomplete_replica(
        &mut self,
        read: &ReplicaRead,
        describe: impl FnOnce(&str) -> String,
    ) {
        let history = self.history;
        if history.has_known_replication_defect() {
            return self.record_missing_evidence(|| describe(&history.name_of(read.partition)));
        }
        self.record_after_wait(
            &(read.began..read.ended),
            ViolationLocation::partition(read.partition),
            describe,
        );
    }

    /// Records an expectation that was not met for the reason `why`.
    pub(super) fn record_broken_expectation(&mut self, expectation: &Expectation, why: &str) {
        let Expectation {
            at, began, what, ..
        } = expectation;
        let index = self.anomalies.len();
        self.record_after_wait(
            &(began.unwrap_or(*at)..*at),
            ViolationLocation::default(),
            |_| format!("{what}: {why}"),
        );
        if let Some(violation) = self.anomalies.get_mut(index) {
            violation.expectation = Some(what.clone());
            violation.needs_no_fault = self.history.is_before_faults(*at);
        }
    }

    /// Records that the history lacks data needed to check this invariant; `describe` says which data. The check's
    /// result is then "unknown", unless it finds a violation.
    pub(super) fn record_missing_evidence(&mut self, describe: impl FnOnce() -> String) {
        if self.missing_evidence.len() < REMARKS {
            self.missing_evidence.push(describe());
        }
    }

    /// Reports an invariant violation at `location`. `message` builds its text from the partition's name.
    ///
    /// If the run's event history is truncated, reports missing evidence instead, because an unrecorded request could
    /// explain the apparent violation.
    pub(super) fn report_unless_truncated(
        &mut self,
        location: ViolationLocation,
        message: impl FnOnce(&str) -> String,
    ) {
        if self.history.end.is_some() {
            return self.record_violation(location, message);
        }
        let history = self.history;
        self.record_missing_evidence(|| {
            let partition = location
                .partition
                .map(|partition| history.name_of(partition));
            message(&partition.unwrap_or_default()) + ", as far as the truncated history shows"
        });
    }

    /// Adds an informational note to this invariant check, without affecting whether it passes. Only the first
    /// `REMARKS` notes are kept.
    pub(super) fn add_note(&mut self, note: String) {
        if self.remarks.len() < REMARKS {
            self.remarks.push(note);
        }
    }

    /// Builds the invariant's report: failed after any violation, unknown if evidence is missing or nothing was
    /// examined, and passed otherwise.
    pub(super) fn into_report(mut self) -> InvariantReport {
        let nothing = self.examined == 0 && self.broken == 0;
        if nothing && self.missing_evidence.is_empty() {
            self.missing_evidence
                .push(String::from("the history has nothing to check"));
        }
        let result = match (self.broken, self.missing_evidence.is_empty()) {
            (0, true) => InvariantResult::Passed,
            (0, false) => InvariantResult::Unknown,
            (_, _) => InvariantResult::Failed,
        };
        self.missing_evidence.append(&mut self.remarks);
        InvariantReport {
            invariant: self.invariant,
            result,
            examined: self.examined,
            broken: self.broken,
            remarks: self.missing_evidence,
            anomalies: self.anomalies,
        }
    }
}
