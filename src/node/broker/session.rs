//! The address and the principal of a connection's client.

use std::net::SocketAddr;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use chronik_model::NodeSpec;
use chronik_model::acl::{AclClient, Principal};
use kafka_protocol::messages::RequestKind;
use tokio::time::Instant;

use super::passwords;
use crate::cluster::Cluster;

/// An isolated node answers the lookups of one connection for this long. That is enough for a client with
/// several connections to ask another node, and for a tool to show what this node knows.
const MAX_ISOLATED_LOOKUP_TIME: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Session {
    /// The client's own address, even if it connects through a relay.
    pub client_address: SocketAddr,
    /// From SASL or TLS.
    pub principal: Principal,
    /// Set when the client shows the token of our own clients. On a listener without SASL, requests may come before that.
    own_client: OnceLock<OwnClient>,
    /// The first of the latest lookups that all came while this node was isolated.
    isolated_since: Mutex<Option<Instant>>,
}

#[derive(Debug)]
enum OwnClient {
    SuperUser,
    /// Search or the browser page, for the user who has logged in there.
    ActingAs(Principal),
}

impl Session {
    pub(super) fn new(client_address: SocketAddr, principal: Principal) -> Self {
        Self {
            client_address,
            principal,
            own_client: OnceLock::new(),
            isolated_since: Mutex::new(None),
        }
    }

    /// Notes a lookup of a leader or a coordinator, and returns whether the connection must be closed instead of answering it.
    ///
    /// librdkafka asks only the brokers to which it is connected. If that is just an isolated node, the client learns of
    /// the new leaders only after it has lost that connection.
    pub(super) fn must_ask_elsewhere(&self, request: &RequestKind, cluster: &Cluster) -> bool {
        match request {
            // Tools poll for all topics, and want the view of each node.
            RequestKind::Metadata(metadata) if metadata.topics.is_some() => {}
            RequestKind::FindCoordinator(_) => {}
            _ => return false,
        }
        let mut since = self.isolated_since.lock().expect("no holder panics");
        if !cluster.may_be_isolated() {
            *since = None;
            return false;
        }
        since.get_or_insert_with(Instant::now).elapsed() >= MAX_ISOLATED_LOOKUP_TIME
    }

    /// Checks a message of our own SASL mechanism, and returns whether it is accepted.
    ///
    /// Zero bytes separate its parts: the token, a principal or nothing for the super user, and optionally the password
    /// of that principal. Search and the browser page send the password once for each HTTP request.
    pub(super) async fn accept_own_token(&self, message: &[u8], cluster: &Cluster) -> bool {
        let mut parts = str::from_utf8(message).unwrap_or_default().splitn(3, '\0');
        let (Some(token), Some(principal)) = (parts.next(), parts.next()) else {
            return false;
        };
        if !cluster.spec().security.token.matches(token.as_bytes()) {
            return false;
        }
        if let Some(password) = parts.next() {
            let Some(user) = principal.strip_prefix("User:") else {
                return false;
            };
            if !passwords::is_valid(cluster, user, password).await {
                return false;
            }
        }
        let own_client = match principal {
            "" => OwnClient::SuperUser,
            _ => OwnClient::ActingAs(Principal(principal.to_owned())),
        };
        self.own_client.set(own_client).is_ok()
    }

    pub(super) fn is_own_client(&self) -> bool {
        self.own_client.get().is_some()
    }

    /// `None` for a super user, and if the cluster has no authorizer.
    pub(super) fn acl_client(&self, spec: &NodeSpec) -> Option<AclClient> {
        let principal = match self.own_client.get() {
            _ if !spec.security.has_authorizer => return None,
            Some(OwnClient::SuperUser) => return None,
            Some(OwnClient::ActingAs(principal)) => principal,
            None => &self.principal,
        };
        (!spec.settings.is_super_user(principal)).then(|| AclClient {
            principal: principal.clone(),
            host: self.client_address.ip(),
            may_act_without_acl: spec.settings.allows_without_acl(),
        })
    }
}
