//! The start of a connection: TLS or the header of a relay, and then the SASL exchange (KIP-43, KIP-84, KIP-152).
//!
//! ```text
//! ApiVersions, if the client wants ──▶ SaslHandshake ──▶ tokens until success ──▶ all other requests
//! ```
//! Any other request closes the connection, as in Kafka.

use std::net::SocketAddr;

use bytes::Bytes;
use chronik_client::relay_header::RelayHeader;
use chronik_client::tls::{Stream, Transport};
use chronik_model::acl::Principal;
use chronik_model::security::{Mechanism, OWN_MECHANISM, Security};
use chronik_model::{MissingFeature, Refusal};
use chronik_platform::host;
use chronik_platform::host::net::TcpStream;
use chronik_protocol::frame::{self, FrameError, RequestHead};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, RequestKind, ResponseKind, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::connection::CloseReason;
use super::handlers::{HandlerContext, api_versions};
use super::passwords;
use super::scram_exchange::ClientFirst;
use super::session::Session;

/// Far more than a token of PLAIN or SCRAM needs. This memory is outside the budget for requests.
const MAX_FRAME_BYTES: u32 = 16 << 10;

fn rejected(why: &str) -> CloseReason {
    CloseReason::Rejected(why.to_owned())
}

enum ChosenMechanism {
    OwnToken,
    Standard(Mechanism),
}

struct SaslExchange<'a, 'b> {
    stream: &'a mut Stream<'b>,
    cx: &'a HandlerContext,
    /// The SASL mechanisms of the client's listener.
    mechanisms: &'a [Mechanism],
    /// The request to answer next. `None` after version 0 of SaslHandshake, whose tokens come without a header.
    head: Option<RequestHead>,
}

/// Completes the handshakes of a new connection. `transport` is that of the main listener. Fails if the connection must be
/// closed.
pub(super) async fn admit<'a>(
    socket: &'a mut TcpStream,
    client_address: SocketAddr,
    transport: &Transport,
    cx: &HandlerContext,
) -> Result<(Stream<'a>, Session), CloseReason> {
    let security = &cx.cluster.spec().security;
    if security.is_off() {
        return Ok((
            Box::new(socket),
            Session::new(client_address, Principal::anonymous()),
        ));
    }
    let header = RelayHeader::read(socket, &security.token).await?;
    let client_address = header
        .as_ref()
        .map_or(client_address, |header| header.client_address);
    if let Some(admission) = header.and_then(|header| header.admission) {
        let session = Session::new(client_address, admission.principal);
        return authenticate(Box::new(socket), session, &admission.mechanisms, cx).await;
    }
    let accepted = transport
        .accept(socket)
        .await
        .map_err(|error| match error.kind() {
            std::io::ErrorKind::InvalidData => {
                rejected(&format!("the TLS handshake failed: {error}"))
            }
            _ => error.into(),
        })?;
    let session = Session::new(client_address, accepted.principal);
    authenticate(
        accepted.stream,
        session,
        &security.options.main.mechanisms,
        cx,
    )
    .await
}

/// Runs SASL, if the listener has `mechanisms`.
async fn authenticate<'a>(
    mut stream: Stream<'a>,
    mut session: Session,
    mechanisms: &[Mechanism],
    cx: &HandlerContext,
) -> Result<(Stream<'a>, Session), CloseReason> {
    if !mechanisms.is_empty() {
        let exchange = SaslExchange {
            stream: &mut stream,
            cx,
            mechanisms,
            head: None,
        };
        exchange.run(&mut session).await?;
    }
    Ok((stream, session))
}

/// Responds to a SaslHandshake among the other requests. Only our own clients may send one there, so that they are the
/// super user on a listener without SASL, or to have a password checked.
pub(super) fn late_handshake(
    cx: &HandlerContext,
    request: &SaslHandshakeRequest,
) -> SaslHandshakeResponse {
    let response = SaslHandshakeResponse::default();
    if &*request.mechanism == OWN_MECHANISM && !cx.cluster.spec().security.is_off() {
        return response;
    }
    report_missing_mechanism(cx, &request.mechanism);
    response.with_error_code(ResponseError::IllegalSaslState.code())
}

/// Responds to the SaslAuthenticate request that follows [`late_handshake`].
pub(super) async fn late_token(
    cx: &HandlerContext,
    session: &Session,
    token: &[u8],
) -> SaslAuthenticateResponse {
    let security = &cx.cluster.spec().security;
    let response = SaslAuthenticateResponse::default();
    if !security.is_off() && session.accept_own_token(token, &cx.cluster).await {
        return response;
    }
    response.with_error_code(ResponseError::IllegalSaslState.code())
}

fn report_missing_mechanism(cx: &HandlerContext, mechanism: &str) {
    let feature = match mechanism {
        "OAUTHBEARER" => MissingFeature::Oauth,
        "GSSAPI" => MissingFeature::Kerberos,
        _ => return,
    };
    cx.refusals.report(Refusal::Unsupported(feature));
}

/// Checks a message of RFC 4616, and returns its user.
fn plain_user<'a>(token: &'a [u8], security: &Security) -> Option<&'a str> {
    let [acts_as, user, password] = token.split(|byte| *byte == 0).collect::<Vec<_>>()[..] else {
        return None;
    };
    let is_valid =
        (acts_as.is_empty() || acts_as == user) && security.password_of(user)?.matches(password);
    str::from_utf8(user).ok().filter(|_| is_valid)
}

