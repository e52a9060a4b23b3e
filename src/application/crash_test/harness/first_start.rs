//! Starts the service for the first time, and prepares its feed.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_model::rule::{Rule, Side};
use tokio::time::Instant;

use super::input_trial::choose_ids_of_inputs;
use super::requested_topics::NewTopics;
use super::{Harness, Load, guess};
use crate::CheckError;
use crate::crash_test::checker::Checker;
use crate::crash_test::environment::Environment;
use crate::crash_test::error::{CrashTestError, Outcome, RoundEnd};
use crate::crash_test::feed::numbers::{first_unused, from_clock};
use crate::crash_test::feed::sample_of_schema;
use crate::crash_test::wait_limits::MOMENT;
use crate::crash_test::{CrashTestPlan, PARTITIONS};

/// A service that has asked for a new topic, and fetches nothing for this long, seems to have given up.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(15);
/// If the test must guess the inputs, it waits this long after each input for another one. A service often starts its
/// consumers one after the other.
const NEXT_INPUT_TIMEOUT: Duration = Duration::from_secs(2);
/// A service may need one start for each of its topics. The limit stops one that invents a new name each time.
const MAX_STARTS: u32 = 50;

/// How a start of the service has ended.
enum StartOutcome {
    /// The service has begun its work at this time.
    Started(Instant),
    /// The service needs a restart. A client may exit at a missing topic, or look for it again only after minutes.
    LackedTopic,
    TimedOut,
}

/// Creates the topics, starts the service, and guesses the feed and the rules if the plan lacks them.
pub(crate) async fn first_start(harness: &mut Harness<'_>) -> Outcome {
    for (name, partitions) in &harness.plan.topics {
        harness.environment.create_topic(name, *partitions).await?;
    }
    if harness.plan.is_fed_without_kafka() {
        // Such a service may connect only when it is fed.
        prepare_feed(harness, 1).await?;
        return start_service(harness).await;
    }
    // A consumer may empty its store when it starts, so the stores are read after that.
    start_service(harness).await?;
    correct_dotted_inputs(&mut harness.plan);
    if harness.plan.input_topics().is_empty() {
        for topic in guess::fetched_inputs(harness) {
            harness
                .plan
                .topics
                .entry(topic.clone())
                .or_insert(PARTITIONS);
            harness.plan.feed.topics.insert(topic, Vec::new());
        }
    }
    add_samples_of_schemas(harness).await?;
    if harness.plan.options.rules.is_empty() {
        guess_rules(harness).await?;
    } else {
        prepare_feed(harness, 1).await?;
    }
    choose_ids_of_inputs(harness).await
}

async fn guess_rules(harness: &mut Harness<'_>) -> Outcome {
    let next_number = guess::find_rules(harness).await?;
    harness.checker = Checker::new(&harness.plan.options);
    prepare_feed(harness, next_number).await?;
    harness.check().await?;
    harness.checker.ignore_inputs_since(&BTreeMap::new());
    Ok(())
}

async fn start_service(harness: &mut Harness<'_>) -> Outcome {
    for _ in 0..MAX_STARTS {
        // The time for pulling or building an image does not count.
        harness.spawn().await?;
        let began = Instant::now();
        match watch_start(harness).await? {
            StartOutcome::LackedTopic => harness.stop().await?,
            StartOutcome::TimedOut => break,
            StartOutcome::Started(at) => {
                harness.profile.start_time = Some(at - began);
                return Ok(());
            }
        }
    }
    let limit = harness.plan.timeout;
    let error = match harness.feed.take_failure() {
        Some(error) => CrashTestError::FeedCommand(error),
        None if harness.activity.connections == 0 => CrashTestError::NotConnected(limit),
        None if harness.plan.input_topics().is_empty() => CrashTestError::NoInputFound(limit),
        None => CrashTestError::NotFetching(limit),
    };
    Err(error.into())
}

