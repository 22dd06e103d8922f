//! Why a rescue fails.

use std::io;
use std::path::{Path, PathBuf};

use node::error::StartError;

use crate::takeover::NodeRefused;
use crate::verify::VerifyError;

/// Why no cluster was made. Each message says what to do next.
#[derive(Debug, thiserror::Error)]
pub enum RescueError {
    /// A folder or keys could not be opened.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A file could not be read or written.
    #[error("{path}: {source}; check that the disk has free space and that this user may read and write there")]
    Io {
        /// What was touched.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// There is something where the new folder is to be.
    #[error("{0} is not empty; name a new directory with --data")]
    NotEmpty(PathBuf),
    /// The node needs no others.
    #[error("{0} is the data directory of the only member of its cluster, and needs no rescue: serve it")]
    Alone(PathBuf),
    /// It is that of no member.
    #[error("{0} is the data directory of a node that is not a member of its cluster; use that of another member")]
    NoMember(PathBuf),
    /// What it holds cannot be gone on from.
    #[error("cannot rescue from {0}: {1}; use the data directory of another surviving member")]
    Unusable(PathBuf, String),
    /// The group does not admit the new node.
    #[error(transparent)]
    Node(#[from] NodeRefused),
    /// Bodies of large objects are missing.
    #[error(
        "the bytes of {count} objects or ledger segments are on none of these disks, the first is {first}: name the \
         data directories of more old members with --also, even incomplete ones; or continue with --without-bodies, \
         and then take the bytes from a backup with `entangle scrub --from`"
    )]
    Bodies {
        /// How many.
        count: usize,
        /// The first.
        first: String,
    },
    /// The outcome of a write depends on a body that may be intact.
    #[error(
        "the body of a write that may have been acknowledged cannot be read: {0}; correct this, name a moved disk with \
         --also, or continue without that write with --without-bodies"
    )]
    Unreadable(String),
    /// Bodies of small objects are missing or damaged in the member's state.
    #[error(
        "the bytes of {count} small objects are missing or damaged in this member's state, the first is {first}: use the \
         data directory of another surviving member; or continue with --without-bodies, and then take the bytes from a \
         backup with `entangle scrub --from`"
    )]
    InlineBodies {
        /// How many.
        count: usize,
        /// The first.
        first: String,
    },
    /// Entries in the member's ledger files are damaged.
    #[error(
        "entries of this member's ledger are damaged; use the data directory of another surviving member, or continue \
         with --without-bodies, and then run `entangle scrub`"
    )]
    DamagedEntries,
    /// What came out does not verify.
    #[error(
        "the new data directory does not verify ({0}) and was removed; use the data directory of another surviving \
         member"
    )]
    Unverified(String),
}

impl From<VerifyError> for RescueError {
    fn from(error: VerifyError) -> Self {
        match error {
            VerifyError::Start(error) => Self::Start(error),
            VerifyError::Io { path, source } => Self::Io { path, source },
        }
    }
}

pub(super) fn io_at(path: &Path) -> impl Fn(io::Error) -> RescueError + '_ {
    move |source| RescueError::Io { path: path.to_owned(), source }
}
