//! DescribeAcls (29), CreateAcls (30) and DeleteAcls (31), as in KIP-140 and KIP-290. Without an authorizer, each gets
//! SECURITY_DISABLED.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_model::acl::{
    Acl, Operation, PatternType, Permission, Principal, ResourcePattern, ResourceType,
};
use chronik_model::{Limit, defaults};
use chronik_ports::report_limit;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::text;
use crate::cluster::{ApiError, Cluster, change_acls};
use crate::metadata::Command;

/// Each check of a request reads all ACLs.
const MAX_ACLS: usize = 10_000;
/// For the names in an ACL, which every node keeps in memory.
const MAX_NAME_BYTES: usize = 1024;
/// Each filter of DeleteAcls is compared with all ACLs, and its result may list all of them.
const MAX_MATCHES: usize = 10 * MAX_ACLS;
/// In a filter, this number matches every value.
const ANY: i8 = 1;
/// A filter with this pattern type matches the ACLs that apply to the resource of its name.
const MATCH: i8 = 2;

/// Lists the ACLs that match the filter. They may be out of date if this node reaches no controller.
pub(crate) async fn describe(
    cluster: &Cluster,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let response = DescribeAclsResponse::default();
    if let Err(error) = require_authorizer(cluster) {
        return response
            .with_error_code(error.code.code())
            .with_error_message(Some(text(error.message)));
    }
    cluster.confirm_metadata().await;
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(request.resource_type_filter)
        .with_resource_name_filter(request.resource_name_filter)
        .with_pattern_type_filter(request.pattern_type_filter)
        .with_principal_filter(request.principal_filter)
        .with_host_filter(request.host_filter)
        .with_operation(request.operation)
        .with_permission_type(request.permission_type);
    let image = cluster.image();
    let found = matching(&image.acls, &filter);
    let resources = found.chunk_by(|one, next| one.pattern == next.pattern);
    response
        .with_error_message(None)
        .with_resources(resources.map(described_resource).collect())
}

/// Creates the valid ACLs. An ACL that exists already is no error.
pub(crate) async fn create(cluster: &Cluster, request: &CreateAclsRequest) -> CreateAclsResponse {
    let read: Vec<_> = request.creations.iter().map(read_acl).collect();
    let created = store(cluster, read.iter().flatten().cloned().collect()).await;
    let results = read.into_iter().map(|acl| {
        let error = created.clone().and(acl).err();
        AclCreationResult::default()
            .with_error_code(error.as_ref().map_or(0, |error| error.code.code()))
            .with_error_message(error.map(|error| text(error.message)))
    });
    CreateAclsResponse::default().with_results(results.collect())
}

/// Deletes the ACLs that match any filter, and lists them for each filter.
pub(crate) async fn delete(cluster: &Cluster, request: &DeleteAclsRequest) -> DeleteAclsResponse {
    let result = DeleteAclsFilterResult::default().with_error_message(None);
    let results = match remove(cluster, &request.filters).await {
        Ok(removed) => removed
            .iter()
            .zip(&request.filters)
            .map(|(acls, filter)| {
                if has_unknown_code(filter) {
                    return DeleteAclsFilterResult::default()
                        .with_error_code(ResponseError::InvalidRequest.code())
                        .with_error_message(Some(text("the filter has an unknown value")));
                }
                result
                    .clone()
                    .with_matching_acls(acls.iter().map(deleted_acl).collect())
            })
            .collect(),
        Err(error) => {
            let failed = result
                .with_error_code(error.code.code())
                .with_error_message(Some(text(error.message)));
            vec![failed; request.filters.len()]
        }
    };
    DeleteAclsResponse::default().with_filter_results(results)
}

fn require_authorizer(cluster: &Cluster) -> Result<(), ApiError> {
    if cluster.spec().security.has_authorizer {
        return Ok(());
    }
    let message =
        "no authorizer is configured; `acls = []` under [security] in chronik.toml turns it on";
    Err(ApiError::new(ResponseError::SecurityDisabled, message))
}

/// The ACLs with all committed changes. This also waits for the end of an election, so that the change which follows is
/// not sent to a leader that is cut off.
async fn current_acls(cluster: &Cluster) -> Result<Arc<BTreeSet<Acl>>, ApiError> {
    require_authorizer(cluster)?;
    if !cluster
        .confirm_metadata_within(defaults::FENCING_TIMEOUT)
        .await
    {
        let message = "this broker reaches no controller";
        return Err(ApiError::new(ResponseError::RequestTimedOut, message));
    }
    Ok(cluster.image().acls.clone())
}

async fn store(cluster: &Cluster, acls: Vec<Acl>) -> Result<(), ApiError> {
    let known = current_acls(cluster).await?;
    let added = acls.iter().filter(|acl| !known.contains(acl)).count();
    if added > 0 && known.len() + added > MAX_ACLS {
        report_limit(Limit::Acls(MAX_ACLS));
        let message = format!("a cluster can have at most {MAX_ACLS} ACLs");
        return Err(ApiError::new(ResponseError::PolicyViolation, message));
    }
    change_acls(cluster, &Command::CreateAcls { acls }).await
}

