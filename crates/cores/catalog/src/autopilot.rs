//! The autopilot's mode and its newest decisions. Both rows belong to the slot of [`types::command::Autopilot::slot`], and no other
//! command reads them.

pub use crate::logic::{LOGIC_WITH_AUTOPILOT, LOGIC_WITH_LESSONS};
pub use crate::rows::autopilot::{HistoryRow, ModeRow};

use types::OrderKey;
use types::command::{AutopilotMode, Decision};
use types::state::{ReadError, StateRead};

use crate::draft::Draft;
use crate::rows::autopilot::{HISTORY_KEY, MODE_KEY};

/// Decisions that the state keeps. The ledger has all of them.
pub const HISTORY_MAX: usize = 100;

/// The mode, if one was ever set.
pub fn mode(state: &dyn StateRead) -> Result<Option<AutopilotMode>, ReadError> {
    Ok(Draft::new(state).row::<ModeRow>(MODE_KEY)?.map(|row| row.mode))
}

/// The newest decisions, oldest first.
pub fn history(state: &dyn StateRead) -> Result<Vec<(OrderKey, Decision)>, ReadError> {
    Ok(Draft::new(state).row::<HistoryRow>(HISTORY_KEY)?.unwrap_or_default().0)
}
