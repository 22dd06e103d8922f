//! The data directory: its format file, its lock and its layout.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use catalog::LOGIC_VERSION;
use files::FileLock;
pub use files::write_durably;
use types::GroupId;

use super::first_start::{CUT_OFF, ISOLATED, QUARANTINE, REJOIN, RESCUED};
use super::keys::NODE_KEY;
pub(crate) use super::state_folder::StateFolder;
use super::state_folder::state_number;
use crate::config::{AWAITS_DATA, KEYS_INSIDE};
use crate::error::StartError;

/// Marks a restored or rescued data directory until it has left the vault folders of its source, which may still be in use.
pub const RESTORED: &str = "restored";

/// An operator creates this file to administer a group that refuses all requests, such as a dismissed one.
pub const ALLOW_ADMIN: &str = "allow-admin";

/// Marks a directory that a restore is filling.
pub const RESTORING: &str = "restoring";
/// What a crash leaves while that marker is written.
pub const RESTORING_NEW: &str = "restoring.new";

/// What the `format` file holds in the root group.
pub(crate) const FORMAT: &str = "entangle-data-v1\n";
/// How it begins in other groups; the group's number follows. Older builds, which assume the root group, refuse it.
const GROUP_FORMAT: &str = "entangle-data-v2 group ";
/// How it begins if the data may have a higher cluster version than its epoch, which is all that older builds check.
const VERSION_FORMAT: &str = "entangle-data-v3 group ";

/// The folder in it for what convicts other nodes; there once there is something (`docs/troubleshooting.md`).
pub const EVIDENCE: &str = "evidence";
/// What leads from the policy of one epoch to that of the next.
pub const HANDOVERS: &str = "handovers";
/// The file with the cached map of the cluster, outside the root group.
pub const MAP: &str = "map";
/// The file with the last use of each access key.
pub(crate) const KEY_USAGE: &str = "key-usage";
/// The file with the samples of the console's graphs.
pub(crate) const TIMELINE: &str = "timeline";
/// The file with the time of the last backup.
pub(crate) const LAST_BACKUP: &str = "last-backup";
/// The file with a single node's copy of the ledger's newest hashes.
pub(crate) const LEDGER_HASHES: &str = "ledger-hashes";
/// The file with the progress of the scrub. It holds no data: without it the scrub starts again.
pub(crate) const SCRUB: &str = "scrub";
/// The file with the position of an interrupted `entangle scrub`. Without it, that scrub starts again.
pub(crate) const SCRUB_POSITION: &str = "scrub-position";
/// The folder with the sums of what each volume should hold. Without it, every directory of the vault is listed once.
pub(crate) const HOLDINGS: &str = "holdings";
/// What repair has measured.
pub(crate) const REPAIR: &str = "repair";
/// Where repair must measure again.
pub(crate) const DOUBTS: &str = "doubts";
/// The file that says how far this member has carried out erasures.
pub(crate) const ERASED: &str = "erased";
/// The folder with an empty file for each vault whose marker this member has seen.
pub(crate) const MARKED: &str = "marked";
/// The file with the bodies that have lost their last reference, and are not removed yet. Without it they stay longer.
pub(crate) const RELEASED: &str = "released";
/// The file in which a clean shutdown says where garbage may be left. Without it, every directory of the vault is listed once.
pub(crate) const UNSWEPT: &str = "unswept";
/// Marks a member that has failed, so that its next start checks the files of its state and ledger.
pub const SUSPECT: &str = "suspect";
/// The folder of the chunk cache.
pub(crate) const CACHE: &str = "cache";
/// The folder with the temporary copy of a scheduled drill.
pub const DRILL: &str = "drill";

/// The folders in it.
const PARTS: [&str; 4] = ["journal", "state", "ledger", "vault"];

