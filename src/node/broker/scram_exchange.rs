//! The messages of a SCRAM login (RFC 5802, section 5), without I/O.
//!
//! ```text
//! client: n,,n=USER,r=NONCE[,EXTENSION...]     server: r=LONGER NONCE,s=SALT,i=ITERATIONS
//! client: c=HEADER,r=LONGER NONCE,p=PROOF      server: v=SIGNATURE
//! ```
//! Both sides sign the exact text of the messages. The crate rsasl builds that text again without the extensions, so it
//! refuses each login that has one.

use base64::prelude::{BASE64_STANDARD, Engine};
use chronik_model::security::Mechanism;

use crate::metadata::scram::ScramCredential;

/// The client's first message.
pub(super) struct ClientFirst<'a> {
    pub user: String,
    /// Such as `n,,`. The client's last message repeats it.
    header: &'a str,
    /// The message after the header.
    body: &'a str,
    nonce: &'a str,
}

/// The server's first message, with all that the client's proof is checked against.
pub(super) struct Challenge<'a> {
    pub message: String,
    first: ClientFirst<'a>,
    nonce: String,
    credential: ScramCredential,
}

impl<'a> ClientFirst<'a> {
    /// `None` if the message is malformed, or asks for channel binding, another identity or a delegation token (KIP-48).
    /// Like Kafka, this ignores all other extensions.
    pub(super) fn parse(message: &'a [u8]) -> Option<Self> {
        let message = str::from_utf8(message).ok()?;
        let (binding, rest) = message.split_once(',')?;
        let (acts_as, body) = rest.split_once(',')?;
        let mut attributes = body.split(',');
        let user = attributes.next()?.strip_prefix("n=")?;
        let nonce = attributes.next()?.strip_prefix("r=")?;
        let is_valid = matches!(binding, "n" | "y")
            && (acts_as.is_empty() || acts_as.strip_prefix("a=") == Some(user))
            && !nonce.is_empty()
            && attributes.all(can_be_ignored);
        is_valid.then(|| Self {
            user: user.replace("=2C", ",").replace("=3D", "="),
            header: &message[..message.len() - body.len()],
            body,
            nonce,
        })
    }

    /// `server_nonce` must be random, printable and without commas.
    pub(super) fn challenge(
        self,
        credential: ScramCredential,
        server_nonce: &str,
    ) -> Challenge<'a> {
        let nonce = format!("{}{server_nonce}", self.nonce);
        let salt = BASE64_STANDARD.encode(&credential.salt);
        Challenge {
            message: format!("r={nonce},s={salt},i={}", credential.iterations),
            first: self,
            nonce,
            credential,
        }
    }
}

/// The name of an extension consists of letters, and its value is not empty.
fn can_be_ignored(extension: &str) -> bool {
    let (name, value) = extension.split_once('=').unwrap_or_default();
    let is_well_formed = !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphabetic())
        && !value.is_empty();
    is_well_formed && !(name == "tokenauth" && value.eq_ignore_ascii_case("true"))
}

impl Challenge<'_> {
    /// Checks the client's last message, and returns the server's. `None` if it is malformed, or its proof is wrong.
    pub(super) fn verify(&self, mechanism: Mechanism, last: &[u8]) -> Option<String> {
        let (without_proof, proof) = str::from_utf8(last).ok()?.rsplit_once(",p=")?;
        let mut attributes = without_proof.split(',');
        let header = BASE64_STANDARD
            .decode(attributes.next()?.strip_prefix("c=")?)
            .ok()?;
        let nonce = attributes.next()?.strip_prefix("r=")?;
        if header != self.first.header.as_bytes() || nonce != self.nonce {
            return None;
        }
        let signed = format!("{},{},{without_proof}", self.first.body, self.message);
        let proof = BASE64_STANDARD.decode(proof).ok()?;
        let signature = self.credential.answer_proof(mechanism, &signed, &proof)?;
        Some(format!("v={}", BASE64_STANDARD.encode(signature)))
    }
}

#[cfg(test)]
mod tests {
    use chronik_model::security::Secret;

    use super::*;

    // The example of RFC 7677, section 3.
    const FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const LAST: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";

    fn log_in(first: &str, last: &str) -> Option<String> {
        let mechanism = Mechanism::ScramSha256;
        let salt = BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let credential =
            ScramCredential::with_salt(mechanism, &Secret("pencil".into()), &salt, 4096);
        ClientFirst::parse(first.as_bytes())?
            .challenge(credential, SERVER_NONCE)
            .verify(mechanism, last.as_bytes())
    }

    #[test]
    fn the_example_of_the_rfc_gets_its_signature() {
        assert_eq!(
            log_in(FIRST, LAST).unwrap(),
            "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
        );
    }

    #[test]
    fn a_changed_or_shortened_message_is_refused() {
        let variants = |message: &'static str| {
            (0..message.len())
                .flat_map(move |at| {
                    let (before, rest) = message.split_at(at);
                    [before.to_owned(), format!("{before}y{}", &rest[1..])]
                })
                .filter(move |variant| variant != message)
        };
        for first in variants(FIRST) {
            assert_eq!(log_in(&first, LAST), None, "{first}");
        }
        for last in variants(LAST) {
            assert_eq!(log_in(FIRST, &last), None, "{last}");
        }
    }

    #[test]
    fn an_extension_is_signed_and_ignored_unless_it_asks_for_a_delegation_token() {
        let first = format!("{FIRST},tokenauth=false");
        let last = LAST.replace(
            "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
            "D62Ht920gVzZp+TlRWJWgmJVKeYb1gHEb6LakpCkPNU=",
        );
        assert!(log_in(&first, &last).is_some());
        assert_eq!(log_in(&first, LAST), None);
        assert!(ClientFirst::parse(format!("{FIRST},tokenauth=true").as_bytes()).is_none());
    }
}