async fn watch_start(harness: &mut Harness<'_>) -> Outcome<StartOutcome> {
    harness.show_waiting_for("the service to start");
    let deadline = Instant::now() + harness.plan.timeout;
    let mut started_at: Option<Instant> = None;
    let mut asked_at = None;
    let mut input_count = 0;
    let mut next_input_deadline = Instant::now();
    while started_at.is_some() || Instant::now() < deadline {
        // A service that is fed over HTTP may connect only for its first output.
        let needs_load = harness.plan.is_fed_without_kafka() && !harness.has_started();
        let running = harness
            .tick(if needs_load { Load::Steady } else { Load::Idle })
            .await;
        if running.as_ref().is_err_and(RoundEnd::is_exit) {
            harness.activity = harness.environment.activity().await?;
            harness.create_requested_topics(Duration::ZERO).await;
        }
        match std::mem::take(&mut harness.requested_topics.created) {
            NewTopics::CreatedByTest => return Ok(StartOutcome::LackedTopic),
            NewTopics::CreatedByOthers => asked_at = Some(Instant::now()),
            NewTopics::None => {}
        }
        let has_given_up = match &running {
            Ok(()) => {
                started_at.is_none() && asked_at.is_some_and(|at| at.elapsed() > SUBSCRIBE_TIMEOUT)
            }
            Err(end) => end.is_exit() && asked_at.is_some(),
        };
        if has_given_up {
            return Ok(StartOutcome::LackedTopic);
        }
        running?;
        started_at = started_at.or_else(|| has_begun_work(harness).then(Instant::now));
        let fetched_count = guess::fetched_inputs(harness).len();
        if must_guess_inputs(&harness.plan) && fetched_count > input_count {
            input_count = fetched_count;
            next_input_deadline = Instant::now() + NEXT_INPUT_TIMEOUT;
        }
        // A moment more shows the other topics that the service needs.
        if let Some(at) = started_at.filter(|at| at.elapsed() >= MOMENT)
            && Instant::now() >= next_input_deadline.min(deadline)
            && (!harness.requested_topics.is_waiting() || Instant::now() >= deadline)
        {
            return Ok(StartOutcome::Started(at));
        }
    }
    Ok(StartOutcome::TimedOut)
}

fn must_guess_inputs(plan: &CrashTestPlan) -> bool {
    plan.input_topics().is_empty() && plan.feed.command.is_none()
}

fn has_begun_work(harness: &Harness<'_>) -> bool {
    if must_guess_inputs(&harness.plan) {
        return !guess::fetched_inputs(harness).is_empty();
    }
    harness.has_started() && harness.is_fed()
}

/// The input `shop.orders.id` of a rule seems to mean the topic `shop`, until the service asks for `shop.orders`.
fn correct_dotted_inputs(plan: &mut CrashTestPlan) {
    let assumed = plan.feed.topics.clone();
    for rule in &plan.options.rules {
        if let Some(short) = rule.input.topic(|name| assumed.contains_key(name))
            && let Some(real) = plan.input_of(rule).filter(|real| *real != short)
        {
            plan.feed.topics.remove(short);
            plan.feed
                .topics
                .insert(real.to_owned(), assumed[short].clone());
        }
    }
}

/// Gives each input without samples one that fits its schema, if it has a schema.
async fn add_samples_of_schemas(harness: &mut Harness<'_>) -> Outcome {
    let feed = &mut harness.plan.feed;
    for topic in Vec::from_iter(feed.topics.keys().cloned()) {
        if feed.samples(&topic).is_empty() {
            let format = harness.environment.open_input(&topic).await?;
            let sample = sample_of_schema(&format.encoder);
            feed.default_samples.insert(topic, Vec::from_iter(sample));
        }
    }
    Ok(())
}

/// Notes the ids that the stores have already. The feed begins at a number that they lack, and that is at least `first`.
async fn prepare_feed(harness: &mut Harness<'_>, first: u64) -> Outcome {
    let plan = &harness.plan;
    for name in plan.feed.topics.keys() {
        let format = harness.environment.open_input(name).await?;
        let rules: Vec<_> = plan
            .options
            .rules
            .iter()
            .filter(|rule| plan.input_of(rule) == Some(name))
            .collect();
        harness
            .feed
            .add_topic(name, plan.feed.samples(name), &rules, format);
    }
    let inputs = plan.options.rules.iter().map(|rule| &rule.input);
    harness.checker.topics.shared_ids = inputs
        .filter(|input| harness.feed.shares_id(input))
        .cloned()
        .collect();
    for store in plan
        .options
        .rules
        .iter()
        .flat_map(Rule::sides)
        .filter(|side| side.is_store())
    {
        let old_ids = list_old_ids(&*harness.environment, store).await?;
        harness.checker.note_old_ids(store, old_ids);
    }
    let lowest = plan.feed.first_id.map_or_else(
        || from_clock(harness.environment.unix_time()),
        |id| id.get().into(),
    );
    // The store of an amount holds totals, not ids.
    let old_ids = plan
        .options
        .rules
        .iter()
        .filter(|rule| rule.amount.is_none())
        .flat_map(Rule::sides)
        .filter_map(|side| harness.checker.topics.listings.get(side))
        .flat_map(|listing| &listing.old_ids);
    harness
        .feed
        .start_at(first_unused(first.max(lowest), old_ids));
    Ok(())
}

/// A command may fail, and a table may be missing, until the service has written something.
async fn list_old_ids(
    environment: &dyn Environment,
    store: &Side,
) -> Result<Vec<String>, CrashTestError> {
    match environment.list(store).await {
        Err(CrashTestError::Check(CheckError::Command { .. })) => Ok(Vec::new()),
        Err(CrashTestError::Check(CheckError::Postgres { source, .. }))
            if source.is_missing_table() =>
        {
            Ok(Vec::new())
        }
        Err(CrashTestError::Check(error)) => Err(CrashTestError::Store(error)),
        listed => listed,
    }
}
