//! Setting the autopilot's mode, and recording its decisions.

use types::command::Autopilot;
use types::limits::MEMBERS_MAX;
use types::{Outcome, Refusal};

use crate::autopilot::HISTORY_MAX;
use crate::check::{ensure, is_bucket_name};
use crate::context::{Run, Stop};
use crate::rows::autopilot::{HISTORY_KEY, HistoryRow, MODE_KEY, ModeRow};

pub(crate) fn check(op: &Autopilot) -> Result<(), Refusal> {
    let Autopilot::Record(decisions) = op else { return Ok(()) };
    ensure((1..=Autopilot::DECISIONS_MAX).contains(&decisions.len()), "a command records 1 to 16 decisions")?;
    decisions.iter().try_for_each(|decision| {
        ensure(decision.bucket.is_empty() || is_bucket_name(&decision.bucket), "a decision names no valid bucket")?;
        ensure(decision.holders.len() <= MEMBERS_MAX, "at most 32 members hold a lease")?;
        ensure(decision.holders.is_sorted_by(|a, b| a < b), "the holders are not in rising order")
    })
}

pub(crate) fn apply(run: &mut Run<'_>, op: &Autopilot) -> Result<Outcome, Stop> {
    let order = run.order(0);
    match op {
        Autopilot::SetMode(mode) => run.draft.put_row(MODE_KEY, &ModeRow { order, mode: *mode }),
        Autopilot::Record(decisions) => {
            let mut history = run.draft.row::<HistoryRow>(HISTORY_KEY)?.unwrap_or_default();
            history.0.extend(decisions.iter().map(|decision| (order, decision.clone())));
            history.0.drain(..history.0.len().saturating_sub(HISTORY_MAX));
            run.draft.put_row(HISTORY_KEY, &history);
        }
    }
    Ok(Outcome::Done)
}
