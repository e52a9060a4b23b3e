//! Generates the secrets and certificates of a cluster, and writes the files that its clients need.

use std::io;

use chronik_model::acl::Principal;
use chronik_model::security::{
    GeneratedCertificates, OWN_SERVER_NAME, Secret, Security, SecurityOptions, SecurityProtocol,
    TlsIdentity,
};
use chronik_model::{ClusterId, ClusterSpec, Settings};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

use super::error::StartError;
use crate::state_dir::ClusterDir;

/// The names by which clients on this machine and in its containers reach a broker.
const HOSTS: [&str; 5] = [
    OWN_SERVER_NAME,
    "localhost",
    "127.0.0.1",
    "::1",
    "host.docker.internal",
];

/// Gives a cluster these options. Secrets and certificates survive a restart, because
/// clients may have copies. Returns a notice if a stored cluster has lost a protection.
///
/// Fails if a key cannot be generated, or a file cannot be written.
pub(super) fn apply(
    spec: &mut ClusterSpec,
    options: SecurityOptions,
    dir: &ClusterDir,
) -> Result<Option<String>, StartError> {
    let stored = std::mem::take(&mut spec.security);
    let has_authorizer = options.has_acls || spec.node_settings().has_authorizer();
    let before = stored.options.main.protocol();
    let now = options.main.protocol();
    let notice = if stored.has_authorizer && !has_authorizer {
        Some("ACLs no longer apply, so every client may do everything".to_owned())
    } else {
        (before != SecurityProtocol::Plaintext && before != now)
            .then(|| format!("the security protocol changes from {before} to {now}"))
    };
    if options.is_off() && !has_authorizer {
        spec.security.options = options;
        return Ok(notice);
    }
    let mut hosts = Vec::from(HOSTS.map(String::from));
    hosts.extend(spec.container_hosts());
    hosts.extend(
        spec.settings
            .get(Settings::ADVERTISED_HOST)
            .filter(|host| !HOSTS.contains(&host.as_str()))
            .cloned(),
    );
    let certificates = match stored.certificates {
        _ if !options.all_listeners().any(|listener| listener.tls) => None,
        Some(kept) if hosts.iter().all(|host| kept.hosts.contains(host)) => Some(kept),
        _ => Some(
            generate(spec.id, hosts).map_err(|error| StartError::System {
                doing: "generate the certificates",
                source: io::Error::other(error),
            })?,
        ),
    };
    let kept = |secret: Secret| {
        if secret.0.is_empty() {
            Secret::random()
        } else {
            secret
        }
    };
    let super_users = (options.users.iter().map(|(name, _)| name.clone()))
        .filter(|name| has_authorizer && spec.settings.is_super_user(&Principal::user(name)))
        .collect();
    spec.security = Security {
        super_users,
        options,
        token: kept(stored.token),
        generated_password: kept(stored.generated_password),
        has_authorizer,
        certificates,
        directory: dir.security(),
    };
    dir.write_security_files(&client_files(&spec.security))?;
    Ok(notice)
}

fn generate(cluster: ClusterId, hosts: Vec<String>) -> Result<GeneratedCertificates, rcgen::Error> {
    let mut params = CertificateParams::default();
    let key = KeyPair::generate()?;
    params
        .distinguished_name
        .push(DnType::CommonName, format!("chronik-dev {cluster}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages.push(KeyUsagePurpose::KeyCertSign);
    let authority = params.self_signed(&key)?.pem();
    let issuer = Issuer::new(params, key);
    let issue = |name: &str, hosts: &[String], purpose| {
        let mut params = CertificateParams::new(hosts)?;
        let key = KeyPair::generate()?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages.push(purpose);
        params.use_authority_key_identifier_extension = true;
        params
            .signed_by(&key, &issuer)
            .map(|certificate| TlsIdentity {
                chain: certificate.pem(),
                key: Secret(key.serialize_pem()),
            })
    };
    Ok(GeneratedCertificates {
        authority,
        server: issue("localhost", &hosts, ExtendedKeyUsagePurpose::ServerAuth)?,
        client: issue("dev", &[], ExtendedKeyUsagePurpose::ClientAuth)?,
        hosts,
    })
}

/// The name and the content of each file.
fn client_files(security: &Security) -> Vec<(&'static str, String)> {
    let librdkafka = security
        .librdkafka_settings(&security.options.main)
        .into_iter()
        .map(|(name, value)| [name, "=", &value, "\n"].concat());
    let java = security
        .java_settings()
        .into_iter()
        .map(|(name, value)| [name, "=", &escape_property(&value), "\n"].concat());
    let mut files = vec![
        (Security::LIBRDKAFKA_FILE, librdkafka.collect()),
        (Security::JAVA_FILE, java.collect()),
    ];
    if let Some(GeneratedCertificates {
        authority, client, ..
    }) = &security.certificates
    {
        files.extend([
            (
                Security::AUTHORITY_FILE,
                format!("{authority}{}", security.options.authorities),
            ),
            (Security::CERTIFICATE_FILE, client.chain.clone()),
            (Security::KEY_FILE, client.key.0.clone()),
            (
                Security::KEYSTORE_FILE,
                format!("{}{}", client.key.0, client.chain),
            ),
        ]);
    }
    files
}

/// Java reads ASCII in the same way with every encoding.
fn escape_property(value: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    value.encode_utf16().map(escape).collect()
}
