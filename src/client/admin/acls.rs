//! Lists, creates and deletes ACLs (KIP-140). Each call fails if no valid response arrives, or if the broker returns an
//! error code.

use std::collections::BTreeSet;

use chronik_model::acl::{
    Acl, Operation, PatternType, Permission, Principal, ResourcePattern, ResourceType,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use super::Admin;
use crate::CallError;

/// In a filter, this number matches every value.
const ANY: i8 = 1;

impl Admin {
    /// All ACLs of the cluster.
    pub async fn acls(&self) -> Result<BTreeSet<Acl>, CallError> {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let answer = self.call(request).await?;
        self.check(answer.error_code, answer.error_message.as_ref())?;
        let acls = answer.resources.iter().flat_map(|resource| {
            let entries = resource.acls.iter();
            entries.filter_map(|entry| read_acl(resource, entry))
        });
        Ok(acls.collect())
    }

    /// An ACL that exists already is no error.
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<(), CallError> {
        let creations = acls.iter().map(|acl| {
            AclCreation::default()
                .with_resource_type(acl.pattern.resource_type.code())
                .with_resource_name(acl.pattern.name.clone().into())
                .with_resource_pattern_type(acl.pattern.pattern_type.code())
                .with_principal(acl.principal.0.clone().into())
                .with_host(acl.host.clone().into())
                .with_operation(acl.operation.code())
                .with_permission_type(acl.permission.code())
        });
        let request = CreateAclsRequest::default().with_creations(creations.collect());
        for result in self.call(request).await?.results {
            self.check(result.error_code, result.error_message.as_ref())?;
        }
        Ok(())
    }

    /// An ACL that does not exist is no error.
    pub async fn delete_acls(&self, acls: &[Acl]) -> Result<(), CallError> {
        let filters = acls.iter().map(|acl| {
            DeleteAclsFilter::default()
                .with_resource_type_filter(acl.pattern.resource_type.code())
                .with_resource_name_filter(Some(acl.pattern.name.clone().into()))
                .with_pattern_type_filter(acl.pattern.pattern_type.code())
                .with_principal_filter(Some(acl.principal.0.clone().into()))
                .with_host_filter(Some(acl.host.clone().into()))
                .with_operation(acl.operation.code())
                .with_permission_type(acl.permission.code())
        });
        let request = DeleteAclsRequest::default().with_filters(filters.collect());
        for result in self.call(request).await?.filter_results {
            self.check(result.error_code, result.error_message.as_ref())?;
        }
        Ok(())
    }
}

/// `None` if a number is unknown.
fn read_acl(resource: &DescribeAclsResource, entry: &AclDescription) -> Option<Acl> {
    Some(Acl {
        pattern: ResourcePattern {
            resource_type: ResourceType::from_code(resource.resource_type)?,
            name: resource.resource_name.to_string(),
            pattern_type: PatternType::from_code(resource.pattern_type)?,
        },
        principal: Principal(entry.principal.to_string()),
        host: entry.host.to_string(),
        operation: Operation::from_code(entry.operation)?,
        permission: Permission::from_code(entry.permission_type)?,
    })
}
