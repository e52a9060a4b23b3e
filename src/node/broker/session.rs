//! The address and the principal of a connection's client.

use std::net::SocketAddr;
use std::sync::OnceLock;

use chronik_model::NodeSpec;
use chronik_model::acl::{AclClient, Principal};
use chronik_model::security::Security;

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

    /// Checks a message of our own SASL mechanism: the token, a zero byte, and a principal or nothing for the super user.
    /// Returns whether it is accepted.
    pub(super) fn accept_own_token(&self, message: &[u8], security: &Security) -> bool {
        let Some((token, principal)) = str::from_utf8(message)
            .ok()
            .and_then(|text| text.split_once('\0'))
        else {
            return false;
        };
        let own_client = match principal {
            "" => OwnClient::SuperUser,
            _ => OwnClient::ActingAs(Principal(principal.to_owned())),
        };
        security.token.matches(token.as_bytes()) && self.own_client.set(own_client).is_ok()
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
