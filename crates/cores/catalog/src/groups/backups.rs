//! What the root knows of backups, and which moves they include. It compares only positions in its own order.

use types::Timestamp;
use types::state::{ReadError, StateRead};

use super::lookup;
use crate::query;
use crate::rows::key::groups as place;
use crate::rows::{BackupsRow, BucketRow, CompleteBackup};

/// Which moves need no spare copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Coverage {
    /// No backup has ever begun, so no move does.
    Unused,
    /// Backups exist or may exist, and none is recorded as complete.
    Nothing,
    /// A complete backup has the moves before this position.
    Before(Timestamp),
}

impl Coverage {
    /// Whether the former groups of a bucket may delete their spare copies.
    #[must_use]
    pub fn releases(self, row: &BucketRow) -> bool {
        match self {
            Self::Unused => true,
            Self::Nothing => false,
            // A handover without a position predates cluster version 8, and with it every record.
            Self::Before(begun) => handed_over(row) < Some(begun),
        }
    }

    /// Whether a bucket is known to have moved since the last complete backup.
    #[must_use]
    pub fn lacks_move(self, row: &BucketRow) -> bool {
        handed_over(row).is_some() && !self.releases(row)
    }
}

/// The coverage by the root's records.
pub fn coverage(state: &dyn StateRead) -> Result<Coverage, ReadError> {
    if let Some(row) = query::row::<BackupsRow>(state, place::BACKUPS)? {
        return Ok(row.complete.map_or(Coverage::Nothing, Coverage::Before));
    }
    // A restore or a rescue may have lost the record.
    let is_sure = lookup::directory(state)?.is_none_or(|row| row.records_backups && row.generation.is_none());
    Ok(if is_sure { Coverage::Unused } else { Coverage::Nothing })
}

/// The backup that was last reported as complete. Backups before cluster version 8 have no record.
pub fn last(state: &dyn StateRead) -> Result<Option<CompleteBackup>, ReadError> {
    Ok(query::row::<BackupsRow>(state, place::BACKUPS)?.and_then(|row| row.last))
}

fn handed_over(row: &BucketRow) -> Option<Timestamp> {
    row.hosting.as_ref()?.handed_over
}
