//! Decides whether the ACLs allow an action.
//!
//! One request can name 100,000 resources, so a decision must not read all ACLs. They are sorted by their pattern and then
//! by their principal, and a decision looks up only those of its resource and its client.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{
    Acl, Action, Denial, EVERYONE, Operation, PatternType, Permission, Principal, ResourcePattern,
    ResourceType, WILDCARD,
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
        let patterns = self.patterns_of(action);
        if patterns.is_empty() {
            return self.client.may_act_without_acl;
        }
        let find = |permission| self.find(&patterns, permission, action.operation);
        find(Permission::Deny).is_none() && find(Permission::Allow).is_some()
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
            denied_by: self
                .find(
                    &self.patterns_of(action),
                    Permission::Deny,
                    action.operation,
                )
                .cloned(),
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

    /// The patterns that include the action's resource, and that have an ACL for any principal.
    fn patterns_of(self, action: Action<'_>) -> Vec<&'a ResourcePattern> {
        let wildcard = (WILDCARD, PatternType::Literal);
        let literal = (action.name, PatternType::Literal);
        let prefixes = self
            .prefixes_of(action)
            .map(|name| (name, PatternType::Prefixed));
        [wildcard, literal]
            .into_iter()
            .chain(prefixes)
            .filter_map(|(name, pattern_type)| {
                let pattern = ResourcePattern {
                    resource_type: action.resource_type,
                    name: name.to_owned(),
                    pattern_type,
                };
                let lowest = lowest_acl(pattern, "");
                let found = &self.acls.range(&lowest..).next()?.pattern;
                (*found == lowest.pattern).then_some(found)
            })
            .collect()
    }

    /// The prefixes of the action's name that a pattern has as its name, the longest first.
    ///
    /// As in Kafka's StandardAuthorizer, each step finds the last name that does not sort after the remaining text. No
    /// further prefix can be longer than the part that these two share.
    fn prefixes_of(self, action: Action<'_>) -> impl Iterator<Item = &str> {
        let mut rest = action.name;
        std::iter::from_fn(move || {
            while !rest.is_empty() {
                let name = self.last_name_up_to(action.resource_type, rest)?;
                let shared = shared_prefix(rest, name);
                if shared == name {
                    rest = &shared[..shared.floor_char_boundary(shared.len().saturating_sub(1))];
                    return Some(shared);
                }
                rest = shared;
            }
            None
        })
    }

    fn last_name_up_to(self, resource_type: ResourceType, name: &str) -> Option<&'a str> {
        let next_name = ResourcePattern {
            resource_type,
            name: format!("{name}\0"),
            pattern_type: PatternType::Literal,
        };
        let found = &self
            .acls
            .range(..lowest_acl(next_name, ""))
            .next_back()?
            .pattern;
        (found.resource_type == resource_type).then_some(&found.name)
    }

    /// The first ACL with one of the `patterns` that gives the client this permission for the operation.
    fn find(
        self,
        patterns: &[&ResourcePattern],
        permission: Permission,
        operation: Operation,
    ) -> Option<&'a Acl> {
        let principals = [self.client.principal.0.as_str(), EVERYONE];
        patterns
            .iter()
            .flat_map(|pattern| principals.map(|principal| self.acls_of(pattern, principal)))
            .flatten()
            .filter(|acl| {
                acl.permission == permission && acl.applies_to(self.client) && acl.covers(operation)
            })
            .min()
    }

    fn acls_of(self, pattern: &ResourcePattern, principal: &str) -> impl Iterator<Item = &'a Acl> {
        self.acls
            .range(lowest_acl(pattern.clone(), principal)..)
            .take_while(move |acl| acl.pattern == *pattern && acl.principal.0 == principal)
    }
}

/// No ACL with this pattern and principal sorts before the result.
fn lowest_acl(pattern: ResourcePattern, principal: &str) -> Acl {
    Acl {
        pattern,
        principal: Principal(principal.to_owned()),
        host: String::new(),
        operation: Operation::All,
        permission: Permission::Deny,
    }
}

fn shared_prefix<'a>(text: &'a str, other: &str) -> &'a str {
    let equal_bytes = text
        .bytes()
        .zip(other.bytes())
        .take_while(|(own, other)| own == other)
        .count();
    &text[..text.floor_char_boundary(equal_bytes)]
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
