//! A repository as a store of encrypted blobs and manifests.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bodies::task::blocking;
use bytes::Bytes;
pub(super) use node::export::cipher::blob_path as path_of;
use node::export::cipher::{self, OVERHEAD_LEN};
use node::export::protocol::RESPONSE_LEN_MAX;
use node::export::snapshot::Reference;
use store::external::{ExternalError, Listed, Location, Settings};
use zeroize::Zeroizing;

use super::key::BackupKey;
use super::manifest::{Manifest, Summary};
use super::retries::{RetryNotice, Store};
use super::{RepositoryError, unverified};

const MANIFEST_LEN_MAX: u64 = 64 << 20;
/// A manifest that begins with a higher byte is damaged, and not of a later release.
const VERSION_MAX: u8 = 15;
/// Blobs that are tried to recognize the key when no manifest opens.
const KEY_PROBES: usize = 3;

/// The backups of one group of a cluster, in a directory or a bucket.
#[derive(Clone)]
pub struct Repository {
    pub(super) store: Store,
    pub(super) key: BackupKey,
    /// The absolute URL, and the endpoint.
    pub(super) address: (String, Option<String>),
    downloaded_bytes: Arc<AtomicU64>,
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
        let read = |path: &Path| files::read_text(path).map_err(|error| RepositoryError::Io(path.to_owned(), error));
        let text = credentials.map(read).transpose()?;
        Self::open_with(url, (endpoint, text.as_deref().map(String::as_str)), key, create)
    }

    /// Like [`Repository::open`], with the text of a credentials file.
    pub fn open_with(
        url: &str,
        (endpoint, credentials): (Option<&str>, Option<&str>),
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
            Some(text) => Settings::parse(text).map_err(RepositoryError::Location)?,
            None => Settings::from_environment(),
        };
        let settings = settings.without_request_timeout();
        let endpoint = endpoint.or_else(|| settings.endpoint().filter(|_| !url.starts_with('/')));
        let store = Location::parse(&url, endpoint).and_then(|location| {
            location.check_endpoint(&settings)?;
            location.connect("", &settings)
        });
        Ok(Self {
            store: Store::new(store.map_err(RepositoryError::Location)?, url.starts_with('/')),
            key,
            address: (url, endpoint.map(str::to_owned)),
            downloaded_bytes: Arc::default(),
        })
    }

    /// Reports requests that keep failing while they are retried.
    #[must_use]
    pub fn with_retry_notice(mut self, notice: RetryNotice) -> Self {
        self.store.retries.notice = Some(notice);
        self
    }

    /// Sets how long a request may make no progress before it is retried.
    #[must_use]
    pub fn with_stall_timeout(mut self, timeout: Duration) -> Self {
        self.store.retries.stall_timeout = timeout;
        self
    }

    /// Bytes of the blobs that were read through this client and its clones.
    #[must_use]
    pub fn downloaded_bytes(&self) -> u64 {
        self.downloaded_bytes.load(Ordering::Relaxed)
    }

    /// All backups that open with the key, oldest first, and the IDs of those that do not.
    #[boxed]
    pub async fn list(&self) -> Result<(Vec<Summary>, Vec<String>), RepositoryError> {
        let (mut backups, mut unreadable) = (Vec::new(), Vec::new());
        for (id, len) in self.backups().await? {
            match self.manifest(&id, len).await {
                Ok(manifest) => backups.push(manifest.summary()),
                Err(RepositoryError::WrongKey(_) | RepositoryError::TooNew | RepositoryError::Unverified(_)) => {
                    unreadable.push(id);
                }
                // It was pruned since the listing.
                Err(RepositoryError::NoSuchBackup(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok((backups, unreadable))
    }

    /// One backup; `None` stands for the newest.
    #[boxed]
    pub async fn summary(&self, id: Option<&str>) -> Result<Summary, RepositoryError> {
        Ok(self.choose(id).await?.summary())
    }

    /// The IDs of the backups, with the lengths of their manifests.
    pub(super) async fn backups(&self) -> Result<BTreeMap<String, u64>, RepositoryError> {
        let mut backups = BTreeMap::new();
        for object in self.store.list("backups").await? {
            if let Some(id) = backup_at(&object.name) {
                backups.insert(id.to_owned(), object.len);
            }
        }
        Ok(backups)
    }

    /// The manifest of a backup; `None` stands for the newest.
    pub(super) async fn choose(&self, id: Option<&str>) -> Result<Manifest, RepositoryError> {
        let backups = self.backups().await?;
        let (id, len) = match id {
            Some(id) => backups.get_key_value(id).ok_or_else(|| RepositoryError::NoSuchBackup(id.to_owned()))?,
            None => backups.last_key_value().ok_or(RepositoryError::Empty)?,
        };
        self.manifest(id, *len).await
    }

    pub(super) async fn manifest(&self, id: &str, len: u64) -> Result<Manifest, RepositoryError> {
        let (name, closed) = (manifest_path(id), || RepositoryError::WrongKey(id.to_owned()));
        if len > MANIFEST_LEN_MAX {
            return Err(closed());
        }
        let sealed = match self.store.get(&name, len as usize).await {
            Err(ExternalError::Missing) => return Err(RepositoryError::NoSuchBackup(id.to_owned())),
            Err(ExternalError::Damaged) => return Err(closed()),
            sealed => sealed?,
        };
        if sealed.first().is_some_and(|version| (cipher::VERSION + 1..=VERSION_MAX).contains(version)) {
            return Err(RepositoryError::TooNew);
        }
        minicbor::decode(&Zeroizing::new(self.key.cipher.open(&name, &sealed).ok_or_else(closed)?)).map_err(unverified)
    }

    pub(super) async fn put_manifest(&self, manifest: &Manifest) -> Result<(), RepositoryError> {
        let name = manifest_path(&manifest.summary().id);
        let plain = Zeroizing::new(minicbor::to_vec(manifest).expect("writing to a vector cannot fail"));
        Ok(self.store.put(&name, self.key.cipher.seal(&name, &plain).into()).await?)
    }

    /// The names of all blobs, with their plain lengths.
    pub(super) async fn blobs(&self) -> Result<HashMap<u128, u32>, RepositoryError> {
        self.blobs_with(|len, _| len).await
    }

    /// The same with what `value` makes of the length and the time of writing, in Unix milliseconds.
    pub(super) async fn blobs_with<T>(&self, value: fn(u32, i64) -> T) -> Result<HashMap<u128, T>, RepositoryError> {
        let mut blobs = HashMap::new();
        let visit = |object: Listed| {
            if let Some(name) = blob_at(&object.name) {
                let len = u32::try_from(object.len.saturating_sub(OVERHEAD_LEN as u64)).unwrap_or(0);
                blobs.insert(name, value(len, object.modified_ms));
            }
        };
        self.store.list_sharded("blobs", visit).await?;
        Ok(blobs)
    }

    /// Whether some of these blobs were written with the key, which tells damaged manifests from a wrong key.
    pub(super) async fn has_own_blob(&self, blobs: &HashMap<u128, u32>) -> Result<bool, RepositoryError> {
        for (name, len) in blobs.iter().filter(|(_, len)| **len as usize <= RESPONSE_LEN_MAX).take(KEY_PROBES) {
            let name = path_of(*name);
            match self.store.get(&name, *len as usize + OVERHEAD_LEN).await {
                Ok(sealed) if self.key.cipher.open(&name, &sealed).is_some() => return Ok(true),
                Ok(_) | Err(ExternalError::Missing | ExternalError::Damaged) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(false)
    }

    /// Whether the provider has moved a listed blob of this plain length to a tier from which it cannot be read.
    pub(super) async fn is_archived(&self, name: u128, len: u32) -> Result<bool, RepositoryError> {
        match self.store.test(&path_of(name), len as usize + OVERHEAD_LEN).await {
            Ok(()) => Ok(false),
            Err(ExternalError::Archived(_)) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn name_of(&self, blob: Reference) -> u128 {
        self.key.cipher.blob_name(&blob.digest)
    }

    /// Stores a blob, after comparing the bytes with the reference.
    pub(super) async fn put(&self, blob: Reference, plain: Bytes) -> Result<(), RepositoryError> {
        let (name, key) = (path_of(self.name_of(blob)), self.key.clone());
        let seal = move || (Reference::of(blob.kind, &plain) == blob).then(|| (key.cipher.seal(&name, &plain), name));
        let changed = || unverified("the node returned other bytes than it announced; run the backup again");
        let (sealed, name) = blocking(seal).await?.ok_or_else(changed)?;
        Ok(self.store.put(&name, sealed.into()).await?)
    }

    /// Reads and verifies a blob.
    pub(super) async fn get(&self, blob: Reference) -> Result<Vec<u8>, RepositoryError> {
        let (name, key) = (path_of(self.name_of(blob)), self.key.clone());
        let len = (blob.len as usize).min(RESPONSE_LEN_MAX) + OVERHEAD_LEN;
        let sealed = match self.store.get(&name, len).await {
            Err(ExternalError::Missing | ExternalError::Damaged) => return Err(RepositoryError::Damaged(name)),
            sealed => sealed?,
        };
        self.downloaded_bytes.fetch_add(sealed.len() as u64, Ordering::Relaxed);
        let open = move || {
            let plain = key.cipher.open(&name, &sealed).filter(|plain| Reference::of(blob.kind, plain) == blob);
            plain.ok_or(RepositoryError::Damaged(name))
        };
        blocking(open).await?
    }

    /// The references in an index.
    pub(super) async fn index(&self, index: Reference) -> Result<Vec<Reference>, RepositoryError> {
        Ok(Reference::parse_all(&self.get(index).await?)?)
    }
}

pub(super) fn manifest_path(id: &str) -> String {
    format!("backups/{id}")
}

/// The inverse of [`manifest_path`].
pub(super) fn backup_at(path: &str) -> Option<&str> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let id = path.strip_prefix("backups/")?;
    let (time, size) = id.split_once('-')?;
    (time.len() == 13 && is_number(time) && is_number(size)).then_some(id)
}

/// The inverse of [`path_of`].
pub(super) fn blob_at(path: &str) -> Option<u128> {
    u128::from_str_radix(path.rsplit('/').next()?, 16).ok().filter(|name| path_of(*name) == path)
}
