//! Prepares the topics, the store and the relays, and starts the service for the first time.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::CheckError;
use chronik_client::admin::NewTopic;
use chronik_client::{ErrorCode, bootstrap};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::dependency::{Dependency, DependencyRelay};
use super::{CrashTest, CrashTestError, CrashTestPlan, Load, Result};
use crate::topics::{TopicReader, run_command};
use chronik_model::rule::{Rule, Side};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

impl CrashTest<'_> {
    /// A consumer may empty its store when it starts. Any other service may connect only when it is fed.
    pub(super) async fn first_start(&mut self) -> Result<()> {
        let is_consumer = !self.input_topics().is_empty();
        if !is_consumer {
            self.reject_old_ids().await?;
        }
        let began = Instant::now();
        self.spawn().await?;
        let has_started = self.wait_until_started().await?
            && self
                .wait(Load::Idle, self.plan.timeout, |test| test.feed.is_idle())
                .await?;
        if !has_started {
            return Err(match self.feed.take_failure() {
                Some(error) => CrashTestError::FeedCommand(error),
                None if self.activity.connections == 0 => {
                    CrashTestError::NotConnected(self.plan.timeout)
                }
                None => CrashTestError::NotFetching(self.plan.timeout),
            });
        }
        self.service.start_time = Some(began.elapsed());
        if is_consumer {
            self.reject_old_ids().await?;
        }
        Ok(())
    }

    /// The feed begins with the same numbers in each test. A command may fail until the service has written something.
    async fn reject_old_ids(&self) -> Result<()> {
        for side in self.plan.options.rules.iter().flat_map(Rule::sides) {
            if let Side::Command(command) = side
                && let Ok(ids) = run_command(command, &self.reader.variables).await
                && !ids.trim().is_empty()
            {
                return Err(CrashTestError::OldOutputs(side.clone()));
            }
        }
        Ok(())
    }
}

pub(super) async fn reset_store(plan: &CrashTestPlan, reader: &TopicReader) -> Result<()> {
    if let Some(command) = &plan.reset {
        run_command(command, &reader.variables)
            .await
            .map_err(CrashTestError::Reset)?;
    }
    Ok(())
}

pub(super) async fn start_relays(dependencies: &[Dependency]) -> Result<Vec<DependencyRelay>> {
    let mut relays = Vec::new();
    for dependency in dependencies {
        let address = dependency.address();
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(&address)).await;
        connected
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
            .map_err(|source| CrashTestError::DependencyDown { address, source })?;
        let port = dependency.relay_port();
        relays.push(
            DependencyRelay::start(dependency)
                .map_err(|source| CrashTestError::RelayPort { port, source })?,
        );
    }
    Ok(relays)
}

pub(super) async fn create_topics(
    reader: &TopicReader,
    topics: &BTreeMap<String, u32>,
) -> std::result::Result<(), CheckError> {
    let controller = bootstrap::connect_to_controller(&reader.brokers, reader.limit).await?;
    for (name, partitions) in topics {
        let topic = NewTopic {
            name: name.clone(),
            partitions: Some(*partitions),
            replication_factor: Some(reader.brokers.len().min(3) as u16),
            configs: Vec::new(),
        };
        match controller.create_topic(topic).await {
            // The project file has declared it.
            Err(error) if error.code() == Some(ErrorCode::TOPIC_EXISTS) => continue,
            created => created?,
        };
        bootstrap::wait_for_topic(&reader.brokers, name).await;
    }
    Ok(())
}
