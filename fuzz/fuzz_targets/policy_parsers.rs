//! Any bytes as a bucket policy, and as the policy of a form upload.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| s3::fuzz::policy(bytes));
