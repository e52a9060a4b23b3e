//! What a connection needs besides a socket address: the credentials, the identity and the API versions of its cluster.
//!
//! A connection opens only to a [`BrokerAddress`], and only a [`BrokerProfile`] makes one. An address that a client
//! learns from a broker has the profile of that broker.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use chronik_model::ClusterSpec;
use chronik_model::security::{Secret, Security};
use futures::future::BoxFuture;
use kafka_protocol::messages::{RequestKind, ResponseKind};

use super::ClientError;
use super::tls::Transport;

/// Gets the address of a broker and the cluster id that it reports, and says whether it is the expected broker.
pub type IdentityCheck =
    Arc<dyn Fn(SocketAddr, Option<String>) -> BoxFuture<'static, bool> + Send + Sync>;

#[derive(Clone)]
pub struct BrokerProfile {
    /// By API key: the highest version that works, if the broker offers higher ones.
    pub max_versions: BTreeMap<i16, i16>,
    pub identity: Option<IdentityCheck>,
    pub observer: Option<Arc<dyn ResponseObserver>>,
    pub(crate) transport: Transport,
    /// Our clients send this token by SASL.
    pub(crate) token: Option<Secret>,
}

impl BrokerProfile {
    /// The profile of a cluster's Kafka ports, without a check of identity.
    pub fn of(spec: &ClusterSpec) -> Self {
        Self {
            max_versions: spec.engine.max_versions(),
            ..Self::secured_by(&spec.security)
        }
    }

    /// For a node, which has only this part of the cluster's description.
    pub fn secured_by(security: &Security) -> Self {
        Self {
            transport: Transport::of(security),
            token: security.options.has_sasl().then(|| security.token.clone()),
            ..Self::anonymous()
        }
    }

    /// Without TLS and SASL, for a cluster of which only addresses are known.
    pub fn anonymous() -> Self {
        Self {
            max_versions: BTreeMap::new(),
            identity: None,
            observer: None,
            transport: Transport::Plain,
            token: None,
        }
    }

    pub fn at(&self, socket: SocketAddr) -> BrokerAddress {
        BrokerAddress {
            socket,
            profile: Arc::new(self.clone()),
        }
    }

    pub fn on_loopback(&self, port: u16) -> BrokerAddress {
        self.at((Ipv4Addr::LOCALHOST, port).into())
    }
}

impl fmt::Debug for BrokerProfile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerProfile")
            .field("transport", &self.transport)
            .finish_non_exhaustive()
    }
}

/// Two addresses are equal if their socket addresses are.
#[derive(Debug, Clone)]
pub struct BrokerAddress {
    pub socket: SocketAddr,
    profile: Arc<BrokerProfile>,
}

impl BrokerAddress {
    pub fn profile(&self) -> &BrokerProfile {
        &self.profile
    }
}

impl PartialEq for BrokerAddress {
    fn eq(&self, other: &Self) -> bool {
        self.socket == other.socket
    }
}

impl Eq for BrokerAddress {}

impl fmt::Display for BrokerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.socket.fmt(f)
    }
}

/// Sees the result of each request before the caller does, except those that open a connection.
pub trait ResponseObserver: fmt::Debug + Send + Sync {
    fn observe(
        &self,
        broker: SocketAddr,
        request: &RequestKind,
        result: Result<&ResponseKind, &ClientError>,
    );
}
