//! The rules of the APIs for the configs of topics, groups and brokers.

use chronik_model::acl::Operation;
use chronik_model::acl::Operation::{AlterConfigs, DescribeConfigs};
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, ListConfigResourcesRequest,
    ListConfigResourcesResponse, alter_configs_response, incremental_alter_configs_response,
};

use super::decision::take_failed;
use super::{Decision, RequestCheck};
use crate::broker::handlers::describe_configs::{GROUP, TOPIC};

/// The configs of brokers, loggers and client metrics belong to the cluster.
fn resource_error(
    check: &RequestCheck,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Option<i16> {
    check.report_if_denied(match resource_type {
        TOPIC => operation.topic(name),
        GROUP => operation.group(name),
        _ => operation.cluster(),
    })
}

pub(super) fn describe(
    request: &mut DescribeConfigsRequest,
    check: &RequestCheck,
) -> Decision<DescribeConfigsResponse> {
    let errors = take_failed(
        &mut request.resources,
        |part| {
            resource_error(
                check,
                DescribeConfigs,
                part.resource_type,
                &part.resource_name,
            )
        },
        |part, code| {
            DescribeConfigsResult::default()
                .with_error_code(code)
                .with_error_message(None)
                .with_resource_type(part.resource_type)
                .with_resource_name(part.resource_name.clone())
        },
    );
    Decision::partial(&request.resources, errors, |response| &mut response.results)
}

pub(super) fn alter(
    request: &mut AlterConfigsRequest,
    check: &RequestCheck,
) -> Decision<AlterConfigsResponse> {
    let errors = take_failed(
        &mut request.resources,
        |part| resource_error(check, AlterConfigs, part.resource_type, &part.resource_name),
        |part, code| {
            alter_configs_response::AlterConfigsResourceResponse::default()
                .with_error_code(code)
                .with_error_message(None)
                .with_resource_type(part.resource_type)
                .with_resource_name(part.resource_name.clone())
        },
    );
    Decision::partial(&request.resources, errors, |response| {
        &mut response.responses
    })
}

pub(super) fn alter_incrementally(
    request: &mut IncrementalAlterConfigsRequest,
    check: &RequestCheck,
) -> Decision<IncrementalAlterConfigsResponse> {
    let errors = take_failed(
        &mut request.resources,
        |part| resource_error(check, AlterConfigs, part.resource_type, &part.resource_name),
        |part, code| {
            incremental_alter_configs_response::AlterConfigsResourceResponse::default()
                .with_error_code(code)
                .with_error_message(None)
                .with_resource_type(part.resource_type)
                .with_resource_name(part.resource_name.clone())
        },
    );
    Decision::partial(&request.resources, errors, |response| {
        &mut response.responses
    })
}

pub(super) fn list_resources(
    _: &ListConfigResourcesRequest,
    check: &RequestCheck,
) -> Decision<ListConfigResourcesResponse> {
    check.require(DescribeConfigs.cluster(), |code| {
        ListConfigResourcesResponse::default().with_error_code(code)
    })
}
