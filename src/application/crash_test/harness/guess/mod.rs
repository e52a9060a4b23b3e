//! Finds the inputs and the outputs of a service whose user has named none.
//!
//! The topics that the service fetches are its inputs. Each gets a few records with ids of its own, and the places where
//! these ids come out give the rules. The service keeps running for the test, because a restart would be a fault.

mod places;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_model::rule::{Rule, Side};
use tokio::time::Instant;

pub(crate) use self::places::place_in_topic;
use self::places::{Place, choose_rules};
use crate::crash_test::error::{CrashTestError, Outcome};
use crate::crash_test::feed::numbers::from_clock;
use crate::crash_test::feed::{Feed, Input, likely_id_field};
use crate::crash_test::harness::{Harness, Load};
use crate::crash_test::wait_limits::{MAX_EXITS, MOMENT};
use crate::crash_test::{CrashTestPlan, PARTITIONS};
use crate::late_output::{is_internal, names_dead_letters};
use crate::outcome::id_of;
use crate::report::servers::toml_list;

/// A service may read the records that it has set aside. These words mark such a topic.
const RETRY_WORDS: [&str; 3] = ["retry", "dlt", "dlq"];
/// How long a service may collect a batch, unless it commits before that.
const BATCH_TIMEOUT: Duration = Duration::from_secs(30);
/// The records that one input has got.
struct Probe {
    topic: String,
    /// The part of those records that has the id.
    input: Side,
    ids: BTreeSet<String>,
}

/// The topics that the newest instance has fetched, without those that it fills itself.
pub(super) fn fetched_inputs(harness: &Harness<'_>) -> Vec<String> {
    let is_for_retries = |topic: &str| {
        topic
            .split(['-', '.', '_'])
            .skip(1)
            .any(|word| RETRY_WORDS.contains(&word.to_lowercase().as_str()))
    };
    harness
        .activity
        .newest_readers
        .iter()
        .filter(|(_, connection)| **connection > harness.before_start.connections)
        .map(|(topic, _)| topic.to_string())
        .filter(|topic| !is_internal(topic) && !is_for_retries(topic))
        .collect()
}

/// Feeds the inputs of the plan, and adds a rule for each whose ids come out. Removes the other inputs from the feed,
/// and those that the service fills from another input. Returns the first number that is still unused.
pub(super) async fn find_rules(harness: &mut Harness<'_>) -> Outcome<u64> {
    // A short id could be in any table by chance.
    let mut next_number = from_clock(harness.environment.unix_time());
    let mut probes = Vec::<Probe>::new();
    for topic in Vec::from_iter(harness.plan.feed.topics.keys().cloned()) {
        let samples = harness.plan.feed.samples(&topic).to_vec();
        let mut probe = feed_probe(harness, topic, &samples, &mut next_number).await?;
        // The service may already have passed the records of an earlier probe on to this topic.
        probe
            .ids
            .retain(|id| probes.iter().all(|earlier| !earlier.ids.contains(id)));
        probes.push(probe);
    }
    let rules = watch_outputs(harness, &probes).await?;
    if rules.is_empty() {
        let inputs = probes.into_iter().map(|probe| probe.topic).collect();
        return Err(CrashTestError::NoOutputFound(inputs).into());
    }
    let plan = &mut harness.plan;
    for probe in &probes {
        let is_input = rules.iter().any(|rule| rule.input == probe.input);
        // Records that the test writes to the output of an earlier stage would hide the losses of that stage.
        let is_output = rules
            .iter()
            .flat_map(|rule| &rule.outputs)
            .any(|side| side.topic(|name| plan.topics.contains_key(name)) == Some(&probe.topic));
        if is_output || !is_input {
            plan.feed.topics.remove(&probe.topic);
        }
    }
    plan.options.rules = rules;
    plan.has_guessed_rules = true;
    Ok(next_number)
}

async fn feed_probe(
    harness: &mut Harness<'_>,
    topic: String,
    samples: &[String],
    next_number: &mut u64,
) -> Outcome<Probe> {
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
    Ok(Probe { topic, input, ids })
}

