//! Follows a PostgreSQL session, and replaces one statement by another that raises a deadlock error.
//!
//! The server itself raises the error, so it also aborts the transaction. The replacement is always a simple query. If it
//! stands for an Execute of the extended protocol, the relay drops the client's messages until the next Sync, as the server
//! would after an error. It also drops the ReadyForQuery of the replacement, because the Sync gets its own.
//!
//! The source is the chapter "Frontend/Backend Protocol" of PostgreSQL's manual.

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::{Buf, BytesMut};
use pgwire::messages::extendedquery::{
    Bind, Close, Execute, MESSAGE_TYPE_BYTE_BIND, MESSAGE_TYPE_BYTE_CLOSE,
    MESSAGE_TYPE_BYTE_EXECUTE, MESSAGE_TYPE_BYTE_PARSE, MESSAGE_TYPE_BYTE_SYNC, Parse,
    TARGET_TYPE_BYTE_STATEMENT,
};
use pgwire::messages::response::{
    MESSAGE_TYPE_BYTE_ERROR_RESPONSE, MESSAGE_TYPE_BYTE_READY_FOR_QUERY,
};
use pgwire::messages::simplequery::{MESSAGE_TYPE_BYTE_QUERY, Query};
use pgwire::messages::startup::{GssEncRequest, SslRequest};
use pgwire::messages::{DecodeContext, Message};
use regex::Regex;

use super::protocol::{Forwarded, Interference, Protocol};

const DETAIL: &str = "injected by chronik-dev";
/// The relay recognizes the error of a replaced Execute by this.
const EXECUTE_DETAIL: &str = "injected by chronik-dev, for a prepared statement";
/// The response of a server that does not encrypt.
const NO_ENCRYPTION: &[u8] = b"N";

/// A statement, after comments and any BEGIN, SET or SAVEPOINT, that takes locks in the user's tables.
static STATEMENT: LazyLock<Regex> = LazyLock::new(|| {
    let comments = r"(?:\s|/\*.*?\*/|--[^\n]*\n)*";
    let preamble = r"(?:begin|start\s+transaction|set|savepoint|release)\b[^;]*;";
    let write = r"(?:insert|update|delete|merge|with|call|do|copy|lock|truncate|execute)\b";
    let select = r"(?<select>select\b.*(?:\bfrom\b|\())";
    Regex::new(&format!(
        "(?is)^(?<preamble>(?:{comments}{preamble})*){comments}(?:{write}|{select})"
    ))
    .expect("the pattern is valid")
});
/// The first table that a SELECT reads.
static FIRST_TABLE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"(?i)\bfrom[\s("]+(?<name>\w+)"#).expect("the pattern is valid"));
/// The functions that drivers call when they connect.
static SESSION_FUNCTION: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?i)\bselect\s+(?:pg_catalog\.)?(?:version|current_\w+|set_config|now|pg_backend_pid|pg_is_in_recovery)\(")
        .expect("the pattern is valid")
});
/// Portals and statements also end without a Close message, so the session forgets all names at this number.
const MAX_NAMES: usize = 10_000;

#[derive(Default)]
pub(super) struct PostgresSession {
    phase: Phase,
    /// The incomplete message of each side.
    from_client: BytesMut,
    from_server: BytesMut,
    /// The text of each prepared statement and of each portal, by its name. `None` is the unnamed one.
    statements: HashMap<Option<String>, String>,
    portals: HashMap<Option<String>, String>,
    is_dropping_until_sync: bool,
    drops_next_ready: bool,
    /// `None` unless the relay has declined TLS. It becomes true when the client has logged in.
    works_without_tls: Option<bool>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Startup,
    AwaitingEncryptionResponse,
    Encrypted,
    /// Each message has a type and a length.
    Messages,
}

impl PostgresSession {
    /// Whether these are the first bytes of a client: a request for encryption, or a startup message of version 3.
    pub(super) fn begins_with(bytes: &[u8]) -> bool {
        matches!(bytes, [0, 0, _, _, 0, 3, 0, _, ..]) || asks_for_encryption(bytes)
    }

    pub(super) fn protocol(&self) -> Option<Protocol> {
        match self.phase {
            Phase::Startup | Phase::AwaitingEncryptionResponse => None,
            Phase::Encrypted => Some(Protocol::PostgresWithTls),
            Phase::Messages => Some(Protocol::Postgres),
        }
    }

