//! Kafka requests of other nodes: their transaction coordinators write markers here, and leaders of
//! partitions ask the coordinators on this node.

use bytes::Bytes;
use chronik_protocol::frame::{decode_request, encode_response};
use kafka_protocol::messages::RequestKind;

use super::Broker;
use super::handlers::write_txn_markers;
use crate::link::PeerError;

impl Broker {
    /// Executes a transaction request from another broker, such as WriteTxnMarkers, and returns the encoded response.
    /// Neither `frame` nor the response has a length prefix. Fails if the request is malformed or not an inter-broker
    /// API, or if the response cannot be encoded.
    pub(crate) async fn handle_peer_request(self, frame: Bytes) -> Result<Bytes, PeerError> {
        let request = decode_request(frame).map_err(PeerError::malformed)?;
        let version = request.head.api_version;
        let response = match request.body {
            RequestKind::WriteTxnMarkers(markers) => {
                write_txn_markers::handle(&self.cluster, &markers)
                    .await
                    .into()
            }
            other => {
                let handled = self.transactions.handle(version, other).await;
                handled.ok_or_else(|| PeerError::malformed("not a request between brokers"))?
            }
        };
        let frame = encode_response(&request.head, &response);
        // The link has its own lengths.
        frame
            .map(|frame| frame.slice(4..))
            .map_err(PeerError::failed)
    }
}
