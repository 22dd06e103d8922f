//! Any bytes as the file `seal`, as a sealed file, as both halves of a recovery key, and as `rotated.keys`.
//!
//! The valid inputs are the vectors of `docs/internals/formats/seal.md`.
#![no_main]

use std::fs;
use std::sync::LazyLock;

use files::sealed::{Key, Record, SEAL_FILE};
use futures::FutureExt as _;
use kms::seal::{Directory, Policy, Settings};
use kms::{RecoveryKey, RecoveryPublicKey};
use node::keys::RotatedKeys;
use tempfile::TempDir;

const SEAL: &str = include_str!("../seeds/key_files/seal");
const RECOVERY_KEY: &str = include_str!("../seeds/key_files/recovery-key");
const DIRECTORY_KEY: [u8; 32] = *b"\x00\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f\
                                   \x10\x11\x12\x13\x14\x15\x16\x17\x18\x19\x1a\x1b\x1c\x1d\x1e\x1f";

static DIRECTORY: LazyLock<TempDir> = LazyLock::new(|| TempDir::new().expect("a temporary directory"));

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    unlock(bytes, RECOVERY_KEY.as_bytes());
    unlock(SEAL.as_bytes(), bytes);
    sealed_file(bytes);
    let text = files::decode(bytes);
    if let Ok(public) = text.parse::<RecoveryPublicKey>() {
        assert_eq!(public.to_string().parse().ok(), Some(public));
    }
    if let Some(keys) = RotatedKeys::parse(&text) {
        assert_eq!(RotatedKeys::parse(&keys.to_text()).map(|again| again.to_text()), Some(keys.to_text()));
    }
});

fn write(name: &str, bytes: &[u8]) -> std::path::PathBuf {
    let path = DIRECTORY.path().join(name);
    // Some file systems flush a file that is truncated and written again.
    let _ = fs::remove_file(&path);
    fs::write(&path, bytes).expect("the temporary directory is writable");
    path
}

/// Damage to either file may make the unlock fail, but never gives another key.
fn unlock(seal: &[u8], recovery_key: &[u8]) {
    write(SEAL_FILE, seal);
    let recovery_file = write("recovery-key", recovery_key);
    let Ok(Some(record)) = Record::read(DIRECTORY.path()) else { return };
    if RecoveryKey::read(&recovery_file).is_err() {
        return;
    }
    let settings = Settings { recovery_file: Some(recovery_file), ..Settings::default() };
    let directory = Directory { path: DIRECTORY.path(), service: None, settings: &settings };
    if directory.unlock(&record).now_or_never().expect("a recovery key needs no runtime").is_ok() {
        assert_eq!(record.key().map(|key| *key.0), Some(DIRECTORY_KEY));
    }
    let _ = Policy::of(&record);
}

/// A sealed file gives its content or an error. Any other file is plain text.
fn sealed_file(bytes: &[u8]) {
    write(SEAL_FILE, SEAL.as_bytes());
    let record = Record::read(DIRECTORY.path()).ok().flatten().expect("the vector is valid");
    assert!(record.unlock(&Key(DIRECTORY_KEY.into())));
    if let Ok(text) = files::read_text(&write("node.key", bytes)) {
        let plain = files::decode(bytes);
        let is_sealed = plain.strip_prefix("entangle-sealed-file-v1\n").is_some_and(|rest| rest.contains('\n'));
        assert_eq!(text.trim_end(), if is_sealed { "A sealed file." } else { plain.trim_end() });
    }
}
