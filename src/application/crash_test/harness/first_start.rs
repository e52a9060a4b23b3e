//! Starts the service for the first time, and prepares its feed.

use std::collections::BTreeMap;

use chronik_model::rule::{Rule, Side};
use tokio::time::Instant;

use super::{Harness, Load, guess};
use crate::CheckError;
use crate::crash_test::checker::Checker;
use crate::crash_test::environment::Environment;
use crate::crash_test::error::{CrashTestError, Outcome};
use crate::crash_test::feed::numbers::{first_unused, from_clock};

/// Creates the topics, starts the service, and guesses the feed and the rules if the plan lacks them.
pub(crate) async fn first_start(harness: &mut Harness<'_>) -> Outcome {
    for (name, partitions) in &harness.plan.topics {
        harness.environment.create_topic(name, *partitions).await?;
    }
    let reads_topics = !harness.plan.input_topics().is_empty();
    if harness.plan.feed.command.is_some() && !reads_topics {
        // Such a service may connect only when it is fed.
        prepare_feed(harness, 1).await?;
        return start_service(harness).await;
    }
    // A consumer may empty its store when it starts, so the stores are read after that.
    if reads_topics {
        start_service(harness).await?;
    } else {
        guess::start_and_find_inputs(harness).await?;
    }
    if !harness.plan.options.rules.is_empty() {
        return prepare_feed(harness, 1).await;
    }
    let next_number = guess::find_rules(harness).await?;
    harness.checker = Checker::new(&harness.plan.options);
    prepare_feed(harness, next_number).await?;
    harness.check().await?;
    harness.checker.ignore_inputs_since(&BTreeMap::new());
    Ok(())
}

async fn start_service(harness: &mut Harness<'_>) -> Outcome {
    let limit = harness.plan.timeout;
    // The time for pulling or building an image does not count.
    harness.spawn().await?;
    let began = Instant::now();
    if !(harness.wait_until_started().await?
        && harness.wait(Load::Idle, limit, Harness::is_fed).await?)
    {
        let error = match harness.feed.take_failure() {
            Some(error) => CrashTestError::FeedCommand(error),
            None if harness.activity.connections == 0 => CrashTestError::NotConnected(limit),
            None => CrashTestError::NotFetching(limit),
        };
        return Err(error.into());
    }
    harness.profile.start_time = Some(began.elapsed());
    Ok(())
}

/// Notes the ids that the stores have already. The feed begins at a number that they lack, and that is at least `first`.
async fn prepare_feed(harness: &mut Harness<'_>, first: u64) -> Outcome {
    let plan = &harness.plan;
    for (name, samples) in &plan.feed.topics {
        let format = harness.environment.open_input(name).await?;
        let rules: Vec<_> = plan
            .options
            .rules
            .iter()
            .filter(|rule| plan.input_of(rule) == Some(name))
            .collect();
        harness.feed.add_topic(name, samples, &rules, format);
    }
    let topics = &mut harness.checker.topics;
    let inputs = plan.options.rules.iter().map(|rule| &rule.input);
    topics.shared_ids = inputs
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
        topics.listings.entry(store.clone()).or_default().old_ids = old_ids;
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
        .filter_map(|side| topics.listings.get(side))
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
