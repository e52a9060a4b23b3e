//! Maps each request type to its response type.
//!
//! The table at the end has one row for each API that this client uses, with the highest version that
//! it sends. A connection chooses a lower one for a broker that offers less.

use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse, ApiKey, ApiVersionsRequest, ApiVersionsResponse,
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, CreateAclsRequest, CreateAclsResponse, CreatePartitionsRequest,
    CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse, DeleteAclsRequest,
    DeleteAclsResponse, DeleteGroupsRequest, DeleteGroupsResponse, DeleteRecordsRequest,
    DeleteRecordsResponse, DeleteTopicsRequest, DeleteTopicsResponse, DescribeAclsRequest,
    DescribeAclsResponse, DescribeConfigsRequest, DescribeConfigsResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeProducersRequest, DescribeProducersResponse, DescribeQuorumRequest,
    DescribeQuorumResponse, ElectLeadersRequest, ElectLeadersResponse, EndTxnRequest,
    EndTxnResponse, FetchRequest, FetchResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    HeartbeatRequest, HeartbeatResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, InitProducerIdRequest, InitProducerIdResponse,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest,
    ListGroupsResponse, ListOffsetsRequest, ListOffsetsResponse, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, ListTransactionsRequest, ListTransactionsResponse,
    MetadataRequest, MetadataResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest, OffsetFetchResponse,
    ProduceRequest, ProduceResponse, RequestKind, ResponseKind, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse, SyncGroupRequest,
    SyncGroupResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

pub trait Api: Sized + Into<RequestKind> {
    const KEY: ApiKey;
    const VERSION: i16;
    type Answer;
    /// The version to send to a broker whose highest one is `highest`.
    fn version(&self, highest: i16) -> i16 {
        Self::VERSION.min(highest)
    }
    /// Extracts the response; `None` if it belongs to another API.
    fn answer(kind: ResponseKind) -> Option<Self::Answer>;
}

macro_rules! apis {
    ($($name:ident $version:literal $request:ident $response:ident;)*) => {$(
        impl Api for $request {
            const KEY: ApiKey = ApiKey::$name;
            const VERSION: i16 = $version;
            type Answer = $response;

            fn answer(kind: ResponseKind) -> Option<$response> {
                match kind {
                    ResponseKind::$name(answer) => Some(answer),
                    _ => None,
                }
            }
        }
    )*};
}

apis! {
    AddOffsetsToTxn 3 AddOffsetsToTxnRequest AddOffsetsToTxnResponse;
    AddPartitionsToTxn 3 AddPartitionsToTxnRequest AddPartitionsToTxnResponse;
    AlterPartitionReassignments 0 AlterPartitionReassignmentsRequest
        AlterPartitionReassignmentsResponse;
    ListPartitionReassignments 0 ListPartitionReassignmentsRequest
        ListPartitionReassignmentsResponse;
    AlterUserScramCredentials 0 AlterUserScramCredentialsRequest
        AlterUserScramCredentialsResponse;
    ApiVersions 3 ApiVersionsRequest ApiVersionsResponse;
    ConsumerGroupDescribe 0 ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse;
    ConsumerGroupHeartbeat 1 ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse;
    CreateAcls 1 CreateAclsRequest CreateAclsResponse;
    CreatePartitions 1 CreatePartitionsRequest CreatePartitionsResponse;
    CreateTopics 7 CreateTopicsRequest CreateTopicsResponse;
    DeleteAcls 1 DeleteAclsRequest DeleteAclsResponse;
    DeleteGroups 1 DeleteGroupsRequest DeleteGroupsResponse;
    DeleteRecords 1 DeleteRecordsRequest DeleteRecordsResponse;
    DeleteTopics 5 DeleteTopicsRequest DeleteTopicsResponse;
    DescribeAcls 1 DescribeAclsRequest DescribeAclsResponse;
    DescribeConfigs 4 DescribeConfigsRequest DescribeConfigsResponse;
    DescribeGroups 4 DescribeGroupsRequest DescribeGroupsResponse;
    DescribeProducers 0 DescribeProducersRequest DescribeProducersResponse;
    DescribeQuorum 0 DescribeQuorumRequest DescribeQuorumResponse;
    ElectLeaders 1 ElectLeadersRequest ElectLeadersResponse;
    EndTxn 3 EndTxnRequest EndTxnResponse;
    Fetch 11 FetchRequest FetchResponse;
    FindCoordinator 3 FindCoordinatorRequest FindCoordinatorResponse;
    Heartbeat 3 HeartbeatRequest HeartbeatResponse;
    IncrementalAlterConfigs 0 IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse;
    InitProducerId 4 InitProducerIdRequest InitProducerIdResponse;
    JoinGroup 5 JoinGroupRequest JoinGroupResponse;
    LeaveGroup 2 LeaveGroupRequest LeaveGroupResponse;
    ListGroups 2 ListGroupsRequest ListGroupsResponse;
    DescribeLogDirs 4 DescribeLogDirsRequest DescribeLogDirsResponse;
    ListOffsets 6 ListOffsetsRequest ListOffsetsResponse;
    ListTransactions 0 ListTransactionsRequest ListTransactionsResponse;
    Metadata 12 MetadataRequest MetadataResponse;
    OffsetCommit 8 OffsetCommitRequest OffsetCommitResponse;
    OffsetDelete 0 OffsetDeleteRequest OffsetDeleteResponse;
    OffsetFetch 7 OffsetFetchRequest OffsetFetchResponse;
    Produce 9 ProduceRequest ProduceResponse;
    SaslAuthenticate 1 SaslAuthenticateRequest SaslAuthenticateResponse;
    SaslHandshake 1 SaslHandshakeRequest SaslHandshakeResponse;
    SyncGroup 3 SyncGroupRequest SyncGroupResponse;
    TxnOffsetCommit 3 TxnOffsetCommitRequest TxnOffsetCommitResponse;
}

/// A request in another version than the one in the table above.
#[derive(Debug, Clone)]
pub struct InVersion<R> {
    pub version: i16,
    pub request: R,
}

impl<R: Into<RequestKind>> From<InVersion<R>> for RequestKind {
    fn from(versioned: InVersion<R>) -> Self {
        versioned.request.into()
    }
}

impl<R: Api> Api for InVersion<R> {
    const KEY: ApiKey = R::KEY;
    const VERSION: i16 = R::VERSION;
    type Answer = R::Answer;

    /// A version above that of the table is never lowered, because it belongs to another protocol.
    fn version(&self, highest: i16) -> i16 {
        if self.version > R::VERSION {
            self.version
        } else {
            self.version.min(highest)
        }
    }

    fn answer(kind: ResponseKind) -> Option<R::Answer> {
        R::answer(kind)
    }
}
