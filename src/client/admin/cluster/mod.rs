//! Requests to a whole cluster: each goes to the leader, coordinator or controller that serves it.

mod groups;
mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_model::acl::Principal;
use chronik_model::{NodeId, NodePorts};
use chronik_protocol::topic::SCHEMAS_TOPIC;
use futures::future::try_join_all;
pub use groups::GroupDescription;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{DeleteTopicsRequest, ListTransactionsRequest, TransactionalId};
pub use records::OffsetRanges;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::configs::BROKER;
use super::{Admin, ClusterView, CoordinatorOf, NewTopic, TopicView, topic_name};
use crate::bootstrap::{self, BootstrapError};
use crate::transactions::init_request;
use crate::{BrokerAddress, BrokerProfile, CallError, ClientError, ErrorCode};

/// Long enough to create a thousand partitions.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// About as long as an election.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// How to reach the brokers of a cluster.
#[derive(Debug, Clone)]
pub enum BrokerAddresses {
    /// Some brokers. Their metadata has the addresses of the others.
    Bootstrap(Vec<BrokerAddress>),
    /// All brokers, node 1 first. The addresses in their metadata are ignored.
    Direct(Vec<BrokerAddress>),
}

impl BrokerAddresses {
    /// The Kafka ports of these nodes, on loopback. Requests pass no relay, so a verdict does not take them for the
    /// application's.
    pub fn direct(nodes: &[NodePorts], profile: &BrokerProfile) -> Self {
        Self::Direct(
            nodes
                .iter()
                .map(|ports| profile.on_loopback(ports.kafka))
                .collect(),
        )
    }

    /// The same nodes, reached with this client id and through their relays, if they have any. `client_ports` has the
    /// loopback port at which clients reach each node, node 1 first.
    #[must_use]
    pub fn recorded_as(
        &self,
        client_id: &'static str,
        client_ports: impl IntoIterator<Item = u16>,
    ) -> Self {
        let recorded = self.all().iter().zip(client_ports).map(|(broker, port)| {
            let mut profile = broker.profile().clone();
            profile.client_id = client_id;
            profile.on_loopback(port)
        });
        Self::Direct(recorded.collect())
    }

    /// The same brokers, for requests to which the ACLs of `principal` apply.
    #[must_use]
    pub fn acting_as(mut self, principal: &Principal) -> Self {
        let (Self::Bootstrap(all) | Self::Direct(all)) = &mut self;
        for broker in all {
            *broker = broker.acting_as(principal);
        }
        self
    }

    pub fn all(&self) -> &[BrokerAddress] {
        let (Self::Bootstrap(all) | Self::Direct(all)) = self;
        all
    }

    /// Connects to any of these brokers, and returns an admin client that has the current metadata of all topics. Fails
    /// if no broker answers.
    pub async fn connect(&self) -> Result<ClusterAdmin, CallError> {
        let any = match bootstrap::connect_any(self.all(), CALL_TIMEOUT).await {
            Ok((any, _)) => any,
            Err(BootstrapError::Unreachable(mut errors)) => return Err(errors.swap_remove(0)),
            Err(other) => return Err(ClientError::unsendable(other).into()),
        };
        let mut view = any.metadata(None).await?;
        if let Self::Direct(all) = self {
            for broker in &mut view.brokers {
                broker.addr = all.get(broker.id.position()).cloned();
            }
        }
        let connections = view
            .brokers
            .iter()
            .map(|broker| (broker.id, OnceCell::new()))
            .collect();
        Ok(ClusterAdmin {
            client_id: any.connection.client_id,
            view,
            any,
            connections,
        })
    }

    /// Calls `work` until it succeeds, and reloads the cluster metadata before each attempt. Fails on an error that is
    /// not retriable, or once `timeout` has passed since the first error.
    pub async fn retry<T>(
        &self,
        timeout: Duration,
        work: impl AsyncFn(&ClusterAdmin) -> Result<T, CallError>,
    ) -> Result<T, CallError> {
        let mut deadline = None;
        loop {
            match async { work(&self.connect().await?).await }.await {
                Err(error)
                    if (error.is_retriable()
                        || error.code() == Some(ErrorCode::CONCURRENT_TRANSACTIONS))
                        && Instant::now() < *deadline.get_or_insert(Instant::now() + timeout) =>
                {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                result => return result,
            }
        }
    }
}

/// The metadata of a cluster at one moment, with connections to its brokers. After a leader has moved, methods fail
/// with a retriable error.
#[derive(Debug)]
pub struct ClusterAdmin {
    pub view: ClusterView,
    /// The client id of the connections that are opened from now on.
    pub client_id: &'static str,
    any: Admin,
    connections: BTreeMap<NodeId, OnceCell<Admin>>,
}

impl ClusterAdmin {
    /// The metadata of a topic. Fails with UNKNOWN_TOPIC_OR_PARTITION if it is not listed.
    pub fn topic(&self, name: &str) -> Result<&TopicView, CallError> {
        self.view
            .topic(name)
            .ok_or_else(|| self.error(ErrorCode::UNKNOWN_TOPIC))
    }

    /// Connects to the controller. Fails if it is unknown.
    ///
    /// Apache Kafka names any broker as the controller, even one that was killed seconds ago. Each broker forwards the
    /// requests, so an unreachable one is replaced by the broker that has sent the metadata.
    pub async fn controller(&self) -> Result<&Admin, CallError> {
        match self.broker(self.view.controller).await {
            Err(CallError::Client(_)) => Ok(&self.any),
            result => result,
        }
    }