/// Whether a node creates an entry of this name in its data directory, be it only while it replaces a file.
pub fn is_own_entry(name: &str) -> bool {
    const FIXED: [&str; 6] = ["format", "cluster", "lock", "shadow", "epochs", "state.current"];
    const MARKERS: [&str; 10] =
        [ALLOW_ADMIN, AWAITS_DATA, CUT_OFF, ISOLATED, QUARANTINE, REJOIN, RELEASED, RESCUED, RESTORED, SUSPECT];
    const OTHERS: [&str; 18] = [
        CACHE,
        DRILL,
        ERASED,
        EVIDENCE,
        HANDOVERS,
        DOUBTS,
        HOLDINGS,
        REPAIR,
        KEYS_INSIDE,
        KEY_USAGE,
        LAST_BACKUP,
        LEDGER_HASHES,
        MAP,
        MARKED,
        SCRUB,
        SCRUB_POSITION,
        TIMELINE,
        UNSWEPT,
    ];
    let name = name.strip_suffix(".new").unwrap_or(name);
    state_number(name).is_some() || [&PARTS[..], &FIXED, &MARKERS, &OTHERS].iter().any(|names| names.contains(&name))
}

/// An opened data folder; the lock is held until it is dropped.
pub struct DataFolder {
    root: PathBuf,
    state: StateFolder,
    /// What the `format` file says; the root group until that file is written.
    group: GroupId,
    /// The cluster version in that file when it was opened, or 0.
    pub(super) version: u32,
    /// Held until they are dropped: of this folder, and of the keys that it is used with.
    locks: Vec<FileLock>,
}

impl DataFolder {
    /// Opens the folder, or makes it when `create` and it is new or empty. Tells whether it was made. One that the engine `raft` has
    /// filled is refused.
    pub fn open(root: &Path, create: bool) -> Result<(Self, bool), StartError> {
        let (folder, is_new) = Self::open_of_any(root, create)?;
        Ok((folder.of_dace()?, is_new))
    }

    /// Opens or makes the folder of a node of `group`, and refuses that of another group.
    pub(crate) fn open_for(root: &Path, group: GroupId) -> Result<Self, StartError> {
        let folder = Self::open_or_create(root, true, group)?.0.of_dace()?;
        if folder.group != group {
            return Err(StartError::OtherGroup { path: root.to_owned(), found: folder.group, expected: group });
        }
        Ok(folder)
    }

    /// Like [`DataFolder::open`], whichever engine has filled it.
    pub(crate) fn open_of_any(root: &Path, create: bool) -> Result<(Self, bool), StartError> {
        Self::open_or_create(root, create, GroupId::ROOT)
    }

    fn of_dace(self) -> Result<Self, StartError> {
        if self.raft().exists() { Err(StartError::Engine { path: self.root, engine: "raft" }) } else { Ok(self) }
    }

    fn lock_in(root: &Path, group: GroupId) -> Result<Self, StartError> {
        Ok(Self {
            root: root.to_owned(),
            group,
            version: 0,
            locks: vec![lock(root)?],
            state: StateFolder::current(root)?,
        })
    }

    /// A folder that is made here belongs to the group `new`.
    fn open_or_create(root: &Path, create: bool, new: GroupId) -> Result<(Self, bool), StartError> {
        Self::refuse_incomplete(root)?;
        let fresh = files::is_empty(root, &[KEYS_INSIDE]).map_err(|source| io(root, source))?;
        let format = root.join("format");
        if fresh && !create {
            return Err(io(root, std::io::Error::new(ErrorKind::NotFound, "there is no data directory")));
        }
        let (group, version) = if fresh {
            fs::create_dir_all(root).map_err(|source| io(root, source))?;
            (new, 0)
        } else {
            check_format(root, &format, new)?
        };
        let folder = Self { version, ..Self::lock_in(root, group)? };
        if fresh {
            folder.make_folders()?;
            folder.finish()?;
        }
        folder.remove_shadow()?;
        Ok((folder, fresh))
    }

    /// Two processes with the keys of one node would sign different things in its name: from now on they are this one's alone.
    pub(crate) fn claim(&mut self, keys: &Path) -> Result<(), StartError> {
        let path = keys.join(NODE_KEY);
        let file = File::open(&path).map_err(|source| io(&path, source))?;
        self.locks.push(locked(file, &path)?);
        self.locks.extend(kms::seal::lock(keys).map_err(|_| StartError::InUse { path })?);
        Ok(())
    }

