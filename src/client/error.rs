//! Errors of broker calls.
//!
//! Each variant says whether the request may have had an effect. The caller needs to know that more
//! than which system call failed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use kafka_protocol::error::ResponseError;

/// A call without a valid response. All requests pending on a failed connection get the same error.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ClientError {
    /// No connection was established: the request had no effect.
    #[error("cannot connect to {addr}: {source}")]
    Refused {
        addr: SocketAddr,
        source: Arc<io::Error>,
    },
    /// The connection ended before the response: the request may have had an effect.
    #[error("connection to {addr} closed: {why}")]
    Closed { addr: SocketAddr, why: Arc<str> },
    /// No response in time: the request may have had an effect.
    #[error("{addr} did not answer within {after:?}")]
    Timeout { addr: SocketAddr, after: Duration },
    /// The response is invalid: the request may have had an effect.
    #[error("{addr} sent an invalid response: {why}")]
    Malformed { addr: SocketAddr, why: Arc<str> },
    /// The request cannot be encoded in the requested version; nothing was sent.
    #[error("the request cannot be encoded: {why}")]
    Unsendable { why: Arc<str> },
    /// The send queue is full; nothing was sent.
    #[error("too many requests are queued for {addr}")]
    Busy { addr: SocketAddr },
}

impl ClientError {
    /// The error for a connection to `addr` that could not be established.
    pub(crate) fn connect_failed(addr: SocketAddr, source: io::Error) -> Self {
        let source = Arc::new(source);
        Self::Refused { addr, source }
    }

    /// The error for a connection to `addr` that has ended.
    pub fn closed(addr: SocketAddr, reason: &str) -> Self {
        let reason = reason.into();
        Self::Closed { addr, why: reason }
    }

    /// The error for an invalid response from the broker at `addr`.
    pub fn malformed(addr: SocketAddr, reason: impl fmt::Display) -> Self {
        let reason = reason.to_string().into();
        Self::Malformed { addr, why: reason }
    }

    /// Builds the non-retriable error for a request that cannot be encoded.
    pub(crate) fn unsendable(why: impl fmt::Display) -> Self {
        let why = why.to_string().into();
        Self::Unsendable { why }
    }
}

/// A Kafka error code that is not 0.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ErrorCode(pub i16);

impl ErrorCode {
    pub const UNKNOWN_SERVER_ERROR: Self = Self(-1);
    /// The partition has no leader, or the broker does not know it.
    pub(crate) const LEADER_NOT_AVAILABLE: Self = Self(5);
    pub const OFFSET_OUT_OF_RANGE: Self = Self(1);
    /// The topic or partition does not exist, or this broker does not know it yet.
    pub const UNKNOWN_TOPIC: Self = Self(3);
    pub const TOPIC_AUTHORIZATION_FAILED: Self = Self(29);
    pub(crate) const INVALID_CONFIG: Self = Self(40);
    pub const POLICY_VIOLATION: Self = Self(44);
    pub(crate) const CONCURRENT_TRANSACTIONS: Self = Self(51);
    pub const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: Self = Self(53);
    pub(crate) const NON_EMPTY_GROUP: Self = Self(68);
    pub const GROUP_NOT_FOUND: Self = Self(69);
    pub const TOPIC_EXISTS: Self = Self(36);
    pub const INVALID_PARTITIONS: Self = Self(37);
    pub const INVALID_REPLICATION_FACTOR: Self = Self(38);
    /// The batch is larger than the topic's `max.message.bytes`.
    pub(crate) const MESSAGE_TOO_LARGE: Self = Self(10);
    /// The batch is larger than a segment.
    pub(crate) const RECORD_LIST_TOO_LARGE: Self = Self(18);
    pub const OUT_OF_ORDER_SEQUENCE: Self = Self(45);
    /// The batch is already in the log.
    pub(crate) const DUPLICATE_SEQUENCE: Self = Self(46);

    /// Converts an error code of a response; `None` for 0.
    pub fn of(code: i16) -> Option<Self> {
        (code != 0).then_some(Self(code))
    }

    /// Converts a Kafka error code to a `Result`: `Ok` for 0, and `Err` for any other code.
    pub fn check(code: i16) -> Result<(), Self> {
        Self::of(code).map_or(Ok(()), Err)
    }

    /// Kafka's constant, such as `NOT_ENOUGH_REPLICAS`; the number if the code is unknown.
    pub fn name(self) -> String {
        let known = match ResponseError::try_from_code(self.0) {
            None | Some(ResponseError::Unknown(_)) => return self.0.to_string(),
            Some(known) => known.to_string(),
        };
        let mut name = String::new();
        for letter in known.chars() {
            if letter.is_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.push(letter.to_ascii_uppercase());
        }
        name
    }

    /// Whether the broker rejected a batch because of its size.
    pub fn is_too_large(self) -> bool {
        matches!(self, Self::MESSAGE_TOO_LARGE | Self::RECORD_LIST_TOO_LARGE)
    }

    /// Whether Kafka defines the error as retriable.
    pub fn is_retriable(self) -> bool {
        ResponseError::try_from_code(self.0).is_none_or(|error| error.is_retriable())
    }
}

impl fmt::Display for ErrorCode {
    /// `NotLeaderOrFollower (6)`: the name in Kafka's documentation, and the code.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match ResponseError::try_from_code(self.0) {
            None | Some(ResponseError::Unknown(_)) => write!(f, "error {}", self.0),
            Some(known) => write!(f, "{known} ({})", self.0),
        }
    }
}

impl fmt::Debug for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A call without a valid response, or an error code from the broker.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CallError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{addr} returned {code}{}", .message.as_ref().map_or_default(|text| format!(": {text}")))]
    Broker {
        addr: SocketAddr,
        code: ErrorCode,
        /// The broker's error message, if it sent one.
        message: Option<String>,
    },
}

impl CallError {
    /// Whether a retry, possibly with another broker, can help.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Client(error) => !matches!(error, ClientError::Unsendable { .. }),
            Self::Broker { code, .. } => code.is_retriable(),
        }
    }

    /// The Kafka error code that the broker returned; `None` for a client-side error such as a timeout.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Client(_) => None,
            Self::Broker { code, .. } => Some(*code),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_code_displays_its_name_and_number() {
        assert_eq!(ErrorCode(6).to_string(), "NotLeaderOrFollower (6)");
        assert_eq!(ErrorCode(4711).to_string(), "error 4711");
        assert_eq!(ErrorCode::of(0), None);
        assert!(ErrorCode(6).is_retriable());
        assert!(!ErrorCode(45).is_retriable());
    }

    #[test]
    fn the_text_of_a_broker_error_shows_the_broker_address_error_code_and_message() {
        let error = CallError::Broker {
            addr: "127.0.0.1:9092".parse().unwrap(),
            code: ErrorCode(36),
            message: Some("topic 'a' exists".to_owned()),
        };
        assert_eq!(
            error.to_string(),
            "127.0.0.1:9092 returned TopicAlreadyExists (36): topic 'a' exists"
        );
    }
}