/// Returns the rules that fit the outputs, when each input has all its outputs or the service seems to be done.
async fn watch_outputs(harness: &mut Harness<'_>, probes: &[Probe]) -> Outcome<Vec<Rule>> {
    harness.waiting_for.send_replace("the first outputs".into());
    let mut deadline = Instant::now() + BATCH_TIMEOUT.min(harness.plan.timeout);
    let mut was_complete = false;
    loop {
        harness.pass_time(Load::Idle, MOMENT).await?;
        // In this order, an id that is seen in an output is also seen in the stages before it.
        let mut places = find_places(harness, probes).await?;
        let stages = find_later_stages(harness, probes).await?;
        let mut inputs = Vec::from_iter(probes);
        // The last stage chooses its outputs first, because the ids of all earlier stages arrive there too.
        inputs.sort_by_key(|probe| Reverse(stages.get(&probe.topic).map(|place| place.ids.len())));
        places.extend(stages.into_values());
        let is_found = |id| places.iter().any(|place| place.ids.contains(id));
        let is_complete = probes.iter().flat_map(|probe| &probe.ids).all(is_found);
        if harness.activity.commits > 0 || !places.is_empty() {
            deadline = deadline.min(Instant::now() + harness.plan.options.settle);
        }
        // One more look finds the outputs that follow the first, such as an event after its row.
        if was_complete || Instant::now() >= deadline || harness.instances.exits >= MAX_EXITS {
            let inputs = inputs.iter().map(|probe| (&probe.input, &probe.ids));
            return Ok(choose_rules(inputs, &places));
        }
        was_complete = is_complete;
    }
}

/// The inputs that the service fills from another input, by topic, each with the ids that it has got from there.
async fn find_later_stages(
    harness: &mut Harness<'_>,
    probes: &[Probe],
) -> Outcome<BTreeMap<String, Place>> {
    let mut stages = BTreeMap::new();
    for probe in probes
        .iter()
        .filter(|probe| !names_dead_letters(&probe.topic))
    {
        let others = probes.iter().filter(|other| other.topic != probe.topic);
        let ids = others.flat_map(|other| other.ids.clone()).collect();
        let records = harness.environment.last_records(&probe.topic).await?;
        if let Some(place) = place_in_topic(&probe.topic, &records, &ids) {
            stages.insert(probe.topic.clone(), place);
        }
    }
    // Topics in a cycle have no first stage, so they stay in the feed.
    let first_stages = probes
        .iter()
        .filter(|probe| !stages.contains_key(&probe.topic));
    let first_ids = first_stages.flat_map(|probe| probe.ids.clone()).collect();
    stages.retain(|_, place| !place.ids.is_disjoint(&first_ids));
    Ok(stages)
}

/// Where the ids of the probes are now, outside the inputs.
async fn find_places(harness: &mut Harness<'_>, probes: &[Probe]) -> Outcome<Vec<Place>> {
    let ids: BTreeSet<String> = probes.iter().flat_map(|probe| probe.ids.clone()).collect();
    let traffic = harness.environment.traffic().await?;
    let written: BTreeSet<&str> = traffic
        .batches
        .iter()
        .map(|batch| &*batch.partition.topic)
        .collect();
    let mut places = Vec::new();
    for topic in written {
        if !is_internal(topic) && !harness.plan.feed.topics.contains_key(topic) {
            harness
                .plan
                .topics
                .entry(topic.to_owned())
                .or_insert(PARTITIONS);
            places.extend(place_in_topic(
                topic,
                &harness.environment.last_records(topic).await?,
                &ids,
            ));
        }
    }
    let mut by_table = BTreeMap::new();
    for (column, found) in harness
        .environment
        .find_columns(&Vec::from_iter(ids))
        .await?
    {
        by_table.entry(column.table.clone()).or_insert(Place {
            side: Side::Column(column),
            ids: found.into_iter().collect(),
        });
    }
    places.extend(by_table.into_values());
    Ok(places)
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
