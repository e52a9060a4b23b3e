//! Recognizes the protocol of a connection, and replaces a message by an error of that protocol. It does no I/O.

use std::sync::LazyLock;

use bytes::BytesMut;
use regex::Regex;

use super::postgres::PostgresSession;
use super::summary::{path_of, statement_kinds};

const UNAVAILABLE: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain\r\nContent-Length: 24\r\n\
    Retry-After: 1\r\nConnection: close\r\n\r\ninjected by chronik-dev\n";

/// Begins each record of TLS after the handshake.
const TLS_DATA: &[u8] = &[0x17, 0x03];
/// Fewer printable bytes in a row may be part of a binary number.
const MIN_TEXT_BYTES: usize = 6;

/// A string in quotes, or a word with a digit.
static VALUE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"'(?:[^']|'')*'|[\w-]*\d[\w-]*").expect("the pattern is valid"));

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    Postgres,
    PostgresWithTls,
    Http,
    #[default]
    Other,
}

/// The faults that the relay must apply to the next bytes from the service.
pub(super) struct Interference<'a> {
    pub declines_tls: bool,
    /// Gets each SQL statement and each HTTP request line that an error can hit. Returns whether the error must hit it.
    pub rejects: &'a mut dyn FnMut(&str) -> bool,
}

/// The bytes that the relay sends after it has received bytes from the service.
#[derive(Debug, Default)]
pub(super) struct Forwarded {
    pub to_server: BytesMut,
    /// The relay's own response.
    pub to_service: &'static [u8],
}

#[derive(Default)]
pub(super) enum Conversation {
    #[default]
    New,
    Postgres(PostgresSession),
    Http,
    /// The relay has responded with 503. It drops the rest of the request.
    RejectedHttp,
    Other,
}

impl Conversation {
    /// `None` while the protocol is not known yet.
    pub(super) fn protocol(&self) -> Option<Protocol> {
        match self {
            Self::New => None,
            Self::Postgres(session) => session.protocol(),
            Self::Http | Self::RejectedHttp => Some(Protocol::Http),
            Self::Other => Some(Protocol::Other),
        }
    }

    /// Returns the request at the start of `bytes`, without its values. The result is empty for an encrypted message.
    pub(super) fn shape(&self, bytes: &[u8]) -> String {
        let text = match self {
            _ if bytes.starts_with(TLS_DATA) => String::new(),
            Self::Postgres(session) => session.statements_in(bytes).concat(),
            _ => http_request_line(bytes).unwrap_or_else(|| readable_text(bytes)),
        };
        without_values(&text)
    }

    /// See [`DependencyRequest::summary`](crate::service_history::DependencyRequest::summary).
    pub(super) fn summary(&self, bytes: &[u8]) -> String {
        match self {
            Self::Postgres(session) => {
                let statements = session.statements_in(bytes);
                let mut kinds: Vec<_> = statements
                    .iter()
                    .flat_map(|sql| statement_kinds(sql))
                    .collect();
                kinds.dedup();
                kinds.join(", ")
            }
            Self::Other => String::new(),
            Self::New | Self::Http | Self::RejectedHttp => {
                let line = http_request_line(bytes).unwrap_or_default();
                line.split_once(' ')
                    .map_or_default(|(method, target)| format!("{method} {}", path_of(target)))
            }
        }
    }

    pub(super) fn request(&mut self, bytes: &[u8], interference: Interference<'_>) -> Forwarded {
        if matches!(self, Self::New) {
            *self = Self::of_first_bytes(bytes);
        }
        match self {
            Self::Postgres(session) => session.request(bytes, interference),
            Self::RejectedHttp => Forwarded::default(),
            Self::Http
                if http_request_line(bytes).is_some_and(|line| (interference.rejects)(&line)) =>
            {
                *self = Self::RejectedHttp;
                Forwarded {
                    to_service: UNAVAILABLE,
                    ..Forwarded::default()
                }
            }
            Self::New | Self::Http | Self::Other => Forwarded {
                to_server: bytes.into(),
                ..Forwarded::default()
            },
        }
    }

    /// Returns the bytes that the service gets.
    pub(super) fn response(&mut self, bytes: &[u8]) -> BytesMut {
        match self {
            Self::Postgres(session) => session.response(bytes),
            _ => bytes.into(),
        }
    }

    /// Whether a connection without TLS has worked, if the relay has declined TLS for it.
    pub(super) fn works_without_tls(&self) -> Option<bool> {
        match self {
            Self::Postgres(session) => session.works_without_tls(),
            _ => None,
        }
    }

    fn of_first_bytes(bytes: &[u8]) -> Self {
        if PostgresSession::begins_with(bytes) {
            Self::Postgres(PostgresSession::default())
        } else if http_request_line(bytes).is_some() {
            Self::Http
        } else {
            Self::Other
        }
    }
}

/// Puts `?` in the place of each value.
pub(super) fn without_values(text: &str) -> String {
    VALUE.replace_all(text, "?").into_owned()
}

/// The text in a message of an unknown protocol, such as a statement of MySQL or a command of Redis.
fn readable_text(bytes: &[u8]) -> String {
    bytes
        .split(|byte| !byte.is_ascii_graphic() && !byte.is_ascii_whitespace())
        .filter(|run| run.len() >= MIN_TEXT_BYTES)
        .map(String::from_utf8_lossy)
        .collect()
}

/// The method and the path, if these bytes begin a request.
fn http_request_line(bytes: &[u8]) -> Option<String> {
    let mut request = httparse::Request::new(&mut []);
    // It fails at the first header, because it has no room for any. The request line is enough.
    let _ = request.parse(bytes);
    request.version?;
    Some(format!("{} {}", request.method?, request.path?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(conversation: &mut Conversation, bytes: &[u8], rejected: &str) -> Forwarded {
        let interference = Interference {
            declines_tls: false,
            rejects: &mut |line| line == rejected,
        };
        conversation.request(bytes, interference)
    }

    #[test]
    fn a_rejected_http_request_gets_503_and_never_reaches_the_server() {
        let mut conversation = Conversation::default();
        let head = b"POST /orders HTTP/1.1\r\nContent-Length: 2\r\n\r\n";
        assert_eq!(send(&mut conversation, head, "GET /").to_server, &head[..]);
        assert_eq!(
            send(&mut conversation, b"{}", "POST /orders").to_server,
            "{}"
        );

        let rejected = send(&mut conversation, head, "POST /orders");
        assert!(rejected.to_server.is_empty());
        assert!(send(&mut conversation, b"{}", "GET /").to_server.is_empty());
        let mut headers = [httparse::EMPTY_HEADER; 4];
        let mut response = httparse::Response::new(&mut headers);
        let body = response.parse(rejected.to_service).unwrap().unwrap();
        assert_eq!(
            (response.code, rejected.to_service.len() - body),
            (Some(503), 24)
        );
    }

    #[test]
    fn other_protocols_pass_unchanged() {
        for bytes in [
            &b"*1\r\n$4\r\nPING\r\n"[..],
            b"GET key\r\n",
            b"PRI * HTTP/2.0\r\n\r\n",
            b"\x16\x03\x01\x02\x00\x01\x00\x01",
        ] {
            let mut conversation = Conversation::default();
            assert_eq!(send(&mut conversation, bytes, "GET key").to_server, bytes);
            assert_eq!(conversation.protocol(), Some(Protocol::Other));
        }
    }
}
