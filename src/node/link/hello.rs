//! HELLO: the handshake in which two nodes prove their ids and that they are in the same cluster.
//!
//! A HELLO is sent in the metadata of the gRPC call (HTTP/2 headers), so that an unauthenticated
//! peer is rejected before any of its messages is buffered. On a ping connection it is the first
//! message. Errors name both node ids and never the secret.

use bytes::Bytes;
use chronik_model::{BootId, ClusterId, NodeId, NodeSpec};
use prost::Message;
use subtle::ConstantTimeEq;
use tonic::metadata::{BinaryMetadataValue, MetadataMap};
use tonic::{Code, Status};
use uuid::Uuid;

use super::Channel;
use super::generated::Hello;

const METADATA_KEY: &str = "chronik-hello-bin";

pub(super) struct LocalIdentity {
    pub node: NodeId,
    pub boot: BootId,
    cluster: ClusterId,
    secret: String,
}

/// A HELLO that has passed all checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PeerHello {
    pub node: NodeId,
    pub boot: BootId,
    pub channel: Channel,
    /// The number of the connection attempt, as counted by the process that opened the connection.
    /// It shows which of two connections is newer.
    pub attempt: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    #[error("invalid HELLO: {0}")]
    Malformed(&'static str),
    #[error("cluster id mismatch: {here} is in cluster {ours}, {there} is in cluster {theirs}")]
    Cluster {
        here: NodeId,
        ours: ClusterId,
        there: NodeId,
        theirs: ClusterId,
    },
    #[error("wrong secret: {there} does not have the cluster secret of {here}")]
    Secret { here: NodeId, there: NodeId },
    #[error("node id mismatch: {there} connected to {here} instead of {wanted}")]
    Address {
        here: NodeId,
        there: NodeId,
        wanted: NodeId,
    },
    #[error("node id mismatch: {here} connected to {there} instead of {wanted}")]
    Response {
        here: NodeId,
        there: NodeId,
        wanted: NodeId,
    },
    #[error("{there} is not a peer of {here}")]
    Unknown { here: NodeId, there: NodeId },
    #[error("{there} has a newer connection than attempt {attempt}")]
    Outdated { there: NodeId, attempt: u64 },
}

impl From<HelloError> for Status {
    fn from(error: HelloError) -> Self {
        let code = match error {
            HelloError::Malformed(_) => Code::InvalidArgument,
            HelloError::Secret { .. } => Code::Unauthenticated,
            HelloError::Unknown { .. } => Code::PermissionDenied,
            HelloError::Outdated { .. } => Code::Aborted,
            HelloError::Cluster { .. }
            | HelloError::Address { .. }
            | HelloError::Response { .. } => Code::FailedPrecondition,
        };
        Self::new(code, error.to_string())
    }
}

impl LocalIdentity {
    /// Creates the identity that this node presents in handshakes with its peers. `boot` identifies the current
    /// process, and changes with each restart.
    pub(super) fn new(spec: &NodeSpec, boot: BootId) -> Self {
        Self {
            node: spec.node,
            boot,
            cluster: spec.cluster_id,
            secret: spec.secret.clone(),
        }
    }

    /// Encodes this node's handshake message (HELLO) for the peer `to`. `channel` says what the connection is used for.
    /// `attempt` counts the connection attempts, so that the peer can tell which of two connections is newer.
    pub(super) fn encode_hello(&self, to: NodeId, channel: Channel, attempt: u64) -> Vec<u8> {
        let hello = Hello {
            node: self.node.0,
            to: to.0,
            boot: self.boot.0,
            cluster: self.cluster.0.as_bytes().to_vec().into(),
            secret: self.secret.clone(),
            channel: channel as i32,
            attempt,
        };
        hello.encode_to_vec()
    }

    /// Adds a handshake message, which identifies this node, to the gRPC `metadata` of a request or response. `to` is
    /// the receiving node, and `channel` says whether the connection carries control or bulk messages. `attempt`
    /// numbers the connection attempts, to show which of two connections is newer.
    pub(super) fn add_hello(
        &self,
        to: NodeId,
        channel: Channel,
        attempt: u64,
        metadata: &mut MetadataMap,
    ) {
        let hello = self.encode_hello(to, channel, attempt);
        let mut value = BinaryMetadataValue::from_bytes(&hello);
        value.set_sensitive(true);
        metadata.insert_bin(METADATA_KEY, value);
    }

    /// Validates the handshake message `hello` of a peer that has connected to this node, and returns the peer's
    /// identity. Fails if the message is malformed, has the wrong cluster id or secret, or is addressed to another
    /// node.
    pub(super) fn check_request(&self, hello: &[u8]) -> Result<PeerHello, HelloError> {
        let (hello, wanted) = self.check(hello)?;
        if wanted != self.node {
            return Err(HelloError::Address {
                here: self.node,
                there: hello.node,
                wanted,
            });
        }
        Ok(hello)
    }

