//! Why a restore stops.

use recovery::repository::RepositoryError;
use types::kms::KeyError;

/// Why a restore stopped. What it has written stays, and the next run continues from there.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// A request to the cluster failed.
    #[error(transparent)]
    Cluster(#[from] client::Error),
    /// The repository cannot be read.
    #[error(transparent)]
    Backup(#[from] RepositoryError),
    /// The repository lacks the bytes of a version.
    #[error(
        "the body of {key:?} (version {version}) is missing or damaged in the repository; --without-bodies continues without it"
    )]
    Damaged {
        /// The object's key.
        key: String,
        /// The version's ID in the backup.
        version: String,
    },
    /// The key service does not unwrap a data key.
    #[error("{0}; if the key is gone for good, --without-bodies skips its objects")]
    Kms(KeyError),
    /// The new bucket cannot be put into its location.
    #[error("{0}")]
    Location(String),
    /// The target bucket or the cluster cannot take this restore. The text names the remedy.
    #[error("{0}")]
    Unsuitable(String),
}
