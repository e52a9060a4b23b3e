//! DescribeUserScramCredentials (50): there are no users, because SASL is not supported.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use kafka_protocol::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};

use super::text;

/// Handles DescribeUserScramCredentials. There are no users, so each requested user gets `ResourceNotFound`.
pub fn handle(
    request: &DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let users = request.users.iter().flatten().map(|user| {
        DescribeUserScramCredentialsResult::default()
            .with_user(user.name.clone())
            .with_error_code(ResponseError::ResourceNotFound.code())
            .with_error_message(Some(text("there are no users")))
    });
    DescribeUserScramCredentialsResponse::default()
        .with_error_message(None)
        .with_results(users.collect())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
    use kafka_protocol::messages::{ApiKey, ResponseKind};

    use super::super::fixture::encodes_at_all_versions;
    use super::*;

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::DescribeUserScramCredentials, |_| {
            let all = DescribeUserScramCredentialsRequest::default().with_users(None);
            let one = vec![UserName::default().with_name(text("alice"))];
            let one = all.clone().with_users(Some(one));
            assert!(handle(&all).results.is_empty());
            assert_eq!(handle(&one).results[0].error_code, 91);
            vec![ResponseKind::DescribeUserScramCredentials(handle(&one))]
        });
    }
}
