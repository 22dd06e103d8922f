//! A node's own identity: its key, its certificate, and its authority's certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use types::{ClusterId, ReplicaId};
use webpki::KeyUsage;

use super::certificate::{self, Member};
use super::keypair::Key;
use super::{IdentityError, files};

/// File of the node's key.
const KEY_FILE: &str = "mesh.key";
/// First line of that file.
const KEY_HEADER: &str = "entangle-mesh-key-v1";
/// File of the node's certificate, with its authority's behind it.
const CERTIFICATE_FILE: &str = "mesh.crt";
/// The certificate of a new key, from before that key is written until [`CERTIFICATE_FILE`] has it too.
const NEXT_CERTIFICATE_FILE: &str = "mesh-next.crt";

/// A node's key and certificate, and the certificate of its cluster's authority. Clones share nothing that changes.
#[derive(Debug, Clone)]
pub struct Identity {
    key: Arc<Key>,
    certificate: CertificateDer<'static>,
    authority: CertificateDer<'static>,
    /// A second CA whose certificates are accepted, during a rotation.
    other_authority: Option<CertificateDer<'static>>,
    /// During a rotation, the replaced key with a certificate of the new CA. It is never stored.
    replaced: Option<(Arc<Key>, CertificateDer<'static>)>,
    member: Member,
    folder: Option<PathBuf>,
}

/// The node that a keys directory belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertifiedNode {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its replica number.
    pub replica: ReplicaId,
    /// Its name.
    pub name: String,
}

impl CertifiedNode {
    /// Reads only the certificate, so it also works on a sealed directory. `None` if there is no certificate.
    pub fn read(folder: &Path) -> Result<Option<Self>, IdentityError> {
        let path = folder.join(CERTIFICATE_FILE);
        let Some([certificate, authority]) = files::read_pem::<2>(&path)? else { return Ok(None) };
        let member = read_own(&certificate, &authority)
            .map_err(|error| files::wrong(&path, format!("cannot be used: {error}")))?;
        Ok(Some(Self { cluster: member.cluster, replica: member.replica, name: member.name }))
    }
}

impl Identity {
    /// Puts the parts together, if they fit.
    pub(super) fn new(
        key: Key,
        certificate: CertificateDer<'static>,
        authority: CertificateDer<'static>,
    ) -> Result<Self, IdentityError> {
        let member = read_own(&certificate, &authority)?;
        if member.key != key.public() {
            return Err(IdentityError::Unusable("the certificate does not belong to the key".to_owned()));
        }
        Ok(Self {
            key: Arc::new(key),
            certificate,
            authority,
            other_authority: None,
            replaced: None,
            member,
            folder: None,
        })
    }

    /// Reads the identity of a folder. An expired one opens too: it is the peers that refuse it.
    ///
    /// # Errors
    /// When there is none, it does not fit together, or others may read the key.
    pub fn open(folder: &Path) -> Result<Self, IdentityError> {
        let key_path = folder.join(KEY_FILE);
        let missing = |path: &Path| files::wrong(path, "is missing: this node has not joined a cluster");
        let seed = files::read_key(&key_path, KEY_HEADER)?.ok_or_else(|| missing(&key_path))?;
        let with_certificate = |name: &str| {
            let path = folder.join(name);
            let [certificate, authority] = files::read_pem::<2>(&path)?.ok_or_else(|| missing(&path))?;
            Self::new(Key::from_seed(seed.clone()), certificate, authority)
                .map_err(|error| files::wrong(&path, format!("cannot be used: {error}")))
        };
        let mut identity = with_certificate(NEXT_CERTIFICATE_FILE).or_else(|_| with_certificate(CERTIFICATE_FILE))?;
        identity.folder = Some(folder.to_owned());
        Ok(identity)
    }

    /// Writes the identity into a folder (mode 0700), durably; the key has mode 0600. From then on renewals are written
    /// there too.
    ///
    /// # Errors
    /// When a different key is there already, or the disk says no.
    pub fn save(&mut self, folder: &Path) -> Result<(), IdentityError> {
        files::make_folder(folder)?;
        let key_path = folder.join(KEY_FILE);
        match files::read_key(&key_path, KEY_HEADER)? {
            Some(seed) if *seed != *self.key.seed() => return Err(IdentityError::Exists { path: key_path }),
            Some(_) => {}
            None => files::write_key(&key_path, KEY_HEADER, self.key.seed())?,
        }
        self.write_certificate(&folder.join(CERTIFICATE_FILE))?;
        self.folder = Some(folder.to_owned());
        Ok(())
    }

    /// Replaces the identity of a directory. After a crash, [`Identity::open`] returns either the old identity or this one.
    /// [`Identity::finish_replacement`] must follow.
    pub(super) fn begin_replacement(self, folder: &Path) -> Result<Self, IdentityError> {
        self.write_certificate(&folder.join(NEXT_CERTIFICATE_FILE))?;
        files::write_key(&folder.join(KEY_FILE), KEY_HEADER, self.key.seed())?;
        Ok(Self { folder: Some(folder.to_owned()), ..self })
    }

