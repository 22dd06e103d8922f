//! Locks and atomic replacement on a real file system, and the decoding of text files.
#![allow(clippy::unwrap_used)]

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::{PermissionsExt as _, symlink};

#[test]
fn a_lock_ends_although_another_descriptor_shares_its_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (path, open) = (file.path(), || File::open(file.path()).unwrap());
    // What a child process has between its fork and its exec.
    let inherited = open();
    let lock = files::try_lock(inherited.try_clone().unwrap(), path).unwrap();
    assert_eq!(files::try_lock(open(), path).unwrap_err().kind(), ErrorKind::WouldBlock);
    drop(lock);
    files::try_lock(open(), path).unwrap();
}

#[test]
fn a_secret_is_not_written_into_a_leftover() {
    let directory = tempfile::tempdir().unwrap();
    let [key, leftover, public] = ["a.key", "a.key.partial", "public"].map(|name| directory.path().join(name));
    fs::write(&public, "").unwrap();
    symlink(&public, &leftover).unwrap();
    files::write_private(&key, "secret").unwrap();
    assert_eq!([&key, &public].map(|path| fs::read_to_string(path).unwrap()), ["secret", ""]);
    assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_failed_replacement_leaves_no_temporary_file() {
    let directory = tempfile::tempdir().unwrap();
    let occupied = directory.path().join("occupied");
    fs::create_dir(&occupied).unwrap();
    assert_eq!(files::write_durably(&occupied, b"text").unwrap_err().kind(), ErrorKind::IsADirectory);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[test]
fn every_encoding_and_line_ending_gives_the_same_text() {
    let expected = "key = é\n— two\n";
    for ending in ["\n", "\r\n", "\r", "\r\r\n"] {
        for mark in ["", "\u{feff}"] {
            let text = format!("{mark}{}", expected.replace('\n', ending));
            let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), &little, &big] {
                assert_eq!(files::decode(bytes).as_str(), expected, "{bytes:?}");
            }
        }
    }
}

#[test]
fn endless_input_is_refused() {
    assert!(files::read_text_from(std::io::repeat(b'a')).is_err_and(|error| error.kind() == ErrorKind::InvalidData));
}