    /// Begins a folder that is to be filled before anything may start on it: it has no `format` until
    /// [`DataFolder::finish`]. `None` when there is something in it already.
    pub fn begin(root: &Path) -> Result<Option<Self>, StartError> {
        if !files::is_empty(root, &[KEYS_INSIDE, AWAITS_DATA]).map_err(|source| io(root, source))? {
            return Ok(None);
        }
        fs::create_dir_all(root).map_err(|source| io(root, source))?;
        let folder = Self::lock_in(root, GroupId::ROOT)?;
        folder.make_folders()?;
        write_durably(&root.join(RESTORED), b"").map_err(|source| io(root, source))?;
        Ok(Some(folder))
    }

    /// Marks a new directory as the target of a restore or a rescue. If that fails, the next `entangle serve` would otherwise create
    /// an empty store there, which looks healthy. A directory with other contents is left alone.
    pub fn await_data(root: &Path) -> Result<(), StartError> {
        let mark = || -> std::io::Result<()> {
            if files::is_empty(root, &[KEYS_INSIDE, "lock"])? || Self::refuse_unfinished(root).is_err() {
                fs::create_dir_all(root)?;
                File::create(root.join(AWAITS_DATA))?;
                File::open(root)?.sync_all()?;
            }
            Ok(())
        };
        mark().map_err(|source| io(root, source))
    }

    /// Fails if a restore or a rescue into this directory has not succeeded.
    pub fn refuse_incomplete(root: &Path) -> Result<(), StartError> {
        Self::refuse_unfinished(root)?;
        let is_waiting = root.join(AWAITS_DATA).exists() && !root.join("format").exists();
        if is_waiting { Err(StartError::AwaitsData { path: root.to_owned() }) } else { Ok(()) }
    }

    /// Fails if a restore into this directory has begun and not finished.
    pub fn refuse_unfinished(root: &Path) -> Result<(), StartError> {
        let is_unfinished = root.join(RESTORING).exists() && !root.join("format").exists();
        if is_unfinished { Err(StartError::Restoring { path: root.to_owned() }) } else { Ok(()) }
    }

    /// Locks a directory that is empty or holds an unfinished restore. `None` if it holds anything else.
    pub fn lock_for_restore(root: &Path) -> Result<Option<Self>, StartError> {
        let is_usable = || {
            let is_empty = files::is_empty(root, &[KEYS_INSIDE, "lock", RESTORING_NEW, AWAITS_DATA]);
            Ok::<_, StartError>(is_empty.map_err(|source| io(root, source))? || Self::refuse_unfinished(root).is_err())
        };
        if !is_usable()? {
            return Ok(None);
        }
        fs::create_dir_all(root).map_err(|source| io(root, source))?;
        let folder = Self::lock_in(root, GroupId::ROOT)?;
        // Another restore may have finished before the lock was taken.
        Ok(is_usable()?.then_some(folder))
    }

    /// Empties every part but the vault, whose chunks are named by their content.
    pub fn reset_for_restore(&self) -> Result<(), StartError> {
        let (epochs, handovers) = (self.root.join("epochs"), self.root.join(HANDOVERS));
        for part in [self.journal(), self.state(), self.ledger(), self.shadow(), epochs, handovers] {
            match fs::remove_dir_all(&part) {
                Err(source) if source.kind() != ErrorKind::NotFound => return Err(io(&part, source)),
                _ => {}
            }
        }
        self.make_folders()?;
        write_durably(&self.root.join(RESTORED), b"").map_err(|source| io(&self.root, source))
    }

    /// Writes the `format` file: from now on a node may start here.
    pub fn finish(&self) -> Result<(), StartError> {
        self.finish_as(self.group, 0)
    }

    /// The same for a folder that was filled with the data of `group`. A restore or a rescue executes commands of its own build.
    pub fn finish_for(&self, group: GroupId) -> Result<(), StartError> {
        self.finish_as(group, LOGIC_VERSION)
    }

    fn finish_as(&self, group: GroupId, version: u32) -> Result<(), StartError> {
        write_format(&self.root, group, version)?;
        // Beside a `format` file the marker means nothing.
        let _ = fs::remove_file(self.root.join(AWAITS_DATA));
        Ok(())
    }

    /// The group whose data an opened folder holds.
    pub fn group(&self) -> GroupId {
        self.group
    }