    pub(super) fn works_without_tls(&self) -> Option<bool> {
        self.works_without_tls
    }

    pub(super) fn request(&mut self, bytes: &[u8], interference: Interference<'_>) -> Forwarded {
        let Interference {
            declines_tls,
            rejects,
        } = interference;
        let mut forwarded = Forwarded::default();
        match self.phase {
            Phase::Startup if asks_for_encryption(bytes) && declines_tls => {
                self.works_without_tls = Some(false);
                forwarded.to_service = NO_ENCRYPTION;
            }
            Phase::Startup if asks_for_encryption(bytes) => {
                self.phase = Phase::AwaitingEncryptionResponse;
                forwarded.to_server = bytes.into();
            }
            Phase::AwaitingEncryptionResponse | Phase::Encrypted => {
                forwarded.to_server = bytes.into();
            }
            Phase::Startup | Phase::Messages => {
                self.from_client.extend_from_slice(bytes);
                while let Some(message) = self.next_client_message() {
                    self.forward(&message, rejects, &mut forwarded.to_server);
                }
            }
        }
        forwarded
    }

    /// The text of the statements that these bytes of the client send, prepare or bind.
    pub(super) fn statements_in(&self, bytes: &[u8]) -> Vec<String> {
        let mut rest = BytesMut::from(bytes);
        let statement_of = |message: BytesMut| match message[0] {
            MESSAGE_TYPE_BYTE_QUERY => Some(decode::<Query>(&message)?.query),
            MESSAGE_TYPE_BYTE_PARSE => Some(decode::<Parse>(&message)?.query),
            MESSAGE_TYPE_BYTE_BIND => {
                // The unnamed statement may be about to change.
                let name = decode::<Bind>(&message)?.statement_name;
                self.statements
                    .get(&name)
                    .filter(|_| name.is_some() || bytes[0] == MESSAGE_TYPE_BYTE_BIND)
                    .cloned()
            }
            _ => None,
        };
        let is_between_messages = self.phase == Phase::Messages && self.from_client.is_empty();
        std::iter::from_fn(|| take_message(&mut rest, 1))
            .take_while(|_| is_between_messages)
            .filter_map(statement_of)
            .collect()
    }

    fn next_client_message(&mut self) -> Option<BytesMut> {
        // Only the startup message has no type.
        let type_bytes = usize::from(self.phase == Phase::Messages);
        let message = take_message(&mut self.from_client, type_bytes)?;
        self.phase = Phase::Messages;
        Some(message)
    }

    fn forward(
        &mut self,
        message: &BytesMut,
        rejects: &mut dyn FnMut(&str) -> bool,
        to_server: &mut BytesMut,
    ) {
        self.is_dropping_until_sync &= message[0] != MESSAGE_TYPE_BYTE_SYNC;
        if self.is_dropping_until_sync {
            return;
        }
        let replacement = self
            .executed_statement(message)
            .and_then(|statement| deadlock_instead_of(&statement).filter(|_| rejects(&statement)));
        let query = match replacement {
            None => return to_server.extend_from_slice(message),
            Some(_) if message[0] == MESSAGE_TYPE_BYTE_EXECUTE => {
                self.is_dropping_until_sync = true;
                deadlock(EXECUTE_DETAIL)
            }
            Some(query) => query,
        };
        Query::new(query)
            .encode(to_server)
            .expect("the query is short");
    }

    /// Notes the prepared statements. Returns the text of the statement that this message executes.
    fn executed_statement(&mut self, message: &BytesMut) -> Option<String> {
        match message[0] {
            MESSAGE_TYPE_BYTE_QUERY => return Some(decode::<Query>(message)?.query),
            MESSAGE_TYPE_BYTE_EXECUTE => {
                return self.portals.get(&decode::<Execute>(message)?.name).cloned();
            }
            MESSAGE_TYPE_BYTE_PARSE => {
                let parse: Parse = decode(message)?;
                remember(&mut self.statements, parse.name, parse.query);
            }
            MESSAGE_TYPE_BYTE_BIND => {
                let bind: Bind = decode(message)?;
                let statement = self.statements.get(&bind.statement_name).cloned();
                remember(
                    &mut self.portals,
                    bind.portal_name,
                    statement.unwrap_or_default(),
                );
            }
            MESSAGE_TYPE_BYTE_CLOSE => {
                let close: Close = decode(message)?;
                match close.target_type {
                    TARGET_TYPE_BYTE_STATEMENT => self.statements.remove(&close.name),
                    _ => self.portals.remove(&close.name),
                };
            }
            _ => {}
        }
        None
    }

