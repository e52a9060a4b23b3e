//! Prepares the store, the relays and the launcher of a real service.

use std::net::Ipv4Addr;
use std::time::Duration;

use chronik_model::{ClusterSpec, host_for_containers};
use chronik_supervisor::ClusterHandle;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::container::ContainerLauncher;
use super::dependency::{Dependency, DependencyRelay, RelayListener};
use super::environment::RunningCluster;
use super::error::CrashTestError;
use super::feed::FeedCommand;
use super::harness::Testbed;
use super::launcher::{CommandLauncher, Launcher};
use super::{CrashTestPlan, Service};
use crate::command::run_command;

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
