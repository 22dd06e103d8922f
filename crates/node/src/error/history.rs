//! Why the history of a bucket could not be read or changed.

use types::Refusal;
use types::state::ReadError;

use super::WriteError;

/// Why the history of a bucket could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The catalog refused: the snapshot does not exist, for example.
    #[error("the request was refused: {0:?}")]
    Refused(Refusal),
    /// The time has not come yet.
    #[error("the time is in the future")]
    Future,
    /// The group could not be reached, or a command was not acknowledged.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<Refusal> for HistoryError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}