    /// Connects to the leader of a partition. Fails if it is unknown or unreachable.
    pub async fn connect_to_leader(
        &self,
        topic: &str,
        partition: u32,
    ) -> Result<&Admin, CallError> {
        self.broker(self.view.leader(topic, partition)).await
    }

    /// Creates those of the topics that do not exist, with one request. Fails if the controller rejects one.
    pub async fn create_missing(&self, topics: Vec<NewTopic>) -> Result<(), CallError> {
        let controller = self.controller().await?;
        let topics = topics.into_iter().map(NewTopic::into_request).collect();
        let mut results = controller.request_creation(topics).await?.topics;
        results.retain(|result| result.error_code != ErrorCode::TOPIC_EXISTS.0);
        results.iter().try_for_each(|result| {
            controller.check(result.error_code, result.error_message.as_ref())
        })
    }

    /// Deletes all topics except the internal ones and that of the schemas. Fails if the controller rejects a deletion.
    pub async fn delete_all_topics(&self) -> Result<(), CallError> {
        let controller = self.controller().await?;
        let topics = controller.metadata(None).await?.topics;
        let names = topics
            .iter()
            .filter(|topic| !topic.internal && topic.name != SCHEMAS_TOPIC)
            .map(|topic| topic_name(&topic.name));
        let request = DeleteTopicsRequest::default()
            .with_topic_names(names.collect())
            .with_timeout_ms(controller.timeout_ms());
        let mut results = controller.call(request.clone()).await?.responses;
        if results
            .iter()
            .any(|result| result.error_code == ResponseError::TopicDeletionDisabled.code())
        {
            // Only our own nodes allow this change. `delete_dynamic_configs` takes it back.
            controller
                .alter_resource(
                    BROKER,
                    "",
                    [("delete.topic.enable".into(), Some("true".into()))],
                )
                .await?;
            results = controller.call(request).await?.responses;
        }
        results.iter().try_for_each(|result| {
            controller.check(result.error_code, result.error_message.as_ref())
        })
    }

    /// Deletes all dynamic broker configs (those set at run time), both cluster-wide and per broker. Fails if a broker
    /// does not respond.
    pub async fn delete_dynamic_configs(&self) -> Result<(), CallError> {
        self.any.delete_dynamic_configs("").await?;
        try_join_all(self.connections.keys().map(async |node| {
            self.broker(Some(*node))
                .await?
                .delete_dynamic_configs(&node.0.to_string())
                .await
        }))
        .await
        .map(drop)
    }

    /// Aborts all open transactions by fencing their producers (KIP-98). Fails with a retriable error while an abort is
    /// in progress, so repeat the call until it succeeds.
    pub async fn abort_transactions(&self) -> Result<(), CallError> {
        let states = ["Ongoing", "PrepareAbort", "PrepareCommit"]
            .map(Into::into)
            .to_vec();
        for coordinator in self.coordinators("__transaction_state").await? {
            let open = coordinator
                .call(ListTransactionsRequest::default().with_state_filters(states.clone()))
                .await?;
            coordinator.check(open.error_code, None)?;
            for transaction in open.transaction_states {
                // No setting forbids this timeout.
                let request = init_request(&transaction.transactional_id, Duration::from_millis(1));
                coordinator.check(coordinator.call(request).await?.error_code, None)?;
            }
        }
        Ok(())
    }

    /// Registers a transactional id, and fences its earlier producers. Fails if the coordinator is unavailable.
    pub async fn init_transactional_id(
        &self,
        id: &str,
        timeout: Duration,
    ) -> Result<(), CallError> {
        let found = self
            .any
            .find_coordinator(CoordinatorOf::TransactionalId, id)
            .await?;
        let coordinator = self.broker(Some(found.node)).await?;
        let request = init_request(&TransactionalId(id.to_owned().into()), timeout);
        coordinator.check(coordinator.call(request).await?.error_code, None)
    }

    async fn coordinator(&self, group: &str) -> Result<&Admin, CallError> {
        let found = self
            .any
            .find_coordinator(CoordinatorOf::Group, group)
            .await?;
        self.broker(Some(found.node)).await
    }

    /// The leaders of an internal topic. Asking all brokers would fail while one is down but still listed.
    async fn coordinators(&self, topic: &str) -> Result<Vec<&Admin>, CallError> {
        let Some(topic) = self.view.topic(topic) else {
            return Ok(vec![&self.any]);
        };
        let leaders: BTreeSet<_> = topic
            .partitions
            .iter()
            .map(|partition| partition.leader)
            .collect();
        try_join_all(leaders.into_iter().map(|leader| self.broker(leader))).await
    }

    async fn broker(&self, node: Option<NodeId>) -> Result<&Admin, CallError> {
        let known = node.and_then(|node| self.view.addr(node).zip(self.connections.get(&node)));
        let (addr, connection) =
            known.ok_or_else(|| self.error(ErrorCode::LEADER_NOT_AVAILABLE))?;
        let connect = async || {
            let mut admin = Admin::connect(&addr, CALL_TIMEOUT).await?;
            admin.connection.client_id = self.client_id;
            Ok(admin)
        };
        connection.get_or_try_init(connect).await
    }

    fn error(&self, code: ErrorCode) -> CallError {
        CallError::Broker {
            addr: self.any.addr(),
            code,
            message: None,
        }
    }
}
