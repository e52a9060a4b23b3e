//! Both ends of a TLS connection. Nodes and relays accept, and our clients connect.

use std::sync::Arc;
use std::{fmt, io};

use chronik_model::acl::Principal;
use chronik_model::security::{
    GeneratedCertificates, ListenerSecurity, OWN_SERVER_NAME, Security, SecurityOptions,
    TlsIdentity,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::server::{
    ClientHello, ResolvesServerCert, VerifierBuilderError, WebPkiClientVerifier,
};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use x509_cert::Certificate;
use x509_cert::der::Decode;

use crate::subject::subject_text;

pub trait Duplex: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Duplex for T {}

/// A connection with or without TLS. It must be flushed, because TLS buffers what the socket does not take.
pub type Stream<'a> = Box<dyn Duplex + 'a>;

/// A connection whose handshake is complete.
pub struct AcceptedConnection<'a> {
    pub stream: Stream<'a>,
    /// The subject of the client's certificate, as in `User:CN=dev`. Without a certificate, it is `User:ANONYMOUS`.
    pub principal: Principal,
}

#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("expected certificates in PEM")]
    NoCertificate,
    #[error("expected a private key in PEM, without a passphrase")]
    NoKey,
    #[error(transparent)]
    Rejected(#[from] rustls::Error),
    #[error(transparent)]
    NoAuthority(#[from] VerifierBuilderError),
}

/// How the connections to a listener begin.
#[derive(Clone, Default)]
pub enum Transport {
    #[default]
    Plain,
    Tls(TlsAcceptor, TlsConnector),
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Plain => "plain",
            Self::Tls(..) => "TLS",
        })
    }
}

impl Transport {
    /// The transport of one listener of a cluster. The certificates were checked before they were stored.
    pub fn of(security: &Security, listener: &ListenerSecurity) -> Self {
        security
            .certificates
            .as_ref()
            .filter(|_| listener.tls)
            .map_or(Self::Plain, |generated| {
                Self::with_tls(&security.options, listener, generated)
                    .expect("stored certificates are valid")
            })
    }

    fn with_tls(
        options: &SecurityOptions,
        listener: &ListenerSecurity,
        generated: &GeneratedCertificates,
    ) -> Result<Self, CertificateError> {
        let roots = Arc::new(read_authorities(&format!(
            "{}{}",
            generated.authority, options.authorities
        ))?);
        let verifier = if listener.client_certificates {
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider()).build()?
        } else {
            WebPkiClientVerifier::no_client_auth()
        };
        let certificates = ServerCertificates {
            own: read_identity(&generated.server)?,
            public: read_identity(options.server.as_ref().unwrap_or(&generated.server))?,
        };
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(certificates));
        // A client that closes its socket with an unread ticket resets the connection, and loses its last records.
        server.send_tls13_tickets = 0;
        let identity = SingleCertAndKey::from(read_identity(&generated.client)?);
        let client = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_cert_resolver(Arc::new(identity));
        Ok(Self::Tls(Arc::new(server).into(), Arc::new(client).into()))
    }

    /// Completes the server's side of the handshake. Fails if the client sends no TLS, or a certificate is rejected.
    pub async fn accept<'a>(&self, socket: impl Duplex + 'a) -> io::Result<AcceptedConnection<'a>> {
        let Self::Tls(acceptor, _) = self else {
            return Ok(AcceptedConnection {
                stream: Box::new(socket),
                principal: Principal::anonymous(),
            });
        };
        let stream = Box::pin(acceptor.accept(socket)).await?;
        let (_, session) = stream.get_ref();
        let principal = match session.peer_certificates() {
            Some([certificate, ..]) => subject_of(certificate)?,
            _ => Principal::anonymous(),
        };
        Ok(AcceptedConnection {
            stream: Box::new(stream),
            principal,
        })
    }

    /// Completes the client's side of the handshake. Fails if the server does not belong to the cluster.
    pub async fn connect<'a>(&self, socket: impl Duplex + 'a) -> io::Result<Stream<'a>> {
        let Self::Tls(_, connector) = self else {
            return Ok(Box::new(socket));
        };
        let name = ServerName::try_from(OWN_SERVER_NAME).expect("the name is valid");
        Ok(Box::new(Box::pin(connector.connect(name, socket)).await?))
    }
}

fn subject_of(certificate: &CertificateDer<'_>) -> io::Result<Principal> {
    let parsed = Certificate::from_der(certificate)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
    Ok(Principal::user(&subject_text(
        parsed.tbs_certificate().subject(),
    )))
}

#[derive(Debug)]
struct ServerCertificates {
    own: Arc<CertifiedKey>,
    public: Arc<CertifiedKey>,
}

impl ResolvesServerCert for ServerCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(
            if hello.server_name() == Some(OWN_SERVER_NAME) {
                &self.own
            } else {
                &self.public
            },
        ))
    }
}

#[expect(
    deprecated,
    reason = "ring lacks post-quantum algorithms, but the alternative adds a large C library to the first build"
)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn read_certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let all: Result<Vec<_>, pem::Error> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or(CertificateError::NoCertificate)
}

/// Parses trusted certificates in PEM. Fails if there is none, or one is malformed.
pub fn read_authorities(text: &str) -> Result<RootCertStore, CertificateError> {
    let mut roots = RootCertStore::empty();
    for certificate in read_certificates(text)? {
        roots.add(certificate)?;
    }
    Ok(roots)
}

/// Parses a certificate chain and its key. Fails if one is malformed, or if they do not belong together.
pub fn read_identity(identity: &TlsIdentity) -> Result<Arc<CertifiedKey>, CertificateError> {
    let key = PrivateKeyDer::from_pem_slice(identity.key.0.as_bytes())
        .map_err(|_| CertificateError::NoKey)?;
    let identity = CertifiedKey::new(
        read_certificates(&identity.chain)?,
        provider().key_provider.load_private_key(key)?,
    );
    // Other errors concern certificates of version 1, which many scripts generate and clients accept.
    if let Err(error @ rustls::Error::InconsistentKeys(_)) = identity.keys_match() {
        return Err(error.into());
    }
    Ok(Arc::new(identity))
}
