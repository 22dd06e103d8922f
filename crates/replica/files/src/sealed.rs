//! The secret files of a sealed keys directory (`docs/internals/formats/seal.md`).
//!
//! [`read_text`](crate::read_text) and [`write_private`](crate::write_private) decrypt and encrypt them, so no other code can
//! forget to. The process keeps each directory key that it has unlocked. The crate `kms` obtains those keys.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::{hmac, rand};
use zeroize::Zeroizing;

use crate::replace::{replace_private, sync_parent};
use crate::text::{decode, read_text_from};

/// The file that makes a directory sealed.
pub const SEAL_FILE: &str = "seal";
const SEAL_HEADER: &str = "entangle-seal-v1\n";
const FILE_HEADER: &str = "entangle-sealed-file-v1\n";
/// One of these two is the first secret that a new directory gets.
const NODE_KEY: &str = "node.key";
const JOIN_KEY: &str = "join.key";
/// With `vaults/*.env`, these are all secrets of a keys directory.
const SECRETS: [&str; 10] = [
    NODE_KEY,
    "cluster.key",
    "rotated.keys",
    "authority.key",
    "mesh.key",
    JOIN_KEY,
    "add-administrator.draft",
    "add-administrator.request",
    "credentials",
    "credentials.old",
];
const VAULTS: &str = "vaults";

static UNLOCKED: Mutex<Vec<Key>> = Mutex::new(Vec::new());
/// A conversion holds this exclusively. It would otherwise replace a file with the content that it had read before a write.
static CONVERSION: RwLock<()> = RwLock::new(());
static OPENER: OnceLock<Opener> = OnceLock::new();

/// Unlocks a sealed directory when it is first needed. It is also called for a new directory, which it may seal.
pub type Opener = Box<dyn Fn(&Path) -> io::Result<()> + Send + Sync>;

/// A 256-bit secret.
#[derive(Clone)]
pub struct Key(pub Zeroizing<[u8; 32]>);

impl Key {
    /// A new key.
    #[must_use]
    pub fn random() -> Self {
        let mut key = Zeroizing::new([0; 32]);
        rand::fill(key.as_mut_slice()).expect("the system provides random bytes");
        Self(key)
    }

    /// `None` unless there are 32 bytes.
    #[must_use]
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        Some(Self(Zeroizing::new(bytes.try_into().ok()?)))
    }

    /// An independent key for one purpose.
    #[must_use]
    pub fn derive(&self, purpose: &str, input: &[u8]) -> Self {
        let message = [format!("entangle/seal/v1 {purpose}\n").as_bytes(), input].concat();
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.0.as_slice()), &message);
        Self::from_slice(tag.as_ref()).expect("SHA-256 has 32 bytes")
    }

    /// The public name of the key.
    #[must_use]
    pub fn id(&self) -> String {
        hex::encode(&self.derive("id", &[]).0[..16])
    }

    /// Each salt gives a key of its own, so the nonce is constant.
    fn cipher(&self, salt: &[u8]) -> (LessSafeKey, Nonce) {
        let key = UnboundKey::new(&AES_256_GCM, self.derive("file", salt).0.as_slice()).expect("a key has 32 bytes");
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12]))
    }

    fn encrypt(&self, plain: &[u8]) -> String {
        let (salt, mut bytes) = (*Self::random().0, plain.to_vec());
        let (cipher, nonce) = self.cipher(&salt);
        let tag = cipher.seal_in_place_separate_tag(nonce, Aad::empty(), &mut bytes).expect("a text file is short");
        hex::encode([salt.as_slice(), bytes.as_slice(), tag.as_ref()].concat())
    }

    fn decrypt(&self, digits: &str) -> Option<Zeroizing<Vec<u8>>> {
        let mut bytes = Zeroizing::new(hex::decode(digits.trim_end()).ok()?);
        let (salt, encrypted) = bytes.split_at_mut_checked(32)?;
        let (cipher, nonce) = self.cipher(salt);
        Some(Zeroizing::new(cipher.open_in_place(nonce, Aad::empty(), encrypted).ok()?.to_vec()))
    }

    fn sealed_text(&self, text: &str) -> String {
        format!("{FILE_HEADER}{}\n{}\n", self.id(), self.encrypt(text.as_bytes()))
    }
}

/// The content of a [`SEAL_FILE`].
pub struct Record(String);

impl Record {
    /// `None` if the directory is not sealed.
    pub fn read(directory: &Path) -> io::Result<Option<Self>> {
        let path = directory.join(SEAL_FILE);
        match read_raw(&path) {
            Ok(text) if text.starts_with(SEAL_HEADER) => Ok(Some(Self(text.as_str().to_owned()))),
            Ok(_) => Err(at(&path, &io::Error::other("it is damaged, or of a newer release; restore it from a copy"))),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
            Err(error) => Err(at(&path, &error)),
        }
    }

