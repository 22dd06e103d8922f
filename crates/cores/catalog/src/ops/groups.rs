//! `*` The commands for several groups.
//!
//! The root executes `adopt`, `backups`, `directory`, `expected`, `lost`, `merge`, `recovery`, `schedule` and `tasks`. The other
//! groups execute `deliver`, `shard` and `purge`. All of them execute `holding`, `kept`, `legacy`, `marks` and `moves`.

mod adopt;
mod backups;
mod deliver;
mod directory;
mod expected;
mod holding;
mod kept;
mod legacy;
mod lost;
mod marks;
mod merge;
mod moves;
mod purge;
mod recovery;
mod schedule;
mod shard;
mod tasks;
mod validate;

pub(crate) use super::outbox::publish;
pub(crate) use moves::queue;
pub(crate) use recovery::before_change;
pub(crate) use validate::check;

use types::fact::Fact;
use types::groups::{GroupOp, MoveStep, Position};
use types::{Outcome, Refusal};

use super::standing::ensure_in_range;
use super::{cluster, storage};
use crate::context::{Run, Stop};
use crate::groups;
use crate::logic::LOGIC_WITH_KEPT_COPIES;
use crate::rows::{StandingRow, TokenRow};

pub(crate) fn apply(run: &mut Run<'_>, op: &GroupOp, fact: &Fact) -> Result<Outcome, Stop> {
    match (groups::standing(&run.draft)?, op) {
        (None, GroupOp::Add { name, regions, size }) => {
            return directory::add(run, name, regions, *size).map(Outcome::Group);
        }
        (None, GroupOp::Found(founding)) => directory::found(run, founding)?,
        (None, GroupOp::Remove { group, force }) => directory::remove(run, *group, *force)?,
        (None, GroupOp::Retire { group, force, heir, copied }) => {
            directory::retire(run, (*group, *force), *heir, copied.as_deref())?;
        }
        (None, GroupOp::Disinherit { group, deleted }) => directory::disinherit(run, *group, *deleted)?,
        (None, GroupOp::BeginBackup(created_ms)) => backups::begin(run, *created_ms)?,
        (None, GroupOp::CompleteBackup(created_ms, secret)) => backups::complete(run, *created_ms, secret.clone())?,
        (None, GroupOp::Schedule(change)) => schedule::apply(run, change)?,
        (None, &GroupOp::RemoveLost { group, silent_s, drops_shards }) => {
            return lost::remove(run, group, silent_s, drops_shards, fact);
        }
        (None, GroupOp::PutLocation { location, is_default, replaces, s3_region }) => {
            directory::put_location(run, location, (*is_default, *replaces), s3_region)?;
        }
        (None, GroupOp::RemoveLocation(name)) => directory::remove_location(run, name)?,
        (None, GroupOp::Resync(group)) => directory::resync(run, *group)?,
        (None, GroupOp::Confirm(report)) => directory::confirm(run, report, fact)?,
        (None, GroupOp::Cancel(task)) => tasks::cancel(run, *task)?,
        (_, &GroupOp::SpendToken { token, expires_s, identity, replica }) => {
            if cluster::token_user(run, &token, expires_s, &identity)?.is_none() {
                cluster::spend_token(run, &token, &TokenRow { order: run.order(0), expires_s, identity, replica })?;
            }
        }
        (None, GroupOp::Drain { group, fallback }) => return moves::order::drain(run, *group, fallback.as_ref(), fact),
        (None, GroupOp::Move { bucket, step: MoveStep::Inherit { lost: group, silent_s, heir } }) => {
            lost::inherit(run, bucket, (*group, *silent_s), *heir, fact)?;
        }
        (standing, GroupOp::Move { bucket, step: MoveStep::Purge { created, changed } }) => {
            return purge::purge(run, standing, bucket, Some((*created, *changed)));
        }
        (_, GroupOp::Move { bucket, step }) => return moves::apply(run, bucket, step, fact),
        (_, GroupOp::Quarantine) => {
            recovery::keep_floor(run)?;
            storage::set_quarantine(run, true)?;
        }
        (_, GroupOp::Release) => storage::set_quarantine(run, false)?,
        (None, GroupOp::Rejoin { founder, groups }) => adopt::rejoin(run, *founder, groups)?,
        (None, GroupOp::Adopt(adoption)) => return adopt::adopt(run, adoption, fact),
        (None, GroupOp::Skip(group)) => recovery::skip(run, *group)?,
        (Some(standing), GroupOp::Pledge(pledge)) => deliver::pledge(run, standing, pledge),
        (None, GroupOp::Restored { founder }) => directory::begin_generation(run, *founder)?,
        (Some(standing), GroupOp::Restored { founder }) => {
            ensure_in_range(standing.group, *founder)?;
            holding::restored(run)?;
            let is_unsure = run.command.logic >= LOGIC_WITH_KEPT_COPIES;
            let freshness = standing.freshness.map(legacy::guard_restored);
            // The backup may be of a term that the present root never had.
            deliver::suspend(
                run,
                StandingRow { founder: *founder, position: Position::default(), is_unsure, freshness, ..standing },
            )?;
        }
        (Some(standing), GroupOp::Suspend) => deliver::suspend(run, standing)?,
        (Some(standing), GroupOp::Deliver { delivery, ledger_end }) => {
            deliver::deliver(run, standing, delivery, *ledger_end)?;
        }
        (standing, GroupOp::Purge(bucket)) => return purge::purge(run, standing, bucket, None),
        _ => return Err(Refusal::WrongGroup.into()),
    }
    Ok(Outcome::Done)
}
