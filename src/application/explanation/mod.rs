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

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::iter::{empty, once};
use std::time::Duration;

use chronik_model::rule::Side;
use chronik_report::{ClientFix, Explanation, Step};
use indexmap::IndexMap;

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
/// The search for the best example of a duplicate reads all fetches for each of this many.
const MAX_CANDIDATES: usize = 100;
/// A log with one of these texts is that of a Spring application.
const SPRING_MARKS: [&str; 3] = ["org.springframework", "o.s.k", ":: Spring Boot ::"];

/// An explanation, before it becomes a part of its finding.
pub(crate) struct Explained {
    pub explanation: Explanation,
    restated_by: &'static [FindingKind],
}

/// The steps and the cause that a recording shows for one problem.
struct Analysis<'a> {
    record: Option<String>,
    steps: StepList<'a>,
    diagnosis: Diagnosis,
}

impl Analysis<'_> {
    /// Names the record whose steps these are.
    fn about(self, record: String) -> Self {
        Self {
            record: Some(record),
            ..self
        }
    }

    fn finish(self) -> Explained {
        let recording = self.steps.participants.recording;
        let mut explanation = Explanation {
            record: self.record,
            steps: self.steps.finish(),
            ..Explanation::default()
        };
        // With a doubt, advice for the service could be wrong. The report has the doubt in its place.
        if !recording.has_doubt() {
            explanation.cause = self.diagnosis.cause.map(String::from);
            explanation.fix = Some(self.diagnosis.fix.into());
            explanation.client_fixes = client_fixes(recording, self.diagnosis.changes);
        }
        Explained {
            explanation,
            restated_by: self.diagnosis.restated_by,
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

/// Explains a problem once for each affected record, starting with the one that shows it best. Empty for a doubt.
pub(crate) fn of_rule_problem<'a>(
    matching: &'a Matching<'a>,
    problem: &'a RuleProblem<'a>,
) -> impl Iterator<Item = Explained> + 'a {
    analyze(matching, problem).map(Analysis::finish)
}

fn analyze<'a>(
    matching: &'a Matching<'a>,
    problem: &'a RuleProblem<'a>,
) -> Box<dyn Iterator<Item = Analysis<'a>> + 'a> {
    let input_of = |output: Occurrence<'a>| matching.inputs.committed[&output.id][0].to_string();
    match problem {
        RuleProblem::Lost(inputs) => Box::new(
            inputs
                .iter()
                .map(|input| loss::explain(matching, *input).about(input.to_string())),
        ),
        RuleProblem::Vanished { inputs, at } => Box::new(
            inputs
                .iter()
                .map(|input| loss::explain_vanished(matching, *at).about(input.to_string())),
        ),
        RuleProblem::EarlyCommit {
            first, passed_on, ..
        } => Box::new(once(
            loss::explain_early_commit(matching, *first, *passed_on).about(first.to_string()),
        )),
        RuleProblem::Stuck { inputs, .. }
        | RuleProblem::Stopped { inputs, .. }
        | RuleProblem::RebalanceLoop { inputs, .. }
        | RuleProblem::Pending(inputs) => Box::new(
            blocking_inputs(matching, inputs)
                .into_iter()
                .filter_map(|input| {
                    Some(
                        stall::explain(matching.recording, input.partition?, input.offset)
                            .about(input.to_string()),
                    )
                }),
        ),
        RuleProblem::Repeated(pairs) => {
            Box::new(redelivered_first(matching, pairs).map(move |outputs| {
                wrong_output::explain_duplicate(matching, *outputs).about(input_of(outputs[0]))
            }))
        }
        RuleProblem::OutOfOrder(pairs) => Box::new(pairs.iter().map(move |outputs| {
            wrong_output::explain_order(matching, *outputs).about(input_of(outputs[0]))
        })),
        RuleProblem::WithoutInput(outputs) | RuleProblem::OfAbortedInput(outputs) => {
            Box::new(outputs.iter().map(|output| {
                let record = matching
                    .inputs
                    .aborted
                    .get(&output.id)
                    .map_or(output, |inputs| &inputs[0]);
                wrong_output::explain_unexpected(matching, *output).about(record.to_string())
            }))
        }
        RuleProblem::WrongAmount(totals) => {
            let input = wrong_output::first_redelivered(matching).filter(|_| !totals.is_too_low());
            Box::new(once(Analysis {
                // The id of such an input may be its amount.
                record: input.and_then(|input| {
                    Some(format!("{} offset {}", input.partition?, input.offset))
                }),
                ..wrong_output::explain_amount(matching, *totals, input)
            }))
        }
        RuleProblem::InOpenTransaction(_)
        | RuleProblem::SeveralOutputs
        | RuleProblem::Undecided(_) => Box::new(empty()),
    }
}

/// The recording may end before the second fetch of the newest duplicates. So one that has this fetch comes first.
fn redelivered_first<'a>(
    matching: &Matching<'a>,
    pairs: &'a [[Occurrence<'a>; 2]],
) -> impl Iterator<Item = &'a [Occurrence<'a>; 2]> + use<'a> {
    let first = pairs
        .iter()
        .take(MAX_CANDIDATES)
        .position(|outputs| wrong_output::fetches_before_duplicate(matching, *outputs).len() > 1);
    let (earlier, rest) = pairs.split_at(first.unwrap_or(0));
    rest.iter().chain(earlier)
}

/// The first waiting input of each partition. The one that was fetched most often comes first, because it may block the
/// others.
fn blocking_inputs<'a>(matching: &Matching<'a>, inputs: &[Occurrence<'a>]) -> Vec<Occurrence<'a>> {
    let mut firsts = IndexMap::new();
    for input in inputs {
        firsts.entry(input.partition).or_insert((0, *input));
    }
    for fetch in &matching.times.traffic.fetches {
        if let Some((fetches, input)) = firsts.get_mut(&Some(&fetch.partition)) {
            *fetches += usize::from(fetch.offsets.contains(&input.offset));
        }
    }
    firsts.sort_by_key(|_, (fetches, _)| Reverse(*fetches));
    firsts.into_values().map(|(_, input)| input).collect()
}

/// The faults and the errors that led up to `at`, and those that followed it.
pub(crate) fn steps_around(recording: &Recording, at: Duration) -> Vec<Step> {
    let mut steps = events_before(recording, at);
    steps.add_faults(&(at.saturating_add(Duration::from_micros(1))..=recording.traffic.now));
    steps.finish()
}

fn events_before(recording: &Recording, at: Duration) -> StepList<'_> {
    let since = at
        .saturating_sub(LEAD_TIME)
        .max(recording.topics.settled_at.min(at));
    let mut steps = StepList::new(recording, since);
    steps.add_faults_and_failures(&(since..=at));
    steps.add_errors(&(since..=at));
    steps
}

/// How the libraries of the service spell these changes. Empty for an unknown library.
fn client_fixes(recording: &Recording, changes: &[ClientChange]) -> Vec<ClientFix> {
    // A service that writes to no topic has no send to wait for.
    let rules = &recording.options.rules;
    let is_sink = !rules.is_empty()
        && rules
            .iter()
            .flat_map(|rule| &rule.outputs)
            .all(Side::is_store);
    let applies = |change: &&ClientChange| !(is_sink && **change == ClientChange::AwaitSend);
    let mut fixes = Vec::new();
    for library in libraries(recording) {
        let rows = changes.iter().filter(applies).filter_map(|change| {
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
