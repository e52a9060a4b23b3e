//! The features that this broker lacks: quotas (KIP-546), share groups (KIP-932), and unsupported APIs and versions.

use chronik_model::{MissingFeature, Refusal};
use chronik_protocol::api::supported_api;
use chronik_protocol::frame::FrameError;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, ApiKey, DescribeClientQuotasResponse,
    ShareGroupHeartbeatResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::{HandlerContext, text};

/// Fetch, which has the most versions, has fewer than 20.
const MAX_PLAUSIBLE_VERSION: i16 = 100;

/// The feature that a frame needs which could not be decoded. `None` if the frame is no request of any Kafka client.
pub(crate) fn of_frame(error: &FrameError) -> Option<MissingFeature> {
    let (FrameError::UnknownApi(head) | FrameError::UnsupportedVersion(head)) = error else {
        return None;
    };
    let api = format!("{:?}", ApiKey::try_from(head.api_key).ok()?);
    let version =
        Some(head.api_version).filter(|version| (0..MAX_PLAUSIBLE_VERSION).contains(version))?;
    Some(match supported_api(head.api_key) {
        Some(supported) if version < supported.min => MissingFeature::OldVersion { api, version },
        _ => MissingFeature::Request { api, version },
    })
}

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
