//! Lists, copies and searches the directories of nodes.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use memchr::memmem;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

const BLOCK_LEN: usize = 64 << 10;
static ZEROS: [u8; BLOCK_LEN] = [0; BLOCK_LEN];

/// Every file below a directory, sorted.
pub fn files(directory: &Path) -> Vec<PathBuf> {
    entries(directory).unwrap().into_iter().filter(|path| path.is_file()).collect()
}

/// Copies a directory with its contents. Runs of zeros become holes.
pub fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for path in entries(from).unwrap() {
        let target = to.join(path.strip_prefix(from).unwrap());
        if path.is_dir() { fs::create_dir(target).unwrap() } else { copy_file(&path, &target) }
    }
}

/// Copies a file with its permissions. Runs of zeros become holes.
pub fn copy_file(from: &Path, to: &Path) {
    let (source, target) = (File::open(from).unwrap(), File::create(to).unwrap());
    let metadata = source.metadata().unwrap();
    target.set_len(metadata.len()).unwrap();
    target.set_permissions(metadata.permissions()).unwrap();
    visit_blocks(&source, |offset, block| target.write_all_at(block, offset).unwrap());
}

/// A hash that changes with the content of a file.
pub fn hash(path: &Path) -> blake3::Hash {
    let (file, mut hasher) = (File::open(path).unwrap(), blake3::Hasher::new());
    visit_blocks(&file, |offset, block| _ = hasher.update(&offset.to_be_bytes()).update(block));
    hasher.update(&file.metadata().unwrap().len().to_be_bytes()).finalize()
}

/// The files below a directory that have a needle in their name or content, each with that needle's index.
pub fn find(directory: &Path, needles: &[impl AsRef<[u8]>]) -> Vec<(PathBuf, usize)> {
    let found_in = |path: PathBuf| find_in(&path, needles).into_iter().map(move |index| (path.clone(), index));
    entries(directory).unwrap().into_iter().flat_map(found_in).collect()
}

/// The indexes of the needles that one file has in its name or content.
pub fn find_in(path: &Path, needles: &[impl AsRef<[u8]>]) -> Vec<usize> {
    let (mut text, mut end) = (path.file_name().unwrap().as_encoded_bytes().to_vec(), None);
    if let Some(file) = unless_gone(File::open(path)).filter(|file| file.metadata().unwrap().is_file()) {
        // A needle may begin or end with zeros, so each run of them is shortened and not removed.
        visit_blocks(&file, |offset, block| {
            if end.replace(offset + block.len() as u64) != Some(offset) {
                text.extend_from_slice(&ZEROS);
            }
            text.extend_from_slice(block);
        });
        text.extend_from_slice(&ZEROS);
    }
    (0..needles.len()).filter(|index| memmem::find(&text, needles[*index].as_ref()).is_some()).collect()
}

/// Files and directories, sorted, so that a directory precedes its contents.
fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(unless_gone(entries(&path)).unwrap_or_default());
        }
        found.push(path);
    }
    found.sort();
    Ok(found)
}

/// A running node may remove what was just listed.
fn unless_gone<T>(result: io::Result<T>) -> Option<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        result => Some(result.unwrap()),
    }
}

/// Visits the blocks that are not all zeros. Most of a journal is reserved space, which is not even read.
fn visit_blocks(file: &File, mut visit: impl FnMut(u64, &[u8])) {
    let next = |from| match seek(file, from) {
        Err(Errno::NXIO) => None,
        result => Some(result.unwrap()),
    };
    // The ranges are found first, because read-ahead makes reserved space look like data.
    let (mut ranges, mut at) = (Vec::new(), 0);
    while let Some(start) = next(SeekFrom::Data(at))
        && let Some(end) = next(SeekFrom::Hole(start))
    {
        at = end.next_multiple_of(BLOCK_LEN as u64);
        ranges.push(start - start % BLOCK_LEN as u64..at);
    }
    let mut block = vec![0; BLOCK_LEN];
    for offset in ranges.into_iter().flat_map(|range| range.step_by(BLOCK_LEN)) {
        let len = file.read_at(&mut block, offset).unwrap();
        if block[..len] != ZEROS[..len] {
            visit(offset, &block[..len]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needles_are_found_across_blocks_beside_holes_and_in_names_of_a_copy() {
        let directory = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| directory.path().join(name));
        fs::create_dir_all(from.join("named")).unwrap();
        let file = File::create(from.join("named/file")).unwrap();
        file.set_len(8 << 20).unwrap();
        file.write_all_at(&vec![1; BLOCK_LEN], 0).unwrap();
        file.write_all_at(b"across", BLOCK_LEN as u64 - 3).unwrap();
        file.write_all_at(b"late", 4 << 20).unwrap();
        copy_folder(&from, &to);
        let copy = to.join("named/file");
        assert!(fs::read(&copy).unwrap() == fs::read(from.join("named/file")).unwrap());
        assert_eq!(hash(&copy), hash(&from.join("named/file")));
        file.write_all_at(b"!", 6 << 20).unwrap();
        assert_ne!(hash(&copy), hash(&from.join("named/file")));
        let found = find(&to, &["named", "across", "\0late\0", "absent"]);
        assert_eq!(found, [(to.join("named"), 0), (copy.clone(), 1), (copy, 2)]);
    }
}
