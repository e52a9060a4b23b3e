//! DescribeClientQuotas (48): always empty, because clients have no quotas.

use kafka_protocol::messages::DescribeClientQuotasResponse;

/// Handles DescribeClientQuotas (KIP-546): always succeeds and lists no quotas.
pub(crate) fn handle() -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse::default().with_error_message(None)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiKey, ResponseKind};

    use super::super::fixture::encodes_at_all_versions;
    use super::*;

    #[test]
    fn the_describe_client_quotas_response_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::DescribeClientQuotas, |_| {
            vec![ResponseKind::DescribeClientQuotas(handle())]
        });
    }
}
