//! DescribeAcls (29), CreateAcls (30) and DeleteAcls (31): answered as by Kafka without an authorizer (KIP-140).

use kafka_protocol::ResponseError::SecurityDisabled;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsResponse,
};

use super::text;

const MESSAGE: &str = "no authorizer is configured";

/// Returns SECURITY_DISABLED, and no ACLs.
pub(crate) fn describe() -> DescribeAclsResponse {
    DescribeAclsResponse::default()
        .with_error_code(SecurityDisabled.code())
        .with_error_message(Some(text(MESSAGE)))
}

/// Handles CreateAcls: rejects each ACL with `SECURITY_DISABLED`, as Kafka does without an authorizer.
pub(crate) fn create(request: &CreateAclsRequest) -> CreateAclsResponse {
    let refusal = AclCreationResult::default()
        .with_error_code(SecurityDisabled.code())
        .with_error_message(Some(text(MESSAGE)));
    CreateAclsResponse::default().with_results(vec![refusal; request.creations.len()])
}

/// Handles DeleteAcls. This broker has no ACLs, so each filter in the request gets the error SECURITY_DISABLED.
pub(crate) fn delete(request: &DeleteAclsRequest) -> DeleteAclsResponse {
    let refusal = DeleteAclsFilterResult::default()
        .with_error_code(SecurityDisabled.code())
        .with_error_message(Some(text(MESSAGE)));
    DeleteAclsResponse::default().with_filter_results(vec![refusal; request.filters.len()])
}
