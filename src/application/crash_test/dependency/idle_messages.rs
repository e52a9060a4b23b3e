//! Recognizes the messages that a service also sends without any input, such as the pings of a connection pool.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

/// With this many contents of one length, the contents vary, as with a request id or with TLS.
const MAX_CONTENTS: usize = 3;

/// By length: the hashes of the contents. They never leave the memory.
#[derive(Debug, Default)]
pub(super) struct IdleMessages(HashMap<usize, HashSet<u64>>);

impl IdleMessages {
    pub(super) fn insert(&mut self, message: &[u8]) {
        if !self.contains(message) {
            self.0
                .entry(message.len())
                .or_default()
                .insert(hash(message));
        }
    }

    pub(super) fn contains(&self, message: &[u8]) -> bool {
        self.0
            .get(&message.len())
            .is_some_and(|known| known.len() >= MAX_CONTENTS || known.contains(&hash(message)))
    }
}

fn hash(message: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    message.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ping_is_known_by_its_content_or_by_its_length_if_the_content_varies() {
        let mut idle = IdleMessages::default();
        for ping in ["PING", "PING", "PING", "hello 1", "hello 2", "hello 3"] {
            idle.insert(ping.as_bytes());
        }
        assert!(idle.contains(b"PING") && idle.contains(b"hello 4"));
        assert!(!idle.contains(b"EXEC") && !idle.contains(b"SET order 1"));
    }
}
