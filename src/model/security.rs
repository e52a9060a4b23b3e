//! The listeners of a cluster: how their clients authenticate (SASL), and how their connections are encrypted (TLS).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::pin::Pin;

use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

/// The SASL mechanism and the HTTP user of our own commands, which send [`Security::token`].
pub const OWN_MECHANISM: &str = "CHRONIK-DEV";
/// Our own clients ask for this TLS server name, and get the generated certificate even if the user has given one.
pub const OWN_SERVER_NAME: &str = "chronik-dev.invalid";

/// A password or a private key. `Debug` does not show it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub String);

impl Secret {
    /// 128 random bits in hex.
    pub fn random() -> Self {
        Self(format!("{:032x}", rand::random::<u128>()))
    }

    /// Compares in constant time.
    pub fn matches(&self, other: &[u8]) -> bool {
        self.0.as_bytes().ct_eq(other).into()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// What a client of an HTTP port logs in with.
#[derive(Debug, Clone)]
pub struct Credentials {
    pub user: String,
    pub password: Secret,
}

impl Credentials {
    pub fn are(&self, user: &str, password: &Secret) -> bool {
        self.user == user && password.matches(self.password.0.as_bytes())
    }
}

/// Checks the logins of an HTTP port.
pub trait PasswordCheck: fmt::Debug + Send + Sync {
    fn check<'a>(&'a self, credentials: &'a Credentials) -> PendingLogin<'a>;
}

pub type PendingLogin<'a> = Pin<Box<dyn Future<Output = Result<(), LoginError>> + Send + 'a>>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    #[error("the user or the password is missing or wrong")]
    Refused,
    #[error("the brokers cannot check the password: {0}")]
    Unavailable(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Mechanism {
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
}

impl Mechanism {
    pub const ALL: [Self; 3] = [Self::Plain, Self::ScramSha256, Self::ScramSha512];

    /// `None` if no supported mechanism has this SASL name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|known| known.to_string() == name)
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum SecurityProtocol {
    #[default]
    Plaintext,
    Ssl,
    SaslPlaintext,
    SaslSsl,
}

impl SecurityProtocol {
    /// Ignores the case, as Kafka does.
    pub fn named(name: &str) -> Option<Self> {
        [
            Self::Plaintext,
            Self::Ssl,
            Self::SaslPlaintext,
            Self::SaslSsl,
        ]
        .into_iter()
        .find(|known| known.to_string().eq_ignore_ascii_case(name))
    }

    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }

    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// What one listener requires of its clients. The default is PLAINTEXT.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ListenerSecurity {
    /// Empty without SASL. `env` names the first.
    pub mechanisms: Vec<Mechanism>,
    pub tls: bool,
    pub client_certificates: bool,
}

impl ListenerSecurity {
    pub fn has_sasl(&self) -> bool {
        !self.mechanisms.is_empty()
    }

    /// Whether clients must show a password or a certificate.
    pub fn has_authentication(&self) -> bool {
        self.has_sasl() || self.client_certificates
    }

    /// The value of a client's `security.protocol`.
    pub fn protocol(&self) -> SecurityProtocol {
        match (self.has_sasl(), self.tls) {
            (false, false) => SecurityProtocol::Plaintext,
            (false, true) => SecurityProtocol::Ssl,
            (true, false) => SecurityProtocol::SaslPlaintext,
            (true, true) => SecurityProtocol::SaslSsl,
        }
    }
}

/// A listener for clients on this machine, in addition to the main one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedListener {
    /// Node 1 first; in a list that is shorter than the cluster, the bootstrap port first. The kernel chooses the others.
    pub ports: Vec<u16>,
    pub security: ListenerSecurity,
}

/// The default is a cluster without SASL, TLS and ACLs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Security {
    pub options: SecurityOptions,
    pub token: Secret,
    /// The password of the user `dev`, who exists if the options name no user.
    pub generated_password: Secret,
    /// Whether the brokers apply ACLs, because of the options or of the setting `authorizer.class.name`.
    pub has_authorizer: bool,
    /// The names of those [`Self::users`] that `super.users` lists.
    pub super_users: Vec<String>,
    /// `None` if no listener has TLS.
    pub certificates: Option<GeneratedCertificates>,
    /// Where the certificates and the properties files for clients are.
    pub directory: PathBuf,
}

/// The listeners and their security, from the command line and the project file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecurityOptions {
    /// The listener of the nodes' own ports, which `env` and our commands use.
    pub main: ListenerSecurity,
    /// By name.
    pub listeners: BTreeMap<String, NamedListener>,
    /// By the port that containers dial. Any other port for containers is like the main listener.
    pub container_ports: BTreeMap<u16, ListenerSecurity>,
    /// Names and passwords. `env` names the first.
    pub users: Vec<(String, Secret)>,
    /// The names and passwords for the Schema Registry. Without any, it needs none.
    pub registry_users: Vec<(String, Secret)>,
    /// Whether the project file has the key `acls`.
    pub has_acls: bool,
    /// Replaces the generated certificate of the brokers.
    pub server: Option<TlsIdentity>,
    /// In PEM: authorities that clients and brokers trust beside the generated one.
    pub authorities: String,
}

