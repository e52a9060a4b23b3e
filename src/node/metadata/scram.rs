//! What a broker stores of a SCRAM password (RFC 5802, section 3).

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use chronik_model::security::{Mechanism, Secret};
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};

/// By mechanism, the credentials that AlterUserScramCredentials has set for a user. `None` is a deletion, which also
/// hides the password of the project file.
pub(crate) type ScramChanges = BTreeMap<Mechanism, Option<ScramCredential>>;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ScramCredential {
    pub iterations: u32,
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

impl std::fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("[hidden]")
    }
}

fn algorithms(mechanism: Mechanism) -> (hmac::Algorithm, pbkdf2::Algorithm) {
    match mechanism {
        Mechanism::ScramSha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        _ => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
    }
}

impl ScramCredential {
    /// The fewest iterations that Kafka allows, and its default.
    pub(crate) const MIN_ITERATIONS: u32 = 4096;

    /// Derives the keys from a password that an admin client has salted already (KIP-554).
    pub(crate) fn of_salted(
        mechanism: Mechanism,
        iterations: u32,
        salt: &[u8],
        salted_password: &[u8],
    ) -> Self {
        let (algorithm, _) = algorithms(mechanism);
        let key = hmac::Key::new(algorithm, salted_password);
        let stored_key = digest::digest(
            algorithm.digest_algorithm(),
            hmac::sign(&key, b"Client Key").as_ref(),
        );
        Self {
            iterations,
            salt: salt.to_vec(),
            stored_key: stored_key.as_ref().to_vec(),
            server_key: hmac::sign(&key, b"Server Key").as_ref().to_vec(),
        }
    }

    /// Salts a password, which takes some milliseconds.
    pub(crate) fn of_password(mechanism: Mechanism, password: &Secret) -> Self {
        let (algorithm, derivation) = algorithms(mechanism);
        let salt = rand::random::<[u8; 16]>();
        let mut salted = vec![0; algorithm.digest_algorithm().output_len()];
        let iterations = NonZeroU32::new(Self::MIN_ITERATIONS).expect("the constant is positive");
        pbkdf2::derive(
            derivation,
            iterations,
            &salt,
            password.0.as_bytes(),
            &mut salted,
        );
        Self::of_salted(mechanism, iterations.get(), &salt, &salted)
    }
}
