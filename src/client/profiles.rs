//! What a connection needs besides a socket address: the credentials, the identity and the API versions of its cluster.
//!
//! A connection opens only to a [`BrokerAddress`], and only a [`BrokerProfile`] makes one. An address that a client
//! learns from a broker has the profile of that broker.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use chronik_model::acl::Principal;
use chronik_model::security::{ListenerSecurity, Secret, Security};
use chronik_model::{BrokerIds, ClusterSpec, Settings};
use futures::future::BoxFuture;
use kafka_protocol::messages::{RequestKind, ResponseKind};

use super::ClientError;
use super::admin::resolve;
use super::tls::Transport;

const CLIENT_ID: &str = "chronik-dev";
/// The client id with which the browser page writes and deletes.
pub const PAGE_CLIENT_ID: &str = "chronik-dev-page";
/// The client id of the commands that reset or delete a group, and that empty or delete a topic.
pub const ADMIN_CLIENT_ID: &str = "chronik-dev-admin";

/// Whether this client makes a user's manual changes. The relays record such a client, but it is no part of the
/// application, and no fault hits it.
pub fn is_manual_client(client_id: &str) -> bool {
    [PAGE_CLIENT_ID, ADMIN_CLIENT_ID].contains(&client_id)
}

/// Gets the address of a broker and the cluster id that it reports, and says whether it is the expected broker.
pub type IdentityCheck =
    Arc<dyn Fn(SocketAddr, Option<String>) -> BoxFuture<'static, bool> + Send + Sync>;

#[derive(Clone)]
pub struct BrokerProfile {
    pub client_id: &'static str,
    /// By API key: the highest version that works, if the broker offers higher ones.
    pub max_versions: BTreeMap<i16, i16>,
    pub identity: Option<IdentityCheck>,
    pub observer: Option<Arc<dyn ResponseObserver>>,
    pub(crate) transport: Transport,
    /// Our clients send this token by SASL.
    pub(crate) token: Option<Secret>,
    /// The principal whose ACLs apply. `None` for the built-in super user.
    pub(crate) acts_as: Option<Principal>,
    /// The first bytes of each connection, before TLS. See [`Self::for_setup`].
    pub(crate) setup_secret: Option<Secret>,
    pub broker_ids: BrokerIds,
    /// The host that the brokers advertise. It stands for 127.0.0.1, even if this machine cannot resolve it.
    pub(crate) loopback_host: Option<String>,
}

impl BrokerProfile {
    /// The profile of a cluster's Kafka ports, without a check of identity.
    pub fn of(spec: &ClusterSpec) -> Self {
        Self {
            max_versions: spec.engine.max_versions(),
            ..Self::of_node(&spec.security, &spec.node_settings())
        }
    }

    /// Like [`Self::of`], for connections that our nodes serve while other clients wait for the setup of the project. Use
    /// it only for the nodes' own ports, because a relay does not understand such a connection.
    pub fn for_setup(spec: &ClusterSpec) -> Self {
        Self {
            setup_secret: spec
                .engine
                .is_built_in()
                .then(|| Secret(spec.secret.clone())),
            ..Self::of(spec)
        }
    }

    /// For a node, which has only these parts of the cluster's description.
    pub fn of_node(security: &Security, settings: &Settings) -> Self {
        Self {
            transport: Transport::of(security, &security.options.main),
            token: security.own_token(&security.options.main),
            broker_ids: settings.broker_ids(),
            loopback_host: Some(settings.advertised_host().to_owned()),
            ..Self::anonymous()
        }
    }

    /// Without TLS and SASL, for a cluster of which only addresses are known.
    pub fn anonymous() -> Self {
        Self {
            client_id: CLIENT_ID,
            max_versions: BTreeMap::new(),
            identity: None,
            observer: None,
            transport: Transport::Plain,
            token: None,
            acts_as: None,
            setup_secret: None,
            broker_ids: BrokerIds::default(),
            loopback_host: None,
        }
    }

    /// The profile for another listener of the cluster with this `security`.
    #[must_use]
    pub fn for_listener(self, security: &Security, listener: &ListenerSecurity) -> Self {
        Self {
            transport: Transport::of(security, listener),
            token: security.own_token(listener),
            ..self
        }
    }

    /// What our clients send with their own SASL mechanism: the token, a NUL, and the principal that they act as, if any.
    pub(crate) fn own_message(&self, token: &Secret) -> String {
        let principal = self.acts_as.as_ref().map_or("", |principal| &principal.0);
        format!("{}\0{principal}", token.0)
    }

    /// Resolves an address that a broker has advertised. `None` if the lookup fails.
    pub(crate) async fn resolve(&self, host: &str, port: u16) -> Option<BrokerAddress> {
        if self.loopback_host.as_deref() == Some(host) {
            return Some(self.on_loopback(port));
        }
        Some(self.at(resolve(host, port).await?))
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

    /// The same broker, for requests to which the ACLs of `principal` apply.
    #[must_use]
    pub fn acting_as(&self, principal: &Principal) -> Self {
        let mut profile = self.profile().clone();
        profile.acts_as = Some(principal.clone());
        profile.at(self.socket)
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