/// A certificate chain and its private key, in PEM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TlsIdentity {
    pub chain: String,
    pub key: Secret,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GeneratedCertificates {
    /// In PEM. Its key is not kept, so trusting it allows no further certificate.
    pub authority: String,
    pub server: TlsIdentity,
    pub client: TlsIdentity,
    /// The names and addresses in the server's certificate.
    pub hosts: Vec<String>,
}

impl SecurityOptions {
    /// The security of each listener, the main one first.
    pub fn all_listeners(&self) -> impl Iterator<Item = &ListenerSecurity> {
        let named = self.listeners.values().map(|listener| &listener.security);
        std::iter::once(&self.main)
            .chain(named)
            .chain(self.container_ports.values())
    }

    /// The mechanisms whose passwords count for search and the browser page: those of all listeners. In a cluster without
    /// SASL they are those of SCRAM, so that an administrator can still change the users.
    pub fn login_mechanisms(&self) -> BTreeSet<Mechanism> {
        let offered: BTreeSet<_> = self
            .all_listeners()
            .flat_map(|listener| listener.mechanisms.iter().copied())
            .collect();
        if offered.is_empty() {
            return BTreeSet::from([Mechanism::ScramSha256, Mechanism::ScramSha512]);
        }
        offered
    }

    /// Whether the cluster has one listener, which is PLAINTEXT, and protects nothing.
    pub fn is_off(&self) -> bool {
        self.all_listeners()
            .all(|listener| listener.protocol() == SecurityProtocol::Plaintext)
            && self.listeners.is_empty()
            && self.registry_users.is_empty()
            && !self.has_acls
    }
}

impl Security {
    pub const AUTHORITY_FILE: &str = "ca.pem";
    pub const CERTIFICATE_FILE: &str = "client.pem";
    pub const KEY_FILE: &str = "client.key";
    /// The client's key and certificate together, as Java needs them.
    pub const KEYSTORE_FILE: &str = "keystore.pem";
    pub const LIBRDKAFKA_FILE: &str = "librdkafka.properties";
    pub const JAVA_FILE: &str = "java.properties";

    pub fn is_off(&self) -> bool {
        self.options.is_off() && !self.has_authorizer
    }

    /// What our own clients send with [`OWN_MECHANISM`]; `None` if `listener` lets them do everything without it.
    pub fn own_token(&self, listener: &ListenerSecurity) -> Option<Secret> {
        (listener.has_sasl() || self.has_authorizer).then(|| self.token.clone())
    }

    /// The names and passwords that the cluster starts with; none if nothing asks for a password.
    pub fn users(&self) -> impl Iterator<Item = (&str, &Secret)> {
        let named = self
            .options
            .users
            .iter()
            .map(|(name, password)| (name.as_str(), password));
        let generated = self
            .options
            .users
            .is_empty()
            .then_some(("dev", &self.generated_password));
        let has_login = self
            .options
            .all_listeners()
            .any(ListenerSecurity::has_authentication);
        // With ACLs, a user can also log in to search and to the page.
        named
            .filter(move |_| has_login || self.has_authorizer)
            .chain(generated.filter(|_| has_login))
    }

    /// The user whose password applications get: the first to whom ACLs apply, because a super user would hide each denial.
    fn application_user(&self) -> Option<(&str, &Secret)> {
        self.users()
            .min_by_key(|(name, _)| self.super_users.iter().any(|listed| listed == name))
    }

