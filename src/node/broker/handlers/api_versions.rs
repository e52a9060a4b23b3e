//! ApiVersions (18): the supported APIs and their versions (KIP-35, KIP-511).

use chronik_protocol::api::{SUPPORTED_APIS, SupportedApi};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::StrBytes;

/// The first version in which clients send their software name, and get the features.
const NAMED_SINCE: i16 = 3;
/// The first version whose clients can read a feature with the minimum version 0 (KAFKA-17492).
const FEATURES_FROM_ZERO: i16 = 4;

/// The level of each feature. The first tells clients that Produce adds partitions to transactions and that EndTxn
/// returns a new epoch (KIP-890), the second that groups may use ConsumerGroupHeartbeat (KIP-848).
const FEATURES: [(&str, i16); 2] = [("transaction.version", 2), ("group.version", 1)];

/// Handles ApiVersions: lists the supported APIs and their versions. Responds with `InvalidRequest` if the client's
/// software name or version (KIP-511) is malformed.
pub(crate) fn handle(version: i16, request: &ApiVersionsRequest) -> ApiVersionsResponse {
    let names = [
        &request.client_software_name,
        &request.client_software_version,
    ];
    if version >= NAMED_SINCE && !names.into_iter().all(|name| is_software_name(name)) {
        return ApiVersionsResponse::default()
            .with_error_code(ResponseError::InvalidRequest.code());
    }
    let response = ApiVersionsResponse::default()
        .with_api_keys(SUPPORTED_APIS.iter().copied().map(advertised).collect());
    with_features(version, response)
}

fn with_features(version: i16, response: ApiVersionsResponse) -> ApiVersionsResponse {
    if version < NAMED_SINCE {
        return response;
    }
    let finalized = FEATURES.map(|(name, level)| {
        FinalizedFeatureKey::default()
            .with_name(StrBytes::from_static_str(name))
            .with_min_version_level(level)
            .with_max_version_level(level)
    });
    let response = response
        .with_finalized_features_epoch(0)
        .with_finalized_features(finalized.into());
    if version < FEATURES_FROM_ZERO {
        return response;
    }
    let supported = FEATURES.map(|(name, level)| {
        SupportedFeatureKey::default()
            .with_name(StrBytes::from_static_str(name))
            .with_min_version(0)
            .with_max_version(level)
    });
    response.with_supported_features(supported.into())
}

/// Builds the error response to an ApiVersions request whose version this broker does not support. The response lists
/// the versions with which the client can retry (KIP-511). It must be encoded as version 0.
pub(crate) fn unsupported_version() -> ApiVersionsResponse {
    let own = SUPPORTED_APIS
        .iter()
        .filter(|row| row.key == ApiKey::ApiVersions);
    ApiVersionsResponse::default()
        .with_error_code(ResponseError::UnsupportedVersion.code())
        .with_api_keys(own.copied().map(advertised).collect())
}

fn advertised(row: SupportedApi) -> ApiVersion {
    ApiVersion::default()
        .with_api_key(row.key as i16)
        .with_min_version(row.advertised_min)
        .with_max_version(row.max)
}

/// Whether a software name or version matches `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?`, as in
/// Apache Kafka.
fn is_software_name(name: &str) -> bool {
    let ends = [name.chars().next(), name.chars().last()];
    let closed = ends
        .iter()
        .all(|end| end.is_some_and(|end| end.is_ascii_alphanumeric()));
    closed
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::ResponseKind;

    use super::super::fixture::encodes_at_all_versions;
    use super::super::text;
    use super::*;

    fn named(name: &str, version: &str) -> ApiVersionsRequest {
        ApiVersionsRequest::default()
            .with_client_software_name(text(name))
            .with_client_software_version(text(version))
    }

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::ApiVersions, |version| {
            let mut answers = vec![
                handle(version, &named("rdkafka", "2.1-x")),
                handle(version, &named("", "")),
            ];
            // This response always has a body of version 0.
            answers.extend((version == 0).then(unsupported_version));
            answers.into_iter().map(ResponseKind::ApiVersions).collect()
        });
    }

    #[test]
    fn the_api_versions_response_lists_zero_as_the_minimum_produce_version() {
        let answer = handle(3, &named("a", "1"));
        assert_eq!(answer.error_code, 0);
        assert_eq!(answer.api_keys.len(), SUPPORTED_APIS.len());
        let produce = answer.api_keys.iter().find(|api| api.api_key == 0).unwrap();
        assert_eq!(produce.min_version, 0);
    }

    #[test]
    fn the_api_versions_response_advertises_transaction_version_2() {
        for version in 0..=4 {
            let answer = handle(version, &named("a", "1"));
            let levels: Vec<i16> = answer
                .finalized_features
                .iter()
                .map(|feature| feature.max_version_level)
                .collect();
            assert_eq!(levels, if version < 3 { vec![] } else { vec![2, 1] });
            let supported = answer.supported_features.len();
            assert_eq!(supported, 2 * usize::from(version >= 4));
        }
    }

    #[test]
    fn api_versions_v3_rejects_an_invalid_client_software_name_or_version() {
        for bad in ["", "-a", "a-", "a b", "a\n", "ü"] {
            assert_eq!(handle(3, &named(bad, "1")).error_code, 42, "{bad:?}");
            assert_eq!(handle(3, &named("a", bad)).error_code, 42, "{bad:?}");
            assert_eq!(handle(2, &named(bad, "1")).error_code, 0);
        }
        assert_eq!(
            handle(3, &named("apache-kafka-java", "4.1.0")).error_code,
            0
        );
    }

    #[test]
    fn the_unsupported_version_response_lists_only_the_api_versions_api() {
        let answer = unsupported_version();
        assert_eq!(answer.error_code, 35);
        assert_eq!(answer.api_keys.len(), 1);
        assert_eq!(answer.api_keys[0].api_key, 18);
    }
}
