//! The folder of a witness: its lock, what it is called, the logs that it knows, and the last head of each.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use files::{FileLock, Readers, write_durably};
use ledger::checkpoint::SignedCheckpoint;
use ledger::note::{KeyKind, NOTE_LEN_MAX, VerifierKey};
use sha2::{Digest as _, Sha256};

use crate::witness::Signers;

/// File name of the private key; it is the caller's to make and to read.
pub(crate) const KEY: &str = "witness.key";
/// File name of the public keys, as policies write them.
const VERIFIER_KEYS: &str = "witness.vkey";
/// Folder of the policies of the logs that the witness knows.
const LOGS: &str = "logs";
/// Folder of the heads that it has cosigned.
const HEADS: &str = "heads";
/// Folder of what contradicts: pairs of heads of one size that logs have signed, and heads that the witness itself does not remember.
const REFUSED: &str = "refused";

/// Why a folder is not served. Each message says what to do next.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// The file system refuses.
    #[error("{path}: {source}; check the directory and the space on its disk")]
    Io {
        /// The file.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// Another process serves it.
    #[error("{0} is served by another process; stop that one first")]
    InUse(PathBuf),
    /// There is a key, and no memory of what it has signed.
    #[error(
        "{0} has the key of a witness that has signed checkpoints, but no record of them, so it could contradict \
         them; create a new witness in an empty directory, and configure the clusters to use that one"
    )]
    Forgotten(PathBuf),
    /// There are heads, and no key that has signed them.
    #[error(
        "{0} has signed checkpoints, but no key; restore {KEY} from a copy, or create a new witness in an empty \
         directory"
    )]
    NoKey(PathBuf),
    /// The name is none, or the witness has another one.
    #[error("{0}")]
    Name(String),
    /// The policy of a log cannot be read.
    #[error(
        "{path} is not a trust file: {reason}; put that of a log there (`entangle ledger trust-file --out {path}`)"
    )]
    Policy {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// There are too many files.
    #[error("{path} holds more than {max} files, the limit of logs for a witness")]
    TooMany {
        /// The folder.
        path: PathBuf,
        /// How many there may be.
        max: usize,
    },
}

pub(crate) fn io_error(path: &Path, source: io::Error) -> FolderError {
    FolderError::Io { path: path.to_owned(), source }
}

/// The folder of a witness, which nobody else serves as long as this lives.
#[derive(Debug)]
pub struct Folder {
    root: PathBuf,
    _lock: FileLock,
    is_new: bool,
}

impl Folder {
    /// Opens a folder; makes it if there is none.
    pub fn open(root: &Path) -> Result<Self, FolderError> {
        fs::create_dir_all(root).map_err(|source| io_error(root, source))?;
        let lock = lock(root)?;
        let (has_key, heads) = (root.join(KEY).exists(), root.join(HEADS));
        if has_key && !heads.exists() {
            return Err(FolderError::Forgotten(root.to_owned()));
        }
        for name in [LOGS, REFUSED, HEADS] {
            let path = root.join(name);
            fs::create_dir_all(&path).map_err(|source| io_error(&path, source))?;
        }
        let mut signed = fs::read_dir(&heads).map_err(|source| io_error(&heads, source))?;
        if !has_key && signed.next().is_some() {
            return Err(FolderError::NoKey(root.to_owned()));
        }
        // The memory is there before the key is: a key without it is one that has forgotten.
        sync_folder(root).map_err(|source| io_error(root, source))?;
        Ok(Self { root: root.to_owned(), _lock: lock, is_new: !has_key })
    }

    /// Whether no key was made for it yet.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// Where the policies of the logs lie that the witness is to know.
    #[must_use]
    pub fn logs(&self) -> PathBuf {
        self.root.join(LOGS)
    }

    /// The public keys under the name that the witness has had since its first start, which it gets now if there was none: ML-DSA-44
    /// first.
    pub(crate) fn keys(&self, wanted: Option<&str>, signers: &Signers) -> Result<[VerifierKey; 2], FolderError> {
        let path = self.root.join(VERIFIER_KEYS);
        let public = signers.ed25519.public_key();
        let kept = match fs::read_to_string(&path) {
            Ok(text) => Some(text),
            Err(missing) if missing.kind() == ErrorKind::NotFound => None,
            Err(source) => return Err(io_error(&path, source)),
        };
        let name = match (&kept, wanted) {
            (Some(kept), _) => kept.split('+').next().unwrap_or_default().to_owned(),
            (None, Some(wanted)) => wanted.to_owned(),
            (None, None) => {
                format!("entangle-witness-{:02x}{:02x}{:02x}{:02x}", public[0], public[1], public[2], public[3])
            }
        };
        let key = |kind, public| {
            VerifierKey::new(&name, kind, public).map_err(|error| {
                FolderError::Name(format!(
                    "{name:?} cannot be the name of a witness: {error}; write it as witness.example.org/1"
                ))
            })
        };
        let keys = [key(KeyKind::MlDsa44, signers.ml_dsa.public_key())?, key(KeyKind::Cosignature, &public)?];
        let text = format!("{}\n{}\n", keys[0], keys[1]);
        match kept {
            None => write_durably(&path, text.as_bytes()).map_err(|source| io_error(&path, source))?,
            Some(kept) if kept != text => {
                return Err(FolderError::Name(format!(
                    "{} does not hold the public keys of {KEY}; remove it, and give the witness its original name",
                    path.display()
                )));
            }
            Some(_) if wanted.is_some_and(|wanted| wanted != name) => {
                return Err(FolderError::Name(format!(
                    "this witness is called {name}, and its signatures carry that name; leave --name out, or create \
                     another witness"
                )));
            }
            Some(_) => {}
        }
        Ok(keys)
    }

