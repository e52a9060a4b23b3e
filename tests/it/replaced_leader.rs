//! A leader that was replaced is asked about the end of its log, which is too short.

use chronik_client::Connection;
use chronik_client::admin::{Admin, OffsetSpec};
use chronik_client::consumer::{Position, fetch};

use crate::produce;
use crate::support::cluster::{Cluster, Data, SOON, others};
use crate::support::wait::until;

const OFFSET_OUT_OF_RANGE: i16 = 1;
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const ORDERS: (&str, u32) = ("orders", 0);

async fn error_of_fetch(connection: &Connection, offset: i64) -> Option<i16> {
    let position = Position {
        partition: 0,
        offset,
    };
    let fetched = fetch(connection, "orders", &[position]).await.unwrap();
    fetched[0].error.map(|code| code.0)
}

#[tokio::test]
async fn an_isolated_partition_leader_rejects_fetch_and_list_offsets_with_not_leader() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    let old = cluster.leader("orders", 0).await;
    let connection = Connection::connect(&cluster.kafka(old), SOON)
        .await
        .unwrap();
    let error = error_of_fetch(&connection, 1).await;
    assert_eq!(error, Some(OFFSET_OUT_OF_RANGE));

    let rest = others(old);
    cluster.isolate(old).await;
    let new = cluster.leader_other_than(Some(old), ORDERS, &rest).await;
    let append = async || produce::one(&cluster.kafka(new), ORDERS, b"new", SOON).await;
    until("the new leader takes a record", append).await;

    let error = error_of_fetch(&connection, 1).await;
    assert_eq!(error, Some(NOT_LEADER_OR_FOLLOWER));
    let admin = Admin::connect(&cluster.kafka(old), SOON).await.unwrap();
    let end = admin.list_offset("orders", 0, OffsetSpec::Latest).await;
    let error = end.unwrap_err().code().map(|code| code.0);
    assert_eq!(error, Some(NOT_LEADER_OR_FOLLOWER));
}
