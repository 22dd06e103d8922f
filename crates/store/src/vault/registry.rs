//! The file `vault/disks` in the data directory, which lists the node's disks.

use std::fmt::Write as _;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::{VaultError, io_failed, prepare};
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

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Registry {
    /// Random, and in the marker of each disk. The disks of one node are interchangeable, so they may swap mount points.
    owner: [u8; 16],
    pub(super) disks: Vec<(PathBuf, Role)>,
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
        prepare::replace_file(folder, FILE, &self.to_text()).map_err(|error| io_failed(&folder.join(FILE), &error))?;
        self.save_version(folder)
    }

    pub(super) fn save_version(&self, folder: &Path) -> Result<(), VaultError> {
        let has_disks = self.disks.iter().any(|(_, role)| *role != Role::Removed);
        if prepare::check(folder)? == has_disks {
            return Ok(());
        }
        prepare::write_version(folder, has_disks).map_err(|error| io_failed(folder, &error))
    }

    pub(super) fn marker(&self) -> Marker {
        Marker::new(&format!("disk/{}", hex::encode(self.owner)))
    }

    pub(super) fn role(&self, path: &Path) -> Option<Role> {
        self.disks.iter().find(|(known, _)| known == path).map(|(_, role)| *role)
    }

    pub(super) fn set(&mut self, path: &Path, role: Role) {
        match self.disks.iter_mut().find(|(known, _)| known == path) {
            Some(entry) => entry.1 = role,
            None => self.disks.push((path.to_owned(), role)),
        }
    }

    fn to_text(&self) -> String {
        let mut text = format!("{HEADER}\nowner {}\n", hex::encode(self.owner));
        for (path, role) in &self.disks {
            let word = ROLES.iter().find(|(known, _)| known == role).map_or("", |(_, word)| word);
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{word} {}", path.display());
        }
        text + "end\n"
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.strip_suffix("\nend\n")?.split('\n');
        lines.next().filter(|line| *line == HEADER)?;
        let mut registry = Self { owner: [0; 16], disks: Vec::new() };
        hex::decode_to_slice(lines.next()?.strip_prefix("owner ")?, &mut registry.owner).ok()?;
        for line in lines {
            let (word, path) = line.split_once(' ').filter(|(_, path)| path.starts_with('/'))?;
            registry.set(Path::new(path), ROLES.iter().find(|(_, known)| *known == word)?.0);
        }
        Some(registry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documented_list_is_read_and_written_and_no_part_of_it_is_accepted() {
        let disks = [("/mnt/a", Role::Active), ("/mnt/disk b", Role::Draining), ("/mnt/c", Role::Removed)];
        let registry = Registry { owner: [0xab; 16], disks: disks.map(|(path, role)| (path.into(), role)).into() };
        let text = registry.to_text();
        assert!(include_str!("../../../../docs/formats/vault.md").contains(&text), "{text}");
        assert_eq!(Registry::parse(&text), Some(registry));
        assert!((0..text.len()).all(|len| Registry::parse(&text[..len]).is_none()));
    }
}
