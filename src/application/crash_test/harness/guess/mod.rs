//! Finds the inputs and the outputs of a service whose user has named none.
//!
//! The topics that the service fetches are its inputs. Each gets a few records with ids of its own, and the places where
//! these ids come out give the rules. The service keeps running for the test, because a restart would be a fault.

mod places;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_model::rule::{Rule, Side};
use tokio::time::Instant;

pub(crate) use self::places::place_in_topic;
use self::places::{Place, Trace, choose_rules};
use crate::crash_test::error::{CrashTestError, Outcome};
use crate::crash_test::feed::numbers::from_clock;
use crate::crash_test::feed::{Feed, Input, likely_id_field};
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{MAX_EXITS, MOMENT};
use crate::crash_test::{CrashTestPlan, PARTITIONS};
use crate::late_output::is_internal;
use crate::outcome::id_of;
use crate::report::servers::toml_list;

/// A service may read the records that it has set aside. These words mark such a topic.
const RETRY_WORDS: [&str; 3] = ["retry", "dlt", "dlq"];
/// How long a service may collect a batch, unless it commits before that.
const BATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The wait for the first outputs of a service, which may never come.
struct OutputWait {
    deadline: Instant,
    commits_before: u64,
}

impl OutputWait {
    fn begin(harness: &Harness<'_>) -> Self {
        harness.waiting_for.send_replace("the first outputs".into());
        Self {
            deadline: Instant::now() + BATCH_TIMEOUT.min(harness.plan.timeout),
            commits_before: harness.activity.commits,
        }
    }

    /// Shortens the wait to the settle time, because the remaining outputs follow soon. Does nothing until the service has
    /// fetched every input.
    fn note_progress(&mut self, harness: &Harness<'_>) {
        let readers = &harness.activity.newest_readers;
        let mut inputs = harness.plan.feed.topics.keys();
        if inputs.all(|topic| readers.contains_key(topic.as_str())) {
            self.deadline = self
                .deadline
                .min(Instant::now() + harness.plan.options.settle);
        }
    }

    /// Whether the service seems to be done with the records that it has got.
    fn is_over(&mut self, harness: &Harness<'_>) -> bool {
        if harness.activity.commits > self.commits_before {
            self.note_progress(harness);
        }
        Instant::now() >= self.deadline || harness.instances.exits >= MAX_EXITS
    }
}

/// The topics that the newest instance has fetched, without those that it fills itself.
pub(super) fn fetched_inputs(harness: &Harness<'_>) -> Vec<String> {
    harness
        .activity
        .newest_readers
        .iter()
        .filter(|(_, connection)| **connection > harness.before_start.connections)
        .map(|(topic, _)| topic.to_string())
        .filter(|topic| may_be_input(topic))
        .collect()
}

fn may_be_input(topic: &str) -> bool {
    let mut later_words = topic.split(['-', '.', '_']).skip(1);
    let is_for_retries =
        later_words.any(|word| RETRY_WORDS.contains(&word.to_lowercase().as_str()));
    !is_internal(topic) && !is_for_retries
}

/// Feeds the inputs of the plan, and adds a rule for each whose ids come out. Removes the other inputs from the feed,
/// and those that the service fills from another input. Returns the first number that is still unused.
pub(super) async fn find_rules(harness: &mut Harness<'_>) -> Outcome<u64> {
    // A short id could be in any table by chance.
    let mut next_number = from_clock(harness.environment.unix_time());
    let mut traces = Vec::<Trace>::new();
    for topic in Vec::from_iter(harness.plan.feed.topics.keys().cloned()) {
        let samples = harness.plan.feed.samples(&topic).to_vec();
        let mut trace = begin_trace(harness, topic, &samples, &mut next_number).await?;
        // The service may already have passed the records for an earlier input on to this topic.
        trace
            .ids
            .retain(|id| traces.iter().all(|earlier| !earlier.ids.contains(id)));
        traces.push(trace);
    }
    watch_outputs(harness, &mut traces).await?;
    let rules = choose_rules(&traces);
    if rules.is_empty() {
        let inputs = traces.into_iter().map(|trace| trace.topic).collect();
        return Err(CrashTestError::NoOutputFound(inputs).into());
    }
    let plan = &mut harness.plan;
    for trace in &traces {
        let is_input = rules
            .iter()
            .any(|rule| plan.input_of(rule) == Some(&trace.topic));
        // Records that the test writes to the output of an earlier stage would hide the losses of that stage.
        let is_output = rules
            .iter()
            .flat_map(|rule| &rule.outputs)
            .any(|side| side.topic(|name| plan.topics.contains_key(name)) == Some(&trace.topic));
        if is_output || !is_input {
            plan.feed.topics.remove(&trace.topic);
        }
    }
    plan.options.rules = rules;
    plan.has_guessed_rules = true;
    Ok(next_number)
}

