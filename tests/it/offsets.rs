//! Commits and reads a group's offsets, without a member of the group.

use std::net::SocketAddr;

use chronik_dev::client::admin::{Admin, Coordinator, CoordinatorOf};
use chronik_dev::client::group::{Membership, offsets};
use chronik_dev::client::{CallError, Connection, ErrorCode};
use kafka_protocol::messages::OffsetFetchResponse;
use kafka_protocol::protocol::StrBytes;

use crate::cluster::SOON;

/// The metadata of each committed offset.
const METADATA: &str = "noted";

/// Asks a broker for the group's coordinator.
pub(crate) async fn coordinator(addr: SocketAddr, group: &str) -> Result<Coordinator, CallError> {
    let admin = Admin::connect(addr, SOON).await?;
    admin.find_coordinator(CoordinatorOf::Group, group).await
}

/// Commits an offset of partition 0 of a topic. The broker must be the group's coordinator.
pub(crate) async fn commit(
    addr: SocketAddr,
    group: &str,
    topic: &str,
    offset: i64,
) -> Result<(), CallError> {
    let nobody = Membership {
        id: String::new(),
        generation: -1,
    };
    let mut request = offsets::commit(group, &nobody, topic, &[(0, offset)].into());
    request.topics[0].partitions[0].committed_metadata = Some(StrBytes::from_static_str(METADATA));
    let connection = Connection::connect(addr, SOON).await?;
    let answer = connection.call(request, SOON).await?;
    ErrorCode::check(offsets::commit_codes(&answer, topic)[&0]).map_err(|code| refused(addr, code))
}

/// The response with the committed offsets of a topic. The broker must be the group's coordinator.
pub(crate) async fn committed(
    addr: SocketAddr,
    group: &str,
    topic: &str,
    partitions: &[u32],
) -> Result<OffsetFetchResponse, CallError> {
    let connection = Connection::connect(addr, SOON).await?;
    let request = offsets::question(group, topic, partitions);
    let answer = connection.call(request, SOON).await?;
    match offsets::committed(&answer, topic) {
        Ok(_offsets) => Ok(answer),
        Err(code) => Err(refused(addr, ErrorCode(code))),
    }
}

fn refused(addr: SocketAddr, code: ErrorCode) -> CallError {
    let message = None;
    CallError::Broker {
        addr,
        code,
        message,
    }
}
