//! Turns recorded events into the steps of an explanation.

use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_model::Micros;
use chronik_model::rule::{Rule, Side};
use chronik_report::{Mark, Participant, Role, Step};
use chronik_supervisor::FaultApi;
use chronik_supervisor::traffic::{CommittedOffset, FetchedRange, IncidentKind, SentBatch};
use indexmap::{IndexMap, IndexSet};

use super::Analysis;
use super::diagnosis::Diagnosis;
use super::faults::{active_faults, fault_step, injected_error, request_name};
use super::participants::{Participants, kafka};
use super::writes::{FailedWrite, WriteKind, failed_writes, was_held};
use crate::Recording;
use crate::checks::matching::Occurrence;
use crate::late_output::regular_outputs;
use crate::report::format::format_count;
use crate::service_history::{DependencyRequest, RequestResult};

/// An explanation has at most this many steps. If there are more, it keeps the marked ones, the first ones and the last ones.
const MAX_STEPS: usize = 12;
/// One step names this many different requests to a dependency.
const MAX_REQUEST_NAMES: usize = 4;
/// Equal steps within this time are one event, such as the failure of a request with several batches.
const ONE_EVENT: Duration = Duration::from_millis(50);

/// The times in which events count, from the start of the cluster.
pub(super) type Window = RangeInclusive<Duration>;

/// Collects steps in any order.
pub(super) struct StepList<'a> {
    pub participants: Participants<'a>,
    steps: Vec<Step>,
}

/// Creates a step that happened at `at`.
pub(super) fn step_at(at: Duration, from: Participant, action: &str) -> Step {
    Step::new(Some(Micros::of(at)), from, action)
}

