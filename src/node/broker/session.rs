//! The address and the principal of a connection's client.

use std::net::SocketAddr;
use std::sync::OnceLock;

use chronik_model::NodeSpec;
use chronik_model::acl::{AclClient, Principal};

use super::passwords;
use crate::cluster::Cluster;

#[derive(Debug)]
pub(super) struct Session {
    /// The client's own address, even if it connects through a relay.
    pub client_address: SocketAddr,
    /// From SASL or TLS.
    pub principal: Principal,
    /// Set when the client shows the token of our own clients. On a listener without SASL, requests may come before that.
    own_client: OnceLock<OwnClient>,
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
        }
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
