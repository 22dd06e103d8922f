//! Any bytes as the head of a response, in which the names of headers are spelled as Amazon S3 does.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| serving::fuzz_head(bytes));
