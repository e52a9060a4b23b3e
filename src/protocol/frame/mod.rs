//! Encodes and decodes frames of the Kafka protocol: requests and responses with their headers.
//!
//! The broker and the client both use this module. Before the codec (the crate `kafka-protocol`)
//! decodes a frame, `guard` checks it, because the codec allocates memory for any count in the
//! frame. A frame is decoded completely or rejected.
//!
//! Frames to decode have no length field, because the reader of the socket consumes it. Encoded
//! frames include it.

mod error;
mod guard;
mod head;
mod length;
mod old_versions;
mod request;
mod response;
mod response_parts;
#[cfg(test)]
mod tests;

pub use error::FrameError;
pub use head::{RequestHead, is_transactional, peek};
pub use old_versions::refuse_old_version;
pub use request::{Request, decode_request, encode_request};
pub use response::{decode_response, encode_response};
pub use response_parts::encode_response_parts;
