//! Background work of a running node.

pub(crate) mod archive;
mod autopilot;
pub(crate) mod background;
mod collect;
mod collect_vaults;
mod deletions;
mod disks;
pub(crate) mod duty;
pub(crate) mod erase;
pub(crate) mod exchange;
mod fill;
mod handovers;
mod heal;
pub(crate) mod health;
mod history;
mod housekeeping;
mod journals;
pub(crate) mod key_usage;
mod lifecycle;
mod markers;
pub(crate) mod moves;
mod reclaim;
mod repair;
pub(crate) mod restored;
mod rewrite;
pub(crate) mod rotation;
pub(crate) mod scrub;
pub(crate) mod seal;
mod usage;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::config::Engine;
use crate::group::handle::Group;
use background::Background;
use erase::Progress;

/// Starts all jobs of a group; they end with the node. Returns this member's erasure progress, which the jobs keep current.
pub(crate) fn spawn(group: &Arc<Group>) -> Arc<Mutex<Progress>> {
    let erasure = Arc::default();
    tokio::spawn(duty::run(Background::of(group)));
    housekeeping::spawn(group, &erasure);
    disks::spawn(group);
    repair::spawn(group);
    scrub::spawn(group);
    tokio::spawn(markers::run(Background::of(group)));
    tokio::spawn(collect_vaults::run(Background::of(group)));
    tokio::spawn(rotation::follow(Background::of(group)));
    tokio::spawn(rotation::resume::run(Background::of(group)));
    tokio::spawn(deletions::run(Background::of(group)));
    tokio::spawn(usage::run(Background::of(group)));
    tokio::spawn(key_usage::run(Background::of(group)));
    tokio::spawn(health::run(Background::of(group)));
    tokio::spawn(seal::run(Background::of(group)));
    tokio::spawn(exchange::run(Background::of(group)));
    tokio::spawn(moves::run(Background::of(group)));
    tokio::spawn(restored::run(Background::of(group)));
    fill::spawn(group);
    handovers::spawn(group);
    history::spawn(group);
    lifecycle::spawn(group);
    reclaim::spawn(group);
    if group.host.config.engine == Engine::Dace {
        erase::spawn(group, &erasure);
        archive::spawn(group);
        tokio::spawn(heal::run(Background::of(group)));
        autopilot::spawn(group);
    }
    erasure
}
