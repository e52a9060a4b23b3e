//! Prepares the topics, the store and the relays, and starts the service for the first time.

use std::time::Duration;

use chronik_model::ClusterSpec;
use chronik_model::rule::{Rule, Side};
use chronik_supervisor::ClusterHandle;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::CrashTestPlan;
use super::dependency::{Dependency, DependencyRelay, RelayListener};
use super::environment::RunningCluster;
use super::error::{CrashTestError, Outcome};
use super::feed::{Feed, FeedCommand};
use super::harness::{Harness, Load, Testbed};
use super::launcher::CommandLauncher;
use crate::CommandSpec;
use crate::topics::run_command;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the testbed for a real service, and the listeners that must live as long as it does.
pub(super) async fn real_testbed<'a>(
    plan: &'a CrashTestPlan,
    command: &'a CommandSpec,
    handle: &'a ClusterHandle,
    spec: &ClusterSpec,
) -> Result<(Testbed<'a>, Vec<RelayListener>), CrashTestError> {
    let mut cluster = RunningCluster::new(handle, spec);
    for (name, partitions) in &plan.topics {
        cluster.create_topic(name, *partitions).await?;
    }
    let variables = cluster.reader.variables.clone();
    if let Some(reset) = &plan.reset {
        run_command(reset, &variables)
            .await
            .map_err(CrashTestError::Reset)?;
    }
    let mut formats = Vec::new();
    for name in plan.feed.topics.keys() {
        formats.push((name.as_str(), cluster.open_input(name).await?));
    }
    let mut relays = Vec::new();
    let mut listeners = Vec::new();
    let mut relay_variables = Vec::new();
    for dependency in &plan.dependencies {
        let relay = DependencyRelay::default();
        let listener = listen(dependency, relay.clone()).await?;
        relay_variables.extend(dependency.variable(listener.port));
        relays.push(relay);
        listeners.push(listener);
    }
    let feed_command = plan.feed.command.as_deref();
    let feed_command = feed_command.map(|text| FeedCommand::new(text, variables));
    let testbed = Testbed {
        environment: Box::new(cluster),
        launcher: Box::new(CommandLauncher {
            command,
            relay_variables,
        }),
        feed: Feed::new(plan, formats, feed_command),
        relays,
    };
    Ok((testbed, listeners))
}

async fn listen(
    dependency: &Dependency,
    relay: DependencyRelay,
) -> Result<RelayListener, CrashTestError> {
    let address = dependency.address();
    timeout(CONNECT_TIMEOUT, TcpStream::connect(&address))
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(|source| CrashTestError::DependencyDown { address, source })?;
    let port = dependency.relay_port();
    RelayListener::start(dependency, relay)
        .map_err(|source| CrashTestError::RelayPort { port, source })
}

/// A consumer may empty its store when it starts. Any other service may connect only when it is fed.
pub(super) async fn first_start(harness: &mut Harness<'_>) -> Outcome {
    let limit = harness.plan.timeout;
    let is_consumer = !harness.plan.input_topics().is_empty();
    if !is_consumer {
        reject_old_ids(harness).await?;
    }
    let began = Instant::now();
    if !(harness.start().await? && harness.wait(Load::Idle, limit, Harness::is_fed).await?) {
        let error = match harness.feed.take_failure() {
            Some(error) => CrashTestError::FeedCommand(error),
            None if harness.activity.connections == 0 => CrashTestError::NotConnected(limit),
            None => CrashTestError::NotFetching(limit),
        };
        return Err(error.into());
    }
    harness.profile.start_time = Some(began.elapsed());
    if is_consumer {
        reject_old_ids(harness).await?;
    }
    Ok(())
}

/// The feed begins with the same numbers in each test. A command may fail until the service has written something.
async fn reject_old_ids(harness: &Harness<'_>) -> Outcome {
    for side in harness.plan.options.rules.iter().flat_map(Rule::sides) {
        if matches!(side, Side::Command(_))
            && let Ok(ids) = harness.environment.list(side).await
            && !ids.is_empty()
        {
            return Err(CrashTestError::OldOutputs(side.clone()).into());
        }
    }
    Ok(())
}
