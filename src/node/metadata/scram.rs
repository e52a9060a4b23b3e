//! What a broker stores of a SCRAM password (RFC 5802, section 3).

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use chronik_model::security::{Mechanism, Secret};
use chronik_platform::host;
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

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
        Self::with_salt(
            mechanism,
            password,
            &host::random::<[u8; 16]>(),
            Self::MIN_ITERATIONS,
        )
    }

    pub(crate) fn with_salt(
        mechanism: Mechanism,
        password: &Secret,
        salt: &[u8],
        iterations: u32,
    ) -> Self {
        let (algorithm, derivation) = algorithms(mechanism);
        let mut salted = vec![0; algorithm.digest_algorithm().output_len()];
        let rounds = NonZeroU32::new(iterations).expect("a credential has at least MIN_ITERATIONS");
        pbkdf2::derive(derivation, rounds, salt, password.0.as_bytes(), &mut salted);
        Self::of_salted(mechanism, iterations, salt, &salted)
    }

    /// Whether the credential was made from this password. This takes some milliseconds.
    pub(crate) fn is_of(&self, mechanism: Mechanism, password: &Secret) -> bool {
        let derived = Self::with_salt(mechanism, password, &self.salt, self.iterations);
        derived.stored_key.ct_eq(&self.stored_key).into()
    }

    /// Checks a client's proof for the `signed` messages of a login. Returns the server's signature of them; `None` if the
    /// proof is wrong.
    pub(crate) fn answer_proof(
        &self,
        mechanism: Mechanism,
        signed: &str,
        proof: &[u8],
    ) -> Option<hmac::Tag> {
        let (algorithm, _) = algorithms(mechanism);
        let sign = |key: &[u8]| hmac::sign(&hmac::Key::new(algorithm, key), signed.as_bytes());
        let client_signature = sign(&self.stored_key);
        let client_key: Vec<u8> = proof
            .iter()
            .zip(client_signature.as_ref())
            .map(|(proof_byte, signature_byte)| proof_byte ^ signature_byte)
            .collect();
        let stored_key = digest::digest(algorithm.digest_algorithm(), &client_key);
        let is_right = proof.len() == client_key.len()
            && bool::from(stored_key.as_ref().ct_eq(&self.stored_key));
        is_right.then(|| sign(&self.server_key))
    }
}
