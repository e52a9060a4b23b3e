//! The list `acls` in the table `[security]` of a project file.

use std::collections::BTreeSet;

use chronik_model::acl::{
    Acl, CLUSTER_NAME, InvalidAcl, Operation, PatternType, Permission, Principal, ResourcePattern,
    ResourceType, WILDCARD,
};
use serde::Deserialize;
use toml::Spanned;

use super::ProjectFile;
use crate::Mistake;

/// [`Acl::toml_line`] writes these keys.
#[derive(Default, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = r#"an ACL such as { allow = "User:alice", operations = ["Read"], topic = "orders" }"#
)]
pub(super) struct AclKeys {
    allow: Option<Principal>,
    deny: Option<Principal>,
    operations: Vec<String>,
    topic: Option<String>,
    group: Option<String>,
    transactional_id: Option<String>,
    delegation_token: Option<String>,
    user_principal: Option<String>,
    cluster: bool,
    prefixed: bool,
    host: Option<String>,
}

impl ProjectFile {
    pub(super) fn acls(&self, entries: &[Spanned<AclKeys>]) -> Result<BTreeSet<Acl>, Mistake> {
        let mut acls = BTreeSet::new();
        for entry in entries {
            let read = entry.get_ref().acls();
            acls.extend(read.map_err(|why| self.mistake_at(entry.span().start, why))?);
        }
        Ok(acls)
    }
}

impl AclKeys {
    /// One ACL for each operation. The error is for the user.
    fn acls(&self) -> Result<Vec<Acl>, String> {
        let (principal, permission) = match (&self.allow, &self.deny) {
            (Some(principal), None) => (principal, Permission::Allow),
            (None, Some(principal)) => (principal, Permission::Deny),
            _ => {
                return Err(
                    r#"an ACL needs either allow or deny, as in allow = "User:alice""#.into(),
                );
            }
        };
        if self.operations.is_empty() {
            return Err(r#"an ACL needs operations, as in operations = ["Read", "Write"]"#.into());
        }
        let host = self.host.as_deref().unwrap_or(WILDCARD);
        let pattern = self.pattern()?;
        self.operations
            .iter()
            .map(|name| {
                let acl = Acl {
                    pattern: pattern.clone(),
                    principal: principal.clone(),
                    host: host.to_owned(),
                    operation: operation(name)?,
                    permission,
                };
                acl.check().map_err(|error| error.to_string())?;
                if !acl.has_usable_host() {
                    return Err(InvalidAcl::Host.to_string());
                }
                Ok(acl)
            })
            .collect()
    }

    fn pattern(&self) -> Result<ResourcePattern, String> {
        let resources = [
            (ResourceType::Topic, self.topic.as_deref()),
            (ResourceType::Group, self.group.as_deref()),
            (
                ResourceType::TransactionalId,
                self.transactional_id.as_deref(),
            ),
            (
                ResourceType::DelegationToken,
                self.delegation_token.as_deref(),
            ),
            (ResourceType::User, self.user_principal.as_deref()),
            (ResourceType::Cluster, self.cluster.then_some(CLUSTER_NAME)),
        ];
        let mut named = resources
            .into_iter()
            .filter_map(|(kind, name)| Some((kind, name?)));
        let (Some((resource_type, name)), None) = (named.next(), named.next()) else {
            return Err(
                "an ACL needs exactly one of topic, group, transactional_id and cluster = true"
                    .into(),
            );
        };
        if resource_type == ResourceType::Topic
            && name.contains(WILDCARD)
            && (self.prefixed || name != WILDCARD)
        {
            return Err(r#"no topic has * in its name; write topic = "*" for all, or a prefix with prefixed = true"#.into());
        }
        Ok(ResourcePattern {
            resource_type,
            name: name.to_owned(),
            pattern_type: if self.prefixed {
                PatternType::Prefixed
            } else {
                PatternType::Literal
            },
        })
    }
}

fn operation(name: &str) -> Result<Operation, String> {
    Operation::named(name).ok_or_else(|| {
        let all: Vec<_> = Operation::VALUES.iter().map(ToString::to_string).collect();
        format!(
            "unknown operation {name:?}; expected one of {}",
            all.join(", ")
        )
    })
}
