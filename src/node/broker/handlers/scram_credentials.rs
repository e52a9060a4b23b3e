//! DescribeUserScramCredentials (50) and AlterUserScramCredentials (51), as in KIP-554.

use std::collections::BTreeMap;

use chronik_model::security::Mechanism;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};

use super::checks::duplicates;
use super::text;
use crate::cluster::{ApiError, Cluster, commit_command};
use crate::metadata::Command;
use crate::metadata::scram::ScramCredential;

/// With their numbers in the protocol.
const MECHANISMS: [(i8, Mechanism); 2] = [(1, Mechanism::ScramSha256), (2, Mechanism::ScramSha512)];
/// As in Kafka.
const MAX_ITERATIONS: u32 = 16_384;
/// For a user name and a salt, which every node keeps in memory.
const MAX_FIELD_BYTES: usize = 1024;

fn credentials_of(cluster: &Cluster, user: &str) -> Vec<CredentialInfo> {
    let image = cluster.image();
    let security = &cluster.spec().security;
    let found = MECHANISMS.into_iter().filter_map(|(number, mechanism)| {
        let iterations = match image
            .scram_users
            .get(user)
            .and_then(|changes| changes.get(&mechanism))
        {
            Some(changed) => changed.as_ref()?.iterations,
            None => security
                .password_of(user.as_bytes())
                .map(|_| ScramCredential::MIN_ITERATIONS)?,
        };
        Some(
            CredentialInfo::default()
                .with_mechanism(number)
                .with_iterations(iterations as i32),
        )
    });
    found.collect()
}

/// Lists the mechanisms and iterations of the requested users, or of all. An unknown user gets an error code.
pub(crate) async fn describe(
    cluster: &Cluster,
    request: &DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    cluster.confirm_metadata().await;
    let image = cluster.image();
    let mut users: Vec<&str> = request
        .users
        .iter()
        .flatten()
        .map(|user| &*user.name)
        .collect();
    let repeated = duplicates(users.iter().copied());
    if users.is_empty() {
        let all = cluster
            .spec()
            .security
            .users()
            .map(|(name, _)| name)
            .chain(image.scram_users.keys().map(String::as_str));
        users.extend(all.filter(|user| !credentials_of(cluster, user).is_empty()));
    }
    users.sort_unstable();
    users.dedup();
    let results = users.into_iter().map(|user| {
        let result = DescribeUserScramCredentialsResult::default().with_user(text(user));
        let error = match credentials_of(cluster, user) {
            _ if repeated.contains(user) => named_twice(),
            credentials if credentials.is_empty() => not_found(),
            credentials => {
                return result
                    .with_error_message(None)
                    .with_credential_infos(credentials);
            }
        };
        result
            .with_error_code(error.code.code())
            .with_error_message(Some(text(error.message)))
    });
    DescribeUserScramCredentialsResponse::default()
        .with_error_message(None)
        .with_results(results.collect())
}

/// Sets and deletes credentials. Each user has its own result. Open connections stay authenticated.
pub(crate) async fn alter(
    cluster: &Cluster,
    request: &AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    cluster.confirm_metadata().await;
    let deletions = request
        .deletions
        .iter()
        .map(|deletion| (&deletion.name, deletion.mechanism, None));
    let upsertions = request
        .upsertions
        .iter()
        .map(|upsertion| (&upsertion.name, upsertion.mechanism, Some(upsertion)));
    let mut commands = BTreeMap::new();
    for (user, mechanism, upsertion) in deletions.chain(upsertions) {
        commands
            .entry(user)
            .and_modify(|first: &mut Result<_, _>| {
                if first.is_ok() {
                    *first = Err(named_twice());
                }
            })
            .or_insert_with(|| command(cluster, user, mechanism, upsertion));
    }
    let mut response = AlterUserScramCredentialsResponse::default();
    for (user, command) in commands {
        let error = async { commit_command(cluster, command?).await }
            .await
            .err();
        response.results.push(
            AlterUserScramCredentialsResult::default()
                .with_user(user.clone())
                .with_error_code(error.as_ref().map_or(0, |error| error.code.code()))
                .with_error_message(error.map(|error| text(error.message))),
        );
    }
    response
}

/// Without an `upsertion`, the command deletes the credential.
fn command(
    cluster: &Cluster,
    user: &str,
    number: i8,
    upsertion: Option<&ScramCredentialUpsertion>,
) -> Result<Command, ApiError> {
    let unacceptable = |why| Err(ApiError::new(ResponseError::UnacceptableCredential, why));
    if !(1..=MAX_FIELD_BYTES).contains(&user.len()) {
        return unacceptable("the user name is empty or too long");
    }
    let (_, mechanism) = MECHANISMS
        .into_iter()
        .find(|(known, _)| *known == number)
        .ok_or_else(|| {
            ApiError::new(
                ResponseError::UnsupportedSaslMechanism,
                "unknown SCRAM mechanism",
            )
        })?;
    let credential = match upsertion {
        None if credentials_of(cluster, user)
            .iter()
            .any(|known| known.mechanism == number) =>
        {
            None
        }
        None => return Err(not_found()),
        Some(new) if new.salt.len() > MAX_FIELD_BYTES => {
            return unacceptable("the salt is too long");
        }
        Some(new)
            if (ScramCredential::MIN_ITERATIONS..=MAX_ITERATIONS)
                .contains(&(new.iterations as u32)) =>
        {
            Some(ScramCredential::of_salted(
                mechanism,
                new.iterations as u32,
                &new.salt,
                &new.salted_password,
            ))
        }
        Some(_) => return unacceptable("expected 4096 to 16384 iterations"),
    };
    Ok(Command::AlterScramUser {
        user: user.to_owned(),
        changes: [(mechanism, credential)].into(),
    })
}

fn named_twice() -> ApiError {
    ApiError::new(
        ResponseError::DuplicateResource,
        "the request names this user more than once",
    )
}

fn not_found() -> ApiError {
    ApiError::new(
        ResponseError::ResourceNotFound,
        "there is no such credential",
    )
}
