//! Describes this node's group to `placement`, which decides what it tolerates.

use dace::Membership;
use placement::health::evidence::MemberReport;
use placement::health::quorum::Voter;
use placement::holders::{Holders, State, Vault};
use store::vault::{DiskCondition, DiskStatus};
use types::ReplicaId;
use types::state::ReadError;

use crate::blobs::observed::Pulse;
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

/// `pulse` is the member's last report, if it is recent.
pub(super) fn voter(group: &Group, member: ReplicaId, pulse: Option<&Pulse>) -> Voter {
    let is_unreachable = member != group.identity.replica && !group.links.is_up(member);
    let Some(pulse) = pulse else {
        // A stall may be what keeps the member from reporting.
        let is_stalled = !is_unreachable && group.links.measure_of(member).is_stalled();
        return Voter { is_unreachable, is_silent: true, is_stalled, ..Voter::default() };
    };
    Voter {
        is_unreachable,
        is_silent: false,
        is_stalled: pulse.stalled_disk.is_some(),
        disk_wait: pulse.disk_wait(),
        is_disabled: pulse.is_disabled(),
        needs_state: pulse.behind.needs_state,
        cannot_vote: pulse.behind.cannot_vote(),
        may_not_vote: pulse.behind.may_not_vote(),
    }
}

pub(super) fn member_report(pulse: &Pulse) -> MemberReport {
    MemberReport {
        mark: pulse.mark(),
        degraded_writes: pulse.degraded_writes,
        has_suspects: pulse.suspect_chunks > 0,
        has_disks: pulse.disks != Some(0),
        has_region_conflict: pulse.conflicting_region.is_some(),
        takes_writes: pulse.takes_writes(),
    }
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

pub(super) fn vault(handle: &Handle) -> Vault {
    let state = match handle.trouble() {
        Some(_) => State::Down,
        None if handle.takes_writes() => State::Up,
        None => State::Full,
    };
    Vault { name: handle.name().to_owned(), region: handle.region().to_owned(), state }
}
