//! The tables `[security]` and `[listeners.NAME]` of a project file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use chronik_client::tls::{read_authorities, read_identity};
use chronik_model::security::{
    ListenerSecurity, Mechanism, NamedListener, Secret, SecurityOptions, SecurityProtocol,
    TlsIdentity,
};
use serde::Deserialize;
use toml::{Spanned, Value};

use super::acls::AclKeys;
use super::{FileKeys, ProjectFile, leaves, read_regular, text_of};
use crate::Mistake;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub(super) struct SecurityKeys {
    protocol: Option<SecurityProtocol>,
    sasl: Option<Vec<Mechanism>>,
    /// Untyped, because the error about a wrong type would quote a password.
    users: Option<Value>,
    registry_users: Option<Value>,
    pub acls: Option<Vec<Spanned<AclKeys>>>,
    tls: bool,
    client_certificates: bool,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    authority: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a table such as [listeners.external]"
)]
pub(super) struct ListenerKeys {
    protocol: SecurityProtocol,
    #[serde(default)]
    ports: Vec<u16>,
    sasl: Option<Vec<Mechanism>>,
    #[serde(default)]
    client_certificates: bool,
}

/// A listener with this protocol. With SASL it has `mechanisms`, or else all.
fn with_protocol(
    protocol: SecurityProtocol,
    mechanisms: Option<&Vec<Mechanism>>,
) -> ListenerSecurity {
    let mechanisms = mechanisms.filter(|chosen| !chosen.is_empty());
    ListenerSecurity {
        mechanisms: if protocol.has_sasl() {
            mechanisms.map_or_else(|| Mechanism::ALL.into(), Vec::clone)
        } else {
            Vec::new()
        },
        tls: protocol.has_tls(),
        client_certificates: false,
    }
}

impl SecurityKeys {
    /// Without the key `protocol`, users turn SASL on, and certificates turn TLS on.
    fn main_listener(&self) -> ListenerSecurity {
        let has_users = self
            .users
            .as_ref()
            .and_then(Value::as_table)
            .is_some_and(|users| !users.is_empty());
        let has_sasl = self
            .sasl
            .as_ref()
            .map_or(has_users, |mechanisms| !mechanisms.is_empty());
        let implied = match (
            has_sasl,
            self.tls || self.client_certificates || self.authority.is_some(),
        ) {
            (false, false) => SecurityProtocol::Plaintext,
            (false, true) => SecurityProtocol::Ssl,
            (true, false) => SecurityProtocol::SaslPlaintext,
            (true, true) => SecurityProtocol::SaslSsl,
        };
        let protocol = self.protocol.unwrap_or(implied);
        ListenerSecurity {
            client_certificates: self.client_certificates && protocol.has_tls(),
            ..with_protocol(protocol, self.sasl.as_ref())
        }
    }

    fn container_listener(&self, protocol: SecurityProtocol) -> ListenerSecurity {
        ListenerSecurity {
            client_certificates: self.client_certificates && protocol == SecurityProtocol::Ssl,
            ..with_protocol(protocol, None)
        }
    }
}

/// A line of the file for an error message, unless it may have a password.
pub(super) fn shown_line(text: &str, index: usize) -> &str {
    let line = text.lines().nth(index).unwrap_or_default();
    let table = text
        .lines()
        .take(index + 1)
        .filter(|line| line.trim_start().starts_with('['))
        .last()
        .unwrap_or_default();
    let is_secret = ["security", "listeners", "users", "password"]
        .iter()
        .any(|word| table.contains(word) || line.contains(word));
    let is_acl = ["{ allow", "{ deny"]
        .iter()
        .any(|start| line.trim_start().starts_with(start));
    if is_secret && !is_acl {
        "(not shown, because it may have a password)"
    } else {
        line
    }
}

