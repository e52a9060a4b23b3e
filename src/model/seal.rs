//! The format of state files: one JSON object with the content, a format version and a checksum.
//!
//! A file that was truncated, edited or written by another version is rejected.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

/// Raise it with each change to the format of any file of a stored cluster. `up` then refuses the older clusters.
const VERSION: u32 = 4;

#[derive(serde::Serialize, serde::Deserialize)]
struct StateFile {
    version: u32,
    crc32c: u32,
    content: Box<RawValue>,
}

#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// The text is not the JSON that [`seal`] writes.
    #[error("not a chronik-dev file: {0}")]
    Malformed(#[from] serde_json::Error),
    /// Another version of chronik-dev wrote the file.
    #[error("format version {found}, and this chronik-dev reads {VERSION}")]
    Version { found: u32 },
    #[error(
        "checksum mismatch: stored {found:08x}, computed {actual:08x}; the file was damaged or edited"
    )]
    Checksum { found: u32, actual: u32 },
}

/// Returns the text of a state file: the content with its format version and checksum. Fails if the content
/// cannot be serialized as JSON.
pub fn seal<T: Serialize>(content: &T) -> Result<String, SealError> {
    let content = serde_json::to_string(content)?;
    let crc32c = crc32c::crc32c(content.as_bytes());
    let sealed = StateFile {
        version: VERSION,
        crc32c,
        content: RawValue::from_string(content)?,
    };
    Ok(serde_json::to_string(&sealed)? + "\n")
}

/// Checks a text that [`seal`] made and returns its content. Fails on invalid JSON, another format version or
/// a wrong checksum.
pub fn unseal<T: DeserializeOwned>(text: &str) -> Result<T, SealError> {
    let sealed: StateFile = serde_json::from_str(text)?;
    if sealed.version != VERSION {
        return Err(SealError::Version {
            found: sealed.version,
        });
    }
    checked_content(&sealed)
}

/// Like [`unseal`], for the fields that all format versions have.
pub fn unseal_any_version<T: DeserializeOwned>(text: &str) -> Result<T, SealError> {
    checked_content(&serde_json::from_str(text)?)
}

fn checked_content<T: DeserializeOwned>(sealed: &StateFile) -> Result<T, SealError> {
    let actual = crc32c::crc32c(sealed.content.get().as_bytes());
    if actual != sealed.crc32c {
        return Err(SealError::Checksum {
            found: sealed.crc32c,
            actual,
        });
    }
    Ok(serde_json::from_str(sealed.content.get())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_encoded_as_a_checksummed_state_file_decodes_unchanged() {
        let text = seal(&vec![1, 2, 3]).unwrap();
        assert_eq!(unseal::<Vec<i32>>(&text).unwrap(), [1, 2, 3]);
    }

    #[test]
    fn an_edited_state_file_fails_its_checksum() {
        let text = seal(&vec![1, 2, 3]).unwrap().replace("[1,2,3]", "[1,2,4]");
        assert!(matches!(
            unseal::<Vec<i32>>(&text),
            Err(SealError::Checksum { .. })
        ));
    }

    #[test]
    fn a_truncated_checksummed_file_is_rejected_as_malformed() {
        let text = seal(&vec![1, 2, 3]).unwrap();
        assert!(matches!(
            unseal::<Vec<i32>>(&text[..text.len() / 2]),
            Err(SealError::Malformed(_))
        ));
    }
}
