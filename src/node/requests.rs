//! Passes the messages of peers on to the module that handles them.

use std::time::Duration;

use bytes::Bytes;
use chronik_model::{GroupId, NodeId};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;

use super::broker::Broker;
use super::cluster::{self, Cluster};
use super::leadership::GossipReceiver;
use super::link::{PeerError, PeerHandler, PeerMethod, RequestBody};
use super::raft::{self, RaftGroups};

/// How long a request waits while this node is still starting.
const START_WAIT: Duration = Duration::from_millis(500);

pub(crate) struct PeerRequestRouter {
    pub groups: RaftGroups,
    pub gossip: GossipReceiver,
    /// `None` while the node is starting.
    pub cluster: watch::Sender<Option<Cluster>>,
    /// `None` while the node is starting.
    pub broker: watch::Sender<Option<Broker>>,
}

impl PeerHandler for PeerRequestRouter {
    fn request(
        &self,
        from: NodeId,
        method: PeerMethod,
        group: GroupId,
        body: RequestBody,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        match method {
            PeerMethod::Broker => match self.broker.borrow().clone() {
                Some(broker) => broker.handle_peer_request(body.payload).boxed(),
                None => async { Err(PeerError::Starting) }.boxed(),
            },
            PeerMethod::Propose
            | PeerMethod::Await
            | PeerMethod::Repair
            | PeerMethod::CanLead
            | PeerMethod::Probe
            | PeerMethod::Leaving
            | PeerMethod::ForwardReadIndex
            | PeerMethod::ForwardBroker
            | PeerMethod::Quorum
            | PeerMethod::Elect => {
                let mut started = self.cluster.subscribe();
                async move {
                    let started = started.wait_for(Option::is_some);
                    let started = tokio::time::timeout(START_WAIT, started).await;
                    let cluster = started.ok().and_then(|cluster| cluster.ok()?.clone());
                    cluster::handle_request(cluster, from, method, body.payload).await
                }
                .boxed()
            }
            _ => raft::handle_request(self.groups.clone(), method, group, body).boxed(),
        }
    }

    fn one_way(&self, from: NodeId, method: PeerMethod, _group: GroupId, payload: Bytes) {
        if method == PeerMethod::Gossip {
            self.gossip.receive(from, &payload);
        }
    }
}