    /// Empty if the line is missing, so that damage to one copy of the directory key leaves the other usable.
    #[must_use]
    pub fn field(&self, name: &str) -> &str {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap_or_default()
    }

    /// The directory key, if this process has unlocked it.
    #[must_use]
    pub fn key(&self) -> Option<Key> {
        unlocked(self.field("id"))
    }

    /// Lets this process read and write the directory. Returns false if `key` is not the directory key.
    #[must_use]
    pub fn unlock(&self, key: &Key) -> bool {
        let fits = key.id() == self.field("id");
        if fits {
            let earlier = key.decrypt(self.field("earlier")).unwrap_or_default();
            earlier.chunks(32).filter_map(Key::from_slice).chain([key.clone()]).for_each(remember);
        }
        fits
    }
}

/// Sets the opener of this process. Only the first call has an effect.
pub fn set_opener(opener: Opener) {
    let _ = OPENER.set(opener);
}

/// Delays conversions, for code that renames secret files. Read and write none while you hold the guard.
pub fn delay_conversion() -> RwLockReadGuard<'static, ()> {
    CONVERSION.read().unwrap_or_else(PoisonError::into_inner)
}

/// Seals a plain or unlocked directory under a new key. `fields` are the lines that say how to obtain that key.
pub fn seal(directory: &Path, key: &Key, fields: &str) -> io::Result<()> {
    let _exclusive = CONVERSION.write().unwrap_or_else(PoisonError::into_inner);
    let paths = convertible(directory)?;
    // The record carries the key of each file, so that the directory opens after a crash at any step.
    let mut earlier = Zeroizing::new(Vec::with_capacity(32 * paths.len()));
    for path in &paths {
        if let Some(old) = parts(&read_raw(path)?).and_then(|(id, _)| unlocked(id))
            && !earlier.chunks(32).any(|known: &[u8]| known == old.0.as_slice())
        {
            earlier.extend_from_slice(old.0.as_slice());
        }
    }
    remember(key.clone());
    let record = format!("{SEAL_HEADER}id {}\n{fields}earlier {}\n", key.id(), key.encrypt(&earlier));
    let path = directory.join(SEAL_FILE);
    replace_private(&path, &record).map_err(|error| at(&path, &error))?;
    convert_all(&paths, Some(key))
}

/// Seals the files that an interrupted conversion or an operator has left in a sealed and unlocked directory.
pub fn complete(directory: &Path) -> io::Result<()> {
    let _exclusive = CONVERSION.write().unwrap_or_else(PoisonError::into_inner);
    current_key(directory)?.map_or(Ok(()), |key| convert_all(&secrets(directory)?, Some(&key)))
}

/// Decrypts an unlocked directory. It counts as sealed until the last step.
pub fn unseal(directory: &Path) -> io::Result<()> {
    let _exclusive = CONVERSION.write().unwrap_or_else(PoisonError::into_inner);
    convert_all(&convertible(directory)?, None)?;
    let path = directory.join(SEAL_FILE);
    match fs::remove_file(&path) {
        Err(missing) if missing.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_parent(&path)).map_err(|error| at(&path, &error)),
    }
}

/// Whether the signing key of a directory is sealed, with or without a [`SEAL_FILE`].
#[must_use]
pub fn has_sealed_keys(directory: &Path) -> bool {
    read_raw(&directory.join(NODE_KEY)).is_ok_and(|text| parts(&text).is_some())
}

/// The names of the secret files that are not sealed with the key of this ID. Fails if a start could not read one.
pub fn files_without(directory: &Path, id: &str) -> io::Result<Vec<String>> {
    let mut paths = secrets(directory)?;
    let is_read_at_start = |path: &&PathBuf| path.extension().is_none_or(|kind| kind == "key" || kind == "keys");
    for path in paths.iter().filter(is_read_at_start) {
        read_raw(path).and_then(plain_text).map_err(|error| at(path, &error))?;
    }
    paths.retain(|path| !read_raw(path).is_ok_and(|text| parts(&text).is_some_and(|(found, _)| found == id)));
    Ok(paths.iter().map(|path| path.strip_prefix(directory).unwrap_or(path).display().to_string()).collect())
}

pub(crate) fn read(path: &Path) -> io::Result<Zeroizing<String>> {
    let Some(directory) = directory_of(path) else { return read_raw(path) };
    let shared = delay_conversion();
    let text = read_raw(path)?;
    drop(shared);
    if parts(&text).is_some_and(|(id, _)| unlocked(id).is_none()) {
        open(directory, false)?;
    }
    plain_text(text)
}

