//! The Kafka port of a node: connections, requests, and one handler file per API.
//!
//! ```text
//! listener ─▶ setup_gate ─▶ authentication ─▶ connection (frames, order, limits) ─▶ dispatch ─▶ authorization ─▶ handlers
//! ```
//! A connection gets its responses in request order, and its appends reach a partition in arrival
//! order. [`limits`] bounds the memory for data from clients.
//!
//! Handlers read metadata and leaders from this node's [`Cluster`]. They wait for a majority only
//! if a request changes something, and for DescribeConfigs.

mod append_order;
mod authentication;
mod authorization;
mod connection;
mod dispatch;
mod frame_buffer;
mod handlers;
mod limits;
mod passwords;
mod peer_requests;
mod refusal_log;
mod response_queue;
mod scram_exchange;
mod server;
mod session;
mod setup_gate;
mod stats;

use std::sync::{Arc, Mutex};

use chronik_model::Service;
use chronik_platform::host;
use chronik_platform::host::net::TcpListener;
pub(crate) use stats::{BrokerStats, Counter};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use self::connection::ConnectionContext;
use self::dispatch::Dispatcher;
use self::handlers::HandlerContext;
use self::handlers::fetch::FetchSessions;
use self::limits::{Limits, MemoryBudget};
use self::setup_gate::SetupGate;
use super::cluster::{AclLease, Cluster, SharedFenceTimer};
use super::consumer_groups::GroupCoordinators;
use super::storage::Storage;
use super::transactions::TransactionCoordinators;

/// The most Produce requests whose records are decompressed at the same time.
const MAX_DECOMPRESSIONS: usize = 2;

#[derive(Clone)]
pub(crate) struct Broker {
    cluster: Cluster,
    storage: Storage,
    groups: GroupCoordinators,
    transactions: TransactionCoordinators,
    stats: Arc<BrokerStats>,
}

impl Broker {
    /// Creates the broker and its coordinators. The Kafka port stays closed until [`Broker::run`] opens it.
    pub(crate) fn new(cluster: Cluster, storage: Storage, fence_timer: SharedFenceTimer) -> Self {
        Self {
            groups: GroupCoordinators::new(cluster.clone()),
            transactions: TransactionCoordinators::new(cluster.clone(), fence_timer),
            cluster,
            storage,
            stats: Arc::default(),
        }
    }

    pub(crate) fn stats(&self) -> &Arc<BrokerStats> {
        &self.stats
    }

    /// Runs the broker. Once `should_open` is true, binds the Kafka port, sets `is_open` and serves clients. Once
    /// `should_stop` is true, finishes the pending requests and returns. The returned text says why the broker ended:
    /// it was stopped, or the port could not be bound.
    pub(crate) async fn run(
        self,
        mut should_open: watch::Receiver<bool>,
        is_open: watch::Sender<bool>,
        mut should_stop: watch::Receiver<bool>,
    ) -> String {
        let shutdown = CancellationToken::new();
        let serving = async {
            let port = self.cluster.spec().ports.kafka;
            // The value's read lock must not be held while serving: it would block the sender's thread.
            let opening = async {
                should_open
                    .wait_for(|should_open| *should_open)
                    .await
                    .map(drop)
            };
            match shutdown.run_until_cancelled(opening).await {
                Some(Ok(())) => match chronik_ports::bind_for_node(Service::Kafka, port) {
                    Ok(listeners) => {
                        is_open.send_replace(true);
                        self.serve(listeners, shutdown.clone()).await
                    }
                    Err(error) => error.to_string(),
                },
                Some(Err(_)) | None => "stopped before the Kafka port was open".to_owned(),
            }
        };
        let stopping = async {
            // A dropped sender also stops the broker.
            drop(should_stop.wait_for(|should_stop| *should_stop).await);
            shutdown.cancel();
            tokio::join!(self.groups.hosted.close(), self.transactions.hosted.close());
        };
        let background = async {
            tokio::join!(self.groups.run(), self.transactions.run(), stopping);
            std::future::pending::<String>().await
        };
        tokio::select! {
            reason = serving => reason,
            never = background => never,
        }
    }

    async fn serve(&self, listeners: Vec<TcpListener>, shutdown: CancellationToken) -> String {
        let limits = Limits::new(&self.cluster.spec().settings);
        let context = HandlerContext {
            cluster: self.cluster.clone(),
            storage: self.storage.clone(),
            acl_lease: Arc::new(AclLease::new(self.cluster.clone())),
            producer_ids: self.transactions.producer_ids.clone(),
            transactions: self.transactions.clone(),
            stats: Arc::clone(&self.stats),
            refusals: Arc::default(),
            outgoing: MemoryBudget::new(limits.budget_bytes),
            decompressions: Arc::new(Semaphore::new(MAX_DECOMPRESSIONS)),
            fetch_sessions: Arc::new(Mutex::new(FetchSessions::new(host::random()))),
            shutdown: shutdown.clone(),
        };
        let gate = SetupGate::new(self.cluster.clone(), &limits);
        let shared = ConnectionContext {
            service: Dispatcher::new(context, self.groups.clone(), gate),
            budget: MemoryBudget::new(limits.budget_bytes),
            limits,
            shutdown,
        };
        server::serve(listeners, Arc::new(shared), Arc::clone(&self.stats)).await;
        "stopped".to_owned()
    }
}
