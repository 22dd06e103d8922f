//! The files with which a restore instructs the new node (`docs/internals/formats/repository.md`). `jobs::restored` acts on them.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use super::folder::write_durably;

/// Present until the quarantine is in the replicated state.
pub const QUARANTINE: &str = "quarantine";
/// Present until the quarantine of a node with its source's certificate ends.
pub const ISOLATED: &str = "isolated";
/// Present until a restored root has recorded the running groups.
pub const REJOIN: &str = "rejoin";
/// Marks a rescued node, which replaces its source only if that has no quorum. Until the node has asked the source's
/// members, the file lists their mesh addresses.
pub const RESCUED: &str = "rescued";
/// Marks a rescued node whose source was found to have a quorum, until it is released.
pub const CUT_OFF: &str = "cut-off";

/// What a restored node does when it starts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FirstStart {
    /// Whether it is a copy, which leaves the vaults and targets of its source alone until it is released.
    pub is_quarantined: bool,
    /// Whether it also stays off the mesh until then, because its keys directory has the identity of its source.
    pub is_isolated: bool,
    /// For a root that rejoins, what `Node::running_groups` has returned in another group; otherwise empty.
    pub running_groups: Vec<u8>,
}

impl FirstStart {
    /// Also removes what an interrupted restore with other flags has written.
    pub fn write(&self, data: &Path) -> io::Result<()> {
        let set = |name, is_present, bytes: &[u8]| {
            if is_present { write_durably(&data.join(name), bytes) } else { remove(data, name) }
        };
        set(QUARANTINE, self.is_quarantined, &[])?;
        set(ISOLATED, self.is_isolated, &[])?;
        set(REJOIN, !self.running_groups.is_empty(), &self.running_groups)
    }
}

/// Whether the node of this data directory must not open its mesh endpoint.
#[must_use]
pub fn is_isolated(data: &Path) -> bool {
    data.join(ISOLATED).exists()
}

/// Removes a file durably, if it exists.
pub(crate) fn remove(data: &Path, name: &str) -> io::Result<()> {
    match fs::remove_file(data.join(name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(data)?.sync_all()),
    }
}
