//! Access control lists, as in Kafka's StandardAuthorizer (KIP-11, KIP-140, KIP-290 and KIP-801).

mod rights;
mod subnet;
#[cfg(test)]
mod tests;
mod text;

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

pub use self::rights::{AclClient, Rights};
use self::subnet::Subnet;

/// In an ACL, this stands for every host. As the name of a literal pattern, it stands for every resource.
pub const WILDCARD: &str = "*";
/// In an ACL, this stands for every principal.
const EVERYONE: &str = "User:*";
/// The name of the only resource of the type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// Defines an enum whose variants have the numbers of Kafka's protocol, and the names of `kafka-acls`.
macro_rules! protocol_enum {
    ($name:ident { $($variant:ident = $code:literal,)* }) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum $name {
            $($variant = $code,)*
        }

        impl $name {
            pub const VALUES: &[Self] = &[$(Self::$variant,)*];

            /// The number in requests and responses.
            pub fn code(self) -> i8 {
                self as i8
            }

            /// `None` for any other number, including those that only a filter may have.
            pub fn from_code(code: i8) -> Option<Self> {
                Self::VALUES.iter().copied().find(|value| value.code() == code)
            }

            /// Like `kafka-acls`, this ignores the case and underscores.
            pub fn named(name: &str) -> Option<Self> {
                let name = name.replace('_', "");
                Self::VALUES.iter().copied().find(|value| value.to_string().eq_ignore_ascii_case(&name))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.serialize(f)
            }
        }
    };
}

protocol_enum!(ResourceType {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
    DelegationToken = 6,
    User = 7,
});

protocol_enum!(PatternType {
    Literal = 3,
    Prefixed = 4,
});

protocol_enum!(Operation {
    All = 2,
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
    DescribeTokens = 14,
    TwoPhaseCommit = 15,
});

protocol_enum!(Permission {
    Deny = 2,
    Allow = 3,
});

/// A type and a name, such as `User:alice`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Principal(pub String);

/// The resources to which an ACL applies.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ResourcePattern {
    pub resource_type: ResourceType,
    pub name: String,
    pub pattern_type: PatternType,
}

/// One rule, which Kafka's API calls an ACL binding.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    pub pattern: ResourcePattern,
    /// `User:*` stands for everyone.
    pub principal: Principal,
    /// An IP address, a subnet such as `10.0.0.0/8`, or [`WILDCARD`].
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

/// An operation on one resource, which a request needs.
#[derive(Debug, Clone, Copy)]
pub struct Action<'a> {
    pub operation: Operation,
    pub resource_type: ResourceType,
    pub name: &'a str,
}

/// An action that a broker has refused.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Denial {
    /// Frameworks try to create topics and to read configs at their start, and work without that right.
    pub is_administrative: bool,
    /// The narrowest ACL that allows the action. It names the principal, the operation and the resource.
    pub needed: Acl,
    /// The ACL that denies the action, which no other ACL can override. `None` if there is just none that allows it.
    pub denied_by: Option<Acl>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAcl {
    #[error("the name of the resource is empty")]
    EmptyName,
    #[error("the name of the cluster resource must be {CLUSTER_NAME}")]
    ClusterName,
    #[error("a principal needs a type and a name, as in User:alice")]
    Principal,
    #[error("the host must be an IP address, a subnet such as 10.0.0.0/8, or *")]
    Host,
}

impl Principal {
    pub fn user(name: &str) -> Self {
        Self(format!("User:{name}"))
    }

    /// The principal of a client without a password and without a certificate.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Operation {
    /// The action of this operation on a topic.
    pub fn topic(self, name: &str) -> Action<'_> {
        self.on(ResourceType::Topic, name)
    }

    /// The action of this operation on a consumer group.
    pub fn group(self, name: &str) -> Action<'_> {
        self.on(ResourceType::Group, name)
    }

    /// The action of this operation on a transactional id.
    pub fn transactional_id(self, name: &str) -> Action<'_> {
        self.on(ResourceType::TransactionalId, name)
    }

    /// The action of this operation on the cluster.
    pub fn cluster(self) -> Action<'static> {
        self.on(ResourceType::Cluster, CLUSTER_NAME)
    }

    pub fn on(self, resource_type: ResourceType, name: &str) -> Action<'_> {
        Action {
            operation: self,
            resource_type,
            name,
        }
    }
}

impl ResourcePattern {
    /// Whether the pattern includes the resource of its type that has this name.
    pub fn includes(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }
}

impl Acl {
    /// The ACL that allows just this action to a principal, from any host.
    pub fn allowing(principal: Principal, action: Action<'_>) -> Self {
        Self {
            pattern: ResourcePattern {
                resource_type: action.resource_type,
                name: action.name.to_owned(),
                pattern_type: PatternType::Literal,
            },
            principal,
            host: WILDCARD.to_owned(),
            operation: action.operation,
            permission: Permission::Allow,
        }
    }

    /// Fails if Kafka would not create this ACL.
    pub fn check(&self) -> Result<(), InvalidAcl> {
        let pattern = &self.pattern;
        if pattern.resource_type == ResourceType::Cluster && pattern.name != CLUSTER_NAME {
            Err(InvalidAcl::ClusterName)
        } else if pattern.name.is_empty() {
            Err(InvalidAcl::EmptyName)
        } else if !self.principal.0.contains(':') {
            Err(InvalidAcl::Principal)
        } else if self.host.is_empty()
            || (self.host.contains('/') && Subnet::parse(&self.host).is_none())
        {
            Err(InvalidAcl::Host)
        } else {
            Ok(())
        }
    }

    /// Whether a client can have this host. Kafka also accepts host names, which never match.
    pub fn has_usable_host(&self) -> bool {
        self.host == WILDCARD
            || self.host.parse::<IpAddr>().is_ok()
            || Subnet::parse(&self.host).is_some()
    }

    fn applies_to(&self, client: &AclClient) -> bool {
        (self.principal == client.principal || self.principal.0 == EVERYONE)
            && (self.host == WILDCARD
                || self.host.parse() == Ok(client.host)
                || Subnet::parse(&self.host).is_some_and(|subnet| subnet.contains(client.host)))
    }

    /// The right to use a resource includes the right to describe it. A denial includes nothing else.
    fn covers(&self, operation: Operation) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let is_implied = matches!(
            (self.operation, operation),
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
        );
        [All, operation].contains(&self.operation)
            || (is_implied && self.permission == Permission::Allow)
    }
}