    /// The last head that was cosigned of a log, as it was answered; `None`: there is none. The reason, if it cannot be read: then
    /// nothing may be signed.
    pub(crate) fn head(&self, origin: &str, keys: &[VerifierKey]) -> Result<Option<SignedCheckpoint>, String> {
        let forgotten = self.forgotten(origin);
        if !matches!(forgotten.try_exists(), Ok(false)) {
            return Err(has_forgotten(&forgotten));
        }
        let path = self.root.join(HEADS).join(name_of(origin));
        let read = File::open(&path).and_then(|file| {
            let mut bytes = Vec::new();
            file.take(NOTE_LEN_MAX as u64 + 1).read_to_end(&mut bytes)?;
            Ok(bytes)
        });
        let bytes = match read {
            Ok(bytes) => bytes,
            Err(missing) if missing.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(format!("{}: {error}", path.display())),
        };
        let damaged = || format!("{} is not what this witness has signed", path.display());
        let head = SignedCheckpoint::from_bytes(&bytes).map_err(|_| damaged())?;
        let text = head.note().text();
        let lines = head.note().signatures();
        let has_signed = |key: &VerifierKey| lines.iter().any(|line| key.is_of(line) && key.check(text, line).is_ok());
        let holds = keys.iter().all(has_signed);
        if holds && head.checkpoint().origin == origin { Ok(Some(head)) } else { Err(damaged()) }
    }

    /// Makes the head of a log durable. Where `is_certain` is true after an error, the one before still stands.
    pub(crate) fn keep_head(&self, origin: &str, note: &str) -> Result<(), Unkept> {
        let path = self.root.join(HEADS).join(name_of(origin));
        let unkept = |is_certain| move |source: io::Error| Unkept { reason: source.to_string(), is_certain };
        replace(&path, note.as_bytes()).map_err(unkept(true))?;
        sync_folder(&self.root.join(HEADS)).map_err(unkept(false))
    }

    /// Keeps a head that has another root than the last one of its log, and that one beside it, unless there is such a pair already. It is
    /// evidence, and nothing here depends on it.
    pub(crate) fn keep_refused(&self, origin: &str, note: &str) -> io::Result<PathBuf> {
        let (name, folder) = (name_of(origin), self.root.join(REFUSED));
        let refused = folder.join(format!("{name}.refused"));
        if !refused.exists() {
            let cosigned = fs::read(self.root.join(HEADS).join(&name))?;
            replace(&folder.join(format!("{name}.cosigned")), &cosigned)?;
            write_durably(&refused, note.as_bytes())?;
        }
        Ok(refused)
    }

    /// Keeps a head that the witness has signed and does not know, by which it knows for ever that it has forgotten. Says so.
    pub(crate) fn keep_forgotten(&self, origin: &str, note: &str) -> String {
        let path = self.forgotten(origin);
        let reason = has_forgotten(&path);
        match write_durably(&path, note.as_bytes()) {
            Ok(()) => reason,
            Err(error) => format!("{reason} (that file could not be written: {error})"),
        }
    }

    fn forgotten(&self, origin: &str) -> PathBuf {
        self.root.join(REFUSED).join(format!("{}.forgotten", name_of(origin)))
    }
}

fn has_forgotten(head: &Path) -> String {
    format!(
        "its directory was rolled back, or is a copy: it has signed {}, but has no record of that; create a new \
         witness in an empty directory, and configure the clusters to use that one",
        head.display()
    )
}

/// A head could not be made durable.
#[derive(Debug)]
pub(crate) struct Unkept {
    pub(crate) reason: String,
    pub(crate) is_certain: bool,
}

/// What a log is called in paths: `SHA-256(origin)` in hex.
pub(crate) fn name_of(origin: &str) -> String {
    Sha256::digest(origin).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn lock(root: &Path) -> Result<FileLock, FolderError> {
    let path = root.join("lock");
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
    let file = file.map_err(|source| io_error(&path, source))?;
    files::try_lock(file, &path).map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => FolderError::InUse(root.to_owned()),
        _ => io_error(&path, error),
    })
}

/// Puts a file in the place of another, whole: after a crash it is the old one or the new one.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    files::replace(path, &path.with_extension("new"), bytes, Readers::Any)
}

fn sync_folder(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