impl<'a> StepList<'a> {
    /// `since` is the time of the first step.
    pub(super) fn new(recording: &'a Recording, since: Duration) -> Self {
        Self {
            participants: Participants::new(recording, since),
            steps: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, step: Step) {
        self.steps.push(step);
    }

    /// Marks the step that was added last.
    pub(super) fn mark(&mut self, mark: Option<Mark>) {
        if let Some(step) = self.steps.last_mut() {
            step.mark = mark;
        }
    }

    /// `action` is what the consumer does, such as `fetches the record`.
    pub(super) fn add_fetch(&mut self, fetch: &FetchedRange, action: &str) {
        self.add(step_at(fetch.at, self.consumer(fetch), action).to(kafka()));
    }

    /// Adds the write of an input. Only its timestamp gives the time, and a producer may set any, so `latest` bounds it.
    pub(super) fn add_production(&mut self, input: Occurrence<'_>, latest: Duration, action: &str) {
        let recording = self.participants.recording;
        let batch = input
            .partition
            .and_then(|partition| recording.topics.logs[partition].batch_at(input.offset));
        let written = batch.map_or(latest, |batch| {
            recording
                .traffic
                .time_since_start(batch.timestamp_ms)
                .min(latest)
        });
        let is_fed_by_test = recording.options.is_supervised;
        let producer = if is_fed_by_test {
            Participant::test()
        } else {
            Participant::new(Role::Test, "a producer")
        };
        self.add(step_at(written, producer, action).to(kafka()));
    }

    /// Adds the first fetch of a record, and those that repeat it.
    pub(super) fn add_fetches(&mut self, fetches: &[&FetchedRange]) {
        for (index, fetch) in fetches.iter().enumerate() {
            let again = if index == 0 { "" } else { " again" };
            self.add_fetch(fetch, &format!("fetches the record{again}"));
        }
    }

    /// The instance that has made this fetch.
    pub(super) fn consumer(&self, fetch: &FetchedRange) -> Participant {
        self.participants.service_on(fetch.connection, fetch.at)
    }

    /// A commit has no recorded connection. Its sender is the instance that has last fetched the partition.
    pub(super) fn add_commit(&mut self, commit: &CommittedOffset, remark: &str) {
        let fetches = &self.participants.recording.traffic.fetches;
        let consumer = fetches
            .iter()
            .rfind(|fetch| fetch.partition == commit.partition && fetch.at <= commit.at)
            .map_or(self.participants.service_at(commit.at), |fetch| {
                self.participants.service_on(fetch.connection, commit.at)
            });
        let place = if commit.transactional {
            " in a transaction"
        } else {
            ""
        };
        let action = format!("commits offset {}{place}{remark}", commit.offset);
        self.add(step_at(commit.at, consumer, &action).to(kafka()));
    }

    /// Adds a batch that Kafka has acknowledged, at the time of that acknowledgment.
    pub(super) fn add_ack(&mut self, batch: &SentBatch, action: &str) {
        let producer = self.participants.service_on(batch.connection, batch.sent);
        self.add(step_at(batch.ended, producer, action).to(kafka()));
    }

    /// Adds the faults that were active in the window, and what happened to the service's processes.
    pub(super) fn add_faults(&mut self, window: &Window) {
        let participants = self.participants;
        let faults = active_faults(&participants.recording.traffic, window);
        self.steps
            .extend(faults.filter_map(|period| fault_step(participants, period)));
    }

    pub(super) fn add_failed_writes(&mut self, writes: &[FailedWrite]) {
        self.steps
            .extend(writes.iter().flat_map(|write| write.steps.clone()));
    }

    /// Adds the faults, the failed writes and the aborted transactions of the window.
    pub(super) fn add_faults_and_failures(&mut self, window: &Window) {
        self.add_faults(window);
        let mut writes = failed_writes(self.participants, window);
        writes.retain(|write| write.kind != WriteKind::RefusedByDependency);
        self.add_failed_writes(&writes);
        let ends = &self.participants.recording.traffic.transaction_ends;
        for end in ends
            .iter()
            .filter(|end| !end.is_commit && window.contains(&end.sent))
        {
            let producer = self.participants.service_on(end.connection, end.sent);
            self.add(step_at(end.sent, producer, "aborts its transaction").to(kafka()));
        }
    }

    /// Adds the errors that dependencies have returned by themselves. Many are routine, so only some causes need them.
    pub(super) fn add_refusals(&mut self, window: &Window) {
        let mut writes = failed_writes(self.participants, window);
        writes.retain(|write| write.kind == WriteKind::RefusedByDependency);
        self.add_failed_writes(&writes);
    }

    /// Adds the errors that Kafka has returned by itself. Other steps show those of batches, and the injected ones.
    pub(super) fn add_errors(&mut self, window: &Window) {
        let traffic = &self.participants.recording.traffic;
        let injected: Vec<_> = active_faults(traffic, window)
            .filter_map(injected_error)
            .collect();
        for incident in traffic
            .incidents
            .iter()
            .filter(|incident| window.contains(&incident.at))
        {
            if let IncidentKind::Error(api, code) = incident.kind
                && api != FaultApi::Produce
                && !injected.contains(&code)
            {
                let action = format!(
                    "sends {}, and gets {}",
                    request_name(api),
                    ErrorCode(code).name()
                );
                let step = step_at(
                    incident.at,
                    self.participants.service_at(incident.at),
                    &action,
                );
                self.add(step.to(kafka()).failed());
            }
        }
    }

    /// Adds the first rebalance of the window.
    pub(super) fn add_rebalance(&mut self, window: &Window) {
        let incidents = &self.participants.recording.traffic.incidents;
        let first = incidents.iter().find(|incident| {
            incident.kind == IncidentKind::Rebalance && window.contains(&incident.at)
        });
        self.steps
            .extend(first.map(|join| step_at(join.at, kafka(), "rebalances the group")));
    }

    /// Adds the successful requests that `sender` has made to dependencies. One step has all those between two faults.
    pub(super) fn add_requests(&mut self, sender: &Participant, window: &Window) {
        let recording = self.participants.recording;
        let mut runs = IndexMap::<_, (Duration, IndexSet<&str>)>::new();
        for request in &recording.service.requests {
            if window.contains(&request.sent)
                && is_plain_success(request)
                && self.participants.sender_of(request) == *sender
            {
                let earlier_faults = recording.traffic.faults.iter().filter(|period| {
                    period.began < request.sent && fault_step(self.participants, period).is_some()
                });
                let key = (earlier_faults.count(), request.port);
                let (_, kinds) = runs.entry(key).or_insert((request.sent, IndexSet::new()));
                kinds.extend(request.summary.split(", ").filter(|kind| !kind.is_empty()));
            }
        }
        for ((_, port), (sent, kinds)) in runs {
            let mut step = step_at(
                sent,
                sender.clone(),
                &format!("sends {}", list_requests(&kinds)),
            );
            if self.steps.iter().any(|earlier| earlier.text == step.text) {
                step.text.push_str(" again");
            }
            self.add(step.to(self.participants.dependency(port)));
        }
    }

    /// Adds a step that the instance of the latest step should have taken. `event` is a clause that says what never happened.
    pub(super) fn add_missing(&mut self, event: &str, receiver: Participant) {
        let of_service = self
            .steps
            .iter()
            .filter(|step| step.from.role == Role::Client);
        let latest = of_service
            .max_by_key(|step| step.at)
            .map(|step| step.from.clone());
        let sender =
            latest.unwrap_or_else(|| self.participants.service_at(self.participants.since));
        self.add(Step {
            text: event.to_owned(),
            ..Step::new(None, sender, "").to(receiver)
        });
    }

    /// Adds that the service has not written the output of a rule.
    pub(super) fn add_missing_output(&mut self, rule: &Rule) {
        let event = format!("the output is never written to {}", place_of_outputs(rule));
        self.add_missing(&event, self.receiver_of_outputs(rule));
    }

    pub(super) fn receiver_of_outputs(&self, rule: &Rule) -> Participant {
        if regular_outputs(rule)[0].is_store() {
            self.participants.store()
        } else {
            kafka()
        }
    }

    pub(super) fn conclude(self, diagnosis: Diagnosis) -> Analysis<'a> {
        Analysis {
            record: None,
            steps: self,
            diagnosis,
        }
    }