impl ProjectFile {
    pub(super) fn security(&self, file: &FileKeys) -> Result<SecurityOptions, Mistake> {
        let keys = &file.security;
        if keys.tls && keys.protocol.is_some_and(|protocol| !protocol.has_tls()) {
            return Err(self.mistake(
                &["security", "tls"],
                "the protocol has no TLS; use SSL or SASL_SSL",
            ));
        }
        let has_mechanisms = keys
            .sasl
            .as_ref()
            .is_some_and(|mechanisms| !mechanisms.is_empty());
        if has_mechanisms && keys.protocol.is_some_and(|protocol| !protocol.has_sasl()) {
            return Err(self.mistake(
                &["security", "sasl"],
                "the protocol has no SASL; use SASL_PLAINTEXT or SASL_SSL",
            ));
        }
        let users = self.users("users", keys.users.as_ref())?;
        let server = self.server_identity(keys)?;
        let authorities = self.read_pem("authority", keys.authority.as_ref())?;
        if let Some(text) = &authorities {
            read_authorities(text)
                .map_err(|error| self.mistake(&["security", "authority"], error))?;
        }
        let container_ports = self.container_protocols(file)?.into_iter();
        Ok(SecurityOptions {
            main: keys.main_listener(),
            listeners: self.listeners(file)?,
            container_ports: container_ports
                .map(|(port, protocol)| (port, keys.container_listener(protocol)))
                .collect(),
            users,
            registry_users: self.users("registry_users", keys.registry_users.as_ref())?,
            has_acls: keys.acls.is_some(),
            server,
            authorities: authorities.unwrap_or_default(),
        })
    }

    fn listeners(&self, file: &FileKeys) -> Result<BTreeMap<String, NamedListener>, Mistake> {
        let mut taken: BTreeSet<u16> = file
            .ports
            .iter()
            .copied()
            .chain(file.port_base.map(u16::from))
            .chain([0])
            .collect();
        let mut listeners = BTreeMap::new();
        for (name, keys) in &file.listeners {
            let mistake = |key, why| Err(self.mistake(&["listeners", name, key], why));
            // The name becomes part of environment variables.
            let is_plain =
                |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
            if name.is_empty() || !name.bytes().all(is_plain) {
                return mistake(
                    "",
                    "the name of a listener may have only a to z, digits and _",
                );
            } else if !keys.ports.iter().all(|port| taken.insert(*port)) {
                return mistake(
                    "ports",
                    "expected ports from 1 to 65535 that no other listener has",
                );
            } else if keys.sasl.is_some() && !keys.protocol.has_sasl() {
                return mistake(
                    "sasl",
                    "the protocol has no SASL; use SASL_PLAINTEXT or SASL_SSL",
                );
            } else if keys.client_certificates && !keys.protocol.has_tls() {
                return mistake(
                    "client_certificates",
                    "the protocol has no TLS; use SSL or SASL_SSL",
                );
            }
            let security = ListenerSecurity {
                client_certificates: keys.client_certificates,
                ..with_protocol(keys.protocol, keys.sasl.as_ref())
            };
            listeners.insert(
                name.clone(),
                NamedListener {
                    ports: keys.ports.clone(),
                    security,
                },
            );
        }
        Ok(listeners)
    }

    fn users(&self, key: &str, users: Option<&Value>) -> Result<Vec<(String, Secret)>, Mistake> {
        let Some(users) = users else {
            return Ok(Vec::new());
        };
        let mistake = || {
            self.mistake(
                &["security", key],
                r#"expected NAME = "PASSWORD", both not empty and without control characters"#,
            )
        };
        let is_valid = |text: &String| !text.is_empty() && !text.contains(char::is_control);
        let user = |(parts, password): (Vec<&str>, &Value)| {
            Some(parts.join("."))
                .filter(is_valid)
                .zip(text_of(password).filter(is_valid).map(Secret))
        };
        users
            .as_table()
            .and_then(|table| leaves(table).into_iter().map(user).collect())
            .ok_or_else(mistake)
    }

    fn server_identity(&self, keys: &SecurityKeys) -> Result<Option<TlsIdentity>, Mistake> {
        let place = ["security", "certificate"];
        match (
            self.read_pem("certificate", keys.certificate.as_ref())?,
            self.read_pem("key", keys.key.as_ref())?,
        ) {
            (None, None) => Ok(None),
            (Some(chain), Some(key)) if keys.authority.is_some() => {
                let identity = TlsIdentity {
                    chain,
                    key: Secret(key),
                };
                read_identity(&identity).map_err(|error| self.mistake(&place, error))?;
                Ok(Some(identity))
            }
            _ => Err(self.mistake(
                &place,
                "your own certificate needs all of certificate, key and authority",
            )),
        }
    }

    fn read_pem(&self, key: &str, path: Option<&PathBuf>) -> Result<Option<String>, Mistake> {
        path.map(|path| self.read_text(&["security", key], path))
            .transpose()
    }

    /// Reads the file that `key` names.
    pub(super) fn read_text(
        &self,
        key: &[&str],
        path: &std::path::Path,
    ) -> Result<String, Mistake> {
        let path = self.records_file(key, path)?;
        read_regular(&path)
            .and_then(|bytes| String::from_utf8(bytes).map_err(std::io::Error::other))
            .map_err(|error| self.mistake(key, format!("cannot read {}: {error}", path.display())))
    }
}
