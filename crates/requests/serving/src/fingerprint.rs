//! The fingerprint by which people and clients recognise a CA.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::digest::{SHA256, digest};
use rustls_pki_types::CertificateDer;
use tokio_rustls::rustls::server::ParsedCertificate;

const PREFIX: &str = "sha256:";

/// The SHA-256 hash of a certificate's public key (its `SubjectPublicKeyInfo`).
///
/// A hash of the whole certificate would differ between members: each signs its own copy, and ECDSA signatures are random.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fingerprint([u8; 32]);

/// A text is not a fingerprint.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a fingerprint is sha256: and 64 hexadecimal digits, as `entangle ca` prints it")]
pub struct FingerprintError;

impl Fingerprint {
    /// The fingerprint of a certificate in DER; `None` if it is malformed.
    #[must_use]
    pub fn of(certificate: &[u8]) -> Option<Self> {
        let certificate = CertificateDer::from(certificate);
        let public_key = ParsedCertificate::try_from(&certificate).ok()?.subject_public_key_info();
        Some(Self::of_public_key(public_key.as_ref()))
    }

    pub(crate) fn of_public_key(public_key: &[u8]) -> Self {
        let mut hash = [0; 32];
        hash.copy_from_slice(digest(&SHA256, public_key).as_ref());
        Self(hash)
    }

    /// The first eight digits, which tell CAs apart in a list.
    pub(crate) fn short(&self) -> String {
        let [a, b, c, d, ..] = self.0;
        format!("{:08x}", u32::from_be_bytes([a, b, c, d]))
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PREFIX)?;
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for Fingerprint {
    type Err = FingerprintError;

    /// Also accepts the forms of other tools: without the prefix, in upper case, and with colons or spaces between the digits.
    fn from_str(text: &str) -> Result<Self, FingerprintError> {
        let text = text.trim_start_matches('\u{feff}').trim().to_ascii_lowercase();
        let digits = text.strip_prefix(PREFIX).unwrap_or(&text).chars().filter(|c| !matches!(c, ':' | ' '));
        let digits: Vec<u32> = digits.map(|c| c.to_digit(16)).collect::<Option<_>>().ok_or(FingerprintError)?;
        if digits.len() != 64 {
            return Err(FingerprintError);
        }
        Ok(Self(std::array::from_fn(|at| (digits[2 * at] * 16 + digits[2 * at + 1]) as u8)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_is_read_as_people_paste_it_and_never_in_part() {
        let fingerprint = Fingerprint([0xa5; 32]);
        let printed = fingerprint.to_string();
        for text in [format!("\u{feff}{printed}\r\n"), printed.to_uppercase(), "a5".repeat(32), ["A5"; 32].join(":")] {
            assert_eq!(text.parse(), Ok(fingerprint), "{text}");
        }
        for text in ["", "sha256:", &printed[..70], &format!("{printed}a5"), &"+5".repeat(32), &"é".repeat(32)] {
            assert_eq!(text.parse::<Fingerprint>(), Err(FingerprintError), "{text}");
        }
        assert_eq!(Fingerprint::of(b"no certificate"), None);
    }
}
