//! The rows of the autopilot.

use minicbor::{Decode, Encode};
use types::OrderKey;
use types::command::{AutopilotMode, Decision};

use super::codec::Row;

pub(crate) const MODE_KEY: &[u8] = b"Am";
pub(crate) const HISTORY_KEY: &[u8] = b"Ah";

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

row!(ModeRow, "autopilot mode");

/// The newest decisions, oldest first, each with the command that recorded it (`Ah`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct HistoryRow(#[n(0)] pub Vec<(OrderKey, Decision)>);

row!(HistoryRow, "autopilot history");
