//! GetTelemetrySubscriptions (71) and PushTelemetry (72): this cluster requests no metrics from
//! clients (KIP-714).

use chronik_platform::host;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, PushTelemetryRequest,
    PushTelemetryResponse,
};

/// How long a client waits before it asks again. The default of Kafka's `interval.ms`.
const PUSH_INTERVAL_MS: i32 = 300_000;

/// Responds to GetTelemetrySubscriptions (KIP-714) with an empty subscription, which requests no metrics from the
/// client. Assigns a client instance id if the client has none.
pub(crate) fn subscriptions(
    request: &GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let known = Some(request.client_instance_id).filter(|id| !id.is_nil());
    GetTelemetrySubscriptionsResponse::default()
        .with_client_instance_id(known.unwrap_or_else(host::random_uuid))
        .with_push_interval_ms(PUSH_INTERVAL_MS)
}

/// Handles PushTelemetry (KIP-714) and discards the metrics.
pub(crate) fn push(request: &PushTelemetryRequest) -> PushTelemetryResponse {
    let has_id = !request.client_instance_id.is_nil();
    let error = (!has_id).then_some(ResponseError::InvalidRequest);
    PushTelemetryResponse::default().with_error_code(error.map_or(0, |error| error.code()))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiKey, ResponseKind};

    use super::super::fixture::encodes_at_all_versions;
    use super::*;

    #[test]
    fn the_telemetry_responses_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::GetTelemetrySubscriptions, |_| {
            let answer = subscriptions(&GetTelemetrySubscriptionsRequest::default());
            vec![ResponseKind::GetTelemetrySubscriptions(answer)]
        });
        encodes_at_all_versions(ApiKey::PushTelemetry, |_| {
            let answer = push(&PushTelemetryRequest::default());
            vec![ResponseKind::PushTelemetry(answer)]
        });
    }

    #[test]
    fn a_telemetry_subscription_keeps_the_assigned_client_instance_id() {
        let request = GetTelemetrySubscriptionsRequest::default();
        let id = subscriptions(&request).client_instance_id;
        assert!(!id.is_nil());
        let again = subscriptions(&request.with_client_instance_id(id));
        assert_eq!(again.client_instance_id, id);
        assert_eq!(again.requested_metrics.len(), 0);
    }

    #[test]
    fn push_telemetry_requires_a_client_instance_id() {
        let request = PushTelemetryRequest::default();
        assert_eq!(push(&request).error_code, 42);
        let request = request.with_client_instance_id(host::random_uuid());
        assert_eq!(push(&request).error_code, 0);
    }
}
