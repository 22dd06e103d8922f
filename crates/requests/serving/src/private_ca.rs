//! The private CA from which nodes issue their HTTPS certificates (`docs/internals/formats/keys.md`).
//!
//! Its key is derived from a secret that all members have, so they agree on it without any stored state. No mesh link trusts it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use aws_lc_rs::agreement::{ECDH_P256, PrivateKey};
use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData as _, SerialNumber, date_time_ymd,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::RootCertStore;

use crate::fingerprint::Fingerprint;

/// The file in a keys directory with the CA's certificate. It exists while the S3 port has its certificate from that CA.
pub const CA_FILE: &str = "https-ca.crt";

const DAY_S: u64 = 24 * 60 * 60;
/// A certificate is valid from this long before it is issued, for clients whose clocks are behind.
const BACKDATE_S: u64 = DAY_S;
/// Far above the 14 days at which the alert and `entangle doctor` warn, so that they warn only if renewals fail.
const LIFETIME_S: u64 = 30 * DAY_S;
const RENEW_AFTER_S: u64 = DAY_S;
/// 2100-01-01, when the CA's certificate expires. A clock that is far beyond it would overflow a date.
const LAST_S: u64 = 4_102_444_800;

/// The settings of a node that issues its own certificates.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PrivateCaConfig {
    /// Host names and IP addresses that the certificates cover, besides those that the ports know themselves.
    pub names: Vec<String>,
    /// Selects the CA of a rotated cluster key; `None`: that of the first cluster key.
    pub fingerprint: Option<Fingerprint>,
}

/// A CA with its private key.
pub struct PrivateCa {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
    fingerprint: Fingerprint,
}

/// Why the private CA cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// The setting names a CA of another cluster, or of a rotation that came after the backup that was restored.
    #[error(
        "none of this node's cluster keys gives the CA {wanted}; set private_ca.fingerprint to {newest}, the newest CA, or \
         remove it to use the first"
    )]
    Unknown {
        /// The configured fingerprint.
        wanted: Fingerprint,
        /// The CA of the node's newest cluster key.
        newest: Box<Fingerprint>,
    },
    /// The CA's certificate cannot be stored.
    #[error("cannot write the CA's certificate to {path}: {source}; check the directory's owner and its free space")]
    Store {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The cryptographic library has refused a key.
    #[error("the key of the private CA cannot be made; use certificate files")]
    Key,
    /// A certificate cannot be encoded or signed.
    #[error("a certificate cannot be issued: {0}; check the names in private_ca.names")]
    Issue(#[from] rcgen::Error),
}

impl PrivateCa {
    /// The CA of the first secret, or the one with the `wanted` fingerprint. `secrets` has the oldest first.
    pub fn select<'a>(
        secrets: impl IntoIterator<Item = &'a [u8; 32]>,
        wanted: Option<Fingerprint>,
    ) -> Result<Self, CaError> {
        let mut newest = None;
        for secret in secrets {
            let ca = Self::derive(secret)?;
            if wanted.is_none_or(|wanted| wanted == ca.fingerprint) {
                return Ok(ca);
            }
            newest = Some(ca.fingerprint);
        }
        Err(wanted
            .zip(newest.map(Box::new))
            .map_or(CaError::Key, |(wanted, newest)| CaError::Unknown { wanted, newest }))
    }

    /// The CA whose key follows from `secret`. The key is on P-256, because browsers refuse Ed25519 in certificates.
    pub fn derive(secret: &[u8; 32]) -> Result<Self, CaError> {
        let mut scalar = *secret;
        // Every number of 255 bits is below the order of the curve.
        scalar[0] &= 0x7f;
        // Only the type for key agreement computes the public key of a bare scalar.
        let key = PrivateKey::from_private_key(&ECDH_P256, &scalar).map_err(|_| CaError::Key)?;
        let encoded = AsDer::<Pkcs8V1Der<'static>>::as_der(&key).map_err(|_| CaError::Key)?;
        let encoded: &[u8] = encoded.as_ref();
        Self::of_key(KeyPair::from_pkcs8_der_and_sign_algo(&encoded.into(), &PKCS_ECDSA_P256_SHA256)?)
    }

    /// A CA that nobody trusts, for a node that cannot read its keys yet.
    pub fn throwaway() -> Result<Self, CaError> {
        Self::of_key(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)
    }

    /// The same on every member.
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// The CA's certificate.
    #[must_use]
    pub fn pem(&self) -> String {
        files::pem::to_text(std::slice::from_ref(&self.certificate))
    }

    /// Writes the CA's certificate to a file. If the file has one of this CA already, that one is used instead, so that a
    /// restart changes neither the file nor what clients download.
    pub fn store(&mut self, path: &Path) -> Result<(), CaError> {
        let anchor = |certificate: &CertificateDer<'_>| {
            let mut store = RootCertStore::empty();
            store.add(certificate.clone()).ok().map(|()| store.roots)
        };
        let stored = files::pem::read_certificates(path).ok().and_then(|all| <[Vec<u8>; 1]>::try_from(all).ok());
        match stored.map(|[stored]| CertificateDer::from(stored)) {
            Some(stored) if anchor(&stored) == anchor(&self.certificate) => {
                self.certificate = stored;
                Ok(())
            }
            _ => files::write_durably(path, self.pem().as_bytes())
                .map_err(|source| CaError::Store { path: path.to_owned(), source }),
        }
    }

    /// A certificate for `names` with a new key. The chain ends with the CA, which `entangle login` takes from there.
    pub(crate) fn issue(
        &self,
        names: &[String],
        now_s: u64,
    ) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), CaError> {
        let date = |unix_s: u64| date_time_ymd(1970, 1, 1) + Duration::from_secs(unix_s);
        let now_s = now_s.min(LAST_S);
        let mut params = CertificateParams::new(names.to_vec())?;
        params.distinguished_name = common_name("Entangle node");
        (params.not_before, params.not_after) = (date(now_s.saturating_sub(BACKDATE_S)), date(now_s + LIFETIME_S));
        // Strict verifiers want both key identifiers, and this also adds that of the subject.
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.serial_number = Some(serial()?);
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let own = params.signed_by(&key, &self.issuer)?;
        Ok((vec![own.der().clone(), self.certificate.clone()], PrivatePkcs8KeyDer::from(key.serialize_der()).into()))
    }

    /// The name and the key identifier must never change, or the copies that clients have pinned would stop matching.
    fn of_key(key: KeyPair) -> Result<Self, CaError> {
        let fingerprint = Fingerprint::of_public_key(&key.subject_public_key_info());
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(&format!("Entangle HTTPS CA {}", fingerprint.short()));
        (params.not_before, params.not_after) = (date_time_ymd(2000, 1, 1), date_time_ymd(2100, 1, 1));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        // The members' copies differ in their signatures, and Firefox refuses two certificates with one issuer and serial number.
        params.serial_number = Some(serial()?);
        let certificate = params.self_signed(&key)?.der().clone();
        Ok(Self { issuer: Issuer::new(params, key), certificate, fingerprint })
    }
}

