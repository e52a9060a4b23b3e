//! Errors of decoding and encoding frames.

use super::RequestHead;

/// An error of the codec (`kafka-protocol`), boxed to keep its type out of this module's API.
pub(super) type CodecError = Box<dyn std::error::Error + Send + Sync + 'static>;

#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The header is incomplete: close the connection.
    #[error("a frame of {len} bytes is too short for a header")]
    TooShort { len: usize },
    /// Unsupported API: close the connection.
    #[error("API key {} is not supported", .0.api_key)]
    UnknownApi(RequestHead),
    /// Unsupported version. For ApiVersions, respond with a version 0 body and error 35. For any
    /// other API, close the connection.
    #[error("version {} of API key {} is not supported", .0.api_version, .0.api_key)]
    UnsupportedVersion(RequestHead),
    /// `guard` found the frame invalid before decoding: close the connection.
    #[error("malformed frame at byte {at} in {field}: {what}")]
    Malformed {
        /// The last field that `guard` began to read.
        field: &'static str,
        /// Offset in the frame at which `guard` stopped.
        at: usize,
        what: &'static str,
    },
    /// The codec rejected a frame that `guard` accepted: close the connection.
    #[error("cannot decode the frame")]
    Decode(#[source] CodecError),
    /// The message has a field that the requested version does not have.
    #[error("cannot encode the message")]
    Encode(#[source] CodecError),
}