async fn begin_trace(
    harness: &mut Harness<'_>,
    topic: String,
    samples: &[String],
    next_number: &mut u64,
) -> Outcome<Trace> {
    let field = likely_id_field(&topic, samples);
    let input = Side::Topic(field.map_or(topic.clone(), |field| format!("{topic}.{field}")));
    let mut feed = Feed::default();
    let rule = Rule::at_least_once(input.clone(), Vec::new());
    feed.add_topic(
        &topic,
        samples,
        &[&rule],
        harness.environment.open_input(&topic).await?,
    );
    feed.start_at(*next_number);
    let mut records = feed.next_records(Input::Records(feed.sample_count()))?;
    records.extend(feed.next_records(Input::OnePerPartition)?);
    *next_number = feed.last + 1;
    for record in &records {
        harness.environment.queue(record)?;
    }
    harness.environment.send_queued().await?;
    let stored = harness.environment.last_records(&topic).await?;
    let ids = stored
        .iter()
        .filter_map(|record| id_of(&input, &topic, record))
        .collect();
    Ok(Trace {
        topic,
        input,
        ids,
        places: BTreeMap::new(),
    })
}

/// Notes where the ids arrive, until each input has all its outputs or the service seems to be done.
async fn watch_outputs(harness: &mut Harness<'_>, traces: &mut [Trace]) -> Outcome {
    let mut wait = OutputWait::begin(harness);
    let mut was_complete = false;
    loop {
        harness.pass_time(Load::Idle, MOMENT).await?;
        find_in_tables(harness, traces).await?;
        find_in_topics(harness, traces).await?;
        if traces.iter().any(|trace| !trace.places.is_empty()) {
            wait.note_progress(harness);
        }
        // One more look finds the outputs that follow the first, such as an event after its row.
        if was_complete || wait.is_over(harness) {
            return Ok(());
        }
        was_complete = traces.iter().all(Trace::is_complete);
    }
}

async fn find_in_topics(harness: &mut Harness<'_>, traces: &mut [Trace]) -> Outcome {
    let traffic = harness.environment.traffic().await?;
    let written: BTreeSet<&str> = traffic
        .batches
        .iter()
        .map(|batch| &*batch.partition.topic)
        .filter(|topic| !is_internal(topic))
        .collect();
    let mut written = Vec::from_iter(written);
    // The inputs come last, so that an id that is seen in an output is also seen in the stages before it.
    written.sort_by_key(|topic| harness.plan.feed.topics.contains_key(*topic));
    for topic in written {
        let topics = &mut harness.plan.topics;
        topics.entry(topic.to_owned()).or_insert(PARTITIONS);
        let records = harness.environment.last_records(topic).await?;
        for trace in traces.iter_mut().filter(|trace| trace.topic != topic) {
            let place = place_in_topic(topic, &records, &trace.ids);
            trace
                .places
                .extend(place.map(|place| (topic.to_owned(), place)));
        }
    }
    Ok(())
}

/// In each table, the first column with an id counts.
async fn find_in_tables(harness: &Harness<'_>, traces: &mut [Trace]) -> Outcome {
    for trace in traces {
        trace.places.retain(|_, place| !place.side.is_store());
        let ids = Vec::from_iter(trace.ids.iter().cloned());
        for (column, found) in harness.environment.find_columns(&ids).await? {
            let table = format!("postgres:{}", column.table);
            trace.places.entry(table).or_insert(Place {
                side: Side::Column(column),
                ids: found.into_iter().collect(),
            });
        }
    }
    Ok(())
}

/// The topics that the service has read, and that no guessed rule has as its input.
pub(crate) fn inputs_without_rule(harness: &Harness<'_>) -> Vec<String> {
    let plan = &harness.plan;
    let has_rule = |topic: &str| {
        plan.options
            .rules
            .iter()
            .any(|rule| plan.input_of(rule) == Some(topic))
    };
    let read = harness.activity.newest_readers.keys();
    read.map(ToString::to_string)
        .filter(|topic| plan.has_guessed_rules && may_be_input(topic) && !has_rule(topic))
        .collect()
}

/// The table `[crash-test]` of `chronik.toml` with the feed's topics and the rules.
pub(crate) fn project_lines(plan: &CrashTestPlan) -> Vec<String> {
    let mut lines = vec![String::from("[crash-test]")];
    if plan.feed.topics.values().all(Vec::is_empty) {
        lines.push(format!(
            "feed = {}",
            toml_list(plan.feed.topics.keys().cloned())
        ));
    }
    lines.push(format!(
        "expect = {}",
        toml_list(plan.options.rules.iter().map(ToString::to_string))
    ));
    lines
}
