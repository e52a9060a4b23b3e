//! Generates `src/node/link/chronik.peer.rs` from `peer.proto`: `cargo run -p chronik-proto`.
//!
//! The result is checked in, so that users do not compile the generator. `.ci/full generated` checks that it is current.
//! This crate uses no other crate of the workspace.

use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let descriptors = protox::compile(["peer.proto"], [here])?;
    tonic_prost_build::configure()
        .bytes(".")
        .out_dir(here.join("../src/node/link"))
        .compile_fds(descriptors)?;
    Ok(())
}
