//! Collects the SASL and TLS configuration of imported brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use chronik_model::security::Mechanism;
use regex::Regex;
use serde_json::json;

use super::listener::PLAINTEXT;
use super::setup::{BrokerProperties, NamesByReason};

/// The prefixes of Kafka's settings, and of the bitnami image's own variables.
const PREFIXES: [&str; 7] = [
    "sasl.",
    "ssl.",
    "listener.name.",
    "client.user",
    "client.password",
    "certificate.",
    "tls.",
];
/// `[security]` has no place for a setting with one of these words.
const UNSUPPORTED: [&str; 4] = ["kerberos", "gssapi", "oauthbearer", ".class"];

#[derive(Debug, Default)]
pub struct ImportedSecurity {
    /// Of the first secured listener, such as `SASL_SSL`; empty if there is none.
    pub protocol: String,
    /// Whether the host also reaches a listener without SASL and TLS.
    pub is_optional: bool,
    mechanisms: BTreeSet<Mechanism>,
    pub users: BTreeMap<String, String>,
    client_certificates: bool,
}

/// Whether `[security]` takes the place of this setting.
pub(super) fn is_replaced(name: &str) -> bool {
    PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        && !UNSUPPORTED.iter().any(|word| name.contains(word))
}

impl ImportedSecurity {
    /// Takes the mechanisms, the users and the need for client certificates from a broker's settings.
    pub fn add_broker(&mut self, properties: &BrokerProperties, not_supported: &mut NamesByReason) {
        let list = |key: &str| {
            properties
                .get(key)
                .into_iter()
                .flat_map(|text| text.split([',', ';']))
                .map(|word| word.trim().to_owned())
        };
        self.users
            .extend(list("client.users").zip(list("client.passwords")));
        for (name, value) in properties {
            self.add_users(value);
            self.client_certificates |= name.ends_with(".client.auth") && value == "required";
            for word in list(name).filter(|_| name.ends_with("sasl.enabled.mechanisms")) {
                match Mechanism::named(&word.to_uppercase()) {
                    Some(mechanism) => {
                        self.mechanisms.insert(mechanism);
                    }
                    None => not_supported.add(&word, "the SASL mechanisms are PLAIN and SCRAM"),
                }
            }
        }
    }

    /// Finds the users in a JAAS configuration, and in the options of `kafka-storage --add-scram`.
    pub(crate) fn add_users(&mut self, text: &str) {
        static USER: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r#"\buser_([\w.@-]+)\s*=\s*["']([^"'\n]+)|\[name="?([^",]+)"?,password="?([^"\],]+)"#).expect("the expression is valid")
        });
        for (_, [name, password]) in USER.captures_iter(text).map(|found| found.extract()) {
            self.users.insert(name.to_owned(), password.to_owned());
        }
    }

    /// The protocol that all listeners of the imported cluster have.
    pub(crate) fn served_protocol(&self) -> &str {
        if self.protocol.is_empty() || self.is_optional {
            PLAINTEXT
        } else {
            &self.protocol
        }
    }

    /// A line for the list of imported things, without passwords.
    pub fn summary(&self) -> Option<String> {
        (!self.protocol.is_empty() && !self.is_optional)
            .then(|| format!("security protocol {}", self.protocol))
    }

    /// The table for the project file. It is a comment if clients need not use it.
    pub(crate) fn toml_lines(&self) -> Vec<String> {
        if self.protocol.is_empty() {
            return Vec::new();
        }
        let mut lines = vec!["[security]".to_owned()];
        if self.protocol.ends_with("SSL") {
            lines.push("tls = true".into());
            // Kafka ignores the setting for a listener with SASL.
            lines.extend(
                (self.client_certificates && self.protocol == "SSL")
                    .then(|| "client_certificates = true".into()),
            );
        }
        if self.protocol.starts_with("SASL") {
            let mechanisms = if self.mechanisms.is_empty() {
                json!(Mechanism::ALL)
            } else {
                json!(self.mechanisms)
            };
            lines.push(format!("sasl = {mechanisms}"));
            lines.extend(
                self.users
                    .iter()
                    .map(|(name, password)| format!("users.{} = {}", json!(name), json!(password))),
            );
        }
        let comment = if self.is_optional { "# " } else { "" };
        [String::new()]
            .into_iter()
            .chain(lines.iter().map(|line| format!("{comment}{line}")))
            .collect()
    }
}
