//! Any bytes as the XML document of a request, which is normalized before access is checked, and as replication rules.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| s3::fuzz::document(bytes));
