//! Seals a keys directory (`docs/encryption.md#seal-the-keys`). `files::sealed` encrypts its files under a directory key. This module wraps
//! that key twice, with a key service and with a recovery key.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use async_recursion::async_recursion as boxed;
use files::FileLock;
use files::sealed::{self, Key, Record};

use crate::call::{Error, check_key_name};
use crate::recovery::{RecoveryKey, RecoveryPublicKey};
use crate::service::KeyService;

const CONTEXT: &[(&str, &str)] = &[("entangle:purpose", "seal")];

/// The two keys that each open a sealed directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Policy {
    /// The name of a key in the service.
    pub key: String,
    /// The recovery key.
    pub recovery: RecoveryPublicKey,
}

impl Policy {
    /// Checks both texts.
    pub fn parse(key: &str, recovery: &str) -> Result<Self, Error> {
        check_key_name(key)?;
        Ok(Self { key: key.to_owned(), recovery: recovery.parse()? })
    }

    /// The policy of an unlocked directory, after a check that its recovery key would open it.
    pub fn of(record: &Record) -> Result<Self, SealError> {
        let policy = Self::parse(record.field("key"), record.field("recovery")).map_err(|_| SealError::Damaged)?;
        let is_intact = record.key().is_some_and(|key| policy.recovery.wrap(&key) == record.field("recoverable"));
        if is_intact { Ok(policy) } else { Err(SealError::Damaged) }
    }
}

/// A node's settings for its seal.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Settings {
    /// What each start makes of the directory.
    pub mode: Mode,
    /// A file with the private recovery key, which is then used instead of the service.
    pub recovery_file: Option<PathBuf>,
}

/// Whether a directory is to be sealed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Mode {
    /// As it is. Commands may change it.
    #[default]
    Keep,
    /// Not sealed.
    Off,
    /// Sealed with these keys.
    On(Policy),
}

/// Why a directory was not opened, sealed or unsealed.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// The service has failed or refused. That may change, so a start waits.
    #[error("the key {0} cannot be used: {1}")]
    Service(String, Error),
    /// Sealing was requested without a service.
    #[error("this node has no key service; set kms.service in its settings, and restart it")]
    NoService,
    /// The settings name no service of the kind that has sealed the directory.
    #[error(
        "the keys directory is sealed with a key service of the kind {0:?}, and none is configured; give the node's kms \
         settings in ENTANGLE_KMS_* or in the file in ENTANGLE_CONFIG, or the recovery key in ENTANGLE_SEAL_RECOVERY_FILE"
    )]
    Locked(String),
    /// The private recovery key is unreadable. Its path is left out, in case the key itself was given.
    #[error("the file in seal.recovery_file cannot be used: {0}")]
    RecoveryFile(io::Error),
    /// The directory has another recovery key.
    #[error("the key in seal.recovery_file does not open this directory, whose public recovery key is {0:?}")]
    OtherRecoveryKey(String),
    /// The record contradicts itself.
    #[error("the file `seal` is damaged; run `entangle seal on` while the node runs, or restore the file from a copy")]
    Damaged,
    /// A command contradicts the node's settings.
    #[error("the setting seal.key of this node would undo that at the next start; change the setting instead")]
    Fixed,
    /// A file cannot be read or replaced.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A keys directory, with what may open it.
#[derive(Clone, Copy)]
pub struct Directory<'a> {
    /// Its path.
    pub path: &'a Path,
    /// The node's key service.
    pub service: Option<&'a KeyService>,
    /// The node's settings.
    pub settings: &'a Settings,
}

