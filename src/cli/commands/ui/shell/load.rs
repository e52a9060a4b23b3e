//! Produces 100 records a second, so that the dashboard has acks to show. The topic has one
//! partition, so the chart shows an outage as soon as this partition has no leader. The topic is
//! not deleted at the end.

use std::time::Duration;

use chronik_client::admin::{Admin, NewTopic};
use chronik_client::producer::{NewRecord, Producer, ProducerSettings};
use chronik_client::{BrokerAddress, ErrorCode};
use chronik_supervisor::{ClusterHandle, ClusterName, ControlError, load_spec};
use tokio::sync::mpsc::Sender;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::commands::report;
use crate::cli::commands::ui::model::{CommandStatus, Message, TestLoad};
use crate::cli::context::cluster::user_dirs;
use crate::cli::output::advice::command;

const TOPIC: &str = "ui-load";
/// Interval between two records.
const PACE: Duration = Duration::from_millis(10);
const VALUE: [u8; 100] = [b'.'; 100];
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Produces the dashboard's test load until the future is dropped. If it cannot start, sends the error to
/// `outbox` and returns.
pub(super) async fn run(cluster: ClusterName, outbox: Sender<Message>) {
    let opened = open(&cluster).await;
    let status = match &opened {
        Ok(_) => CommandStatus::Done(String::from("100 records a second; w stops it")),
        Err(reason) => CommandStatus::Failed(reason.clone()),
    };
    let equivalent = command(cluster.as_str(), &format!("produce {TOPIC}"));
    report(equivalent, status, &outbox).await;
    match opened {
        Ok(producer) => produce(producer).await,
        Err(_) => drop(outbox.send(Message::Load(TestLoad::Off)).await),
    }
}

/// The nodes' own addresses, so that the verdict about an application does not see this load.
pub(super) async fn brokers(cluster: &ClusterName) -> Result<Vec<BrokerAddress>, ControlError> {
    let supervisor = ClusterHandle::connect(&user_dirs(), cluster).await?;
    let spec = load_spec(&user_dirs(), cluster)?;
    let profile = supervisor.broker_profile(&spec);
    let ports = spec.ports.nodes.iter();
    Ok(ports
        .map(|ports| profile.on_loopback(ports.kafka))
        .collect())
}

async fn open(cluster: &ClusterName) -> Result<Producer, String> {
    let brokers = brokers(cluster).await.map_err(|error| error.to_string())?;
    let mut last = String::from("there is no broker");
    for broker in &brokers {
        match create(broker).await {
            Ok(()) => {
                let settings = ProducerSettings::new(brokers.clone(), TOPIC);
                let opened = Producer::open(settings, ANSWER_TIMEOUT).await;
                return opened.map_err(|error| error.to_string());
            }
            Err(reason) => last = reason,
        }
    }
    Err(last)
}

async fn create(broker: &BrokerAddress) -> Result<(), String> {
    let admin = Admin::connect(broker, ANSWER_TIMEOUT)
        .await
        .map_err(|error| error.to_string())?;
    let topic = NewTopic {
        name: String::from(TOPIC),
        partitions: Some(1),
        ..NewTopic::default()
    };
    match admin.create_topic(topic).await {
        Err(error) if error.code() != Some(ErrorCode::TOPIC_EXISTS) => Err(error.to_string()),
        _ => Ok(()),
    }
}

/// Queues a record at each tick, even if the cluster does not answer. If the dashboard was delayed,
/// the ticks that it missed are skipped, so there is no burst of records.
async fn produce(mut producer: Producer) {
    let mut ticks = interval(PACE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        let idle = !producer.is_busy();
        tokio::select! {
            biased;
            _ = ticks.tick() => {
                let record = NewRecord { key: None, value: Some(&VALUE), ..NewRecord::default() };
                // If the producer is full, the record is dropped.
                let _number = producer.push(0, record, Instant::now());
            }
            Some(_event) = producer.next(), if !idle => {}
        }
    }
}