impl SaslExchange<'_, '_> {
    async fn run(mut self, session: &mut Session) -> Result<(), CloseReason> {
        let security = &self.cx.cluster.spec().security;
        let mechanism = self.negotiate().await?;
        let token = self.read_token().await?;
        let last_token = match mechanism {
            ChosenMechanism::OwnToken => session
                .accept_own_token(&token, &self.cx.cluster)
                .await
                .then(Vec::new),
            ChosenMechanism::Standard(Mechanism::Plain) => {
                plain_user(&token, security).map(|user| {
                    session.principal = Principal::user(user);
                    Vec::new()
                })
            }
            ChosenMechanism::Standard(scram) => self.scram(scram, &token, session).await?,
        };
        match last_token {
            Some(token) => self.send_token(token).await,
            None => self.refuse().await,
        }
    }

    async fn negotiate(&mut self) -> Result<ChosenMechanism, CloseReason> {
        loop {
            match frame::decode_request(self.read_frame().await?)
                .map(|request| (request.head, request.body))
            {
                Ok((head, RequestKind::SaslHandshake(request))) => {
                    return self.choose(head, &request.mechanism).await;
                }
                Ok((head, RequestKind::ApiVersions(request))) => {
                    self.respond(
                        head,
                        api_versions::handle(head.api_version, &request).into(),
                    )
                    .await?;
                }
                Err(FrameError::UnsupportedVersion(head))
                    if head.api_key == ApiKey::ApiVersions as i16 =>
                {
                    self.respond(
                        RequestHead {
                            api_version: 0,
                            ..head
                        },
                        api_versions::unsupported_version().into(),
                    )
                    .await?;
                }
                _ => return Err(rejected("a request before the SASL handshake")),
            }
        }
    }

    async fn choose(
        &mut self,
        head: RequestHead,
        name: &str,
    ) -> Result<ChosenMechanism, CloseReason> {
        let enabled = self.mechanisms;
        let chosen = Mechanism::named(name).filter(|mechanism| enabled.contains(mechanism));
        let response = SaslHandshakeResponse::default().with_mechanisms(
            enabled
                .iter()
                .map(|mechanism| mechanism.to_string().into())
                .collect(),
        );
        if chosen.is_none() && name != OWN_MECHANISM {
            report_missing_mechanism(self.cx, name);
            self.respond(
                head,
                response
                    .with_error_code(ResponseError::UnsupportedSaslMechanism.code())
                    .into(),
            )
            .await?;
            return Err(rejected("the SASL mechanism is not enabled"));
        }
        self.respond(head, response.into()).await?;
        self.head = (head.api_version > 0).then_some(head);
        Ok(chosen.map_or(ChosenMechanism::OwnToken, ChosenMechanism::Standard))
    }

    /// Returns the server's proof; `None` if that of the client is wrong.
    async fn scram(
        &mut self,
        mechanism: Mechanism,
        first: &[u8],
        session: &mut Session,
    ) -> Result<Option<Vec<u8>>, CloseReason> {
        let Some(first) = ClientFirst::parse(first) else {
            return Ok(None);
        };
        let Some(credential) =
            passwords::scram_credential(&self.cx.cluster, mechanism, &first.user).await
        else {
            return Ok(None);
        };
        session.principal = Principal::user(&first.user);
        let challenge = first.challenge(credential, &host::random_uuid().simple().to_string());
        self.send_token(challenge.message.clone().into()).await?;
        let last = self.read_token().await?;
        Ok(challenge.verify(mechanism, &last).map(String::into_bytes))
    }

    async fn read_token(&mut self) -> Result<Bytes, CloseReason> {
        let bytes = self.read_frame().await?;
        if self.head.is_none() {
            return Ok(bytes);
        }
        let Ok(frame::Request {
            head,
            body: RequestKind::SaslAuthenticate(request),
            ..
        }) = frame::decode_request(bytes)
        else {
            return Err(rejected("a request before SASL authentication"));
        };
        self.head = Some(head);
        Ok(request.auth_bytes)
    }

    async fn send_token(&mut self, token: Vec<u8>) -> Result<(), CloseReason> {
        match self.head {
            Some(head) => {
                self.respond(
                    head,
                    SaslAuthenticateResponse::default()
                        .with_auth_bytes(token.into())
                        .into(),
                )
                .await
            }
            None => {
                self.write(&[&(token.len() as u32).to_be_bytes()[..], &token].concat())
                    .await
            }
        }
    }

    async fn refuse(&mut self) -> Result<(), CloseReason> {
        if let Some(head) = self.head {
            let response = SaslAuthenticateResponse::default()
                .with_error_code(ResponseError::SaslAuthenticationFailed.code())
                .with_error_message(Some(
                    "Authentication failed: Invalid username or password".into(),
                ));
            self.respond(head, response.into()).await?;
        }
        Err(rejected("SASL authentication failed"))
    }

    async fn read_frame(&mut self) -> Result<Bytes, CloseReason> {
        let length = self.stream.read_u32().await?;
        if length > MAX_FRAME_BYTES {
            return Err(rejected(
                "TLS or a large frame in place of the SASL handshake",
            ));
        }
        let mut frame = vec![0; length as usize];
        self.stream.read_exact(&mut frame).await?;
        Ok(frame.into())
    }

    async fn respond(
        &mut self,
        head: RequestHead,
        response: ResponseKind,
    ) -> Result<(), CloseReason> {
        let bytes = frame::encode_response(&head, &response).map_err(std::io::Error::other)?;
        self.write(&bytes).await
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), CloseReason> {
        self.stream.write_all(bytes).await?;
        Ok(self.stream.flush().await?)
    }
}
