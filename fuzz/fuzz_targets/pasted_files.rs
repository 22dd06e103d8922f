//! Any bytes as a file of AWS credentials, as certificates in PEM, and as the fingerprint of a CA.
#![no_main]

use files::credentials::{ACCESS_KEY, CredentialsFile};
use files::pem;
use serving::Fingerprint;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let text = files::decode(bytes);
    if let Ok(file) = CredentialsFile::parse(&text) {
        for profile in file.profiles() {
            assert!(file.profile(Some(profile.name.as_str())).is_some_and(|found| std::ptr::eq(found, profile)));
            assert_ne!(profile.get(ACCESS_KEY), Some(""));
        }
    }
    if let Ok(found) = pem::certificates(&text) {
        assert_eq!(pem::certificates(&pem::to_text(&found)).as_ref(), Ok(&found));
    }
    if let Ok(fingerprint) = text.parse::<Fingerprint>() {
        assert_eq!(fingerprint.to_string().parse::<Fingerprint>(), Ok(fingerprint));
    }
});
