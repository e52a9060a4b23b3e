//! Typed requests between nodes, and their errors. All are encoded as MessagePack.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use chronik_model::{GroupId, NodeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Channel, LinkError, Links, PeerMethod};

/// A request to a node. Raft messages and Kafka frames use [`Links::call`] instead: they are large, so
/// their callers decide what is copied and on which thread.
pub(crate) trait PeerCall: Serialize + DeserializeOwned {
    const METHOD: PeerMethod;
    type Response: Serialize + DeserializeOwned;
}

/// Why a node did not serve the request of a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum PeerError {
    #[error("this node is still starting")]
    Starting,
    #[error("too many requests in flight")]
    Busy,
    #[error("this node does not have the requested replica of {0}")]
    NoReplica(GroupId),
    #[error("the replica of {0} on this node may have lost entries; it waits for the other voters")]
    Recovering(GroupId),
    #[error("this node does not lead {0}")]
    NotLeader(GroupId),
    #[error("the disk is full; it accepts no records of {0}")]
    DiskFull(GroupId),
    #[error("the change of the topic is not known yet")]
    OldMetadata,
    #[error("the forwarded request got no response")]
    NotForwarded,
    #[error("a payload of {0} bytes is too large to send")]
    TooLarge(usize),
    #[error("invalid message: {0}")]
    Malformed(String),
    /// An error of storage or Raft, as text for the caller's log.
    #[error("{0}")]
    Failed(String),
}

impl PeerError {
    /// The error for a message that cannot be decoded.
    pub(crate) fn malformed(cause: impl Display) -> Self {
        Self::Malformed(cause.to_string())
    }

    /// The error for a request that its handler could not carry out.
    pub(crate) fn failed(cause: impl Display) -> Self {
        Self::Failed(cause.to_string())
    }
}

impl From<std::io::Error> for PeerError {
    fn from(error: std::io::Error) -> Self {
        Self::failed(error)
    }
}

impl Links {
    /// Sends the request `call` to the node `to`, and returns the decoded response. Fails if the connection is down or
    /// breaks, the peer returns an error or a malformed response, or `timeout` passes.
    pub(crate) async fn ask<C: PeerCall>(
        &self,
        to: NodeId,
        call: &C,
        timeout: Duration,
    ) -> Result<C::Response, LinkError> {
        let response = self.call(
            to,
            Channel::Control,
            C::METHOD,
            GroupId::METADATA,
            encode(call),
            timeout,
        );
        decode(&response.await?).map_err(|error| LinkError::Refused(to, error))
    }
}

/// Serializes to `MessagePack`.
pub(crate) fn encode(message: &impl Serialize) -> Bytes {
    rmp_serde::to_vec(message)
        .expect("a message is plain data")
        .into()
}

/// Deserializes from `MessagePack`. Fails with [`PeerError::Malformed`] if the payload is not a `T`.
pub(crate) fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, PeerError> {
    rmp_serde::from_slice(payload).map_err(PeerError::malformed)
}
