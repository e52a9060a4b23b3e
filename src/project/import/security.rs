//! Collects the listeners, users and ACLs of imported brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use chronik_model::HostPort;
use chronik_model::acl::Acl;
use chronik_model::security::{ListenerSecurity, Mechanism, NamedListener, SecurityProtocol};
use regex::Regex;
use serde_json::json;

use super::listener::Listener;
use super::setup::{BrokerProperties, NamesByReason};
use super::shell::ShellCommand;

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
const UNSUPPORTED: [&str; 5] = [
    "kerberos",
    "gssapi",
    "oauthbearer",
    ".class",
    "principal.mapping",
];

#[derive(Debug, Default)]
pub struct ImportedSecurity {
    /// The security of the first broker's preferred listener for the host.
    pub(super) main: ListenerSecurity,
    /// The listeners for the host that differ from the main one, by name.
    pub(super) listeners: BTreeMap<String, NamedListener>,
    /// The ports that containers dial, if they differ from the main listener.
    container_ports: BTreeMap<u16, ListenerSecurity>,
    users: BTreeMap<String, String>,
    registry_users: BTreeMap<String, String>,
    pub(super) has_authorizer: bool,
    pub(super) acls: BTreeSet<Acl>,
}

#[derive(Debug)]
pub(super) struct ScramUser {
    name: String,
    passwords: Vec<String>,
}

/// Whether `[security]` takes the place of this setting.
pub(super) fn is_replaced(name: &str) -> bool {
    PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        && !UNSUPPORTED.iter().any(|word| name.contains(word))
}

/// The user that a `kafka-configs` command creates, with its password for each mechanism. `None` if the command also does
/// something else, or has a value that is computed at run time.
pub(super) fn added_scram_user(command: &ShellCommand) -> Option<ScramUser> {
    static CREDENTIAL: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(
            r"SCRAM-SHA-\d+=\[(?:iterations=\d+,)?password=([^\],$]+)(?:,iterations=\d+)?\],?",
        )
        .expect("the expression is valid")
    });
    let name = command.values(&["--entity-name", "--user"]).next()?;
    let config = command.values(&["--add-config"]).next()?;
    let is_understood = !config.is_empty() && CREDENTIAL.replace_all(config, "").is_empty();
    (is_understood && !name.contains('$')).then(|| ScramUser {
        name: name.to_owned(),
        passwords: CREDENTIAL
            .captures_iter(config)
            .map(|found| found[1].to_owned())
            .collect(),
    })
}

