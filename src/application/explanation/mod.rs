//! Explains a problem by the events of one affected record. It only reads the recording, and decides no verdict.
//!
//! ```text
//! problem ─▶ loss, wrong_output, stall, client ─┬▶ StepList   the events, from `faults` and `writes`
//!                                               └▶ Diagnosis  the cause and the fix; `client_fixes` spells it for each library
//! ```

mod client;
mod client_fixes;
mod diagnosis;
mod faults;
pub(crate) mod log;
mod loss;
mod participants;
mod passed_record;
mod stall;
mod steps;
mod writes;
mod wrong_output;

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_report::{ClientFix, Explanation, Step};

pub(crate) use self::client::of_client_problem;
use self::client_fixes::{CLIENT_FIXES, ClientChange};
use self::diagnosis::Diagnosis;
use self::steps::StepList;
use crate::Recording;
use crate::checks::matching::{Matching, Occurrence};
use crate::checks::problem::RuleProblem;
use crate::finding::{Finding, FindingKind};
use crate::library::{ClientLibrary, Library};

/// The faults and errors within this time before a problem may have caused it.
const LEAD_TIME: Duration = Duration::from_secs(10);
/// A log with one of these texts is that of a Spring application.
const SPRING_MARKS: [&str; 3] = ["org.springframework", "o.s.k", ":: Spring Boot ::"];

/// An explanation, before it becomes a part of its finding.
pub(crate) struct Explained {
    pub explanation: Explanation,
    restated_by: &'static [FindingKind],
}

impl Explained {
    fn new(record: Option<String>, steps: StepList<'_>, diagnosis: Diagnosis) -> Self {
        let recording = steps.names.recording;
        let mut explanation = Explanation {
            record,
            steps: steps.finish(),
            cause: diagnosis.cause.map(String::from),
            fix: Some(diagnosis.fix.into()),
            client_fixes: client_fixes(recording, diagnosis.changes),
        };
        if recording.has_doubt() {
            // The report has the doubt in their place. Advice for the service could be wrong.
            explanation = Explanation {
                record: explanation.record,
                steps: explanation.steps,
                ..Explanation::default()
            };
        }
        Self {
            explanation,
            restated_by: diagnosis.restated_by,
        }
    }
}

impl Finding {
    #[must_use]
    pub(crate) fn with_explanation(mut self, explained: Option<Explained>) -> Self {
        if let Some(explained) = explained {
            self.explanation = Some(explained.explanation);
            self.restated_by = explained.restated_by;
        }
        self
    }
}

/// Explains a problem by the affected record with this index. `None` if there is no such record, and for a doubt.
pub(crate) fn of_rule_problem<'a>(
    matching: &'a Matching<'a>,
    problem: &RuleProblem<'a>,
    index: usize,
) -> Option<Explained> {
    let input_of = |output: Occurrence<'a>| matching.inputs.committed[&output.id][0];
    let (record, (steps, diagnosis)) = match problem {
        RuleProblem::Lost(inputs) => {
            let input = *inputs.get(index)?;
            (Some(input), loss::explain(matching, input))
        }
        RuleProblem::Vanished { inputs, at } => (
            Some(*inputs.get(index)?),
            loss::explain_vanished(matching, *at),
        ),
        RuleProblem::EarlyCommit { first, .. } if index == 0 => {
            (Some(*first), loss::explain_early_commit(matching, *first))
        }
        RuleProblem::Stuck { inputs, .. }
        | RuleProblem::Stopped { inputs, .. }
        | RuleProblem::RebalanceLoop { inputs, .. }
        | RuleProblem::Pending(inputs) => {
            let input = blocking_inputs(matching, inputs).nth(index)?;
            (
                Some(input),
                stall::explain(matching.recording, input.partition?, input.offset),
            )
        }
        RuleProblem::Repeated(pairs) => {
            let outputs = *pairs.get(index)?;
            (
                Some(input_of(outputs[0])),
                wrong_output::explain_duplicate(matching, outputs),
            )
        }
        RuleProblem::OutOfOrder(pairs) => {
            let outputs = *pairs.get(index)?;
            (
                Some(input_of(outputs[0])),
                wrong_output::explain_order(matching, outputs),
            )
        }
        RuleProblem::WithoutInput(outputs) | RuleProblem::OfAbortedInput(outputs) => {
            let output = *outputs.get(index)?;
            let input = matching
                .inputs
                .aborted
                .get(&output.id)
                .map(|inputs| inputs[0]);
            (
                input.or(Some(output)),
                wrong_output::explain_unexpected(matching, output),
            )
        }
        RuleProblem::WrongAmount(totals) if index == 0 => {
            let input = wrong_output::first_redelivered(matching).filter(|_| !totals.is_too_low());
            (
                input,
                wrong_output::explain_amount(matching, *totals, input),
            )
        }
        _ => return None,
    };
    Some(Explained::new(
        record.map(|record| record.to_string()),
        steps,
        diagnosis,
    ))
}

