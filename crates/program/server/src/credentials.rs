//! Access keys: validation, generation, and the credentials file (mode 0600) in the keys directory.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use aws_lc_rs::rand;
use client::Credentials;
use files::credentials::{ACCESS_KEY, CredentialsFile, SECRET_KEY};
use types::identity::{KEY_ID_RULE, SECRET_RULE, is_key_id, is_secret};
use zeroize::Zeroizing;

/// Name of the credentials file in the keys folder. Its format is that of the AWS shared credentials file.
pub const FILE: &str = "credentials";
const HEADER: &str = "# An administrator's access key for this store. Keep it secret.\n\
                      # AWS tools read it with AWS_SHARED_CREDENTIALS_FILE.\n";
const ACCESS_KEY_LEN: usize = 20;
const SECRET_KEY_LEN: usize = 40;

/// The rule that an access key or a secret violates.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidKey {
    /// The access key id is malformed.
    #[error("an access key has {KEY_ID_RULE}")]
    AccessKey,
    /// The secret is malformed.
    #[error("a secret key has {SECRET_RULE}")]
    SecretKey,
}

/// Why credentials could not be generated, written or read.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The system's random number generator failed.
    #[error("the operating system returned no random bytes")]
    Random,
    /// The file cannot be created.
    #[error("{0} cannot be written: {1}; check that this user may write to that directory")]
    Write(PathBuf, io::Error),
    /// The file cannot be read.
    #[error(
        "{0}: {1}; make it readable for this user, or give the access key in ENTANGLE_ACCESS_KEY and ENTANGLE_SECRET_KEY"
    )]
    Read(PathBuf, io::Error),
    /// The file is sealed, and does not open.
    #[error("{0}: {1}")]
    Sealed(PathBuf, io::Error),
    /// Other users may read the file.
    #[error("{0} is readable by other users; run: chmod 600 '{0}'")]
    NotPrivate(PathBuf),
    /// The file has no valid key pair.
    #[error(
        "{0} holds no usable aws_access_key_id and aws_secret_access_key; correct it, or remove it and give the access \
         key in ENTANGLE_ACCESS_KEY and ENTANGLE_SECRET_KEY"
    )]
    Malformed(PathBuf),
}

/// Checks an access key id.
pub fn check_access_key(access_key: &str) -> Result<(), InvalidKey> {
    is_key_id(access_key).then_some(()).ok_or(InvalidKey::AccessKey)
}

/// Checks a secret key.
pub fn check_secret_key(secret_key: &str) -> Result<(), InvalidKey> {
    is_secret(secret_key).then_some(()).ok_or(InvalidKey::SecretKey)
}

/// A fresh pair: 20 and 40 characters (103 and 238 bits) from the operating system's randomness.
pub fn generate() -> Result<Credentials, CredentialsError> {
    let access_key = random_text(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789", ACCESS_KEY_LEN)?;
    let letters = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    let secret_key = random_text(letters, SECRET_KEY_LEN)?;
    Ok(Credentials::new(access_key.as_str(), secret_key.as_str()))
}

/// Each character equally likely: bytes that would favour some are drawn again.
fn random_text(letters: &[u8], len: usize) -> Result<Zeroizing<String>, CredentialsError> {
    let even = 256 - 256 % letters.len();
    let mut text = Zeroizing::new(String::with_capacity(len));
    while text.len() < len {
        let mut byte = [0];
        rand::fill(&mut byte).map_err(|_| CredentialsError::Random)?;
        let value = usize::from(byte[0]);
        if value < even {
            text.push(char::from(letters[value % letters.len()]));
        }
    }
    Ok(text)
}

/// Where a keys folder has its credentials file.
pub fn path_in(keys: &Path) -> PathBuf {
    keys.join(FILE)
}

/// Writes the file atomically and durably, readable by its owner only; refuses to overwrite one.
pub fn write(path: &Path, credentials: &Credentials) -> Result<(), CredentialsError> {
    let text = Zeroizing::new(format!(
        "{HEADER}[default]\naws_access_key_id = {}\naws_secret_access_key = {}\n",
        credentials.access_key(),
        credentials.secret_key()
    ));
    let failed = |error| CredentialsError::Write(path.to_owned(), error);
    if path.symlink_metadata().is_ok() {
        return Err(failed(ErrorKind::AlreadyExists.into()));
    }
    files::write_private(path, &text).map_err(failed)
}

/// Reads the file; `None` if there is none.
pub fn read(path: &Path) -> Result<Option<Credentials>, CredentialsError> {
    let text = match files::read_text(path) {
        Ok(text) => text,
        Err(missing) if missing.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) if error.kind() == ErrorKind::Other => {
            return Err(CredentialsError::Sealed(path.to_owned(), error));
        }
        Err(error) => return Err(CredentialsError::Read(path.to_owned(), error)),
    };
    if fs::metadata(path).is_ok_and(|found| !files::is_private(&found)) {
        return Err(CredentialsError::NotPrivate(path.to_owned()));
    }
    let file = CredentialsFile::parse(&text).unwrap_or_default();
    // `write` does not quote, and a secret may contain what looks like a comment.
    let value = |name: &str| {
        let profile = file.profile(None)?;
        if text.starts_with(HEADER) { profile.literal(name) } else { profile.get(name) }
    };
    match (value(ACCESS_KEY), value(SECRET_KEY)) {
        (Some(access_key), Some(secret_key))
            if check_access_key(access_key).is_ok() && check_secret_key(secret_key).is_ok() =>
        {
            Ok(Some(Credentials::new(access_key, secret_key)))
        }
        _ => Err(CredentialsError::Malformed(path.to_owned())),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn generated_pairs_are_well_formed_and_differ() {
        let (a, b) = (generate().unwrap(), generate().unwrap());
        assert_ne!(a.access_key(), b.access_key());
        assert_ne!(a.secret_key(), b.secret_key());
        assert!(check_access_key(a.access_key()).is_ok() && check_secret_key(a.secret_key()).is_ok());
        assert_eq!((a.access_key().len(), a.secret_key().len()), (ACCESS_KEY_LEN, SECRET_KEY_LEN));
    }

    #[test]
    fn the_file_is_private_and_reads_back() {
        let folder = tempfile::tempdir().unwrap();
        let path = path_in(folder.path());
        assert_eq!(read(&path).unwrap(), None);
        let made = generate().unwrap();
        let partial = path.with_extension("partial");
        fs::write(&partial, "left by a crash").unwrap();
        write(&path, &made).unwrap();
        assert!(!partial.exists());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(read(&path).unwrap(), Some(made.clone()));
        assert!(write(&path, &made).is_err(), "never overwritten");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(read(&path).unwrap_err().to_string().contains("chmod 600"));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&path, "[default]\naws_access_key_id = x\n").unwrap();
        assert!(read(&path).unwrap_err().to_string().contains("holds no usable"));
    }
}
