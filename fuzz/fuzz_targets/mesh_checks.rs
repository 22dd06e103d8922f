//! Any bytes as the unauthenticated messages with which hosts test a mesh port.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| mesh::links::fuzz_checks(bytes));
