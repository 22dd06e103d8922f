//! Which of the state directories in a data directory is the current one.

use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use super::folder::{io, write_durably};
use crate::error::StartError;

/// Where the stored state lies: `state`, or `state-<number>` once a state of another member was installed. The file
/// `state.current` names the latter; the change from one to the next is the change of that file.
#[derive(Clone, Debug)]
pub(crate) struct StateFolder {
    root: PathBuf,
    number: u32,
}

impl StateFolder {
    /// A start removes all other states, and `state.current` has no checksum, so it must name a state that exists. The only
    /// one left is not taken instead: it may be an unfinished copy of a state that has been removed.
    pub(crate) fn current(root: &Path) -> Result<Self, StartError> {
        let path = root.join("state.current");
        let named = match fs::read(&path) {
            Err(missing) if missing.kind() == ErrorKind::NotFound => Some(0),
            read => String::from_utf8_lossy(&read.map_err(|source| io(&path, source))?).trim_end().parse().ok(),
        };
        let mut found = Vec::new();
        for (number, directory) in list(root).map_err(|source| io(root, source))? {
            if !fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_none()) {
                found.push(number);
            }
        }
        let advice = match (named, &found[..]) {
            (Some(number), _) if found.is_empty() || found.contains(&number) => {
                return Ok(Self { root: root.to_owned(), number });
            }
            (_, [only]) => format!("if no state directory was removed, write {only} into that file; otherwise "),
            _ => String::new(),
        };
        let path = path.display();
        Err(StartError::State(format!(
            "{path} is missing or names no stored state; {advice}replace this member, or restore a backup"
        )))
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.root.join(if self.number == 0 { "state".to_owned() } else { format!("state-{}", self.number) })
    }

    pub(crate) fn number(&self) -> u32 {
        self.number
    }

    /// The one that an installed state goes to. The two can be written at the same time: their numbers are odd and even.
    pub(crate) fn next(&self) -> Self {
        Self { root: self.root.clone(), number: (self.number + 1) | 1 }
    }

    /// The one that a copy of the state goes to.
    pub(crate) fn next_copy(&self) -> Self {
        Self { root: self.root.clone(), number: (self.number + 2) & !1 }
    }

    /// Removes what is in it.
    pub(crate) fn clear(&self) -> std::io::Result<()> {
        match fs::remove_dir_all(self.path()) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => DirBuilder::new().mode(0o700).create(self.path()),
        }
    }

    /// From now on, and after a crash, this is the stored state.
    pub(crate) fn take_over(&self) -> std::io::Result<()> {
        File::open(self.path())?.sync_all()?;
        File::open(&self.root)?.sync_all()?;
        write_durably(&self.root.join("state.current"), format!("{}\n", self.number).as_bytes())
    }

    /// Removes the states that were given up for this one, and what is left of one that never took over.
    pub(crate) fn remove_others(&self) -> std::io::Result<()> {
        self.remove_unused(|_| false).map(|_| ())
    }

    /// The same while the node runs. Whether all of them are gone: those that `is_used` are left.
    pub(crate) fn remove_unused(&self, is_used: impl Fn(&Path) -> bool) -> std::io::Result<bool> {
        let mut are_gone = true;
        let own = self.path();
        for (_, path) in list(&self.root)? {
            if path == own {
                continue;
            }
            if is_used(&path) {
                are_gone = false;
            } else {
                fs::remove_dir_all(&path)?;
            }
        }
        Ok(are_gone)
    }
}

/// The number of the state directory with this name.
pub(super) fn state_number(name: &str) -> Option<u32> {
    if name == "state" { Some(0) } else { name.strip_prefix("state-")?.parse().ok() }
}

fn list(root: &Path) -> std::io::Result<Vec<(u32, PathBuf)>> {
    let mut states = Vec::new();
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        states.extend(entry.file_name().to_str().and_then(state_number).map(|number| (number, entry.path())));
    }
    Ok(states)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn no_state_is_written_where_another_one_is() {
        let mut folder = StateFolder { root: PathBuf::new(), number: 0 };
        for _ in 0..4 {
            let (installed, copy) = (folder.next(), folder.next_copy());
            assert!(installed.number > folder.number && copy.number > folder.number);
            assert_ne!(installed.number, copy.number);
            folder = if folder.number.is_multiple_of(2) { installed } else { copy };
        }
    }

    #[test]
    fn a_missing_or_damaged_pointer_selects_no_other_state() {
        let root = tempfile::tempdir().unwrap();
        let (root, pointer) = (root.path(), root.path().join("state.current"));
        fs::create_dir_all(root.join("state-48/keyspaces")).unwrap();
        fs::create_dir(root.join("state-49")).unwrap();
        assert!(StateFolder::current(root).unwrap_err().to_string().contains("write 48 into"));
        for bit in 0..24 {
            let mut text = *b"48\n";
            text[bit / 8] ^= 1 << (bit % 8);
            fs::write(&pointer, text).unwrap();
            match StateFolder::current(root) {
                Ok(folder) => assert_eq!(folder.number, 48),
                Err(error) => assert!(error.to_string().contains("write 48 into"), "{error}"),
            }
        }
        fs::create_dir(root.join("state-49/keyspaces")).unwrap();
        assert!(!StateFolder::current(root).unwrap_err().to_string().contains("into that file"));
        fs::write(&pointer, "48\r\n").unwrap();
        assert_eq!(StateFolder::current(root).unwrap().number, 48);
    }
}
