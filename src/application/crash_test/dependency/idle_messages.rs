//! Recognizes the messages that a service also sends without any input, such as the pings of a connection pool.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

/// With this many contents of one kind, the contents vary, as with a request id or with TLS.
const MAX_CONTENTS: usize = 3;

/// The hashes of the contents of each kind of message. They never leave the memory.
#[derive(Debug, Default)]
pub(super) struct IdleMessages(HashMap<MessageKind, HashSet<u64>>);

/// Identifies the repetitions of a message, although its values vary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct MessageKind {
    length: usize,
    shape_hash: u64,
}

/// A message as [`IdleMessages`] compares it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fingerprint {
    kind: MessageKind,
    content_hash: u64,
}

impl Fingerprint {
    /// `shape` is the statement of the message without its values, or empty if the relay cannot read it.
    pub(super) fn new(message: &[u8], shape: &str) -> Self {
        Self {
            kind: MessageKind {
                length: message.len(),
                shape_hash: hash(shape.as_bytes()),
            },
            content_hash: hash(message),
        }
    }
}

impl IdleMessages {
    pub(super) fn insert(&mut self, message: Fingerprint) {
        if !self.contains(message) {
            self.0
                .entry(message.kind)
                .or_default()
                .insert(message.content_hash);
        }
    }

    /// Whether some messages are recognized by their length alone.
    pub(super) fn may_hide_others(&self) -> bool {
        self.0
            .iter()
            .any(|(kind, known)| kind.shape_hash == hash(b"") && known.len() >= MAX_CONTENTS)
    }

    pub(super) fn contains(&self, message: Fingerprint) -> bool {
        self.0.get(&message.kind).is_some_and(|known| {
            known.len() >= MAX_CONTENTS || known.contains(&message.content_hash)
        })
    }
}

fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ping_is_known_by_its_content_or_by_its_length_if_the_content_varies() {
        let mut idle = IdleMessages::default();
        for ping in ["PING", "PING", "PING", "hello 1", "hello 2", "hello 3"] {
            idle.insert(Fingerprint::new(ping.as_bytes(), ""));
        }
        assert!(idle.may_hide_others());
        assert!(
            idle.contains(Fingerprint::new(b"PING", ""))
                && idle.contains(Fingerprint::new(b"hello 4", ""))
        );
        assert!(
            !idle.contains(Fingerprint::new(b"EXEC", ""))
                && !idle.contains(Fingerprint::new(b"SET order 1", ""))
        );
    }

    #[test]
    fn a_varying_statement_hides_no_other_statement_of_its_length() {
        let mut idle = IdleMessages::default();
        for poll in [b"1", b"2", b"3"] {
            idle.insert(Fingerprint::new(poll, "update totals"));
        }
        assert!(idle.contains(Fingerprint::new(b"4", "update totals")));
        assert!(!idle.contains(Fingerprint::new(b"4", "insert into invoices")));
        assert!(!idle.may_hide_others());
    }
}
