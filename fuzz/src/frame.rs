//! A request frame is decoded or rejected, without a panic and with bounded memory.

#![no_main]

use bytes::Bytes;
use chronik_protocol::frame;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = frame::is_transactional(bytes);
    if let Ok(request) = frame::decode_request(Bytes::copy_from_slice(bytes)) {
        assert_eq!(frame::peek(bytes).ok(), Some(request.head));
    }
});
