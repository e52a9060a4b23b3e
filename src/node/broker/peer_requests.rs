//! Kafka requests of other nodes: their transaction coordinators write markers here, and leaders of
//! partitions ask the coordinators on this node.

use bytes::Bytes;
use kafka_protocol::messages::RequestKind;

use super::Broker;
use super::handlers::write_txn_markers;
use crate::protocol::frame::{decode_request, encode_response};

impl Broker {
    pub async fn handle_peer_request(self, frame: Bytes) -> Result<Bytes, String> {
        let request = decode_request(frame).map_err(|error| error.to_string())?;
        let version = request.head.api_version;
        let response = match request.body {
            RequestKind::WriteTxnMarkers(it) => {
                write_txn_markers::handle(&self.cluster, &it).await.into()
            }
            other => {
                let handled = self.transactions.handle(version, other).await;
                handled.ok_or("not a request between brokers")?
            }
        };
        let frame = encode_response(&request.head, &response);
        // The link has its own lengths.
        frame
            .map(|frame| frame.slice(4..))
            .map_err(|error| error.to_string())
    }
}
