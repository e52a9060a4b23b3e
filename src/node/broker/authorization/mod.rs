//! Applies the ACLs to every request, before its handler sees it. Only the group coordinator applies them too, to the
//! topics that match a subscribed pattern.
//!
//! ```text
//! request ─▶ rule of its API ─┬▶ Refuse: the whole response
//!                             └▶ Allow: handler, for what is left of the request ─▶ amendment ─▶ response
//! ```
//! A rule removes the denied topics or groups from a request. Its amendment adds their errors to the response, and hides
//! what the client may not describe. The rules are those of Kafka 4, and `compat/run differential` compares them.

mod cluster;
mod configs;
mod decision;
mod groups;
mod offsets;
mod records;
mod request_check;
#[cfg(test)]
mod tests;
mod topics;
mod transactions;

use kafka_protocol::messages::{self, ApiKey, RequestKind, ResponseKind};
use kafka_protocol::protocol::Request;

pub(super) use self::decision::{Amendment, Decision};
use self::request_check::RequestCheck;
pub(super) use self::request_check::Requester;

/// Everyone may use these APIs.
const OPEN_APIS: [ApiKey; 6] = [
    ApiKey::ApiVersions,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::GetTelemetrySubscriptions,
    ApiKey::PushTelemetry,
    ApiKey::ShareGroupHeartbeat,
];

pub(super) trait Authorize {
    type Response;

    /// Removes the denied parts of the request, and says how to respond.
    fn authorize(&mut self, check: &RequestCheck) -> Decision<Self::Response>;
}

/// Whether the response to a request of this API depends on the ACLs.
pub(super) fn needs_acls(api_key: i16) -> bool {
    OPEN_APIS.iter().all(|open| *open as i16 != api_key)
}

/// Each row names an API, its request and its rule.
macro_rules! rules {
    ($($api:ident($request:ident) => $rule:path,)*) => {
        $(impl Authorize for messages::$request {
            type Response = <Self as Request>::Response;

            fn authorize(&mut self, check: &RequestCheck) -> Decision<Self::Response> {
                $rule(self, check)
            }
        })*

        impl Authorize for RequestKind {
            type Response = ResponseKind;

            /// Panics for an API that has neither a rule nor a place in [`OPEN_APIS`]. A test finds such an API.
            fn authorize(&mut self, check: &RequestCheck) -> Decision<ResponseKind> {
                match self {
                    $(Self::$api(request) => request.authorize(check).widen(|response| match response {
                        ResponseKind::$api(response) => Some(response),
                        _ => None,
                    }),)*
                    _ => unreachable!("the API has no rule"),
                }
            }
        }
    };
}

rules! {
    Produce(ProduceRequest) => records::produce,
    Fetch(FetchRequest) => records::fetch,
    ListOffsets(ListOffsetsRequest) => records::list_offsets,
    OffsetForLeaderEpoch(OffsetForLeaderEpochRequest) => records::offset_for_leader_epoch,
    DeleteRecords(DeleteRecordsRequest) => records::delete_records,
    DescribeProducers(DescribeProducersRequest) => records::describe_producers,
    Metadata(MetadataRequest) => topics::metadata,
    DescribeTopicPartitions(DescribeTopicPartitionsRequest) => topics::describe_topic_partitions,
    CreateTopics(CreateTopicsRequest) => topics::create_topics,
    DeleteTopics(DeleteTopicsRequest) => topics::delete_topics,
    CreatePartitions(CreatePartitionsRequest) => topics::create_partitions,
    DescribeConfigs(DescribeConfigsRequest) => configs::describe,
    AlterConfigs(AlterConfigsRequest) => configs::alter,
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest) => configs::alter_incrementally,
    ListConfigResources(ListConfigResourcesRequest) => configs::list_resources,
    FindCoordinator(FindCoordinatorRequest) => groups::find_coordinator,
    JoinGroup(JoinGroupRequest) => groups::join,
    SyncGroup(SyncGroupRequest) => groups::sync,
    Heartbeat(HeartbeatRequest) => groups::heartbeat,
    LeaveGroup(LeaveGroupRequest) => groups::leave,
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest) => groups::consumer_heartbeat,
    DescribeGroups(DescribeGroupsRequest) => groups::describe,
    ConsumerGroupDescribe(ConsumerGroupDescribeRequest) => groups::describe_consumer_groups,
    ListGroups(ListGroupsRequest) => groups::list,
    DeleteGroups(DeleteGroupsRequest) => groups::delete,
    OffsetCommit(OffsetCommitRequest) => offsets::commit,
    TxnOffsetCommit(TxnOffsetCommitRequest) => offsets::commit_in_transaction,
    OffsetFetch(OffsetFetchRequest) => offsets::fetch,
    OffsetDelete(OffsetDeleteRequest) => offsets::delete,
    InitProducerId(InitProducerIdRequest) => transactions::init_producer_id,
    AddPartitionsToTxn(AddPartitionsToTxnRequest) => transactions::add_partitions,
    AddOffsetsToTxn(AddOffsetsToTxnRequest) => transactions::add_offsets,
    EndTxn(EndTxnRequest) => transactions::end,
    WriteTxnMarkers(WriteTxnMarkersRequest) => transactions::write_markers,
    DescribeTransactions(DescribeTransactionsRequest) => transactions::describe,
    ListTransactions(ListTransactionsRequest) => transactions::list,
    DescribeCluster(DescribeClusterRequest) => cluster::describe,
    DescribeQuorum(DescribeQuorumRequest) => cluster::describe_quorum,
    DescribeLogDirs(DescribeLogDirsRequest) => cluster::describe_log_dirs,
    ElectLeaders(ElectLeadersRequest) => cluster::elect_leaders,
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest) => cluster::alter_reassignments,
    ListPartitionReassignments(ListPartitionReassignmentsRequest) => cluster::list_reassignments,
    DescribeAcls(DescribeAclsRequest) => cluster::describe_acls,
    CreateAcls(CreateAclsRequest) => cluster::create_acls,
    DeleteAcls(DeleteAclsRequest) => cluster::delete_acls,
    DescribeUserScramCredentials(DescribeUserScramCredentialsRequest) => cluster::describe_credentials,
    AlterUserScramCredentials(AlterUserScramCredentialsRequest) => cluster::alter_credentials,
    DescribeClientQuotas(DescribeClientQuotasRequest) => cluster::describe_quotas,
    AlterClientQuotas(AlterClientQuotasRequest) => cluster::alter_quotas,
}
