//! The rules of the APIs that need a right on the whole cluster.

use std::collections::BTreeSet;

use chronik_model::acl::Operation::{Alter, AlterConfigs, Describe, DescribeConfigs};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse, CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest,
    DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribeClusterRequest, DescribeClusterResponse,
    DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, ElectLeadersRequest,
    ElectLeadersResponse, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

use super::{Decision, RequestCheck};
use crate::broker::handlers::missing_features::quota_errors;

/// The first version of DescribeLogDirs with an error code. Before it, a denial is an empty list.
const LOG_DIRS_ERROR: i16 = 3;
/// The first version of ElectLeaders with an error for the whole request.
const ELECTION_ERROR: i16 = 1;

/// Everyone may list the brokers.
pub(super) fn describe(
    _: &DescribeClusterRequest,
    check: &RequestCheck,
) -> Decision<DescribeClusterResponse> {
    let check = check.clone();
    Decision::allow().amend(move |response: &mut DescribeClusterResponse| {
        check.restrict_cluster(&mut response.cluster_authorized_operations);
    })
}

pub(super) fn describe_quorum(
    _: &DescribeQuorumRequest,
    check: &RequestCheck,
) -> Decision<DescribeQuorumResponse> {
    check.require(Describe.cluster(), |code| {
        DescribeQuorumResponse::default().with_error_code(code)
    })
}

pub(super) fn describe_log_dirs(
    _: &DescribeLogDirsRequest,
    check: &RequestCheck,
) -> Decision<DescribeLogDirsResponse> {
    check.require(Describe.cluster(), |code| {
        DescribeLogDirsResponse::default().with_error_code(if check.version < LOG_DIRS_ERROR {
            0
        } else {
            code
        })
    })
}

pub(super) fn elect_leaders(
    request: &ElectLeadersRequest,
    check: &RequestCheck,
) -> Decision<ElectLeadersResponse> {
    check.require(Alter.cluster(), |code| {
        let topics = request.topic_partitions.iter().flatten().map(|topic| {
            let partitions = topic.partitions.iter().map(|index| {
                PartitionResult::default()
                    .with_partition_id(*index)
                    .with_error_code(code)
            });
            ReplicaElectionResult::default()
                .with_topic(topic.topic.clone())
                .with_partition_result(partitions.collect())
        });
        ElectLeadersResponse::default()
            .with_error_code(if check.version < ELECTION_ERROR {
                0
            } else {
                code
            })
            .with_replica_election_results(topics.collect())
    })
}

pub(super) fn alter_reassignments(
    request: &AlterPartitionReassignmentsRequest,
    check: &RequestCheck,
) -> Decision<AlterPartitionReassignmentsResponse> {
    check.require(Alter.cluster(), |code| {
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                ReassignablePartitionResponse::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code)
            });
            ReassignableTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        AlterPartitionReassignmentsResponse::default()
            .with_error_code(code)
            .with_responses(topics.collect())
    })
}

pub(super) fn list_reassignments(
    request: &ListPartitionReassignmentsRequest,
    check: &RequestCheck,
) -> Decision<ListPartitionReassignmentsResponse> {
    check.require(Describe.cluster(), |code| {
        let topics = request.topics.iter().flatten().map(|topic| {
            let partitions = topic
                .partition_indexes
                .iter()
                .map(|index| OngoingPartitionReassignment::default().with_partition_index(*index));
            OngoingTopicReassignment::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        ListPartitionReassignmentsResponse::default()
            .with_error_code(code)
            .with_topics(topics.collect())
    })
}

pub(super) fn describe_acls(
    _: &DescribeAclsRequest,
    check: &RequestCheck,
) -> Decision<DescribeAclsResponse> {
    check.require(Describe.cluster(), |code| {
        DescribeAclsResponse::default().with_error_code(code)
    })
}

pub(super) fn create_acls(
    request: &CreateAclsRequest,
    check: &RequestCheck,
) -> Decision<CreateAclsResponse> {
    check.require(Alter.cluster(), |code| {
        let result = AclCreationResult::default().with_error_code(code);
        CreateAclsResponse::default().with_results(vec![result; request.creations.len()])
    })
}

pub(super) fn delete_acls(
    request: &DeleteAclsRequest,
    check: &RequestCheck,
) -> Decision<DeleteAclsResponse> {
    check.require(Alter.cluster(), |code| {
        let result = DeleteAclsFilterResult::default().with_error_code(code);
        DeleteAclsResponse::default().with_filter_results(vec![result; request.filters.len()])
    })
}

pub(super) fn describe_credentials(
    request: &DescribeUserScramCredentialsRequest,
    check: &RequestCheck,
) -> Decision<DescribeUserScramCredentialsResponse> {
    check.require(Describe.cluster(), |code| {
        let result = DescribeUserScramCredentialsResult::default().with_error_code(code);
        DescribeUserScramCredentialsResponse::default()
            .with_error_code(code)
            .with_results(vec![result; request.users.as_ref().map_or(0, Vec::len)])
    })
}

pub(super) fn alter_credentials(
    request: &AlterUserScramCredentialsRequest,
    check: &RequestCheck,
) -> Decision<AlterUserScramCredentialsResponse> {
    check.require(Alter.cluster(), |code| {
        let deleted = request.deletions.iter().map(|deletion| &deletion.name);
        let changed = request.upsertions.iter().map(|upsertion| &upsertion.name);
        let users: BTreeSet<_> = deleted.chain(changed).collect();
        let results = users.into_iter().map(|user| {
            AlterUserScramCredentialsResult::default()
                .with_user(user.clone())
                .with_error_code(code)
        });
        AlterUserScramCredentialsResponse::default().with_results(results.collect())
    })
}

pub(super) fn describe_quotas(
    _: &DescribeClientQuotasRequest,
    check: &RequestCheck,
) -> Decision<DescribeClientQuotasResponse> {
    check.require(DescribeConfigs.cluster(), |code| {
        DescribeClientQuotasResponse::default()
            .with_error_code(code)
            .with_entries(None)
    })
}

pub(super) fn alter_quotas(
    request: &AlterClientQuotasRequest,
    check: &RequestCheck,
) -> Decision<AlterClientQuotasResponse> {
    check.require(AlterConfigs.cluster(), |_| {
        quota_errors(request, ResponseError::ClusterAuthorizationFailed, None)
    })
}