    fn make_folders(&self) -> Result<(), StartError> {
        for name in PARTS {
            let folder = self.root.join(name);
            // Objects are nothing for the other users of the machine.
            DirBuilder::new().recursive(true).mode(0o700).create(&folder).map_err(|source| io(&folder, source))?;
        }
        Ok(())
    }

    /// Removes what a verification or a backup that was killed has left.
    fn remove_shadow(&self) -> Result<(), StartError> {
        let shadow = self.shadow();
        match fs::remove_dir_all(&shadow) {
            Err(source) if source.kind() != ErrorKind::NotFound => Err(io(&shadow, source)),
            _ => Ok(()),
        }
    }

    /// Removes what was made since [`DataFolder::begin`]. What cannot be removed has no `format`, so no node starts on it.
    pub fn clear(&self, keep_root: bool) {
        let _ = store::vault::Vault::release_disks(&self.vault());
        let (epochs, handovers) = (self.root.join("epochs"), self.root.join(HANDOVERS));
        for part in [self.journal(), self.state(), self.ledger(), self.vault(), self.shadow(), epochs, handovers] {
            let _ = fs::remove_dir_all(part);
        }
        let _ = fs::remove_file(self.root.join(RESTORED));
        let _ = fs::remove_file(self.root.join("cluster"));
        let _ = fs::remove_file(self.root.join("lock"));
        if !keep_root {
            let _ = fs::remove_dir(&self.root);
        }
    }

    /// The folder itself.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Segments of the journal.
    #[must_use]
    pub fn journal(&self) -> PathBuf {
        self.root.join("journal")
    }

    /// Segments of the journal of the engine `raft`; there only where that has run.
    #[must_use]
    pub(crate) fn raft(&self) -> PathBuf {
        self.root.join("raft")
    }

    /// The stored state.
    #[must_use]
    pub fn state(&self) -> PathBuf {
        self.state.path()
    }

    /// Which of the states that there may be is the stored one.
    #[must_use]
    pub(crate) fn state_folder(&self) -> &StateFolder {
        &self.state
    }

    /// The files of the log.
    #[must_use]
    pub fn ledger(&self) -> PathBuf {
        self.root.join("ledger")
    }

    /// A copy of the state that a verification or a backup works on; there only while one runs.
    #[must_use]
    pub fn shadow(&self) -> PathBuf {
        self.root.join("shadow")
    }

    /// Chunks of large bodies.
    #[must_use]
    pub fn vault(&self) -> PathBuf {
        self.root.join("vault")
    }
}

pub(super) fn io(path: &Path, source: std::io::Error) -> StartError {
    StartError::Io { path: path.to_owned(), source }
}

/// The content of the `format` file. `version` is the cluster version that a build must support, or 0.
pub(crate) fn format_of(group: GroupId, version: u32) -> String {
    match version {
        0 if group == GroupId::ROOT => FORMAT.to_owned(),
        0 => format!("{GROUP_FORMAT}{group}\n"),
        _ => format!("{VERSION_FORMAT}{group} version {version}\n"),
    }
}

/// The inverse of [`format_of`], for the cluster versions that this build supports.
fn parse_format(format: &[u8]) -> Option<(GroupId, u32)> {
    let text = std::str::from_utf8(format).ok()?.trim_end();
    let (group, version) = match (text.strip_prefix(VERSION_FORMAT), text.strip_prefix(GROUP_FORMAT)) {
        (Some(rest), _) => rest.split_once(" version ")?,
        (_, Some(group)) => (group, "0"),
        _ => return (format == FORMAT.as_bytes()).then_some((GroupId::ROOT, 0)),
    };
    let (group, version) = (GroupId(group.parse().ok()?), version.parse().ok()?);
    (version <= LOGIC_VERSION && format_of(group, version).as_bytes() == format).then_some((group, version))
}

pub(super) fn write_format(root: &Path, group: GroupId, version: u32) -> Result<(), StartError> {
    let format = root.join("format");
    write_durably(&format, format_of(group, version).as_bytes()).map_err(|source| io(&format, source))
}

