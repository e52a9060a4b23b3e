//! Decides whether the ACLs allow an action.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{
    Acl, Action, Denial, Operation, PatternType, Permission, Principal, ResourceType, WILDCARD,
};

/// A client that is not a super user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclClient {
    pub principal: Principal,
    pub host: IpAddr,
    /// The setting `allow.everyone.if.no.acl.found`.
    pub may_act_without_acl: bool,
}

/// What one client may do.
#[derive(Debug, Clone, Copy)]
pub struct Rights<'a> {
    pub acls: &'a BTreeSet<Acl>,
    pub client: &'a AclClient,
}

impl<'a> Rights<'a> {
    /// An action is allowed if an ACL allows it and none denies it.
    pub fn allows(self, action: Action<'_>) -> bool {
        if self.acls_of(action).next().is_none() {
            return self.client.may_act_without_acl;
        }
        self.find(Permission::Deny, action).is_none()
            && self.find(Permission::Allow, action).is_some()
    }

    /// Explains an action that is not allowed.
    pub fn denial(self, action: Action<'_>) -> Denial {
        let is_administrative = match action.operation {
            Operation::Read | Operation::Write | Operation::IdempotentWrite => false,
            Operation::Describe => action.resource_type == ResourceType::Cluster,
            _ => true,
        };
        Denial {
            is_administrative,
            needed: Acl::allowing(self.client.principal.clone(), action),
            denied_by: self.find(Permission::Deny, action).cloned(),
        }
    }

    /// Whether the client may write to at least one topic, which need not exist (KIP-679).
    pub fn may_write_to_a_topic(self) -> bool {
        // Kafka also tries one name, so that `allow.everyone.if.no.acl.found` counts.
        if self.allows(Operation::Write.topic("hardcode")) {
            return true;
        }
        let (allowing, denying): (Vec<_>, Vec<_>) = self
            .acls
            .iter()
            .filter(|acl| acl.pattern.resource_type == ResourceType::Topic)
            .filter(|acl| acl.applies_to(self.client) && acl.covers(Operation::Write))
            .partition(|acl| acl.permission == Permission::Allow);
        allowing
            .iter()
            .any(|allow| !denying.iter().any(|deny| overrides(deny, allow)))
    }

    /// The ACLs of the action's resource, for all principals and operations.
    fn acls_of(self, action: Action<'_>) -> impl Iterator<Item = &'a Acl> {
        self.acls.iter().filter(move |acl| {
            acl.pattern.resource_type == action.resource_type && acl.pattern.includes(action.name)
        })
    }

    fn find(self, permission: Permission, action: Action<'_>) -> Option<&'a Acl> {
        self.acls_of(action).find(|acl| {
            acl.permission == permission
                && acl.applies_to(self.client)
                && acl.covers(action.operation)
        })
    }
}

/// Whether `deny` includes every resource that `allow` does.
fn overrides(deny: &Acl, allow: &Acl) -> bool {
    let is_wildcard = |acl: &Acl| {
        acl.pattern.pattern_type == PatternType::Literal && acl.pattern.name == WILDCARD
    };
    match deny.pattern.pattern_type {
        PatternType::Literal => is_wildcard(deny) || deny.pattern == allow.pattern,
        PatternType::Prefixed => !is_wildcard(allow) && deny.pattern.includes(&allow.pattern.name),
    }
}
