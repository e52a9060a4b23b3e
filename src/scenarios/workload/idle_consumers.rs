//! Consumers that wait on every node for a record of an empty topic. They must cost the other clients nothing.

use std::time::Duration;

use chronik_client::consumer::partition_data;
use chronik_client::consumer::{FETCH_BYTES, FetchOptions, Position, fetch_request};
use chronik_client::{BrokerAddress, ClientError, Connection};
use chronik_supervisor::wait::{poll_until, unmet};
use tokio::task::JoinSet;

use super::tasks::resume_panic;
use super::{ANSWER_TIMEOUT, RunContext, write_probe};
use crate::error::ScenarioError;

/// Their largest responses are three times the memory that a node has for responses.
const PER_NODE: usize = 24;
/// The wait is the default of franz-go and kafkajs.
const FETCH: FetchOptions = FetchOptions {
    bytes: 1,
    wait: Duration::from_secs(5),
    most: FETCH_BYTES,
};
/// Pause after an error. With a shorter one, so many clients would be a load of their own.
const BACKOFF: Duration = Duration::from_millis(250);

/// The consumers end when this is dropped.
#[derive(Debug)]
pub struct IdleConsumers {
    context: RunContext,
    topic: String,
    waiting: JoinSet<()>,
}

impl IdleConsumers {
    /// Starts consumers on every broker that stay idle until [`Self::wake`] writes a record to `topic`. The topic must
    /// be used for nothing else, and must have one empty partition with a replica on every node.
    pub fn start(context: &RunContext, topic: String) -> Self {
        let brokers = context
            .brokers
            .values()
            .flat_map(|addr| vec![addr.clone(); PER_NODE]);
        Self {
            context: context.clone(),
            waiting: brokers
                .map(|addr| wait_for_record(addr, topic.clone()))
                .collect(),
            topic,
        }
    }

    /// Writes one record to the topic on which the idle consumers wait, and waits until each has received it. Fails if
    /// either step takes longer than `timeout`.
    pub async fn wake(mut self, timeout: Duration) -> Result<(), ScenarioError> {
        let mut nodes = self.context.brokers.keys().cycle();
        poll_until(
            &format!("{} accepts a record", self.topic),
            timeout,
            async || {
                let node = nodes.next().expect("a cluster has a broker");
                write_probe(&self.context, &self.topic, *node).await
            },
        )
        .await?;
        poll_until(
            "each idle consumer gets a new record",
            timeout,
            async || {
                while let Some(ended) = self.waiting.try_join_next() {
                    resume_panic(ended);
                }
                match self.waiting.len() {
                    0 => Ok(()),
                    count => Err(unmet!("{count} of them still wait")),
                }
            },
        )
        .await
        .map_err(ScenarioError::from)
    }
}

async fn wait_for_record(broker: BrokerAddress, topic: String) {
    while fetch_first_record(&broker, &topic).await.is_err() {
        tokio::time::sleep(BACKOFF).await;
    }
}

async fn fetch_first_record(broker: &BrokerAddress, topic: &str) -> Result<(), ClientError> {
    let connection = Connection::open(broker, ANSWER_TIMEOUT).await?;
    let start = Position {
        partition: 0,
        offset: 0,
    };
    loop {
        let request = fetch_request(topic, &[start], FETCH);
        let response = connection
            .call(request, FETCH.wait + ANSWER_TIMEOUT)
            .await?;
        match partition_data(response, topic, 0).map(|data| data.records.unwrap_or_default()) {
            Ok(records) if records.is_empty() => {}
            Ok(_) => return Ok(()),
            Err(_code) => tokio::time::sleep(BACKOFF).await,
        }
    }
}
