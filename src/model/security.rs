//! How clients authenticate (SASL), and how their connections are encrypted (TLS).

use std::fmt;
use std::path::PathBuf;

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

/// The default is a cluster without SASL and TLS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Security {
    pub options: SecurityOptions,
    pub token: Secret,
    /// The password of the user `dev`, who exists if the options name no user.
    pub generated_password: Secret,
    /// `None` without TLS.
    pub certificates: Option<GeneratedCertificates>,
    /// Where the certificates and the properties files for clients are.
    pub directory: PathBuf,
}

/// The SASL and TLS settings from the command line and the project file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecurityOptions {
    /// Empty without SASL. `env` names the first.
    pub mechanisms: Vec<Mechanism>,
    /// Names and passwords. `env` names the first.
    pub users: Vec<(String, Secret)>,
    pub tls: bool,
    pub client_certificates: bool,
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
    pub fn has_sasl(&self) -> bool {
        !self.mechanisms.is_empty()
    }

    /// Whether clients must show a password or a certificate.
    pub fn has_authentication(&self) -> bool {
        self.has_sasl() || self.client_certificates
    }

    pub fn is_plaintext(&self) -> bool {
        !self.has_sasl() && !self.tls
    }

    /// The value of a client's `security.protocol`.
    pub fn protocol(&self) -> &'static str {
        match (self.has_sasl(), self.tls) {
            (false, false) => "PLAINTEXT",
            (false, true) => "SSL",
            (true, false) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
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
        self.options.is_plaintext()
    }

    /// The names and passwords that the cluster starts with; none without authentication.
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
        named
            .chain(generated)
            .filter(|_| self.options.has_authentication())
    }

    /// `None` unless `user` is one of [`Self::users`].
    pub fn password_of(&self, user: &[u8]) -> Option<&Secret> {
        self.users()
            .find_map(|(name, password)| (name.as_bytes() == user).then_some(password))
    }

    fn path(&self, file: &str) -> String {
        self.directory.join(file).display().to_string()
    }

    /// The environment variables for clients; none without SASL and TLS.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        if self.is_off() {
            return Vec::new();
        }
        let mut all: Vec<_> = self
            .librdkafka_settings()
            .into_iter()
            .map(|setting| (setting.variable, setting.value))
            .collect();
        all.extend(
            self.jaas_config()
                .map(|config| ("KAFKA_SASL_JAAS_CONFIG", config)),
        );
        let files = [
            ("KAFKA_JAVA_CONFIG", Self::JAVA_FILE),
            ("KAFKA_LIBRDKAFKA_CONFIG", Self::LIBRDKAFKA_FILE),
            ("KCAT_CONFIG", Self::LIBRDKAFKA_FILE),
        ];
        all.extend(files.map(|(variable, file)| (variable, self.path(file))));
        all
    }

    /// What librdkafka needs to connect.
    pub fn librdkafka_settings(&self) -> Vec<ClientSetting> {
        let options = &self.options;
        let user = self.users().next();
        let identity = |file| options.client_certificates.then(|| self.path(file));
        let all = [
            (
                "security.protocol",
                "KAFKA_SECURITY_PROTOCOL",
                Some(options.protocol().to_owned()),
            ),
            (
                "sasl.mechanism",
                "KAFKA_SASL_MECHANISM",
                options.mechanisms.first().map(Mechanism::to_string),
            ),
            (
                "sasl.username",
                "KAFKA_SASL_USERNAME",
                user.map(|(name, _)| name.to_owned()),
            ),
            (
                "sasl.password",
                "KAFKA_SASL_PASSWORD",
                user.map(|(_, password)| password.0.clone()),
            ),
            (
                "ssl.ca.location",
                "KAFKA_SSL_CA_LOCATION",
                options.tls.then(|| self.path(Self::AUTHORITY_FILE)),
            ),
            (
                "ssl.certificate.location",
                "KAFKA_SSL_CERTIFICATE_LOCATION",
                identity(Self::CERTIFICATE_FILE),
            ),
            (
                "ssl.key.location",
                "KAFKA_SSL_KEY_LOCATION",
                identity(Self::KEY_FILE),
            ),
        ];
        all.into_iter()
            .filter_map(|(name, variable, value)| {
                Some(ClientSetting {
                    name,
                    variable,
                    value: value?,
                })
            })
            .collect()
    }

    /// The names and values that Java's client needs to connect. It reads PEM since 2.7 (KIP-651).
    pub fn java_settings(&self) -> Vec<(&'static str, String)> {
        let mut all = vec![("security.protocol", self.options.protocol().to_owned())];
        if let Some(config) = self.jaas_config() {
            all.extend([
                ("sasl.mechanism", self.options.mechanisms[0].to_string()),
                ("sasl.jaas.config", config),
            ]);
        }
        if self.options.tls {
            all.extend([
                ("ssl.truststore.type", "PEM".to_owned()),
                ("ssl.truststore.location", self.path(Self::AUTHORITY_FILE)),
            ]);
        }
        if self.options.client_certificates {
            all.extend([
                ("ssl.keystore.type", "PEM".to_owned()),
                ("ssl.keystore.location", self.path(Self::KEYSTORE_FILE)),
            ]);
        }
        all
    }

    fn jaas_config(&self) -> Option<String> {
        let module = match self.options.mechanisms.first()? {
            Mechanism::Plain => "plain.PlainLoginModule",
            _ => "scram.ScramLoginModule",
        };
        let (name, password) = self.users().next()?;
        // JAAS quotes as JSON does.
        let [name, password] = [name, &password.0].map(serde_json::Value::from);
        Some(format!(
            "org.apache.kafka.common.security.{module} required username={name} password={password};"
        ))
    }
}

/// A setting of librdkafka, and the environment variable that also has its value.
pub struct ClientSetting {
    pub name: &'static str,
    variable: &'static str,
    pub value: String,
}
