//! The observations about a service that could not be tested. The command line turns them into advice.

use std::collections::{BTreeMap, BTreeSet};

use chronik_model::HostPort;
use chronik_protocol::records::Record;
use chronik_supervisor::FaultApi;
use chronik_supervisor::traffic::{IncidentKind, Traffic};
use kafka_protocol::ResponseError;

use super::feed::likely_id_field;
use super::harness::Harness;
use super::{Dependency, KAFKA_PORTS, Server};
use crate::late_output::{is_internal, names_dead_letters};

#[derive(Debug, Default)]
pub struct Observations {
    pub is_container: bool,
    /// Those of the [`KAFKA_PORTS`] on which the test listens.
    pub served_ports: Vec<u16>,
    /// The servers to which the service has connected without a relay.
    pub servers: Vec<Server>,
    /// The values of `--dependency`.
    pub dependencies: Vec<String>,
    pub used_dependencies: Vec<UsedDependency>,
    pub refusals: Vec<DependencyRefusal>,
    pub inputs: Vec<ObservedInput>,
    /// The inputs that get different ids, because they lead to the same output.
    pub separate_inputs: BTreeSet<String>,
    /// The fields of the samples that get a new number in each copy, as `TOPIC.FIELD`.
    pub numbered_fields: BTreeSet<String>,
    /// The topics to which the service has written, without those of its framework.
    pub written_topics: BTreeSet<String>,
    /// One record of each input topic and each written topic, by the topic.
    pub example_records: BTreeMap<String, Record>,
    /// How often the service has exited by itself.
    pub exits: u32,
    /// Whether the service has asked for offsets that the new cluster did not have.
    pub has_old_offsets: bool,
    /// Whether the store of a rule had data before the test.
    pub has_old_data: bool,
}

/// A server to which the service has sent a message through a relay.
#[derive(Debug)]
pub struct UsedDependency {
    /// For a compose service, its name and the port in its container.
    pub address: HostPort,
    /// The scheme of the URL in its variable, such as `jdbc:mysql`.
    pub scheme: Option<String>,
    /// Whether the test has started it in a private compose project.
    pub is_compose_service: bool,
}

impl UsedDependency {
    fn of(dependency: &Dependency) -> Self {
        let service = dependency.compose_service();
        Self {
            address: service.cloned().unwrap_or_else(|| HostPort {
                host: dependency.host.clone(),
                port: dependency.port,
            }),
            scheme: dependency.scheme(),
            is_compose_service: service.is_some(),
        }
    }
}

/// The last error that a dependency has returned.
#[derive(Debug)]
pub struct DependencyRefusal {
    /// `HOST:PORT`.
    pub address: String,
    pub message: String,
}

#[derive(Debug)]
pub struct ObservedInput {
    pub topic: String,
    /// Whether the user has given a file of samples.
    pub has_own_samples: bool,
    /// Whether its values have a schema in the registry.
    pub has_schema: bool,
    /// The number of partitions that the service has fetched, if it has left out some.
    pub fetched_partitions: Option<usize>,
    /// The field of the records that seems to be their id.
    pub id_field: Option<String>,
}

impl Observations {
    pub(super) async fn of(harness: &Harness<'_>, traffic: &Traffic) -> Self {
        let plan = harness.plan();
        let written = traffic.batches.iter().map(|batch| &batch.partition.topic);
        let written_topics: BTreeSet<String> = written
            .filter(|topic| !is_internal(topic))
            .map(ToString::to_string)
            .collect();
        let topics = plan.feed.topics.keys().chain(&written_topics);
        Self {
            is_container: false,
            served_ports: KAFKA_PORTS
                .into_iter()
                .filter(|port| harness.server_watch().is_own_port(*port))
                .collect(),
            servers: harness.server_watch().servers.clone(),
            dependencies: plan
                .dependencies
                .iter()
                .filter_map(Dependency::option_value)
                .collect(),
            used_dependencies: plan
                .dependencies
                .iter()
                .zip(harness.relays())
                .filter(|(_, relay)| relay.message_count() > 0)
                .map(|(dependency, _)| UsedDependency::of(dependency))
                .collect(),
            refusals: refusals(harness).collect(),
            inputs: inputs(harness, traffic).collect(),
            separate_inputs: harness.feed_state().separate_topics.clone(),
            numbered_fields: harness.feed_state().numbered_fields(),
            example_records: example_records(harness, topics).await,
            written_topics,
            exits: harness.instances().exits,
            has_old_offsets: has_old_offsets(traffic),
            has_old_data: harness.checker().had_old_data,
        }
    }

    /// The written topics whose names do not say that they hold dead letters.
    pub fn regular_topics(&self) -> impl Iterator<Item = &String> {
        self.written_topics
            .iter()
            .filter(|topic| !names_dead_letters(topic))
    }
}

/// Stops at the first topic that cannot be read, because the cluster may be down.
async fn example_records(
    harness: &Harness<'_>,
    topics: impl Iterator<Item = &String>,
) -> BTreeMap<String, Record> {
    let mut examples = BTreeMap::new();
    for topic in topics {
        let Ok(mut records) = harness.environment().last_records(topic).await else {
            break;
        };
        examples.extend(records.pop().map(|record| (topic.clone(), record)));
    }
    examples
}

fn refusals(harness: &Harness<'_>) -> impl Iterator<Item = DependencyRefusal> {
    let relays = harness.plan().dependencies.iter().zip(harness.relays());
    relays.filter_map(|(dependency, relay)| {
        Some(DependencyRefusal {
            address: dependency.name(),
            message: relay.last_refusal()?,
        })
    })
}

fn inputs(harness: &Harness<'_>, traffic: &Traffic) -> impl Iterator<Item = ObservedInput> {
    let feed = &harness.plan().feed;
    let fetched: BTreeSet<_> = traffic
        .fetches
        .iter()
        .map(|fetch| &fetch.partition)
        .collect();
    let fetched_partitions = move |topic: &str| {
        let count = fetched
            .iter()
            .filter(|partition| *partition.topic == *topic)
            .count();
        let all = *harness.plan().topics.get(topic)? as usize;
        (1..all).contains(&count).then_some(count)
    };
    feed.topics
        .iter()
        .map(move |(topic, own_samples)| ObservedInput {
            topic: topic.clone(),
            has_own_samples: !own_samples.is_empty(),
            has_schema: feed.topics_with_schema.contains(topic),
            fetched_partitions: fetched_partitions(topic),
            id_field: match feed.samples(topic) {
                // The test's own records have this field.
                [] => Some("id".into()),
                samples => likely_id_field(topic, samples),
            },
        })
}

/// Whether the broker has refused the offset of a fetch before the first fault. The cluster is new, so only an earlier test
/// can have given the service that offset.
pub(super) fn has_old_offsets(traffic: &Traffic) -> bool {
    let out_of_range = IncidentKind::Error(FaultApi::Fetch, ResponseError::OffsetOutOfRange.code());
    let first_fetch = traffic.fetches.iter().find(|fetch| fetch.records > 0);
    let first_fault = traffic
        .faults
        .iter()
        .find(|period| first_fetch.is_some_and(|fetch| period.began > fetch.at));
    traffic.incidents.iter().any(|incident| {
        incident.kind == out_of_range && first_fault.is_none_or(|fault| incident.at < fault.began)
    })
}
