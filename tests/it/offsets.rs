//! Commits and reads a group's offsets, without a member of the group.

use std::time::{Duration, Instant};

use chronik_client::admin::{Admin, Coordinator, CoordinatorOf};
use chronik_client::group::{Membership, offsets};
use chronik_client::{BrokerAddress, CallError, Connection, ErrorCode};
use kafka_protocol::messages::OffsetFetchResponse;
use kafka_protocol::protocol::StrBytes;

use crate::support::cluster::{Cluster, Data, NODES, SOON, others};
use crate::support::wait::until;

/// The metadata of each committed offset.
const METADATA: &str = "noted";

/// Asks a broker for the group's coordinator.
pub(crate) async fn coordinator(
    addr: &BrokerAddress,
    group: &str,
) -> Result<Coordinator, CallError> {
    let admin = Admin::connect(addr, SOON).await?;
    admin.find_coordinator(CoordinatorOf::Group, group).await
}

/// Commits an offset of partition 0 of a topic. The broker must be the group's coordinator.
pub(crate) async fn commit(
    addr: &BrokerAddress,
    group: &str,
    topic: &str,
    offset: i64,
) -> Result<(), CallError> {
    let nobody = Membership {
        generation: -1,
        ..Membership::default()
    };
    let mut request = offsets::commit_request(group, &nobody, topic, &[(0, offset)].into());
    request.topics[0].partitions[0].committed_metadata = Some(StrBytes::from_static_str(METADATA));
    let connection = Connection::connect(addr, SOON).await?;
    let answer = connection.call(request, SOON).await?;
    ErrorCode::check(offsets::commit_codes(&answer, topic)[&0]).map_err(|code| refused(addr, code))
}

/// The response with the committed offsets of a topic. The broker must be the group's coordinator.
pub(crate) async fn committed(
    addr: &BrokerAddress,
    group: &str,
    topic: &str,
    partitions: &[u32],
) -> Result<OffsetFetchResponse, CallError> {
    let connection = Connection::connect(addr, SOON).await?;
    let request = offsets::fetch_request(group, topic, partitions);
    let answer = connection.call(request, SOON).await?;
    match offsets::committed_offsets(&answer, topic) {
        Ok(_offsets) => Ok(answer),
        Err(code) => Err(refused(addr, ErrorCode(code))),
    }
}

fn refused(addr: &BrokerAddress, code: ErrorCode) -> CallError {
    let message = None;
    CallError::Broker {
        addr: addr.socket,
        code,
        message,
    }
}

/// The offset of the group "g" in partition 0 of "orders"; -1 if it has none.
async fn offset_of_group(via: &BrokerAddress) -> Result<i64, String> {
    let read = async { committed(&coordinator(via, "g").await?.addr, "g", "orders", &[0]).await };
    let response = read.await.map_err(|why| why.to_string())?;
    let offsets = offsets::committed_offsets(&response, "orders").unwrap();
    Ok(offsets[&0].unwrap_or(-1))
}

/// Commits offset 5 for the group "g", and returns its coordinator.
async fn commit_for_group(cluster: &Cluster) -> Coordinator {
    cluster.create_topic("orders", 1).await;
    let attempt = async || {
        let found = coordinator(&cluster.kafka(NODES[0]), "g").await?;
        commit(&found.addr, "g", "orders", 5).await.map(|()| found)
    };
    until("the group commits", async || {
        attempt().await.map_err(|why| why.to_string())
    })
    .await
}

#[tokio::test]
async fn committed_offsets_survive_a_coordinator_kill_with_default_replication_factor_1() {
    let cluster = Cluster::up_with(Data::Ephemeral, &["default.replication.factor=1"]).await;
    let killed = commit_for_group(&cluster).await.node;
    cluster.run(&format!("kill {killed}")).await;
    let via = cluster.kafka(others(killed)[0]);
    let read = async || offset_of_group(&via).await;
    assert_eq!(until("another coordinator serves", read).await, 5);
}

#[tokio::test]
async fn a_committed_offset_expires_after_the_configured_retention_time() {
    let settings = [
        "offsets.retention.ms=2000",
        "offsets.retention.check.interval.ms=100",
    ];
    let cluster = Cluster::up_with(Data::Ephemeral, &settings).await;
    let before_commit = Instant::now();
    let via = commit_for_group(&cluster).await.addr;
    until("the offset expires", async || {
        match offset_of_group(&via).await? {
            -1 => Ok(()),
            offset => Err(format!("the offset is {offset}")),
        }
    })
    .await;
    assert!(before_commit.elapsed() >= Duration::from_secs(2));
}
