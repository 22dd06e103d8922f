//! The files of an export (`docs/internals/formats/snapshot.md`): reads its manifest, checks one file, and walks the directory.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ledger::snapshot::{
    ContentCheck, ContentError, LINE_LEN_MAX, Layout, Leaf, MANIFEST_HEADER, Manifest, PROOF_DIRECTORY, Placed, Seal,
};
use ledger::tree::{Hash, leaf_hash};
use rustix::fs::{Mode, OFlags};

use crate::cli::snapshot::CustomerKeyArgs;
use crate::exit::{Exit, Failure};

/// The names of the two files in [`PROOF_DIRECTORY`].
pub(super) const RECEIPT: &str = "receipt";
pub(super) const MANIFEST: &str = "manifest";
/// Bytes of the file [`RECEIPT`]: a receipt in base64, and its description.
pub(super) const RECEIPT_FILE_LEN_MAX: usize = 1 << 20;
/// Bytes read from a file at once.
const BUFFER_LEN: u64 = 256 * 1024;

/// The objects of a manifest file. The last item is an error unless all lines were the sealed ones.
pub(super) struct Objects<'a> {
    reader: BufReader<File>,
    /// `None` after the end or an error.
    checks: Option<(Manifest<'a>, Layout)>,
    ready: VecDeque<Placed>,
}

/// What a verified manifest says about the files, at 32 bytes of memory for each.
pub(super) struct Inventory {
    /// The hashes of their paths, sorted.
    paths: Vec<Hash>,
    /// Their total length.
    pub(super) bytes: u64,
    /// Those that are not at the path of their key.
    pub(super) displaced: u64,
}

/// How a directory differs from a snapshot at one path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Problem {
    Changed,
    Missing,
    Extra,
    /// A symbolic link, a device, a socket or a pipe.
    Irregular,
}

pub(super) fn proof_file(export: &Path, name: &str) -> PathBuf {
    export.join(PROOF_DIRECTORY).join(name)
}

pub(super) fn unverified(reason: impl std::fmt::Display) -> anyhow::Error {
    Failure::new(Exit::Unverified, format!("{reason}")).into()
}

impl<'a> Objects<'a> {
    pub(super) fn open(export: &Path, seal: &'a Seal) -> anyhow::Result<Self> {
        let path = proof_file(export, MANIFEST);
        let file = open_regular(&path).with_context(|| format!("{} cannot be read", path.display()))?;
        let file = file.ok_or_else(|| unverified(format!("{} is missing", path.display())))?;
        let checks = Some((Manifest::new(seal), Layout::default()));
        let mut objects = Self { reader: BufReader::new(file), checks, ready: VecDeque::new() };
        let header = objects.line()?.unwrap_or_default();
        if header.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&header) != MANIFEST_HEADER.as_bytes() {
            return Err(unverified(format!("the manifest does not begin with {MANIFEST_HEADER} in UTF-8")));
        }
        Ok(objects)
    }

    fn line(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        let mut limited = (&mut self.reader).take(LINE_LEN_MAX as u64 + 2);
        limited.read_until(b'\n', &mut line).context("the manifest cannot be read")?;
        match line.pop() {
            None => Ok(None),
            Some(b'\n') => {
                // Git on Windows converts line endings. No sealed line ends with a carriage return.
                line.pop_if(|last| *last == b'\r');
                Ok(Some(line))
            }
            Some(_) => Err(unverified("the manifest has a line that is incomplete or too long")),
        }
    }

    fn advance(&mut self) -> anyhow::Result<Option<Placed>> {
        while self.ready.is_empty()
            && let Some((mut manifest, mut layout)) = self.checks.take()
        {
            if let Some(line) = self.line()? {
                self.ready.extend(layout.push(manifest.push(&line).map_err(unverified)?));
                self.checks = Some((manifest, layout));
            } else {
                manifest.finish().map_err(unverified)?;
                self.ready.extend(layout.finish());
            }
        }
        Ok(self.ready.pop_front())
    }
}

impl Iterator for Objects<'_> {
    type Item = anyhow::Result<Placed>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().transpose()
    }
}

