//! The rules of the APIs for the configs of topics, groups and brokers.

use chronik_model::acl::Operation::{AlterConfigs, DescribeConfigs};
use chronik_model::acl::{Action, Operation};
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, ListConfigResourcesRequest,
    ListConfigResourcesResponse, alter_configs_response, incremental_alter_configs_response,
};

use super::check::error_code;
use super::{Check, Decision};
use crate::broker::handlers::describe_configs::{GROUP, TOPIC};

/// The configs of brokers, loggers and client metrics belong to the cluster.
fn action(operation: Operation, resource_type: i8, name: &str) -> Action<'_> {
    match resource_type {
        TOPIC => operation.topic(name),
        GROUP => operation.group(name),
        _ => operation.cluster(),
    }
}

pub(super) fn describe(
    request: &mut DescribeConfigsRequest,
    check: &Check,
) -> Decision<DescribeConfigsResponse> {
    let denied = check.take_denied(&mut request.resources, |resource| {
        action(
            DescribeConfigs,
            resource.resource_type,
            &resource.resource_name,
        )
    });
    let errors = denied.into_iter().map(|resource| {
        DescribeConfigsResult::default()
            .with_error_code(error_code(action(
                DescribeConfigs,
                resource.resource_type,
                "",
            )))
            .with_error_message(None)
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
    });
    Decision::partial(&request.resources, errors.collect(), |response| {
        &mut response.results
    })
}

pub(super) fn alter(
    request: &mut AlterConfigsRequest,
    check: &Check,
) -> Decision<AlterConfigsResponse> {
    let denied = check.take_denied(&mut request.resources, |resource| {
        action(
            AlterConfigs,
            resource.resource_type,
            &resource.resource_name,
        )
    });
    let errors = denied.into_iter().map(|resource| {
        alter_configs_response::AlterConfigsResourceResponse::default()
            .with_error_code(error_code(action(AlterConfigs, resource.resource_type, "")))
            .with_error_message(None)
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
    });
    Decision::partial(&request.resources, errors.collect(), |response| {
        &mut response.responses
    })
}

pub(super) fn alter_incrementally(
    request: &mut IncrementalAlterConfigsRequest,
    check: &Check,
) -> Decision<IncrementalAlterConfigsResponse> {
    let denied = check.take_denied(&mut request.resources, |resource| {
        action(
            AlterConfigs,
            resource.resource_type,
            &resource.resource_name,
        )
    });
    let errors = denied.into_iter().map(|resource| {
        incremental_alter_configs_response::AlterConfigsResourceResponse::default()
            .with_error_code(error_code(action(AlterConfigs, resource.resource_type, "")))
            .with_error_message(None)
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
    });
    Decision::partial(&request.resources, errors.collect(), |response| {
        &mut response.responses
    })
}

pub(super) fn list_resources(
    _: &ListConfigResourcesRequest,
    check: &Check,
) -> Decision<ListConfigResourcesResponse> {
    check.require(DescribeConfigs.cluster(), |code| {
        ListConfigResourcesResponse::default().with_error_code(code)
    })
}
