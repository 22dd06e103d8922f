//! A repository as a store of encrypted blobs and manifests.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use bytes::Bytes;
use futures::TryStreamExt as _;
use store::external::{External, ExternalError, Location, Settings};
use zeroize::Zeroizing;

use super::key::{self, BackupKey, OVERHEAD_LEN};
use super::manifest::{Manifest, Reference, Summary};
use super::protocol::RESPONSE_LEN_MAX;
use super::{RepositoryError, unverified};
use crate::host::lifetime::blocking;

const MANIFEST_LEN_MAX: u64 = 64 << 20;

/// The backups of one cluster, in a directory or a bucket.
#[derive(Clone)]
pub struct Repository {
    pub(super) store: External,
    key: BackupKey,
}

impl Repository {
    /// Builds the client, and sends nothing. Without a credentials file, the provider's environment variables apply.
    /// With `create`, a missing directory is created.
    pub fn open(
        url: &str,
        (endpoint, credentials): (Option<&str>, Option<&Path>),
        key: BackupKey,
        create: bool,
    ) -> Result<Self, RepositoryError> {
        let mut url = url.strip_prefix("file://").unwrap_or(url).to_owned();
        if !url.contains("://") {
            let path = std::path::absolute(&url).map_err(|error| RepositoryError::Io(url.into(), error))?;
            if create && endpoint.is_none() {
                std::fs::create_dir_all(&path).map_err(|error| RepositoryError::Io(path.clone(), error))?;
            }
            url = path.to_string_lossy().into_owned();
        }
        let settings = match credentials {
            Some(path) => {
                let text = files::read_text(path).map_err(|error| RepositoryError::Io(path.to_owned(), error))?;
                Settings::parse(&text).map_err(RepositoryError::Location)?
            }
            None => Settings::from_environment(),
        };
        let store = Location::parse(&url, endpoint).and_then(|location| location.connect("", &settings));
        Ok(Self { store: store.map_err(RepositoryError::Location)?, key })
    }

    /// All backups that open with the key, oldest first, and the IDs of those that do not.
    pub async fn list(&self) -> Result<(Vec<Summary>, Vec<String>), RepositoryError> {
        let (mut backups, mut unreadable) = (Vec::new(), Vec::new());
        for (id, len) in self.backups().await? {
            match self.manifest(&id, len).await {
                Ok(manifest) => backups.push(manifest.summary()),
                Err(RepositoryError::WrongKey(_) | RepositoryError::TooNew) => unreadable.push(id),
                Err(error) => return Err(error),
            }
        }
        Ok((backups, unreadable))
    }

    /// The IDs of the backups, with the lengths of their manifests.
    pub(super) async fn backups(&self) -> Result<BTreeMap<String, u64>, RepositoryError> {
        let (mut listing, mut backups) = (self.store.list_objects("backups").await, BTreeMap::new());
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        while let Some(object) = listing.try_next().await? {
            let id = object.name.strip_prefix("backups/").unwrap_or_default();
            if id.split_once('-').is_some_and(|(time, size)| time.len() == 13 && is_number(time) && is_number(size)) {
                backups.insert(id.to_owned(), object.len);
            }
        }
        Ok(backups)
    }

    pub(super) async fn manifest(&self, id: &str, len: u64) -> Result<Manifest, RepositoryError> {
        let (name, closed) = (manifest_path(id), || RepositoryError::WrongKey(id.to_owned()));
        if len > MANIFEST_LEN_MAX {
            return Err(closed());
        }
        let sealed = self.store.get_object(&name, len as usize).await?;
        if sealed.first().is_some_and(|version| *version > key::VERSION) {
            return Err(RepositoryError::TooNew);
        }
        minicbor::decode(&Zeroizing::new(self.key.open(&name, &sealed).ok_or_else(closed)?)).map_err(unverified)
    }

    pub(super) async fn put_manifest(&self, manifest: &Manifest) -> Result<(), RepositoryError> {
        let name = manifest_path(&manifest.summary().id);
        let plain = Zeroizing::new(minicbor::to_vec(manifest).expect("writing to a vector cannot fail"));
        Ok(self.store.put_object(&name, self.key.seal(&name, &plain).into()).await?)
    }

    /// The names of all blobs, with their plain lengths.
    pub(super) async fn blobs(&self) -> Result<HashMap<u128, u32>, RepositoryError> {
        let (mut listing, mut blobs) = (self.store.list_objects("blobs").await, HashMap::new());
        while let Some(object) = listing.try_next().await? {
            let name = object.name.rsplit('/').next().and_then(|digits| u128::from_str_radix(digits, 16).ok());
            if let Some(name) = name.filter(|name| path_of(*name) == object.name) {
                blobs.insert(name, u32::try_from(object.len.saturating_sub(OVERHEAD_LEN as u64)).unwrap_or(0));
            }
        }
        Ok(blobs)
    }

    pub(super) fn name_of(&self, blob: Reference) -> u128 {
        self.key.blob_name(&blob.digest)
    }

    /// Stores a blob, after comparing the bytes with the reference.
    pub(super) async fn put(&self, blob: Reference, plain: Bytes) -> Result<(), RepositoryError> {
        let (name, key) = (path_of(self.name_of(blob)), self.key.clone());
        let seal = move || (Reference::of(blob.kind, &plain) == blob).then(|| (key.seal(&name, &plain), name));
        let changed = || unverified("the node returned other bytes than it announced; run the backup again");
        let (sealed, name) = blocking(seal).await?.ok_or_else(changed)?;
        Ok(self.store.put_object(&name, sealed.into()).await?)
    }

    /// Reads and verifies a blob.
    pub(super) async fn get(&self, blob: Reference) -> Result<Vec<u8>, RepositoryError> {
        let (name, key) = (path_of(self.name_of(blob)), self.key.clone());
        let len = (blob.len as usize).min(RESPONSE_LEN_MAX) + OVERHEAD_LEN;
        let sealed = match self.store.get_object(&name, len).await {
            Err(ExternalError::Missing | ExternalError::Damaged) => return Err(RepositoryError::Damaged(name)),
            sealed => sealed?,
        };
        let open = move || {
            let plain = key.open(&name, &sealed).filter(|plain| Reference::of(blob.kind, plain) == blob);
            plain.ok_or(RepositoryError::Damaged(name))
        };
        blocking(open).await?
    }

    /// The references in an index.
    pub(super) async fn index(&self, index: Reference) -> Result<Vec<Reference>, RepositoryError> {
        Reference::parse_all(&self.get(index).await?)
    }
}

pub(super) fn path_of(name: u128) -> String {
    format!("blobs/{:02x}/{name:032x}", name >> 120)
}

pub(super) fn manifest_path(id: &str) -> String {
    format!("backups/{id}")
}
