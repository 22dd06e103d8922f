//! Describes this node's group to `placement`, which decides what it tolerates.

use dace::Membership;
use placement::holders::{Holders, State, Vault};
use store::vault::{DiskCondition, DiskStatus};
use types::ReplicaId;
use types::state::ReadError;

use crate::blobs::roster::read_sites;
use crate::blobs::vaults::Handle;
use crate::group::handle::Group;
use crate::group::repair::pulse::Pulses;

/// The members, which are all up, and the vaults and disks in their present states.
pub(crate) fn read(group: &Group, membership: &Membership) -> Result<Holders, ReadError> {
    let (mut holders, vaults) =
        (Holders::new(group.state.read(|rows| read_sites(rows, membership))?), group.blobs.vaults()?);
    // A restored cluster stores new bodies on its members until it is released.
    if !vaults.is_restored {
        holders.vaults = vaults.handles.iter().map(|handle| vault(handle)).collect();
    }
    if membership.members == [group.identity.replica] {
        holders.disks = active_disks(group).iter().map(disk_state).collect();
    }
    Ok(holders)
}

/// The same with the state that each member has reported. One that has not reported is down.
pub(super) fn reported(group: &Group, membership: &Membership, pulses: &Pulses) -> Result<Holders, ReadError> {
    let state = |member: &ReplicaId| match pulses.get(member).filter(|pulse| !pulse.is_down()) {
        None => State::Down,
        Some(pulse) if pulse.is_data_directory_full() => State::Full,
        Some(pulse) if membership.is_holder(*member) && !pulse.takes_writes() => State::Full,
        Some(_) => State::Up,
    };
    let states = membership.members.iter().map(|member| (*member, state(member))).collect();
    Ok(Holders { states, ..read(group, membership)? })
}

/// The disks of this node that are not draining, in the order of the model.
pub(super) fn active_disks(group: &Group) -> Vec<DiskStatus> {
    group.blobs.vault.disks().into_iter().filter(|disk| disk.drain.is_none()).collect()
}

fn disk_state(disk: &DiskStatus) -> State {
    match disk.condition {
        DiskCondition::Online => State::Up,
        DiskCondition::Full => State::Full,
        _ => State::Down,
    }
}

fn vault(handle: &Handle) -> Vault {
    let state = match handle.trouble() {
        Some(_) => State::Down,
        None if handle.takes_writes() => State::Up,
        None => State::Full,
    };
    Vault { name: handle.name().to_owned(), region: handle.region().to_owned(), state }
}