impl ImportedSecurity {
    /// Takes the users from a broker's settings, and lists its unsupported SASL mechanisms.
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
            for word in list(name).filter(|_| name.ends_with("sasl.enabled.mechanisms")) {
                if Mechanism::named(&word.to_uppercase()).is_none() {
                    not_supported.add(&word, "the SASL mechanisms are PLAIN and SCRAM");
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

    /// A user in chronik.toml has one password for all mechanisms. Returns a warning if this user has several.
    pub(super) fn add_scram_user(&mut self, user: &ScramUser) -> Option<String> {
        let ScramUser { name, passwords } = user;
        let kept = self
            .users
            .entry(name.clone())
            .or_insert(passwords.first()?.clone());
        passwords.iter().any(|password| password != kept).then(|| {
            format!("user {name} has a password for each mechanism, but chronik.toml can have only one; the first is taken")
        })
    }

    /// Finds the lines `NAME: PASSWORD,ROLE` of the Schema Registry's password file. Returns whether it has a user now.
    pub(super) fn add_registry_users(&mut self, text: &str) -> bool {
        static USER: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r"(?m)^([\w.@-]+) *: *([^\s,:]+) *,[\w, -]+\r?$")
                .expect("the expression is valid")
        });
        for (_, [name, password]) in USER.captures_iter(text).map(|found| found.extract()) {
            self.registry_users
                .insert(name.to_owned(), password.to_owned());
        }
        !self.registry_users.is_empty()
    }

    /// Adds the port of one broker to a listener that differs from the main one.
    pub(super) fn add_listener(&mut self, listener: &Listener<'_>, port: u16) {
        if self
            .listeners
            .values()
            .any(|known| known.ports.contains(&port))
        {
            return;
        }
        let name = Some(listener.name)
            .filter(|name| !name.is_empty())
            .unwrap_or("other");
        let name = name
            .to_lowercase()
            .replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        let named = self.listeners.entry(name).or_insert_with(|| NamedListener {
            ports: Vec::new(),
            security: listener.security.clone(),
        });
        named.ports.push(port);
    }

    /// Notes that containers dial `listener` on this port.
    pub(super) fn add_container_port(&mut self, port: u16, listener: &Listener<'_>) {
        if listener.security != self.main {
            self.container_ports
                .entry(port)
                .or_insert_with(|| listener.security.clone());
        }
    }

    /// The address as `[containers]` has it: with its protocol, if that is not the one of the main listener.
    pub(super) fn container_address(&self, address: &HostPort) -> String {
        match self.container_ports.get(&address.port) {
            Some(security) => format!("{}://{address}", security.protocol()),
            None => address.to_string(),
        }
    }

    /// Whether the project file gets passwords.
    pub fn has_passwords(&self) -> bool {
        (self.has_sasl() && !self.users.is_empty()) || !self.registry_users.is_empty()
    }

    /// Whether a listener has SASL, although no user was found.
    pub fn lacks_users(&self) -> bool {
        self.has_sasl() && self.users.is_empty()
    }

    fn has_sasl(&self) -> bool {
        let named = self.listeners.values().map(|listener| &listener.security);
        named
            .chain(self.container_ports.values())
            .chain([&self.main])
            .any(ListenerSecurity::has_sasl)
    }

    /// The lines for the list of imported things, without passwords.
    pub(super) fn summary(&self) -> impl Iterator<Item = String> {
        let protocol = self.main.protocol();
        let main = (protocol != SecurityProtocol::Plaintext)
            .then(|| format!("security protocol {protocol}"));
        let named = self.listeners.iter().map(|(name, listener)| {
            format!(
                "listener {name} with {} on {:?}",
                listener.security.protocol(),
                listener.ports
            )
        });
        main.into_iter()
            .chain(named)
            .chain(
                self.has_authorizer
                    .then(|| format!("the authorizer, with {} ACLs", self.acls.len())),
            )
            .chain(
                (!self.registry_users.is_empty())
                    .then(|| "the users of the Schema Registry".to_owned()),
            )
    }

    /// The tables for the project file.
    pub(super) fn toml_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.has_sasl() || self.main.tls || self.needs_client_certificates() {
            lines.extend(listener_lines(&self.main));
        }
        lines.extend(
            self.needs_client_certificates()
                .then(|| CLIENT_CERTIFICATES.to_owned()),
        );
        if self.has_sasl() {
            lines.extend(user_lines("users", &self.users));
        }
        lines.extend(user_lines("registry_users", &self.registry_users));
        if self.has_authorizer {
            lines.push("acls = [".to_owned());
            lines.extend(
                self.acls
                    .iter()
                    .map(|acl| format!("    {}", acl.toml_line())),
            );
            lines.push("]".to_owned());
        }
        if !lines.is_empty() {
            lines.insert(0, "\n[security]".to_owned());
        }
        for (name, listener) in &self.listeners {
            lines.push(format!(
                "\n[listeners.{name}]\nports = {:?}",
                listener.ports
            ));
            lines.extend(listener_lines(&listener.security));
            lines.extend(
                listener
                    .security
                    .client_certificates
                    .then(|| CLIENT_CERTIFICATES.to_owned()),
            );
        }
        lines
    }

    /// One key applies to the main listener, and to the SSL listeners for containers.
    fn needs_client_certificates(&self) -> bool {
        self.main.client_certificates
            || (!self.main.tls
                && self
                    .container_ports
                    .values()
                    .any(|listener| listener.client_certificates))
    }
}

const CLIENT_CERTIFICATES: &str = "client_certificates = true";

fn listener_lines(security: &ListenerSecurity) -> impl Iterator<Item = String> {
    let mechanisms = security
        .has_sasl()
        .then(|| format!("sasl = {}", json!(security.mechanisms)));
    [format!("protocol = \"{}\"", security.protocol())]
        .into_iter()
        .chain(mechanisms)
}

fn user_lines(key: &str, users: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    users
        .iter()
        .map(move |(name, password)| format!("{key}.{} = {}", json!(name), json!(password)))
}
