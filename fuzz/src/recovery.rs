//! See `damage_and_recover`, which needs private parts of the storage.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| chronik_node::damage_and_recover(bytes));
