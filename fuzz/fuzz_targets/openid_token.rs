//! Any bytes as an OpenID token, and as the claims of a token that its issuer has signed.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| access::sts::fuzz::token(bytes));