    /// Returns the steps in their order. A step that repeats appears once, with its count.
    pub(super) fn finish(mut self) -> Vec<Step> {
        self.steps
            .sort_by_key(|step| step.at.unwrap_or(Micros::MAX));
        let mut alike = IndexMap::<_, Vec<Step>>::new();
        for step in self.steps {
            alike
                .entry((step.text.clone(), step.mark.is_some()))
                .or_default()
                .push(step);
        }
        shorten(alike.into_values().map(merge).collect())
    }
}

/// Names the outputs of a rule within a sentence. A command or a URL would be too long there.
pub(super) fn place_of_outputs(rule: &Rule) -> String {
    let places: Vec<_> = rule
        .outputs
        .iter()
        .map(|side| match side {
            Side::Topic(name) => name.clone(),
            Side::Column(column) => format!("the table {}", column.table),
            Side::Command(_) => "the store".into(),
        })
        .collect();
    places.join(" or ")
}

fn is_plain_success(request: &DependencyRequest) -> bool {
    request.result == RequestResult::Answered && !request.is_routine && !was_held(request)
}

fn list_requests(kinds: &IndexSet<&str>) -> String {
    let mut names: Vec<_> = kinds.iter().copied().take(MAX_REQUEST_NAMES).collect();
    names.extend((kinds.len() > MAX_REQUEST_NAMES).then_some("and more"));
    if names.is_empty() {
        "requests, which succeed".into()
    } else {
        names.join(", ")
    }
}

/// `repetitions` must not be empty.
fn merge(mut repetitions: Vec<Step>) -> Step {
    let count = repetitions.len();
    let last = repetitions[count - 1].at;
    let mut first = repetitions.swap_remove(0);
    let last = last.filter(|last| first.at.is_some_and(|at| last.since(at) > ONE_EVENT));
    if let Some(last) = last {
        let until = last.duration().as_secs_f64();
        first.text = format!("{} ({count} times, until {until:.3} s)", first.text);
    }
    first
}

fn shorten(steps: Vec<Step>) -> Vec<Step> {
    let Some(surplus) = steps.len().checked_sub(MAX_STEPS + 1) else {
        return steps;
    };
    let middle = MAX_STEPS / 2..=MAX_STEPS / 2 + surplus + 1;
    let mut kept = Vec::new();
    let mut left_out = Vec::new();
    for (index, step) in steps.into_iter().enumerate() {
        if middle.contains(&index) && step.mark.is_none() {
            left_out.push(step);
        } else {
            kept.push(step);
        }
    }
    if let Some(first) = left_out.first() {
        let action = format!(
            "leaves out {} here",
            format_count(left_out.len() as u64, "event")
        );
        kept.push(Step::new(first.at, Participant::test(), &action));
        kept.sort_by_key(|step| step.at.unwrap_or(Micros::MAX));
    }
    kept
}
