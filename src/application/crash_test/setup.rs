//! Prepares the topics, the store and the relays, and starts the service for the first time.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use chronik_model::rule::{Rule, Side};
use chronik_model::{ClusterSpec, host_for_containers};
use chronik_supervisor::ClusterHandle;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::checker::Checker;
use super::container::ContainerLauncher;
use super::dependency::{Dependency, DependencyRelay, RelayListener};
use super::environment::{Environment, RunningCluster};
use super::error::{CrashTestError, Outcome};
use super::feed::FeedCommand;
use super::feed::numbers::{first_unused, from_clock};
use super::harness::{Harness, Load, Testbed};
use super::launcher::{CommandLauncher, Launcher};
use super::{CrashTestPlan, Service, guess};
use crate::CheckError;
use crate::topics::run_command;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the testbed for a real service, and the listeners that must live as long as it does.
pub(super) async fn real_testbed<'a>(
    plan: &CrashTestPlan,
    service: Service<'a>,
    handle: &'a ClusterHandle,
    spec: &ClusterSpec,
) -> Result<(Testbed<'a>, Vec<RelayListener>), CrashTestError> {
    let mut cluster = RunningCluster::new(handle, spec);
    cluster.reader.postgres = plan.options.postgres.clone();
    let variables = cluster.reader.variables.clone();
    if let Some(reset) = &plan.reset {
        run_command(reset, &variables)
            .await
            .map_err(CrashTestError::Reset)?;
    }
    let interface = match service.container {
        Some(container) => Some(container.listener(spec)?.interface()),
        None => None,
    };
    let mut relays = Vec::new();
    let mut listeners = Vec::new();
    let mut relay_variables = Vec::new();
    for dependency in &plan.dependencies {
        let relay = DependencyRelay::default();
        let listener = listen(
            dependency,
            interface.unwrap_or(Ipv4Addr::LOCALHOST),
            relay.clone(),
        )
        .await?;
        let host = interface.map_or_else(
            || dependency.local_relay_host().to_owned(),
            host_for_containers,
        );
        relay_variables.extend(dependency.variables(&host, listener.port));
        relays.push(relay);
        listeners.push(listener);
    }
    let command = service.command;
    let launcher: Box<dyn Launcher> = match service.container {
        Some(container) => Box::new(ContainerLauncher::new(
            container,
            command,
            spec,
            relay_variables,
        )?),
        None => Box::new(CommandLauncher {
            command,
            relay_variables,
        }),
    };
    let feed_command = plan.feed.command.clone();
    let feed_command = feed_command.map(|text| FeedCommand::new(text, variables));
    let testbed = Testbed {
        environment: Box::new(cluster),
        launcher,
        feed_command,
        relays,
    };
    Ok((testbed, listeners))
}

async fn listen(
    dependency: &Dependency,
    interface: Ipv4Addr,
    relay: DependencyRelay,
) -> Result<RelayListener, CrashTestError> {
    let address = dependency.address();
    timeout(CONNECT_TIMEOUT, TcpStream::connect(&address))
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(|source| CrashTestError::DependencyDown { address, source })?;
    let port = dependency.relay_port();
    RelayListener::start(dependency, interface, relay)
        .map_err(|source| CrashTestError::RelayPort { port, source })
}

/// Creates the topics, starts the service, and guesses the feed and the rules if the plan lacks them.
pub(super) async fn first_start(harness: &mut Harness<'_>) -> Outcome {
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

/// Notes what the stores have, and lets the feed begin with a number that they have not seen, and at least with `first`.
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