    pub(super) fn response(&mut self, bytes: &[u8]) -> BytesMut {
        if self.phase == Phase::AwaitingEncryptionResponse {
            self.phase = if bytes == NO_ENCRYPTION {
                Phase::Startup
            } else {
                Phase::Encrypted
            };
        }
        if self.phase != Phase::Messages {
            return bytes.into();
        }
        self.from_server.extend_from_slice(bytes);
        let mut to_client = BytesMut::new();
        while let Some(message) = take_message(&mut self.from_server, 1) {
            if let Some(works) = &mut self.works_without_tls {
                *works |= message[0] == MESSAGE_TYPE_BYTE_READY_FOR_QUERY;
            }
            if message[0] == MESSAGE_TYPE_BYTE_ERROR_RESPONSE {
                self.drops_next_ready = String::from_utf8_lossy(&message).contains(EXECUTE_DETAIL);
            }
            if message[0] == MESSAGE_TYPE_BYTE_READY_FOR_QUERY
                && std::mem::take(&mut self.drops_next_ready)
            {
                continue;
            }
            to_client.extend_from_slice(&message);
        }
        to_client
    }
}

fn remember(texts: &mut HashMap<Option<String>, String>, name: Option<String>, text: String) {
    if texts.len() >= MAX_NAMES {
        texts.clear();
    }
    texts.insert(name, text);
}

fn asks_for_encryption(bytes: &[u8]) -> bool {
    bytes.len() == 8
        && (SslRequest::is_ssl_request_packet(bytes)
            || GssEncRequest::is_gss_enc_request_packet(bytes))
}

/// Removes the first message if it is complete. Its length follows `type_bytes` bytes, and counts itself.
fn take_message(buffer: &mut BytesMut, type_bytes: usize) -> Option<BytesMut> {
    let length = buffer.get(type_bytes..)?.try_get_u32().ok()? as usize;
    let total = type_bytes + length.max(size_of::<u32>());
    (buffer.len() >= total).then(|| buffer.split_to(total))
}

fn decode<M: Message>(message: &BytesMut) -> Option<M> {
    M::decode(&mut message.clone(), &DecodeContext::default()).ok()?
}

fn deadlock(detail: &str) -> String {
    format!(
        "DO $$ BEGIN RAISE deadlock_detected USING MESSAGE = 'deadlock detected', DETAIL = '{detail}'; END $$"
    )
}

/// `None` if no deadlock can hit the statement. A BEGIN or a SAVEPOINT before it stays, so that the error aborts that transaction.
fn deadlock_instead_of(statement: &str) -> Option<String> {
    let parts = STATEMENT.captures(statement)?;
    if parts.name("select").is_some() && is_query_of_driver(statement) {
        return None;
    }
    Some(format!("{}{}", &parts["preamble"], deadlock(DETAIL)))
}

/// Whether a SELECT reads only the catalog or the state of the session. No deadlock can hit it.
fn is_query_of_driver(select: &str) -> bool {
    match FIRST_TABLE.captures(select) {
        Some(table) => {
            let name = table["name"].to_lowercase();
            name.starts_with("pg_") || name == "information_schema"
        }
        None => SESSION_FUNCTION.is_match(select),
    }
}

#[cfg(test)]
mod tests {
    use pgwire::messages::extendedquery::Sync;

    use super::*;

    const STARTUP: &[u8] = b"\0\0\0\x10\0\x03\0\0user\0a\0\0";
    const SSL_REQUEST: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x2f";
    const READY: &[u8] = b"Z\0\0\0\x05E";

    /// Declines TLS, and rejects each statement.
    fn send(session: &mut PostgresSession, bytes: &[u8]) -> Forwarded {
        let interference = Interference {
            declines_tls: true,
            rejects: &mut |_| true,
        };
        session.request(bytes, interference)
    }

