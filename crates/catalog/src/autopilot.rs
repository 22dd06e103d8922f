//! The autopilot's mode and its newest decisions. Both rows belong to the slot of [`Autopilot::slot`], and no other
//! command reads them.

use minicbor::{Decode, Encode};
use types::command::{Autopilot, AutopilotMode, Decision};
use types::limits::MEMBERS_MAX;
use types::state::{ReadError, StateRead};
use types::{OrderKey, Outcome, Refusal};

use crate::check::{ensure, is_bucket_name};
use crate::draft::Draft;
use crate::execute::{Run, Stop};
use crate::rows::Row;

/// The cluster version that knows [`Autopilot`] commands and the autopilot's requests between nodes.
pub const LOGIC_WITH_AUTOPILOT: u32 = 5;
/// The cluster version in which members report measured latencies, and keep lessons for the next pilot.
pub const LOGIC_WITH_LESSONS: u32 = 6;
/// Decisions that the state keeps. The ledger has all of them.
pub const HISTORY_MAX: usize = 100;

const MODE_KEY: &[u8] = b"Am";
const HISTORY_KEY: &[u8] = b"Ah";

/// The mode (`Am`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ModeRow {
    /// The command that set it.
    #[n(0)]
    pub order: OrderKey,
    /// The mode.
    #[n(1)]
    pub mode: AutopilotMode,
}

/// The newest decisions, oldest first, each with the command that recorded it (`Ah`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct HistoryRow(#[n(0)] pub Vec<(OrderKey, Decision)>);

impl Row for ModeRow {
    const NAME: &'static str = "autopilot mode";
}

impl Row for HistoryRow {
    const NAME: &'static str = "autopilot history";
}

/// The mode, if one was ever set.
pub fn mode(state: &dyn StateRead) -> Result<Option<AutopilotMode>, ReadError> {
    Ok(Draft::new(state).row::<ModeRow>(MODE_KEY)?.map(|row| row.mode))
}

/// The newest decisions, oldest first.
pub fn history(state: &dyn StateRead) -> Result<Vec<(OrderKey, Decision)>, ReadError> {
    Ok(Draft::new(state).row::<HistoryRow>(HISTORY_KEY)?.unwrap_or_default().0)
}

pub(crate) fn check(op: &Autopilot) -> Result<(), Refusal> {
    let Autopilot::Record(decisions) = op else { return Ok(()) };
    ensure((1..=Autopilot::DECISIONS_MAX).contains(&decisions.len()), "a command records 1 to 16 decisions")?;
    decisions.iter().try_for_each(|decision| {
        ensure(is_bucket_name(&decision.bucket), "a decision names no valid bucket")?;
        ensure(decision.holders.len() <= MEMBERS_MAX, "at most 32 members hold a lease")?;
        ensure(decision.holders.is_sorted_by(|a, b| a < b), "the holders are not in rising order")
    })
}

pub(crate) fn apply(run: &mut Run<'_>, op: &Autopilot) -> Result<Outcome, Stop> {
    let order = run.order(0);
    match op {
        Autopilot::SetMode(mode) => run.draft.put_row(MODE_KEY.to_vec(), &ModeRow { order, mode: *mode }),
        Autopilot::Record(decisions) => {
            let mut history = run.draft.row::<HistoryRow>(HISTORY_KEY)?.unwrap_or_default();
            history.0.extend(decisions.iter().map(|decision| (order, decision.clone())));
            history.0.drain(..history.0.len().saturating_sub(HISTORY_MAX));
            run.draft.put_row(HISTORY_KEY.to_vec(), &history);
        }
    }
    Ok(Outcome::Done)
}
