//! What a restore has written and skipped.

use std::fmt;

use catalog::import::LOGIC_WITH_REVIVALS;
use serde::Serialize;

/// Skipped versions that the JSON document names. The text names all.
const NAMED_MAX: usize = 100_000;

/// What a run has done.
#[derive(Default, Serialize)]
pub struct Outcome {
    /// Versions that this run wrote.
    pub versions: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Delete markers of the backup that this run wrote.
    pub delete_markers: u64,
    /// Written versions that lost their checksum.
    pub without_checksum: u64,
    /// Versions and delete markers that the target had already.
    pub present: u64,
    /// Versions and delete markers that were not restored.
    pub skipped: u64,
    /// Those among them with [`Reason::Exists`].
    pub skipped_existing: u64,
    /// Those among them with [`Reason::HidesNothing`].
    pub skipped_markers: u64,
    skipped_versions: Vec<Skipped>,
}

#[derive(Serialize)]
struct Skipped {
    key: String,
    /// Its ID in the backup.
    version: String,
    reason: &'static str,
    message: String,
}

impl Outcome {
    pub(super) fn skip(&mut self, key: &str, version: String, reason: &Reason, message: String) {
        self.skipped += 1;
        self.skipped_existing += u64::from(*reason == Reason::Exists);
        self.skipped_markers += u64::from(*reason == Reason::HidesNothing);
        if self.skipped_versions.len() < NAMED_MAX {
            self.skipped_versions.push(Skipped { key: key.to_owned(), version, reason: reason.code(), message });
        }
    }
}

/// Why a version was not restored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reason {
    /// It has SSE-C.
    CustomerKey,
    /// Its data key cannot be unwrapped.
    KmsKey(String),
    /// The repository lacks its bytes.
    Damaged,
    /// A client has changed the key.
    Exists,
    /// It is a delete marker with no object directly below it, which a plain write cannot make conditional.
    HidesNothing,
    /// The cluster did not accept the write.
    Refused(String),
    /// The target's current version is an older one of the backup, and another run may have written it.
    Unfinished,
    /// The target has the version with a weaker lock, or none.
    Unlocked,
    /// A client has deleted the key, and the cluster cannot revive it yet.
    ClusterVersion,
    /// The key has more versions in the target than a lookup returns.
    Unchecked,
}

impl Reason {
    fn code(&self) -> &'static str {
        match self {
            Self::CustomerKey => "customer_key",
            Self::KmsKey(_) => "kms_key",
            Self::Damaged => "damaged",
            Self::Exists => "exists",
            Self::HidesNothing => "hides_nothing",
            Self::Refused(_) => "refused",
            Self::Unfinished => "unfinished",
            Self::Unlocked => "unlocked",
            Self::ClusterVersion => "cluster_version",
            Self::Unchecked => "unchecked",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CustomerKey => f.write_str("it is encrypted with a customer's key"),
            Self::KmsKey(error) => f.write_str(error),
            Self::Damaged => f.write_str("its body is missing or damaged in the repository"),
            Self::Exists => f.write_str("the key has other contents in the target"),
            Self::HidesNothing => f.write_str("this delete marker hides nothing, and could cover another client's write"),
            Self::Refused(error) => write!(f, "this or an older version of the key was refused: {error}"),
            Self::Unfinished => f.write_str("another run may have stopped at an older version of the key"),
            Self::Unlocked => f.write_str(
                "the target has this version without its retention or legal hold; set them, or restore into a new bucket",
            ),
            Self::ClusterVersion => write!(
                f,
                "a client has deleted the key, and restoring it in place needs cluster version {LOGIC_WITH_REVIVALS}; \
                 finish the upgrade, or restore into a new bucket"
            ),
            Self::Unchecked => f.write_str("the key has too many versions in the target to look for this one"),
        }
    }
}