/// Commits a command even if nothing matches. An earlier request may have timed out, and some nodes may still lack its change.
async fn remove(
    cluster: &Cluster,
    filters: &[DeleteAclsFilter],
) -> Result<Vec<Vec<Acl>>, ApiError> {
    let known = current_acls(cluster).await?;
    let mut removed = Vec::new();
    let mut matches = 0;
    for filter in filters {
        let found = matching(&known, filter);
        matches += found.len();
        if matches > MAX_MATCHES || removed.len() == MAX_ACLS {
            let message = "the request has too many filters, or they match too many ACLs";
            return Err(ApiError::new(ResponseError::PolicyViolation, message));
        }
        removed.push(found.into_iter().cloned().collect::<Vec<_>>());
    }
    let acls = BTreeSet::from_iter(removed.concat()).into_iter().collect();
    change_acls(cluster, &Command::DeleteAcls { acls }).await?;
    Ok(removed)
}

fn read_acl(creation: &AclCreation) -> Result<Acl, ApiError> {
    let invalid = |why: &str| ApiError::new(ResponseError::InvalidRequest, why);
    let names = [&creation.resource_name, &creation.principal, &creation.host];
    if names.iter().any(|name| name.len() > MAX_NAME_BYTES) {
        return Err(invalid(
            "the resource name, the principal or the host is too long",
        ));
    }
    let acl = Acl {
        pattern: ResourcePattern {
            resource_type: ResourceType::from_code(creation.resource_type)
                .ok_or_else(|| invalid("invalid resource type"))?,
            name: creation.resource_name.to_string(),
            pattern_type: PatternType::from_code(creation.resource_pattern_type)
                .ok_or_else(|| invalid("the pattern type must be LITERAL or PREFIXED"))?,
        },
        principal: Principal(creation.principal.to_string()),
        host: creation.host.to_string(),
        operation: Operation::from_code(creation.operation)
            .ok_or_else(|| invalid("invalid operation"))?,
        permission: Permission::from_code(creation.permission_type)
            .ok_or_else(|| invalid("the permission type must be ALLOW or DENY"))?,
    };
    acl.check().map_err(|error| invalid(&error.to_string()))?;
    Ok(acl)
}

/// Such a filter matches nothing.
fn has_unknown_code(filter: &DeleteAclsFilter) -> bool {
    let resource = filter.resource_type_filter;
    let pattern = filter.pattern_type_filter;
    let permission = filter.permission_type;
    (resource != ANY && ResourceType::from_code(resource).is_none())
        || (![ANY, MATCH].contains(&pattern) && PatternType::from_code(pattern).is_none())
        || (filter.operation != ANY && Operation::from_code(filter.operation).is_none())
        || (permission != ANY && Permission::from_code(permission).is_none())
}

fn matching<'a>(acls: &'a BTreeSet<Acl>, filter: &DeleteAclsFilter) -> Vec<&'a Acl> {
    acls.iter().filter(|acl| is_match(acl, filter)).collect()
}

fn is_match(acl: &Acl, filter: &DeleteAclsFilter) -> bool {
    let has_code = |wanted: i8, code: i8| wanted == ANY || wanted == code;
    let has_text = |wanted: &Option<StrBytes>, text: &str| {
        wanted.as_deref().is_none_or(|wanted| wanted == text)
    };
    let pattern = &acl.pattern;
    let name = &filter.resource_name_filter;
    let has_pattern = match filter.pattern_type_filter {
        MATCH => name.as_deref().is_none_or(|name| pattern.includes(name)),
        wanted => has_code(wanted, pattern.pattern_type.code()) && has_text(name, &pattern.name),
    };
    has_pattern
        && has_code(filter.resource_type_filter, pattern.resource_type.code())
        && has_text(&filter.principal_filter, &acl.principal.0)
        && has_text(&filter.host_filter, &acl.host)
        && has_code(filter.operation, acl.operation.code())
        && has_code(filter.permission_type, acl.permission.code())
}

/// All of `acls` have the same pattern.
fn described_resource(acls: &[&Acl]) -> DescribeAclsResource {
    let pattern = &acls[0].pattern;
    let entries = acls.iter().map(|acl| {
        AclDescription::default()
            .with_principal(text(&acl.principal.0))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    DescribeAclsResource::default()
        .with_resource_type(pattern.resource_type.code())
        .with_resource_name(text(&pattern.name))
        .with_pattern_type(pattern.pattern_type.code())
        .with_acls(entries.collect())
}

fn deleted_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.pattern.resource_type.code())
        .with_resource_name(text(&acl.pattern.name))
        .with_pattern_type(acl.pattern.pattern_type.code())
        .with_principal(text(&acl.principal.0))
        .with_host(text(&acl.host))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}
