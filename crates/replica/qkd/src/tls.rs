//! The TLS configuration of the client. QKD equipment often comes with certificates that the web PKI's rules refuse: of X.509
//! version 1, or with a name only in the subject. Such a client certificate is sent as it is, and such a server is pinned.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, DigitallySignedStruct, InconsistentKeys, PeerMisbehaved, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use yasna::{ASN1Result, BERReader, Tag};

use crate::pem::{self, PemError};

/// How the client recognises its key server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trust {
    /// A PEM file with CA certificates. The server's certificate must chain to one of them and name the URL's host.
    Ca(PathBuf),
    /// A PEM file with server certificates. The server must present one of them and prove that it has the private key. The
    /// certificate's issuer, names and dates are not checked.
    Pinned(PathBuf),
}

pub(crate) fn client_config<E>(trust: &Trust, certificate: &Path, key: &Path) -> Result<rustls::ClientConfig, E>
where
    E: From<PemError> + From<rustls::Error>,
{
    let provider = pem::provider();
    let builder =
        rustls::ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions()?;
    let builder = match trust {
        Trust::Ca(path) => builder.with_root_certificates(pem::roots(path)?),
        Trust::Pinned(path) => {
            builder.dangerous().with_custom_certificate_verifier(Arc::new(Pins::read(path, &provider)?))
        }
    };
    // `with_client_auth_cert` makes the same comparison, but cannot read a certificate of version 1.
    let (chain, key) =
        (pem::certificates(certificate)?, provider.key_provider.load_private_key(pem::private_key(key)?)?);
    let certified = chain.first().and_then(public_key).ok_or_else(|| unreadable(certificate))?;
    if key.public_key().is_some_and(|own| own != certified) {
        return Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch).into());
    }
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key)))))
}

/// Accepts exactly the listed certificates. What the server sends is only compared, never parsed.
#[derive(Debug)]
struct Pins {
    pins: Vec<(CertificateDer<'static>, SubjectPublicKeyInfoDer<'static>)>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Pins {
    fn read(path: &Path, provider: &CryptoProvider) -> Result<Self, PemError> {
        let with_key = |certificate| public_key(&certificate).map(|key| (certificate, key));
        let pins = pem::certificates(path)?.into_iter().map(with_key).collect::<Option<_>>();
        Ok(Self { pins: pins.ok_or_else(|| unreadable(path))?, algorithms: provider.signature_verification_algorithms })
    }

    fn key_of(&self, presented: &CertificateDer<'_>) -> Result<&SubjectPublicKeyInfoDer<'static>, rustls::Error> {
        let pin = self.pins.iter().find(|(certificate, _)| certificate == presented);
        pin.map(|(_, key)| key)
            .ok_or_else(|| rustls::Error::General("the server's certificate is not pinned".to_owned()))
    }
}

impl ServerCertVerifier for Pins {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.key_of(end_entity).map(|_| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = webpki::RawPublicKeyEntity::try_from(self.key_of(certificate)?)
            .map_err(|_| CertificateError::BadEncoding)?;
        let scheme = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        // In TLS 1.2 an ECDSA scheme does not name the curve, so it stands for several algorithms.
        let (_, algorithms) = scheme.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        if algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature_with_raw_key(
            message,
            self.key_of(certificate)?,
            signed,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn unreadable(path: &Path) -> PemError {
    PemError::Content { path: path.into(), expected: "valid certificate" }
}

/// The public key in a certificate of any X.509 version (RFC 5280, section 4.1).
fn public_key(certificate: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoDer<'static>> {
    let key = yasna::parse_der(certificate, |certificate| {
        certificate.read_sequence(|parts| {
            let key = read_public_key(parts.next())?;
            let (_algorithm, _signature) = (parts.next().read_der()?, parts.next().read_der()?);
            Ok(key)
        })
    });
    key.ok().map(Into::into)
}

/// Reads a `TBSCertificate`, and returns its `SubjectPublicKeyInfo`.
fn read_public_key(reader: BERReader<'_, '_>) -> ASN1Result<Vec<u8>> {
    reader.read_sequence(|fields| {
        let _version = fields.read_optional(|field| field.read_tagged(Tag::context(0), |version| version.read_u8()))?;
        for _ in ["serial number", "signature algorithm", "issuer", "validity", "subject"] {
            fields.next().read_der()?;
        }
        let key = fields.next().read_der()?;
        while fields.read_optional(|field| field.read_der())?.is_some() {}
        Ok(key)
    })
}