impl Inventory {
    /// Reads and checks the whole manifest. Fails if an object needs a customer's key that is not among `keys`.
    pub(super) fn read(export: &Path, seal: &Seal, keys: &[[u8; 32]]) -> anyhow::Result<Self> {
        let (mut inventory, mut keyless) = (Self { paths: Vec::new(), bytes: 0, displaced: 0 }, None);
        for placed in Objects::open(export, seal)? {
            let Placed { leaf, path: Some(path) } = placed? else { continue };
            inventory.paths.push(leaf_hash(path.as_bytes()));
            inventory.bytes = inventory.bytes.saturating_add(leaf.size());
            inventory.displaced += u64::from(path != leaf.key);
            if leaf.customer.is_some_and(|check| check.find(keys).is_none()) {
                keyless.get_or_insert(leaf.key);
            }
        }
        if let Some(key) = keyless {
            let sentence = format!("{key:?} is encrypted with a customer-provided key; name it with --customer-key");
            return Err(Failure::usage(sentence).into());
        }
        inventory.paths.sort_unstable();
        Ok(inventory)
    }

    pub(super) fn files(&self) -> u64 {
        self.paths.len() as u64
    }

    /// Reports everything below `root` that is not a directory, a file of the snapshot, or the proof. Follows no link.
    /// Returns the number of the snapshot's files that it saw.
    pub(super) fn walk(&self, root: &Path, mut report: impl FnMut(Problem, &Path)) -> anyhow::Result<u64> {
        let proof = [RECEIPT, MANIFEST].map(|name| proof_file(Path::new(""), name));
        let (mut directories, mut found) = (vec![PathBuf::new()], 0);
        while let Some(directory) = directories.pop() {
            let full = root.join(&directory);
            let unreadable = || format!("{} cannot be listed", full.display());
            for entry in std::fs::read_dir(&full).with_context(unreadable)? {
                let entry = entry.with_context(unreadable)?;
                let (path, kind) = (directory.join(entry.file_name()), entry.file_type().with_context(unreadable)?);
                if kind.is_dir() {
                    directories.push(path);
                } else if !kind.is_file() {
                    report(Problem::Irregular, &path);
                } else if self.paths.binary_search(&leaf_hash(path.as_os_str().as_encoded_bytes())).is_ok() {
                    found += 1;
                } else if !proof.contains(&path) {
                    report(Problem::Extra, &path);
                }
            }
        }
        Ok(found)
    }
}

/// Compares a file with its object.
pub(super) fn check_file(path: &Path, leaf: &Leaf, keys: &[[u8; 32]]) -> anyhow::Result<Option<Problem>> {
    let unreadable = || format!("{} cannot be read", path.display());
    let Some(mut file) = open_regular(path).with_context(unreadable)? else { return Ok(Some(Problem::Missing)) };
    if file.metadata().with_context(unreadable)?.len() != leaf.size() {
        return Ok(Some(Problem::Changed));
    }
    let mut check = ContentCheck::new(leaf, keys)?;
    let mut buffer = vec![0; leaf.size().clamp(1, BUFFER_LEN) as usize];
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return Ok(check.finish().err().map(|_: ContentError| Problem::Changed)),
            Ok(len) => check.update(&mut buffer[..len]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error).with_context(unreadable),
        }
    }
}

/// `None` if no regular file is there. Opening a pipe would block, and a link could lead anywhere.
pub(super) fn open_regular(path: &Path) -> io::Result<Option<File>> {
    match std::fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_file() => {
            let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            Ok(Some(rustix::fs::open(path, flags, Mode::empty())?.into()))
        }
        Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Err(error),
        _ => Ok(None),
    }
}

pub(super) fn read_customer_keys(args: &CustomerKeyArgs) -> anyhow::Result<Vec<[u8; 32]>> {
    let read = |path: &PathBuf| -> anyhow::Result<[u8; 32]> {
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(1024).read_to_end(&mut bytes));
        read.with_context(|| format!("--customer-key: {} cannot be read", path.display()))?;
        let text: String = files::decode(&bytes).split_whitespace().collect();
        let key = if bytes.len() == 32 { bytes } else { STANDARD.decode(text).unwrap_or_default() };
        let wrong = format!("--customer-key: {} does not hold 32 bytes, raw or in base64", path.display());
        Ok(key.try_into().map_err(|_| Failure::usage(wrong))?)
    };
    args.customer_key.iter().map(read).collect()
}
