//! What the free space of the members means for health: which of them are full, and whether repair has space to work.

use placement::space::{Class, LARGE_WRITE_LEN};

use super::runbooks::{self, Problem};
use crate::blobs::observed::Pulse;
use crate::blobs::vaults::Handle;
use crate::net::health::HealthState::Degraded;

/// The problem of a member that refuses writes for lack of space. A full disk for bodies has a problem of its own.
pub(super) fn of_member(name: &str, pulse: &Pulse, is_arbiter: bool) -> Option<Problem> {
    let lacks_body_space = !is_arbiter && pulse.lacks_body_space();
    let text = if pulse.is_data_directory_full() || (lacks_body_space && pulse.disks == Some(0)) {
        format!("the data directory of {name} is full (enlarge its volume, or delete objects)")
    } else if lacks_body_space && pulse.disk_states.is_empty() {
        format!("the disks of {name} are full (delete objects, or run `entangle disk add PATH --node {name}`)")
    } else {
        return None;
    };
    Some(runbooks::FULL_CLUSTER.problem(Degraded, text))
}

/// The problem of a vault that can be read and takes no writes, as when it is full.
pub(super) fn of_vault(vault: &Handle, scope: &str) -> Option<Problem> {
    let text = format!(
        "the vault {} is failing to store new data, and may be full (`entangle vault list{scope}` shows why; delete objects, or raise its quota)",
        vault.name()
    );
    (!vault.takes_writes() && vault.trouble().is_none()).then(|| runbooks::FAILING_VAULT.problem(Degraded, text))
}

/// Names the members at which repair has stopped, although they take writes. Call it while objects lack redundancy.
pub(super) fn of_repair<'a>(holders: impl Iterator<Item = (String, &'a Pulse)>) -> Option<Problem> {
    let is_stopped = |pulse: &Pulse| pulse.takes_writes() && pulse.free_for(Class::Repair) < LARGE_WRITE_LEN;
    let names: Vec<String> = holders.filter(|(_, pulse)| is_stopped(pulse)).map(|(name, _)| name).collect();
    let text = format!(
        "repair lacks the space to restore redundancy on {}, where the rest is kept for clients (add space, or delete objects)",
        names.join(", ")
    );
    (!names.is_empty()).then(|| runbooks::FULL_CLUSTER.problem(Degraded, text))
}
