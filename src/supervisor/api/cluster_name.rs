//! Cluster names. They are file names that need no quoting in a shell.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Longest name, in bytes.
const MAX: usize = 64;

/// The name of a cluster: `[a-zA-Z0-9_-][a-zA-Z0-9._-]{0,63}`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterName(String);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid cluster name: use 1 to {MAX} characters of a-z, A-Z, 0-9, '.', '_' and '-'; the first must not be '.' or '-'"
)]
pub struct BadName(String);

impl ClusterName {
    /// Generates a unique name for a temporary cluster, from the CLI subcommand's name, the process id and a random
    /// suffix.
    pub fn unique(command: &str) -> Self {
        let pid = std::process::id();
        let random = rand::random::<u16>();
        Self(format!("{command}-{pid}-{random:04x}"))
    }

    /// Derives a cluster name such as `shop-1f3a9c02` from `file`, the absolute path of a `chronik.toml`. The name
    /// consists of the parent directory's name and a hash of `file`.
    pub fn of_project(file: &Path) -> Self {
        let directory = file
            .parent()
            .and_then(Path::file_name)
            .unwrap_or_default()
            .to_string_lossy();
        let letters = directory
            .chars()
            .filter(|letter| letter.is_ascii_alphanumeric() || "-_".contains(*letter));
        let hash = crc32c::crc32c(file.as_os_str().as_encoded_bytes());
        Self(
            format!("{}-{hash:08x}", letters.take(MAX / 2).collect::<String>())
                .trim_start_matches('-')
                .to_owned(),
        )
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for ClusterName {
    type Err = BadName;

    fn from_str(text: &str) -> Result<Self, BadName> {
        let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        let valid = (1..=MAX).contains(&text.len())
            && text.chars().all(fits)
            && !text.starts_with(['.', '-']);
        if valid {
            Ok(Self(text.to_owned()))
        } else {
            Err(BadName(text.to_owned()))
        }
    }
}

impl TryFrom<String> for ClusterName {
    type Error = BadName;

    fn try_from(text: String) -> Result<Self, BadName> {
        text.parse()
    }
}

impl From<ClusterName> for String {
    fn from(name: ClusterName) -> Self {
        name.0
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_names_must_be_valid_file_names() {
        for name in ["dev", "a.b_c-9", &"x".repeat(64)] {
            assert!(name.parse::<ClusterName>().is_ok(), "{name:?} was rejected");
        }
        for name in [
            "",
            ".",
            "..",
            ".hidden",
            "-x",
            "a/b",
            "a b",
            &"x".repeat(65),
        ] {
            assert!(
                name.parse::<ClusterName>().is_err(),
                "{name:?} was accepted"
            );
        }
    }
}
