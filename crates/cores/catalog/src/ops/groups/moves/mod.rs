//! `*` The commands that move buckets between groups (`docs/internals/formats/moves.md`).
//!
//! | file | executed by | purpose |
//! | --- | --- | --- |
//! | `order.rs` | the root | plans, cancels and drains, and records the routes that groups claim |
//! | `source.rs` | the source | freezes a span and gives it away |
//! | `queue.rs` | the source | notes the rows that other commands change |
//! | `target.rs` | the target | stores pages |
//! | `clear.rs` | both | deletes what a transfer has left |

pub(super) mod clear;
pub(super) mod order;
pub(crate) mod queue;
mod source;
mod target;

use types::fact::Fact;
use types::groups::{Destination, FREEZE_MS_MAX, GroupRefusal, MoveStep, REASON_LEN_MAX, is_name};
use types::{Outcome, Refusal};

use super::{holding, kept};
use crate::check::{self, ensure};
use crate::context::{Run, Stop};
use crate::groups::moves;
use crate::ops::standing::ensure_root;

/// Checks what needs no state.
pub(super) fn check(bucket: &str, step: &MoveStep) -> Result<(), Refusal> {
    check::bucket_name(bucket).map_err(|_| Refusal::NoSuchBucket)?;
    match step {
        MoveStep::Start(wanted) => check_destination(wanted),
        MoveStep::Cancel { reason: Some(reason), .. } => {
            ensure(reason.len() <= REASON_LEN_MAX, "the reason is too long")
        }
        MoveStep::Freeze { within_ms, .. } => ensure(*within_ms <= FREEZE_MS_MAX, "a freeze lasts at most 4 s"),
        MoveStep::Inherit { silent_s, .. } => ensure(*silent_s > 0, "a lost group must be silent for at least 1 s"),
        MoveStep::Store(page) => target::check(page),
        _ => Ok(()),
    }
}

pub(super) fn check_destination(wanted: &Destination) -> Result<(), Refusal> {
    if !wanted.location.is_empty() && !is_name(&wanted.location) {
        return Err(GroupRefusal::NoSuchLocation.into());
    }
    ensure(wanted.terms.rate != Some(0), "a rate is at least one byte a second")
}

pub(super) fn apply(run: &mut Run<'_>, bucket: &str, step: &MoveStep, whole: &Fact) -> Result<Outcome, Stop> {
    if matches!(step, MoveStep::Start(_) | MoveStep::Cancel { .. } | MoveStep::Introduce { .. }) {
        ensure_root(run)?;
    }
    match step {
        MoveStep::Start(wanted) => order::start(run, bucket, wanted, whole)?,
        MoveStep::Cancel { id, reason } => order::cancel(run, bucket, *id, reason.clone())?,
        MoveStep::Introduce { group, created } => order::introduce(run, bucket, *group, *created)?,
        _ => return apply_here(run, bucket, step, whole),
    }
    Ok(Outcome::Done)
}

/// A step that no longer applies is refused as out of order. Members repeat steps, and several may propose the same.
fn apply_here(run: &mut Run<'_>, bucket: &str, step: &MoveStep, whole: &Fact) -> Result<Outcome, Stop> {
    if moves::is_stale(&run.draft)? {
        return Err(GroupRefusal::Stale.into());
    }
    let mut held = moves::holding(&run.draft, bucket)?.ok_or(GroupRefusal::OutOfOrder)?;
    match step {
        MoveStep::Begin(id) => source::begin(run, bucket, &mut held, *id),
        MoveStep::Freeze { id, within_ms } => source::freeze(run, &mut held, *id, *within_ms),
        MoveStep::Thaw(freeze) => source::thaw(&mut held, *freeze),
        MoveStep::Give(freeze) => return source::give(run, bucket, held, *freeze, whole).map(|()| Outcome::Done),
        MoveStep::Open { id, founder, rule } => target::open(run, bucket, &mut held, (*id, *founder), rule.as_ref()),
        MoveStep::Pin { id, bodies } => {
            return target::pin_all(run, bucket, &held, *id, bodies).map(|()| Outcome::Done);
        }
        MoveStep::Store(page) => target::store(run, bucket, &mut held, page),
        MoveStep::Abandon(id) => target::abandon(run, bucket, &mut held, *id, false),
        MoveStep::Orphan(freeze) => target::abandon(run, bucket, &mut held, *freeze, true),
        MoveStep::Discard(since) if held.spare_since() == Some(*since) => {
            kept::discard(&mut held);
            Ok(())
        }
        MoveStep::Discard(_) => Err(GroupRefusal::OutOfOrder.into()),
        MoveStep::Cede(span, to) => {
            return source::cede(run, bucket, held, (*span, *to), whole).map(|()| Outcome::Done);
        }
        MoveStep::Yield(span, to) => {
            return source::yield_keys(run, bucket, held, (*span, *to), whole).map(|()| Outcome::Done);
        }
        MoveStep::Keep => kept::keep(&mut held),
        MoveStep::Adopt => kept::adopt(run, bucket, &mut held),
        MoveStep::Inherit { .. } | MoveStep::Introduce { .. } | MoveStep::Purge { .. } => {
            Err(Refusal::WrongGroup.into())
        }
        MoveStep::Settle(freeze) => {
            held.awaits_events.take_if(|(_, awaited)| awaited == freeze);
            Ok(())
        }
        MoveStep::Clear => return clear::step(run, bucket, held).map(|_| Outcome::Done),
        // Storing a holding activates it if it can.
        MoveStep::Activate | MoveStep::Start(_) | MoveStep::Cancel { .. } => Ok(()),
    }?;
    holding::store(run, bucket, held)?;
    Ok(Outcome::Done)
}
