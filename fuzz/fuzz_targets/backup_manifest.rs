//! Any bytes as the decrypted manifest of a backup, and as its index and segments.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| recovery::repository::fuzz::all(bytes));
