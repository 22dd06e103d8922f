//! Background work of a running node. Each module starts its jobs on the `runner`; `docs/internals/jobs.md` lists them.

pub(crate) mod archive;
mod autopilot;
pub(crate) mod background;
mod collect;
mod collect_vaults;
mod deletions;
mod disks;
pub(crate) mod drains;
pub(crate) mod duty;
pub(crate) mod erase;
pub(crate) mod exchange;
mod fill;
mod garbage;
mod handovers;
mod heal;
pub(crate) mod health;
mod history;
mod housekeeping;
pub(crate) mod job;
mod journals;
mod key_seal;
mod key_sweep;
pub(crate) mod key_usage;
pub(crate) mod kms_keys;
mod lifecycle;
pub(crate) mod locked_losses;
mod markers;
pub(crate) mod moves;
pub(crate) mod needed_keys;
mod old_states;
mod packs;
mod reclaim;
mod repair;
pub(crate) mod restored;
mod rewrite;
pub(crate) mod rotation;
pub(crate) mod runner;
pub(crate) mod scrub;
pub(crate) mod seal;
pub(crate) mod stall;
pub(crate) mod timeline;
pub(crate) mod unswept;
mod usage;
mod weights;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::config::Engine;
use crate::group::handle::Group;
use erase::Progress;

/// Starts all jobs of a group; they end with the node. Returns this member's erasure progress, which the jobs keep current.
pub(crate) fn spawn(group: &Arc<Group>) -> Arc<Mutex<Progress>> {
    let erasure = Arc::default();
    runner::start_watchdog(group);
    stall::spawn(group);
    duty::spawn(group);
    housekeeping::spawn(group, &erasure);
    disks::spawn(group);
    drains::spawn(group);
    repair::spawn(group);
    scrub::spawn(group);
    markers::spawn(group);
    collect_vaults::spawn(group);
    rotation::spawn(group);
    rotation::resume::spawn(group);
    deletions::spawn(group);
    usage::spawn(group);
    weights::spawn(group);
    needed_keys::spawn(group);
    key_seal::spawn(group);
    key_usage::spawn(group);
    kms_keys::spawn(group);
    timeline::spawn(group);
    health::spawn(group);
    seal::spawn(group);
    exchange::spawn(group);
    moves::spawn(group);
    restored::spawn(group);
    fill::spawn(group);
    handovers::spawn(group);
    history::spawn(group);
    lifecycle::spawn(group);
    reclaim::spawn(group);
    packs::spawn(group);
    if group.host.config.engine == Engine::Dace {
        erase::spawn(group, &erasure);
        archive::spawn(group);
        heal::spawn(group);
        journals::spawn(group);
        autopilot::spawn(group);
    }
    erasure
}