impl Directory<'_> {
    /// For a command: unlocks a sealed directory, or seals a new one if the settings say so.
    #[boxed]
    pub async fn open(&self) -> Result<(), SealError> {
        match (Record::read(self.path)?, &self.settings.mode) {
            (Some(record), _) => self.unlock(&record).await,
            (None, Mode::On(policy)) => self.seal(policy).await,
            (None, _) => Ok(()),
        }
    }

    /// For a start: unlocks the directory, completes an interrupted change, and applies the settings.
    #[boxed]
    pub async fn prepare(&self) -> Result<(), SealError> {
        if !self.path.join(sealed::SEAL_FILE).exists() && !matches!(self.settings.mode, Mode::On(_)) {
            return Ok(());
        }
        let _lock = self.claim()?;
        let Some(record) = Record::read(self.path)? else { return self.open().await };
        self.unlock(&record).await?;
        if self.settings.mode == Mode::Off {
            return self.unseal().await;
        }
        let mut updated = self.convert(sealed::complete).await;
        if let Some(policy) = self.unapplied(&record) {
            updated = self.seal(policy).await;
        }
        // The node has its keys, so it starts. Health reports what is left to do.
        if let Err(error) = updated {
            tracing::warn!(%error, "the seal of the keys directory could not be updated");
        }
        Ok(())
    }

    /// Seals a plain or unlocked directory under a new directory key. Changes nothing unless the service returns that key.
    #[boxed]
    pub async fn seal(&self, policy: &Policy) -> Result<(), SealError> {
        if self.settings.mode != Mode::Keep && self.settings.mode != Mode::On(policy.clone()) {
            return Err(SealError::Fixed);
        }
        let (service, key) = (self.service.ok_or(SealError::NoService)?, Key::random());
        let failed = |error| SealError::Service(policy.key.clone(), error);
        let wrapped = service.wrap(&policy.key, key.0.as_slice(), CONTEXT).await.map_err(failed)?;
        if service.unwrap(&policy.key, &wrapped, CONTEXT).await.map_err(failed)?.as_slice() != key.0.as_slice() {
            return Err(failed(crate::ErrorKind::Invalid.because("the key service returned another secret")));
        }
        let fields = format!(
            "service {}\nkey {}\nwrapped {}\nrecovery {}\nrecoverable {}\n",
            service.kind(),
            policy.key,
            hex::encode(wrapped),
            policy.recovery,
            policy.recovery.wrap(&key)
        );
        self.convert(move |path| sealed::seal(path, &key, &fields)).await?;
        tracing::info!(key = policy.key, recovery = %policy.recovery, "the keys directory is sealed");
        Ok(())
    }

    /// Decrypts an unlocked directory. Needs no service.
    #[boxed]
    pub async fn unseal(&self) -> Result<(), SealError> {
        if matches!(self.settings.mode, Mode::On(_)) {
            return Err(SealError::Fixed);
        }
        self.convert(sealed::unseal).await?;
        tracing::warn!("the keys directory is not sealed any more");
        Ok(())
    }

    /// The policy of the settings, if the directory has another.
    #[must_use]
    pub fn unapplied(&self, record: &Record) -> Option<&Policy> {
        let Mode::On(policy) = &self.settings.mode else { return None };
        let is_applied = Policy::of(record).is_ok_and(|found| found == *policy) && self.service_of(record).is_ok();
        (!is_applied).then_some(policy)
    }

    /// Obtains the directory key, even if this process has it: with the recovery key if one is set, or else from the service.
    #[boxed]
    pub async fn unlock(&self, record: &Record) -> Result<(), SealError> {
        if let Some(path) = &self.settings.recovery_file {
            let private = RecoveryKey::read(path).map_err(SealError::RecoveryFile)?;
            return match private.open(record.field("recoverable")) {
                Some(key) if record.unlock(&key) => Ok(()),
                _ if private.public().to_string() == record.field("recovery") => Err(SealError::Damaged),
                _ => Err(SealError::OtherRecoveryKey(record.field("recovery").to_owned())),
            };
        }
        let (name, wrapped) = (record.field("key"), hex::decode(record.field("wrapped")).unwrap_or_default());
        if wrapped.is_empty() || check_key_name(name).is_err() {
            return Err(SealError::Damaged);
        }
        let service = self.service_of(record)?;
        let key = service
            .unwrap(name, &wrapped, CONTEXT)
            .await
            .map_err(|error| SealError::Service(name.to_owned(), error))?;
        if Key::from_slice(&key).is_some_and(|key| record.unlock(&key)) { Ok(()) } else { Err(SealError::Damaged) }
    }

    fn service_of(&self, record: &Record) -> Result<&KeyService, SealError> {
        let kind = record.field("service");
        self.service.filter(|service| service.kind() == kind).ok_or_else(|| SealError::Locked(kind.to_owned()))
    }

    /// A node that runs on the directory would not know a new directory key.
    fn claim(&self) -> io::Result<Option<FileLock>> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(self.path);
        created.and_then(|()| lock(self.path)).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::Error::other("it is in use by another process; stop that one first"),
            _ => error,
        })
    }

    async fn convert(&self, work: impl FnOnce(&Path) -> io::Result<()> + Send + 'static) -> Result<(), SealError> {
        let path = self.path.to_owned();
        Ok(tokio::task::spawn_blocking(move || work(&path)).await.map_err(io::Error::from)??)
    }
}

/// The key that a name stands for in a new seal; see [`KeyService::identify`].
#[boxed]
pub async fn identify_key(service: &KeyService, name: &str) -> Result<String, Error> {
    service.identify(name, None, CONTEXT).await
}

/// The key that opens a seal.
#[boxed]
pub async fn identify_sealing_key(service: &KeyService, record: &Record) -> Result<String, Error> {
    let wrapped = hex::decode(record.field("wrapped")).unwrap_or_default();
    service.identify(record.field("key"), Some(&wrapped), CONTEXT).await
}

/// Locks a keys directory itself, because sealing replaces its files. `None` if the file system cannot lock directories.
pub fn lock(directory: &Path) -> io::Result<Option<FileLock>> {
    match File::open(directory).and_then(|file| files::try_lock(file, directory)) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(error),
        locked => Ok(locked.ok()),
    }
}