    /// Moves the certificate of the directory's identity to its usual file, if a replacement has begun.
    pub(super) fn finish_replacement(&self, folder: &Path) -> Result<(), IdentityError> {
        let next = folder.join(NEXT_CERTIFICATE_FILE);
        if next.exists() {
            self.write_certificate(&folder.join(CERTIFICATE_FILE))?;
            std::fs::remove_file(&next).map_err(|source| files::io(&next, source))?;
        }
        Ok(())
    }

    fn write_certificate(&self, path: &Path) -> Result<(), IdentityError> {
        files::write(path, &files::pem(&[&self.certificate, &self.authority]))
    }

    /// The same identity with a renewed certificate, written down where it was saved.
    pub(in crate::links) fn renewed(&self, certificate: CertificateDer<'static>) -> Result<Self, IdentityError> {
        let member = read_own(&certificate, &self.authority)?;
        let same =
            (member.key, member.replica, &member.name) == (self.member.key, self.member.replica, &self.member.name);
        if !same {
            return Err(IdentityError::Unusable("the renewed certificate belongs to another node".to_owned()));
        }
        let renewed = Self { certificate, member, replaced: None, ..self.clone() };
        // A rotation that has failed halfway may have replaced the key already, which would then lose its certificate.
        let has_other_key = |folder: &Path| matches!(files::read_key(&folder.join(KEY_FILE), KEY_HEADER), Ok(Some(seed)) if *seed != *self.key.seed());
        if let Some(folder) = renewed.folder.as_deref().filter(|folder| !has_other_key(folder)) {
            renewed.write_certificate(&folder.join(CERTIFICATE_FILE))?;
        }
        Ok(renewed)
    }

    /// The same identity, which still dials other groups with the key that `before` has used for that. A group keeps a
    /// connection of the old CA, with its requests in flight, only if the same key reconnects under the new CA.
    pub(in crate::links) fn dialling_groups_as(
        self,
        before: &Self,
        certify: impl FnOnce(&Member) -> Result<CertificateDer<'static>, IdentityError>,
    ) -> Result<Self, IdentityError> {
        let key = before.replaced.as_ref().map_or(&before.key, |(key, _)| key).clone();
        let certificate = certify(&Member { key: key.public(), ..self.member.clone() })?;
        Ok(Self { replaced: Some((key, certificate)), ..self })
    }

    /// The certificate chain and the key with which other groups are dialled.
    pub(super) fn for_other_groups(&self) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        match &self.replaced {
            Some((key, certificate)) => (vec![certificate.clone(), self.authority.clone()], key.to_pkcs8()),
            None => (self.chain(), self.key()),
        }
    }

    /// The same identity, which accepts the certificates of a second CA or of none.
    pub(in crate::links) fn also_accepting(self, other_authority: Option<CertificateDer<'static>>) -> Self {
        Self { other_authority, ..self }
    }

    pub(super) fn other_authority(&self) -> Option<&CertificateDer<'static>> {
        self.other_authority.as_ref()
    }

    /// The cluster.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.member.cluster
    }

    /// The replica.
    #[must_use]
    pub fn replica(&self) -> ReplicaId {
        self.member.replica
    }

    /// The node's name: 1 to 63 lower-case letters, digits and hyphens.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.member.name
    }

    /// From when on the certificate is valid, in seconds since the Unix epoch.
    #[must_use]
    pub fn valid_from_s(&self) -> u64 {
        self.member.valid_from_s
    }

    /// When the certificate expires, in seconds since the Unix epoch.
    #[must_use]
    pub fn expires_s(&self) -> u64 {
        self.member.expires_s
    }

    /// Whether the certificate is in the last third of its life, has expired, or is not valid yet. A certificate that
    /// was issued while the clock was ahead is not valid yet once the clock has been corrected.
    pub(in crate::links) fn is_due(&self, now_s: u64) -> bool {
        let life_s = self.expires_s().saturating_sub(self.valid_from_s());
        now_s < self.valid_from_s() || now_s >= self.expires_s().saturating_sub(life_s / 3)
    }

    pub(in crate::links) fn member(&self) -> &Member {
        &self.member
    }

    /// The certificate, and its authority's behind it: what is shown in a handshake.
    pub(in crate::links) fn chain(&self) -> Vec<CertificateDer<'static>> {
        vec![self.certificate.clone(), self.authority.clone()]
    }

    pub(in crate::links) fn authority(&self) -> &CertificateDer<'static> {
        &self.authority
    }

    pub(in crate::links) fn key(&self) -> PrivateKeyDer<'static> {
        self.key.to_pkcs8()
    }
}

/// What a certificate of our own says, at a time when it is valid.
fn read_own(
    certificate: &CertificateDer<'static>,
    authority: &CertificateDer<'static>,
) -> Result<Member, IdentityError> {
    let wrong = |reason: String| IdentityError::Unusable(reason);
    let anchor = certificate::anchor(authority).ok_or_else(|| wrong("the CA certificate cannot be read".to_owned()))?;
    let cluster = certificate::authority_cluster(authority)
        .ok_or_else(|| wrong("the CA certificate names no cluster".to_owned()))?;
    let valid_from_s = certificate::valid_from(certificate)
        .ok_or_else(|| wrong("the certificate's validity cannot be read".to_owned()))?;
    certificate::judge(certificate, &anchor, cluster, valid_from_s, KeyUsage::client_auth())
        .map_err(|fault| wrong(fault.to_string()))
}
