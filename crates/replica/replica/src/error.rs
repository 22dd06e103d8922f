//! Errors of reading the ledger.

/// Why a part of the ledger could not be read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProofError {
    /// Not a path of a tile or an entry bundle.
    #[error("not a tile path: {0}")]
    Path(String),
    /// No such tile, entry or object at the newest signed head.
    #[error("the ledger does not contain this yet")]
    NotFound,
    /// The log could not be read.
    #[error("the ledger could not be read: {0}")]
    Read(String),
    /// The entry is in a gap.
    #[error("this part of the ledger is lost, and an operator has accepted the loss")]
    Lost,
}

impl From<store::log::LogError> for ProofError {
    fn from(error: store::log::LogError) -> Self {
        if matches!(error, store::log::LogError::Lost(_)) { Self::Lost } else { Self::Read(error.to_string()) }
    }
}

impl ProofError {
    /// The error for files that fail verification.
    pub fn damaged(what: &str) -> Self {
        Self::Read(format!("{what}: its files were changed or are damaged; try again, or run `entangle scrub`"))
    }
}