    /// `None` unless `user` is one of [`Self::users`].
    pub fn password_of(&self, user: &[u8]) -> Option<&Secret> {
        self.users()
            .find_map(|(name, password)| (name.as_bytes() == user).then_some(password))
    }

    fn path(&self, file: &str) -> String {
        self.directory.join(file).display().to_string()
    }

    /// The environment variables for the clients of the main listener; none if it is PLAINTEXT.
    pub fn variables(&self) -> Vec<(String, String)> {
        if self.options.main.protocol() == SecurityProtocol::Plaintext {
            return Vec::new();
        }
        let mut all = self.listener_variables(&self.options.main, "KAFKA");
        let files = [
            ("KAFKA_JAVA_CONFIG", Self::JAVA_FILE),
            ("KAFKA_LIBRDKAFKA_CONFIG", Self::LIBRDKAFKA_FILE),
            ("KCAT_CONFIG", Self::LIBRDKAFKA_FILE),
        ];
        all.extend(files.map(|(variable, file)| (variable.to_owned(), self.path(file))));
        all
    }

    /// The settings of a listener's clients as environment variables, such as `PREFIX_SASL_USERNAME`.
    pub fn listener_variables(
        &self,
        listener: &ListenerSecurity,
        prefix: &str,
    ) -> Vec<(String, String)> {
        let jaas = self
            .jaas_config(listener)
            .map(|config| ("sasl.jaas.config", config));
        let variable = |name: &str| format!("{prefix}_{}", name.to_uppercase().replace('.', "_"));
        self.librdkafka_settings(listener)
            .into_iter()
            .chain(jaas)
            .map(|(name, value)| (variable(name), value))
            .collect()
    }

    /// The names and values that librdkafka needs to connect to a listener.
    pub fn librdkafka_settings(&self, listener: &ListenerSecurity) -> Vec<(&'static str, String)> {
        let user = self
            .application_user()
            .filter(|_| listener.has_authentication());
        let identity = |file| listener.client_certificates.then(|| self.path(file));
        let all = [
            ("security.protocol", Some(listener.protocol().to_string())),
            (
                "sasl.mechanism",
                listener.mechanisms.first().map(Mechanism::to_string),
            ),
            ("sasl.username", user.map(|(name, _)| name.to_owned())),
            (
                "sasl.password",
                user.map(|(_, password)| password.0.clone()),
            ),
            (
                "ssl.ca.location",
                listener.tls.then(|| self.path(Self::AUTHORITY_FILE)),
            ),
            ("ssl.certificate.location", identity(Self::CERTIFICATE_FILE)),
            ("ssl.key.location", identity(Self::KEY_FILE)),
        ];
        all.into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .collect()
    }

    /// The names and values that Java's client needs to connect. It reads PEM since 2.7 (KIP-651).
    pub fn java_settings(&self) -> Vec<(&'static str, String)> {
        let main = &self.options.main;
        let mut all = vec![("security.protocol", main.protocol().to_string())];
        if let Some(config) = self.jaas_config(main) {
            all.extend([
                ("sasl.mechanism", main.mechanisms[0].to_string()),
                ("sasl.jaas.config", config),
            ]);
        }
        if main.tls {
            all.extend([
                ("ssl.truststore.type", "PEM".to_owned()),
                ("ssl.truststore.location", self.path(Self::AUTHORITY_FILE)),
            ]);
        }
        if main.client_certificates {
            all.extend([
                ("ssl.keystore.type", "PEM".to_owned()),
                ("ssl.keystore.location", self.path(Self::KEYSTORE_FILE)),
            ]);
        }
        all
    }

    fn jaas_config(&self, listener: &ListenerSecurity) -> Option<String> {
        let module = match listener.mechanisms.first()? {
            Mechanism::Plain => "plain.PlainLoginModule",
            _ => "scram.ScramLoginModule",
        };
        let (name, password) = self.application_user()?;
        // JAAS quotes as JSON does.
        let [name, password] = [name, &password.0].map(serde_json::Value::from);
        Some(format!(
            "org.apache.kafka.common.security.{module} required username={name} password={password};"
        ))
    }
}