/// Whether an issued certificate is to be replaced: after a day, or because the clock has been set back.
pub(crate) fn is_due(expires_s: u64, now_s: u64) -> bool {
    let issued_s = expires_s.saturating_sub(LIFETIME_S);
    !(issued_s..issued_s + RENEW_AFTER_S).contains(&now_s.min(LAST_S))
}

fn common_name(text: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, text);
    name
}

fn serial() -> Result<SerialNumber, CaError> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| CaError::Key)?;
    Ok(SerialNumber::from_slice(&bytes))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::Arc;

    use rustls_pki_types::{ServerName, UnixTime};
    use tokio_rustls::rustls::client::WebPkiServerVerifier;
    use tokio_rustls::rustls::client::danger::ServerCertVerifier as _;
    use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;

    use super::*;

    const NOW_S: u64 = 1_800_000_000;

    fn accepts(trusted: &PrivateCa, chain: &[CertificateDer<'_>], name: &str, now_s: u64) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(trusted.certificate.clone()).unwrap();
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::new(default_provider()));
        let (name, now) = (ServerName::try_from(name).unwrap(), UnixTime::since_unix_epoch(Duration::from_secs(now_s)));
        verifier.build().unwrap().verify_server_cert(&chain[0], &chain[1..], &name, &[], now).is_ok()
    }

    #[test]
    fn the_copy_of_one_member_verifies_another_for_its_names_and_dates() {
        let [pinned, other, foreign] = [0xff, 0xff, 1].map(|byte| PrivateCa::derive(&[byte; 32]).unwrap());
        assert_eq!(Fingerprint::of(&pinned.certificate), Some(other.fingerprint()));
        let (chain, _) = other.issue(&["*.s3.example.org".to_owned(), "::1".to_owned()], NOW_S).unwrap();
        for (name, now_s, is_accepted) in [
            ("photos.s3.example.org", NOW_S, true),
            ("::1", NOW_S - BACKDATE_S, true),
            ("::1", NOW_S + LIFETIME_S, true),
            ("::1", NOW_S + LIFETIME_S + 1, false),
            ("example.org", NOW_S, false),
        ] {
            assert_eq!(accepts(&pinned, &chain, name, now_s), is_accepted, "{name} {now_s}");
        }
        assert!(!accepts(&foreign, &chain, "::1", NOW_S));
    }

    #[test]
    fn a_fingerprint_selects_a_later_ca_and_an_unknown_one_is_refused() {
        let secrets = [[1; 32], [2; 32]];
        let [first, second] = secrets.map(|secret| PrivateCa::derive(&secret).unwrap().fingerprint());
        assert_eq!(PrivateCa::select(&secrets, None).unwrap().fingerprint(), first);
        assert_eq!(PrivateCa::select(&secrets, Some(second)).unwrap().fingerprint(), second);
        let refused = PrivateCa::select(&secrets[..1], Some(second));
        assert!(matches!(refused, Err(CaError::Unknown { wanted, newest }) if (wanted, *newest) == (second, first)));
    }

    #[test]
    fn the_stored_certificate_changes_only_with_the_ca() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(CA_FILE);
        let store = |byte: u8| {
            let mut ca = PrivateCa::derive(&[byte; 32]).unwrap();
            ca.store(&path).unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), ca.pem());
            ca.pem()
        };
        std::fs::write(&path, "damaged").unwrap();
        let first = store(1);
        assert_eq!(store(1), first);
        assert_ne!(store(2), first);
    }
}
