//! The APIs of features that this broker lacks: quotas (KIP-546) and share groups (KIP-932).

use chronik_model::{MissingFeature, Refusal};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasResponse,
    ShareGroupHeartbeatResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::{HandlerContext, text};

/// Handles DescribeClientQuotas: always succeeds and lists no quotas.
pub(crate) fn describe_quotas() -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse::default().with_error_message(None)
}

/// Handles AlterClientQuotas: each entry gets UNSUPPORTED_VERSION.
pub(crate) fn alter_quotas(
    cx: &HandlerContext,
    request: &AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let message = report(cx, &MissingFeature::Quotas);
    quota_errors(request, ResponseError::UnsupportedVersion, Some(&message))
}

/// The response in which each entry has this error.
pub(crate) fn quota_errors(
    request: &AlterClientQuotasRequest,
    error: ResponseError,
    message: Option<&StrBytes>,
) -> AlterClientQuotasResponse {
    let entries = request.entries.iter().map(|entry| {
        let entity = entry.entity.iter().map(|part| {
            EntityData::default()
                .with_entity_type(part.entity_type.clone())
                .with_entity_name(part.entity_name.clone())
        });
        EntryData::default()
            .with_error_code(error.code())
            .with_error_message(message.cloned())
            .with_entity(entity.collect())
    });
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

/// Handles ShareGroupHeartbeat with UNSUPPORTED_VERSION, as Kafka does while share groups are disabled.
pub(crate) fn share_group_heartbeat(cx: &HandlerContext) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse::default()
        .with_error_code(ResponseError::UnsupportedVersion.code())
        .with_error_message(Some(report(cx, &MissingFeature::ShareGroups)))
}

/// Returns the message for the client.
fn report(cx: &HandlerContext, feature: &MissingFeature) -> StrBytes {
    cx.refusals.report(Refusal::Unsupported(feature.clone()));
    text(format!(
        "chronik-dev does not support {feature}; {}",
        feature.remedy()
    ))
}