    fn encoded(message: &impl Message) -> Vec<u8> {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes).unwrap();
        bytes.into()
    }

    fn parse_and_bind(statement: &str) -> Vec<u8> {
        let bind = Bind::new(None, None, Vec::new(), Vec::new(), Vec::new());
        [
            encoded(&Parse::new(None, statement.into(), Vec::new())),
            encoded(&bind),
        ]
        .concat()
    }

    #[test]
    fn a_deadlock_hits_only_statements_on_the_tables_of_the_user() {
        for statement in [
            "INSERT INTO t VALUES (1)",
            "/* a */ update t set a = now()",
            "select a from t for update",
            "select now(), a from t for update",
            "select pg_advisory_xact_lock($1)",
            "select bill($1, now())",
            "DO $$ begin insert into t values (1); end $$",
        ] {
            assert_eq!(
                deadlock_instead_of(statement),
                Some(deadlock(DETAIL)),
                "{statement}"
            );
        }
        for statement in [
            "BEGIN",
            "commit",
            "SELECT 1",
            "select pg_catalog.version()",
            "SELECT t.oid FROM pg_catalog.pg_type t",
            "set search_path = a",
            "",
        ] {
            assert_eq!(deadlock_instead_of(statement), None, "{statement}");
        }
        assert_eq!(
            deadlock_instead_of("BEGIN; set local a = 1; savepoint s; delete from t; COMMIT"),
            Some(format!(
                "BEGIN; set local a = 1; savepoint s;{}",
                deadlock(DETAIL)
            ))
        );
    }

    #[test]
    fn a_replaced_execute_skips_the_rest_of_its_batch_and_gets_one_ready_for_query() {
        let mut session = PostgresSession::default();
        send(&mut session, STARTUP);
        let execute = encoded(&Execute::new(None, 0));
        let sync = encoded(&Sync::new());
        let before = [
            parse_and_bind("BEGIN"),
            execute.clone(),
            parse_and_bind("insert into t values (1)"),
        ]
        .concat();
        let batch = [
            &before[..],
            &execute,
            &parse_and_bind("COMMIT"),
            &execute,
            &sync,
        ]
        .concat();

        let sent: Vec<u8> = batch
            .chunks(7)
            .flat_map(|part| send(&mut session, part).to_server)
            .collect();
        assert_eq!(
            sent,
            [before, encoded(&Query::new(deadlock(EXECUTE_DETAIL))), sync].concat()
        );
        let error = [&b"E\0\0\0\x38D"[..], EXECUTE_DETAIL.as_bytes(), b"\0\0"].concat();
        assert_eq!(
            session.response(&[&error, READY, READY].concat()),
            [&error, READY].concat()
        );
    }

    #[test]
    fn a_bind_has_the_text_of_its_prepared_statement() {
        let mut session = PostgresSession::default();
        send(&mut session, STARTUP);
        let name = Some(String::from("s1"));
        let parse = Parse::new(name.clone(), "update totals".into(), Vec::new());
        send(&mut session, &encoded(&parse));
        let bind = Bind::new(None, name, Vec::new(), Vec::new(), Vec::new());
        assert_eq!(session.statements_in(&encoded(&bind)), ["update totals"]);
        assert_eq!(session.statements_in(&parse_and_bind("commit")), ["commit"]);
    }

    #[test]
    fn the_relay_declines_tls_only_on_request_and_notes_whether_the_client_goes_on() {
        let mut declined = PostgresSession::default();
        assert_eq!(send(&mut declined, SSL_REQUEST).to_service, NO_ENCRYPTION);
        assert_eq!(declined.works_without_tls(), Some(false));
        send(&mut declined, STARTUP);
        declined.response(READY);
        assert_eq!(declined.works_without_tls(), Some(true));

        let passive = Interference {
            declines_tls: false,
            rejects: &mut |_| false,
        };
        let mut encrypted = PostgresSession::default();
        assert_eq!(
            encrypted.request(SSL_REQUEST, passive).to_server,
            SSL_REQUEST
        );
        encrypted.response(b"S");
        assert_eq!(encrypted.protocol(), Some(Protocol::PostgresWithTls));
    }
}
