//! The format of small binary files: a header with magic, version, length and checksum, then the
//! body.
//!
//! A file that is truncated, damaged or of another version is rejected with the reason. Files
//! without which a log is unreadable are stored twice, so that one damaged block cannot destroy a
//! log that has no other replicas.

use std::io;
use std::sync::Arc;

use bytes::Buf;

use super::disk::Disk;

const VERSION: u32 = 1;
const FRAME: usize = 24;

/// The path of a file's redundant copy: `<path>.copy`.
pub(super) fn copy_path(path: &str) -> String {
    format!("{path}.copy")
}

/// Overwrites the file at `path` and its backup copy with `bytes`. Both are durable on return. Fails if either cannot
/// be written or synced.
pub(super) fn replace(disk: &Arc<Disk>, path: &str, bytes: &[u8]) -> io::Result<()> {
    disk.replace(path, bytes)?;
    disk.replace(&copy_path(path), bytes)
}

/// Deletes the file at `path` and its backup `<path>.copy`, if they exist. Fails if either cannot be deleted.
pub(super) fn remove(disk: &Disk, path: &str) -> io::Result<()> {
    disk.remove(path)?;
    disk.remove(&copy_path(path))
}

/// Reads and decodes a file that is stored twice, at `path` and at `<path>.copy`. Uses the first copy that `decode`
/// accepts, and overwrites the other one if it is missing or differs.
///
/// Returns `None` if neither copy exists, and `Some(Err(_))` if every existing copy is damaged. Fails on an I/O error.
pub(super) fn load<T>(
    disk: &Arc<Disk>,
    path: &str,
    decode: impl Fn(&[u8]) -> Result<T, FileDamage>,
) -> io::Result<Option<Result<T, FileDamage>>> {
    let copy = copy_path(path);
    let first = disk.read(path)?;
    let second = disk.read(&copy)?;
    let mut wrong = None;
    for (bytes, other, other_path) in [(&first, &second, copy.as_str()), (&second, &first, path)] {
        match bytes.as_deref().map(&decode) {
            Some(Ok(value)) => {
                if let Some(what) = &wrong {
                    tracing::warn!(path, %what, "restored a damaged file from its backup copy");
                }
                if let Some(bytes) = bytes.as_deref().filter(|_| other != bytes) {
                    disk.capacity
                        .retry_while_full(|| disk.replace(other_path, bytes))?;
                }
                return Ok(Some(Ok(value)));
            }
            Some(Err(what)) => {
                wrong.get_or_insert(what);
            }
            None => {}
        }
    }
    Ok(wrong.map(Err))
}

/// Returns `body` preceded by a header with `magic`, the format version, the length and a checksum.
pub(super) fn seal(magic: [u8; 8], body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(FRAME + body.len());
    bytes.extend(magic);
    bytes.extend(VERSION.to_le_bytes());
    bytes.extend((body.len() as u64).to_le_bytes());
    let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes), body);
    bytes.extend(crc.to_le_bytes());
    bytes.extend(body);
    bytes
}

/// Verifies the header that [`seal`] added and returns the body. Fails on a wrong magic, version, length or checksum.
pub(super) fn unseal(magic: [u8; 8], bytes: &[u8]) -> Result<&[u8], FileDamage> {
    let Some((frame, body)) = bytes.split_at_checked(FRAME) else {
        return Err(FileDamage::TooShort(bytes.len()));
    };
    if frame[..8] != magic {
        return Err(FileDamage::UnknownFormat);
    }
    let crc = crc32c::crc32c_append(crc32c::crc32c(&frame[..20]), body);
    let mut fields = &frame[8..];
    let version = fields.get_u32_le();
    let length = fields.get_u64_le();
    let stored = fields.get_u32_le();
    if version != VERSION {
        return Err(FileDamage::Version(version));
    }

    if length != body.len() as u64 {
        return Err(FileDamage::Length {
            found: body.len(),
            length,
        });
    }
    if crc != stored {
        return Err(FileDamage::Checksum { stored, crc });
    }
    Ok(body)
}

/// What is wrong with a file that could be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FileDamage {
    #[error("the file has only {0} bytes")]
    TooShort(usize),
    #[error("the file has an unknown format")]
    UnknownFormat,
    #[error("the file has format version {0}, but this chronik-dev reads version {VERSION}")]
    Version(u32),
    #[error("the body has {found} bytes instead of {length}")]
    Length { found: usize, length: u64 },
    #[error("checksum mismatch: stored {stored:08x}, computed {crc:08x}")]
    Checksum { stored: u32, crc: u32 },
    #[error(transparent)]
    Encoding(#[from] prost::DecodeError),
    /// The checksum is right, but the content is impossible.
    #[error("{0}")]
    Content(&'static str),
}
#[cfg(test)]
mod tests {
    use super::*;

    const MAGIC: [u8; 8] = *b"testfile";

    #[test]
    fn decoding_a_checksummed_file_detects_every_truncation_and_bit_flip() {
        let sealed = seal(MAGIC, b"body");
        assert_eq!(unseal(MAGIC, &sealed), Ok(&b"body"[..]));
        assert!(unseal(*b"otherone", &sealed).is_err());
        for cut in 0..sealed.len() {
            assert!(unseal(MAGIC, &sealed[..cut]).is_err());
        }
        for bit in 0..sealed.len() * 8 {
            let mut flipped = sealed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(unseal(MAGIC, &flipped).is_err(), "bit {bit}");
        }
    }
}