/// Returns the folder's group and version. A folder whose creation was interrupted is completed for the group `new`.
fn check_format(root: &Path, format: &Path, new: GroupId) -> Result<(GroupId, u32), StartError> {
    match fs::read(format) {
        Ok(found) => parse_format(&found).ok_or_else(|| StartError::Format {
            path: format.to_owned(),
            found: format!("{:?}", String::from_utf8_lossy(&found).trim().chars().take(64).collect::<String>()),
            expected: format!("{:?}", FORMAT.trim()),
        }),
        Err(missing) if missing.kind() == ErrorKind::NotFound => {
            // A crash may have come between making the folder and writing the format: then it holds nothing yet.
            let ours = ["journal", "state", "ledger", "vault", "lock"];
            let entries = fs::read_dir(root).map_err(|source| io(root, source))?;
            let foreign = entries.flatten().any(|entry| {
                let name = entry.file_name();
                let known = ours.iter().any(|known| name == *known);
                let empty = fs::read_dir(entry.path()).map(|mut inner| inner.next().is_none()).unwrap_or(true);
                (!known || !empty) && !files::is_volume_entry(&name) && name != KEYS_INSIDE
            });
            if foreign {
                return Err(StartError::NotOurs { path: root.to_owned() });
            }
            write_format(root, new, 0).map(|()| (new, 0))
        }
        Err(source) => Err(io(format, source)),
    }
}

fn lock(root: &Path) -> Result<FileLock, StartError> {
    let path = root.join("lock");
    let file =
        OpenOptions::new().create(true).truncate(false).write(true).open(&path).map_err(|source| io(&path, source))?;
    locked(file, &path)
}

fn locked(file: File, path: &Path) -> Result<FileLock, StartError> {
    files::try_lock(file, path).map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => StartError::InUse { path: path.to_owned() },
        _ => io(path, error),
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn the_files_of_a_node_are_told_from_foreign_ones() {
        let root = tempfile::tempdir().unwrap();
        DataFolder::open(root.path(), true).unwrap();
        for entry in fs::read_dir(root.path()).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert!(is_own_entry(&name), "{name}");
        }
        for name in ["key-usage", "last-backup", "marked", "scrub.new", "state-2"] {
            assert!(is_own_entry(name), "{name}");
        }
        for name in ["notes.txt", "notes.new", "state-old", ".new"] {
            assert!(!is_own_entry(name), "{name}");
        }
    }

    #[test]
    fn what_is_stored_is_for_its_owner_only() {
        let root = tempfile::tempdir().unwrap();
        DataFolder::open(root.path(), true).unwrap();
        for name in PARTS {
            let mode = fs::metadata(root.path().join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o700, "{name}");
        }
    }

    #[test]
    fn a_folder_stays_in_its_group_and_only_the_root_keeps_the_first_format() {
        for (group, other, format) in [(1, 2, "entangle-data-v1\n"), (12, 1, "entangle-data-v2 group 12\n")] {
            let root = tempfile::tempdir().unwrap();
            drop(DataFolder::open_for(root.path(), GroupId(group)).unwrap());
            assert_eq!(fs::read_to_string(root.path().join("format")).unwrap(), format);
            assert_eq!(DataFolder::open(root.path(), false).unwrap().0.group(), GroupId(group));
            assert!(matches!(DataFolder::open_for(root.path(), GroupId(other)), Err(StartError::OtherGroup { .. })));
        }
        for format in ["entangle-data-v2 group 1\n", "entangle-data-v2 group 02\n", "entangle-data-v2 group 2"] {
            assert_eq!(parse_format(format.as_bytes()), None, "{format}");
        }
    }

    #[test]
    fn a_restored_folder_names_its_cluster_version_and_a_later_version_is_refused() {
        let (root, group) = (tempfile::tempdir().unwrap(), GroupId(12));
        DataFolder::begin(root.path()).unwrap().unwrap().finish_for(group).unwrap();
        assert_eq!(DataFolder::open_for(root.path(), group).unwrap().version, LOGIC_VERSION);
        assert_eq!(format_of(group, 8), "entangle-data-v3 group 12 version 8\n");
        write_format(root.path(), group, LOGIC_VERSION + 1).unwrap();
        assert!(matches!(DataFolder::open_for(root.path(), group), Err(StartError::Format { .. })));
    }

    #[test]
    fn a_format_that_is_no_text_is_another_version() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("format"), [0xff; 100]).unwrap();
        assert!(matches!(DataFolder::open(root.path(), true), Err(StartError::Format { .. })));
    }
}
