//! Any bytes as the body of a form upload, whole and in pieces.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| s3::fuzz::form(bytes));
