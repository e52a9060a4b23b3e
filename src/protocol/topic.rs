//! Validates topic names.
//!
//! The broker checks whether a name already exists or collides with another one.

/// The client id that may write to internal topics, as in Apache Kafka.
pub const ADMIN_CLIENT: &str = "__admin_client";
/// The topic of our Schema Registry. It is not Confluent's `_schemas`, whose records have another format: that registry
/// may use the same cluster.
pub const SCHEMAS_TOPIC: &str = "_chronik_schemas";

/// Kafka's maximum length, so that a directory `<name>-<partition>` fits a file system.
const MAX_LEN: usize = 249;

/// Checks a topic name: 1 to 249 characters of `[a-zA-Z0-9._-]`, but neither `.` nor `..`.
///
/// The error is a reason that can be shown to the user.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    match name {
        "" => Err("a topic name cannot be empty"),
        "." | ".." => Err("a topic name cannot be . or .."),
        _ if name.len() > MAX_LEN => Err("a topic name cannot be longer than 249 characters"),
        _ if name.bytes().all(is_legal) => Ok(()),
        _ => Err("a topic name has only ASCII letters, digits, '.', '_' and '-'"),
    }
}

fn is_legal(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_name_may_contain_letters_digits_dots_underscores_and_hyphens() {
        let longest = "a".repeat(MAX_LEN);
        for name in [
            "a",
            "...",
            "._-",
            "__consumer_offsets",
            "A.b-C_9",
            longest.as_str(),
        ] {
            assert_eq!(check_name(name), Ok(()), "{name}");
        }
    }

    #[test]
    fn invalid_topic_names_are_rejected_with_the_reason() {
        let too_long = "a".repeat(MAX_LEN + 1);
        for (name, reason) in [
            ("", "empty"),
            (".", ". or .."),
            ("..", ". or .."),
            (too_long.as_str(), "longer"),
            ("a b", "only ASCII"),
            ("a/b", "only ASCII"),
            ("ä", "only ASCII"),
            ("a\0", "only ASCII"),
        ] {
            assert!(check_name(name).unwrap_err().contains(reason), "{name:?}");
        }
    }
}
