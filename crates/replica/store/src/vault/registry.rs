//! The file `vault/disks` in the data directory, which lists the node's disks.

use std::fmt::Write as _;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::{Vault, VaultError, io_failed, prepare};
use crate::marker::Marker;

const FILE: &str = "disks";
const HEADER: &str = "entangle disks 1";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    Active,
    Draining,
    /// Remembered so that a `--disk` flag that was left in place does not add the empty mount point again.
    Removed,
}

const ROLES: [(Role, &str); 3] = [(Role::Active, "active"), (Role::Draining, "draining"), (Role::Removed, "removed")];

/// Random, and drawn anew whenever a directory is taken into use. So the marker of a replaced or removed disk, such as one
/// that lies hidden under a mount point, never passes for its successor's.
pub(super) type DiskId = [u8; 8];

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Registry {
    /// Random, and in the marker of each disk.
    owner: [u8; 16],
    pub(super) disks: Vec<Entry>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) path: PathBuf,
    pub(super) role: Role,
    pub(super) id: DiskId,
}

impl Vault {
    /// Reads the format file and the list of disks, as a start does. Changes nothing.
    pub fn check_layout(folder: &Path) -> Result<(), VaultError> {
        Registry::load(folder).map(drop)
    }
}

impl Registry {
    pub(super) fn new() -> Self {
        Self { owner: rand::random(), disks: Vec::new() }
    }

    /// `None` if the vault has never had a disk.
    pub(super) fn load(folder: &Path) -> Result<Option<Self>, VaultError> {
        let (has_disks, path) = (prepare::check(folder)?, folder.join(FILE));
        let unusable = |reason: &str| VaultError::Io { file: path.display().to_string(), reason: reason.to_owned() };
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound && !has_disks => Ok(None),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(unusable("the list of disks is missing")),
            Err(error) => Err(io_failed(&path, &error)),
            Ok(bytes) => {
                let parsed = str::from_utf8(&bytes).ok().and_then(Self::parse);
                parsed.map(Some).ok_or_else(|| unusable("the list of disks is damaged, or of a later version"))
            }
        }
    }

    /// Writes the list and then the vault's version, so version 2 always has a list.
    pub(super) fn save(&self, folder: &Path) -> Result<(), VaultError> {
        let path = folder.join(FILE);
        files::write_durably(&path, self.to_text().as_bytes()).map_err(|error| io_failed(&path, &error))?;
        self.save_version(folder)
    }

    pub(super) fn save_version(&self, folder: &Path) -> Result<(), VaultError> {
        let has_disks = self.disks.iter().any(|disk| disk.role != Role::Removed);
        if prepare::check(folder)? == has_disks {
            return Ok(());
        }
        prepare::write_version(folder, has_disks).map_err(|error| io_failed(folder, &error))
    }

    pub(super) fn marker(&self, id: DiskId) -> Marker {
        Marker::new(&format!("disk/{}/{}", hex::encode(self.owner), hex::encode(id)))
    }

    /// Whether these are the contents of a marker of any disk that this node has or had.
    pub(super) fn owns(&self, found: &[u8]) -> bool {
        let (mut id, digits) = (DiskId::default(), found.trim_ascii_end().rsplit(|byte| *byte == b'/').next());
        digits.is_some_and(|digits| hex::decode_to_slice(digits, &mut id).is_ok())
            && self.marker(id).check(found).is_ok()
    }

    pub(super) fn role(&self, path: &Path) -> Option<Role> {
        self.disks.iter().find(|disk| disk.path == path).map(|disk| disk.role)
    }

    /// Changes or adds the entry of a path. Without an `id`, it keeps the one that it has.
    pub(super) fn set(&mut self, path: &Path, role: Role, id: Option<DiskId>) {
        match self.disks.iter_mut().find(|disk| disk.path == path) {
            Some(disk) => (disk.role, disk.id) = (role, id.unwrap_or(disk.id)),
            None => self.disks.push(Entry { path: path.to_owned(), role, id: id.unwrap_or_default() }),
        }
    }

    fn to_text(&self) -> String {
        let mut text = format!("{HEADER}\nowner {}\n", hex::encode(self.owner));
        for Entry { path, role, id } in &self.disks {
            let word = ROLES.iter().find(|(known, _)| known == role).map_or("", |(_, word)| word);
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{word} {} {}", hex::encode(id), path.display());
        }
        text + "end\n"
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.strip_suffix("\nend\n")?.split('\n');
        lines.next().filter(|line| *line == HEADER)?;
        let mut registry = Self { owner: [0; 16], disks: Vec::new() };
        hex::decode_to_slice(lines.next()?.strip_prefix("owner ")?, &mut registry.owner).ok()?;
        for line in lines {
            let (word, rest) = line.split_once(' ')?;
            let (digits, path) = rest.split_once(' ').filter(|(_, path)| path.starts_with('/'))?;
            let mut id = DiskId::default();
            hex::decode_to_slice(digits, &mut id).ok()?;
            registry.set(Path::new(path), ROLES.iter().find(|(_, known)| *known == word)?.0, Some(id));
        }
        Some(registry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documented_list_is_read_and_written_and_no_part_of_it_is_accepted() {
        let disks = [("/mnt/a", Role::Active, 1), ("/mnt/disk b", Role::Draining, 2), ("/mnt/c", Role::Removed, 3)];
        let disks = disks.map(|(path, role, id)| Entry { path: path.into(), role, id: [id; 8] });
        let registry = Registry { owner: [0xab; 16], disks: disks.into() };
        let text = registry.to_text();
        assert!(include_str!("../../../../../docs/internals/formats/vault.md").contains(&text), "{text}");
        assert_eq!(Registry::parse(&text), Some(registry));
        assert!((0..text.len()).all(|len| Registry::parse(&text[..len]).is_none()));
    }
}
