//! The expected identity, the credentials, the API version limits and the observers of the brokers at some addresses.
//!
//! The table is global, because every client connects again by itself, also to addresses that it has
//! learned from Metadata. Each new connection looks here, so none can skip the check of identity.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock};

use chronik_model::security::{Secret, Security};
use futures::future::BoxFuture;
use kafka_protocol::messages::{RequestKind, ResponseKind};

use super::ClientError;
use super::tls::Transport;

static PROFILES: RwLock<BTreeMap<SocketAddr, BrokerProfile>> = RwLock::new(BTreeMap::new());
static OBSERVERS: RwLock<BTreeMap<SocketAddr, Arc<dyn ResponseObserver>>> =
    RwLock::new(BTreeMap::new());

/// Gets the cluster id that a broker reports, and says whether it is the expected broker.
pub type IdentityCheck = Arc<dyn Fn(Option<String>) -> BoxFuture<'static, bool> + Send + Sync>;

#[derive(Clone, Default)]
pub struct BrokerProfile {
    /// By API key: the highest version that works, if the broker offers higher ones.
    pub max_versions: BTreeMap<i16, i16>,
    pub identity: Option<IdentityCheck>,
    pub transport: Transport,
    /// Our clients send this token by SASL or HTTP Basic.
    pub token: Option<Secret>,
}

impl BrokerProfile {
    /// The profile of a cluster's Kafka ports, without limits and without a check of identity.
    pub fn secured_by(security: &Security) -> Self {
        Self {
            transport: Transport::of(security),
            token: security.options.has_sasl().then(|| security.token.clone()),
            ..Self::default()
        }
    }

    /// Applies this profile to all new connections from this process to the broker at `addr`. A profile can cap the API
    /// versions that a connection uses, and verify that it has reached the expected broker.
    pub fn register(self, addr: SocketAddr) {
        let mut profiles = PROFILES.write().unwrap_or_else(PoisonError::into_inner);
        profiles.insert(addr, self);
    }

    /// The profile registered for `addr`, or the default.
    pub(super) fn of(addr: SocketAddr) -> Self {
        let profiles = PROFILES.read().unwrap_or_else(PoisonError::into_inner);
        profiles.get(&addr).cloned().unwrap_or_default()
    }
}

/// Sees the result of each request before the caller does, except those that open a connection.
pub trait ResponseObserver: std::fmt::Debug + Send + Sync {
    fn observe(
        &self,
        broker: SocketAddr,
        request: &RequestKind,
        result: Result<&ResponseKind, &ClientError>,
    );
}

/// Registers `observer` to inspect the responses on every connection that this process opens to `addr` from now on.
/// Replaces any earlier observer for `addr`.
pub fn set_observer(addr: SocketAddr, observer: Arc<dyn ResponseObserver>) {
    let mut observers = OBSERVERS.write().unwrap_or_else(PoisonError::into_inner);
    observers.insert(addr, observer);
}

/// The observer of responses from `addr`; `None` unless [`set_observer`] was called for this address.
pub(super) fn observer(addr: SocketAddr) -> Option<Arc<dyn ResponseObserver>> {
    let observers = OBSERVERS.read().unwrap_or_else(PoisonError::into_inner);
    observers.get(&addr).cloned()
}