/// The first waiting input of each partition. The one that was fetched most often comes first, and else the one that was
/// fetched first, because it may block the others.
fn blocking_inputs<'a>(
    matching: &Matching<'a>,
    inputs: &[Occurrence<'a>],
) -> impl Iterator<Item = Occurrence<'a>> {
    let mut partitions = BTreeSet::new();
    let mut firsts: Vec<_> = inputs
        .iter()
        .copied()
        .filter(|input| partitions.insert(input.partition))
        .collect();
    firsts.sort_by_cached_key(|input| {
        let fetched = matching.times.fetches(*input).next().map(|fetch| fetch.at);
        (
            std::cmp::Reverse(matching.times.fetches(*input).count()),
            fetched,
        )
    });
    firsts.into_iter()
}

/// The faults and the errors that led up to `at`, and those that followed it.
pub(crate) fn steps_around(recording: &Recording, at: Duration) -> Vec<Step> {
    let mut steps = events_before(recording, at);
    steps.add_faults(&(at + Duration::from_micros(1)..=recording.traffic.now));
    steps.finish()
}

fn events_before(recording: &Recording, at: Duration) -> StepList<'_> {
    let since = at
        .saturating_sub(LEAD_TIME)
        .max(recording.topics.settled_at.min(at));
    let mut steps = StepList::new(recording, since);
    steps.add_trouble(&(since..=at));
    stall::add_errors(&mut steps, &(since..=at));
    steps
}

/// How the libraries of the service spell these changes. Empty for an unknown library.
fn client_fixes(recording: &Recording, changes: &[ClientChange]) -> Vec<ClientFix> {
    let mut fixes = Vec::new();
    for library in libraries(recording) {
        let rows = changes.iter().filter_map(|change| {
            CLIENT_FIXES
                .iter()
                .find(|(own, known, _)| *own == library && known == change)
        });
        fixes.extend(rows.map(|(.., text)| ClientFix {
            library: library.to_string(),
            text: (*text).into(),
        }));
    }
    fixes
}

/// Spring Kafka uses the Java client. If the log does not reveal Spring, a user of that client gets the fixes for both.
fn libraries(recording: &Recording) -> BTreeSet<Library> {
    let traffic = &recording.traffic;
    let mut libraries: BTreeSet<_> = traffic
        .clients
        .iter()
        .filter_map(|client| Some(ClientLibrary::of(client, traffic)?.library))
        .collect();
    if libraries.contains(&Library::KafkaStreams) {
        libraries.remove(&Library::Java);
    }
    if libraries.contains(&Library::Java) {
        libraries.insert(Library::Spring);
        let mut log = recording.service.log.iter();
        if log.any(|line| SPRING_MARKS.iter().any(|mark| line.text.contains(mark))) {
            libraries.remove(&Library::Java);
        }
    }
    libraries
}
