//! Why a witness does not sign, with the status that C2SP `tlog-witness` gives each case.

use ledger::policy::CheckError;
use ledger::tree::ProofError;
use ledger::witness::RequestError;

/// Why a head was not cosigned.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// The request is malformed.
    #[error(transparent)]
    Malformed(#[from] RequestError),
    /// The old size is above that of the checkpoint.
    #[error("the old size {old} is above {size}, the size of the checkpoint")]
    Shrinks {
        /// The old size.
        old: u64,
        /// The size of the checkpoint.
        size: u64,
    },
    /// The log has not signed the checkpoint, or a signature does not hold, or its quorum is not reached.
    #[error("the checkpoint is not accepted: {0}")]
    Unsigned(CheckError),
    /// The witness does not know the log.
    #[error("this witness does not know the log {0}")]
    Unknown(String),
    /// The last head that was cosigned has this size, and not the one that the request names.
    #[error("the last checkpoint that this witness has cosigned has {0} entries")]
    Size(u64),
    /// The checkpoint does not continue the last one.
    #[error("the checkpoint does not extend the one of {old} entries that this witness has cosigned: {reason}")]
    Inconsistent {
        /// The size of the last one.
        old: u64,
        /// What does not hold.
        reason: ProofError,
    },
    /// The log grows more often than the witness wants to write it down.
    #[error("too many new checkpoints of this log in one second; try again in a second")]
    TooOften,
    /// The witness cannot write down, or cannot read, what it has signed.
    #[error("this witness cannot sign now: {0}")]
    Failed(String),
}

impl Refusal {
    /// The HTTP status of the answer.
    #[must_use]
    pub fn status(&self) -> u16 {
        match self {
            Self::Malformed(RequestError::TooLong(_)) => 413,
            Self::Malformed(_) | Self::Shrinks { .. } => 400,
            Self::Unsigned(_) => 403,
            Self::Unknown(_) => 404,
            Self::Size(_) => 409,
            Self::Inconsistent { .. } => 422,
            Self::TooOften => 429,
            Self::Failed(_) => 500,
        }
    }
}