pub(crate) fn write(path: &Path, text: &str) -> io::Result<()> {
    let Some(directory) = directory_of(path) else { return replace_private(path, text) };
    open(directory, path.ends_with(NODE_KEY) || path.ends_with(JOIN_KEY))?;
    let _shared = delay_conversion();
    match current_key(directory)? {
        Some(key) => replace_private(path, &key.sealed_text(text)),
        None => replace_private(path, text),
    }
}

fn open(directory: &Path, is_new: bool) -> io::Result<()> {
    let is_needed = Record::read(directory)?.map_or(is_new, |record| record.key().is_none());
    OPENER.get().filter(|_| is_needed).map_or(Ok(()), |opener| opener(directory))
}

fn current_key(directory: &Path) -> io::Result<Option<Key>> {
    let locked = || io::Error::other("the file `seal` names a key that this process does not have");
    Record::read(directory)?.map(|record| record.key().ok_or_else(locked)).transpose()
}

fn unlocked(id: &str) -> Option<Key> {
    UNLOCKED.lock().unwrap_or_else(PoisonError::into_inner).iter().rfind(|key| key.id() == id).cloned()
}

fn remember(key: Key) {
    if unlocked(&key.id()).is_none() {
        UNLOCKED.lock().unwrap_or_else(PoisonError::into_inner).push(key);
    }
}

/// The keys directory of a file that has the name of a secret.
fn directory_of(path: &Path) -> Option<&Path> {
    let (parent, name) = (path.parent()?, path.file_name()?.to_str()?);
    if parent.ends_with(VAULTS) && name.ends_with(".env") {
        return parent.parent();
    }
    SECRETS.contains(&name).then_some(parent)
}

/// Credentials of vaults behind a symbolic link are left out: they belong to another volume, such as a Kubernetes Secret.
fn secrets(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths: Vec<PathBuf> = SECRETS.iter().map(|name| directory.join(name)).collect();
    let vaults = directory.join(VAULTS);
    if vaults.is_dir() && !vaults.is_symlink() {
        for entry in vaults.read_dir().map_err(|error| at(&vaults, &error))? {
            let path = entry?.path();
            if directory_of(&path) == Some(directory) && !path.is_symlink() {
                paths.push(path);
            }
        }
    }
    paths.retain(|path| path.exists());
    Ok(paths)
}

/// All secrets, after a check that none will stop a conversion halfway. Removes the plain text that a crash has left.
fn convertible(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let paths = secrets(directory)?;
    for path in &paths {
        read_regular(path).and_then(plain_text).map_err(|error| at(path, &error))?;
    }
    for name in SECRETS {
        let _ = fs::remove_file(directory.join(name).with_added_extension("partial"));
    }
    Ok(paths)
}

fn convert_all(paths: &[PathBuf], key: Option<&Key>) -> io::Result<()> {
    paths.iter().try_for_each(|path| convert(path, key).map_err(|error| at(path, &error)))
}

fn convert(path: &Path, key: Option<&Key>) -> io::Result<()> {
    // An interrupted unsealing leaves plain text there.
    let _ = fs::remove_file(path.with_added_extension("partial"));
    if parts(&read_raw(path)?).map(|(id, _)| id.to_owned()) == key.map(Key::id) {
        return Ok(());
    }
    let text = plain_text(read_regular(path)?)?;
    let Some(key) = key else { return replace_private(path, &text) };
    let old = File::options().write(true).open(path);
    replace_private(path, &key.sealed_text(&text))?;
    // Not every file system overwrites in place, so the manual asks for a rotation in any case.
    let _ = old.and_then(overwrite);
    Ok(())
}

/// Clears the blocks of a replaced file, unless a hard link such as a backup still uses them.
fn overwrite(mut file: File) -> io::Result<()> {
    let found = file.metadata()?;
    if found.nlink() == 0 {
        io::copy(&mut io::repeat(0).take(found.len()), &mut file)?;
    }
    file.sync_data()
}

fn read_regular(path: &Path) -> io::Result<Zeroizing<String>> {
    if path.is_symlink() {
        return Err(io::Error::other("it is a symbolic link, whose target would stay as it is; move the file here"));
    }
    read_raw(path)
}

fn read_raw(path: &Path) -> io::Result<Zeroizing<String>> {
    read_text_from(File::open(path)?)
}

/// The key ID and the encrypted content of a sealed file.
fn parts(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix(FILE_HEADER)?.split_once('\n')
}

fn plain_text(text: Zeroizing<String>) -> io::Result<Zeroizing<String>> {
    let Some((id, digits)) = parts(&text) else { return Ok(text) };
    let foreign = "it is sealed, and the file `seal` that opens it is not in this keys directory; restore that file, or \
                   copy from another node with `entangle seal read`";
    let plain = unlocked(id).ok_or_else(|| io::Error::other(foreign))?.decrypt(digits);
    Ok(decode(&plain.ok_or_else(|| io::Error::other("it is sealed and damaged; restore it from a copy"))?))
}

fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}