    /// Validates the handshake response in `metadata`, and returns the peer's identity. Fails if the response is
    /// missing or malformed, has the wrong cluster id or secret, or does not come from `expected_peer`.
    pub(super) fn check_response(
        &self,
        expected_peer: NodeId,
        metadata: &MetadataMap,
    ) -> Result<PeerHello, HelloError> {
        let (hello, _) = self.check(&from_metadata(metadata)?)?;
        if hello.node != expected_peer {
            return Err(HelloError::Response {
                here: self.node,
                there: hello.node,
                wanted: expected_peer,
            });
        }
        Ok(hello)
    }

    /// Returns the checked HELLO, and the node to which the sender wanted to connect.
    fn check(&self, hello: &[u8]) -> Result<(PeerHello, NodeId), HelloError> {
        let hello = Hello::decode(hello);
        let hello = hello.map_err(|_| HelloError::Malformed("it is not a Hello message"))?;
        let here = self.node;
        let there = NodeId(hello.node);
        let theirs = Uuid::from_slice(&hello.cluster)
            .map(ClusterId)
            .map_err(|_| HelloError::Malformed("a cluster id has 16 bytes"))?;
        if theirs != self.cluster {
            return Err(HelloError::Cluster {
                here,
                ours: self.cluster,
                there,
                theirs,
            });
        }
        if !bool::from(hello.secret.as_bytes().ct_eq(self.secret.as_bytes())) {
            return Err(HelloError::Secret { here, there });
        }
        let channel = Channel::try_from(hello.channel)
            .map_err(|_| HelloError::Malformed("unknown channel"))?;
        let checked = PeerHello {
            node: there,
            boot: BootId(hello.boot),
            channel,
            attempt: hello.attempt,
        };
        Ok((checked, NodeId(hello.to)))
    }
}

/// Extracts the peer's encoded handshake message from the gRPC metadata of a request or response. Fails if the message
/// is missing or not base64.
pub(super) fn from_metadata(metadata: &MetadataMap) -> Result<Bytes, HelloError> {
    let hello = metadata
        .get_bin(METADATA_KEY)
        .ok_or(HelloError::Malformed("it is missing"))?;
    let hello = hello.to_bytes();
    hello.map_err(|_| HelloError::Malformed("it is not base64"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn identity(node: u64, cluster: u128, secret: &str) -> LocalIdentity {
        LocalIdentity {
            node: NodeId(node),
            boot: BootId(node * 10),
            cluster: ClusterId(Uuid::from_u128(cluster)),
            secret: secret.to_owned(),
        }
    }

    fn hello(from: &LocalIdentity, to: u64) -> Vec<u8> {
        from.encode_hello(NodeId(to), Channel::Bulk, 7)
    }

    fn metadata(from: &LocalIdentity, to: u64) -> MetadataMap {
        let mut metadata = MetadataMap::new();
        from.add_hello(NodeId(to), Channel::Bulk, 7, &mut metadata);
        metadata
    }

    #[test]
    fn a_handshake_succeeds_if_the_cluster_id_secret_and_target_node_match() {
        let one = identity(1, 5, "s");
        let two = identity(2, 5, "s");
        let expected = PeerHello {
            node: NodeId(1),
            boot: BootId(10),
            channel: Channel::Bulk,
            attempt: 7,
        };
        assert_eq!(two.check_request(&hello(&one, 2)), Ok(expected));
        assert_eq!(
            two.check_response(NodeId(1), &metadata(&one, 2)),
            Ok(expected)
        );
    }

    #[test]
    fn a_handshake_reports_a_wrong_cluster_id_secret_or_target_node_in_that_order() {
        let here = NodeId(2);
        let there = NodeId(1);
        let two = identity(2, 5, "s");
        let checked = two.check_request(&hello(&identity(1, 6, "t"), 3));
        assert!(matches!(checked, Err(HelloError::Cluster { .. })));
        let checked = two.check_request(&hello(&identity(1, 5, "t"), 3));
        assert_eq!(checked, Err(HelloError::Secret { here, there }));
        let checked = two.check_request(&hello(&identity(1, 5, "s"), 3));
        let wanted = NodeId(3);
        let address = HelloError::Address {
            here,
            there,
            wanted,
        };
        assert_eq!(checked, Err(address));
    }

    #[test]
    fn a_handshake_with_the_wrong_node_fails_and_names_the_expected_and_actual_ids() {
        let two = identity(2, 5, "s");
        let checked = two.check_response(NodeId(3), &metadata(&identity(1, 5, "s"), 2));
        let words = "node id mismatch: node-2 connected to node-1 instead of node-3";
        assert_eq!(checked.unwrap_err().to_string(), words);
    }

    #[test]
    fn the_debug_output_of_a_handshake_hides_the_cluster_secret() {
        let metadata = metadata(&identity(1, 5, "hush"), 2);
        assert!(metadata.get_bin(METADATA_KEY).unwrap().is_sensitive());
        assert!(!format!("{metadata:?}").contains("hush"));
    }

    #[test]
    fn a_peer_handshake_without_a_hello_header_is_rejected_as_malformed() {
        let checked = from_metadata(&MetadataMap::new());
        assert_eq!(checked, Err(HelloError::Malformed("it is missing")));
    }

    proptest! {
        #[test]
        fn the_peer_handshake_rejects_random_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(identity(2, 5, "s").check_request(&bytes).is_err());
        }
    }
}
