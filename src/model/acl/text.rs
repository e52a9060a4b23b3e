//! Writes an ACL for chronik.toml and for `kafka-acls`. This is not in `cli`, because the log of a node has the texts too.

use std::fmt;

use serde_json::Value;

use super::{Acl, Denial, PatternType, Permission, ResourcePattern, ResourceType, WILDCARD};

impl ResourceType {
    /// The key in chronik.toml. With hyphens for underscores, it is the option of `kafka-acls`.
    fn key(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Group => "group",
            Self::Cluster => "cluster",
            Self::TransactionalId => "transactional_id",
            Self::DelegationToken => "delegation_token",
            Self::User => "user_principal",
        }
    }
}

impl fmt::Display for ResourcePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.resource_type.key().replace('_', " ");
        match (self.resource_type, self.pattern_type) {
            (ResourceType::Cluster, _) => f.write_str("the cluster"),
            (_, PatternType::Literal) => write!(f, "{kind} {}", self.name),
            (_, PatternType::Prefixed) => write!(f, "each {kind} with the prefix {}", self.name),
        }
    }
}

impl Acl {
    /// The ACL as an element of the list `acls` in chronik.toml, with its comma. JSON's strings are valid in TOML.
    pub fn toml_line(&self) -> String {
        let quoted = |text: &str| Value::from(text).to_string();
        let pattern = &self.pattern;
        let mut keys = vec![
            format!("{} = {}", self.verb(), quoted(&self.principal.0)),
            format!("operations = [\"{}\"]", self.operation),
            match pattern.resource_type {
                ResourceType::Cluster => "cluster = true".to_owned(),
                other => format!("{} = {}", other.key(), quoted(&pattern.name)),
            },
        ];
        if pattern.pattern_type == PatternType::Prefixed {
            keys.push("prefixed = true".to_owned());
        }
        if self.host != WILDCARD {
            keys.push(format!("host = {}", quoted(&self.host)));
        }
        format!("{{ {} }},", keys.join(", "))
    }

    /// The options of `kafka-acls` that describe the ACL, quoted for a shell.
    fn options(&self) -> String {
        let verb = self.verb();
        let pattern = &self.pattern;
        let mut options = vec![format!(
            "--{verb}-principal {}",
            shell_word(&self.principal.0)
        )];
        if self.host != WILDCARD {
            options.push(format!("--{verb}-host {}", shell_word(&self.host)));
        }
        options.push(format!("--operation {}", self.operation));
        options.push(match pattern.resource_type {
            ResourceType::Cluster => "--cluster".to_owned(),
            other => format!(
                "--{} {}",
                other.key().replace('_', "-"),
                shell_word(&pattern.name)
            ),
        });
        if pattern.pattern_type == PatternType::Prefixed {
            options.push("--resource-pattern-type prefixed".to_owned());
        }
        options.join(" ")
    }

    fn verb(&self) -> &'static str {
        match self.permission {
            Permission::Allow => "allow",
            Permission::Deny => "deny",
        }
    }
}

fn shell_word(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b":._-@/=,".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

impl Denial {
    /// How to allow the action: one line for chronik.toml, and one for any Kafka cluster.
    pub fn remedies(&self) -> Vec<String> {
        const COMMAND: &str = "kafka-acls --bootstrap-server $BOOTSTRAP_SERVERS";
        match &self.denied_by {
            // An ACL for this name would be invalid, or would allow every resource.
            None if ["", WILDCARD].contains(&self.needed.pattern.name.as_str()) => {
                vec!["no ACL can name only this resource; give it another name".to_owned()]
            }
            None => vec![
                format!("add to acls in chronik.toml: {}", self.needed.toml_line()),
                format!(
                    "or run as an administrator: {COMMAND} --add {}",
                    self.needed.options()
                ),
            ],
            Some(acl) => vec![
                format!("remove from acls in chronik.toml: {}", acl.toml_line()),
                format!(
                    "or run as an administrator: {COMMAND} --remove --force {}",
                    acl.options()
                ),
            ],
        }
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Acl {
            principal,
            operation,
            pattern,
            ..
        } = &self.needed;
        let reason = match self.denied_by {
            Some(_) => "an ACL denies it",
            None => "no ACL allows it",
        };
        write!(
            f,
            "{principal} was denied {operation} on {pattern}, because {reason}"
        )
    }
}
