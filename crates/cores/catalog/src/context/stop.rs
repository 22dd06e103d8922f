//! The error type of operations.

use types::Refusal;
use types::groups::GroupRefusal;
use types::history::HistoryRefusal;
use types::outcome::Aborted;
use types::state::ReadError;

use crate::retry::WindowItem;

/// Why an operation ends early.
pub(crate) enum Stop {
    /// The state could not be read.
    Read(ReadError),
    /// The operation is refused.
    Refused(Refusal),
    /// It is refused because a condition does not hold.
    Condition(Refusal),
    /// A key still reads from the base of its bucket. This refuses the whole command, not only one of its items.
    Unsettled,
    /// It repeats what is kept.
    Replay(Box<WindowItem>),
    /// Nothing of a transaction is done; whether that is for a condition which does not hold.
    Aborted(Aborted, bool),
}

impl From<ReadError> for Stop {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<HistoryRefusal> for Stop {
    fn from(refusal: HistoryRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<GroupRefusal> for Stop {
    fn from(refusal: GroupRefusal) -> Self {
        Self::Refused(refusal.into())
    }
}
