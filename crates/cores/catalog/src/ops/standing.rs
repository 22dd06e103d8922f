//! `*` What a group's place in the cluster adds to other commands.

use types::command::Genesis;
use types::groups::{GroupRefusal, GroupState, Profile};
use types::state::ReadError;
use types::{GroupId, Refusal, ReplicaId};

use crate::check::ensure;
use crate::context::{Run, Stop};
use crate::groups;
use crate::rows::key::groups as place;
use crate::rows::{GroupRow, StandingRow};

/// Gives a new group other than the root its standing. It is stale until it has copied the root's rows.
pub(super) fn begin(run: &mut Run<'_>, genesis: &Genesis) {
    let Some(founder) = genesis.members.first().map(|member| member.replica) else { return };
    let group = GroupId::of(founder);
    if group != GroupId::ROOT {
        let standing = StandingRow { group, founder, step: run.order(0), is_stale: true, ..StandingRow::default() };
        run.draft.put_row(place::STANDING, &standing);
    }
}

/// Refuses a change to copied rows outside the root.
pub(crate) fn ensure_root(run: &Run<'_>) -> Result<(), Stop> {
    if groups::standing(&run.draft)?.is_some() { Err(Refusal::WrongGroup.into()) } else { Ok(()) }
}

/// Refuses a node whose number or region does not belong to this group.
pub(super) fn ensure_node(run: &Run<'_>, replica: ReplicaId, region: &str) -> Result<(), Stop> {
    match groups::standing(&run.draft)? {
        Some(standing) => {
            ensure_in_range(standing.group, replica)?;
            // The founder records itself before the first delivery. The root has checked its region.
            standing.profile.map_or(Ok(()), |profile| ensure_in_profile(&profile, region))?;
        }
        None if groups::is_enabled(&run.draft)? => ensure_in_range(GroupId::ROOT, replica)?,
        None => {}
    }
    Ok(())
}

/// Refuses a new node or vault outside the group's regions, or while the group does not know them.
pub(super) fn ensure_region(run: &Run<'_>, region: &str) -> Result<(), Stop> {
    let Some(standing) = groups::standing(&run.draft)? else { return Ok(()) };
    Ok(ensure_in_profile(&standing.profile.ok_or(GroupRefusal::Stale)?, region)?)
}

/// Gives the map a new version, if there is a map.
pub(super) fn touch_map(run: &mut Run<'_>) -> Result<(), ReadError> {
    if let Some(mut directory) = groups::directory(&run.draft)? {
        directory.changed = run.order(0);
        run.draft.put_row(place::DIRECTORY, &directory);
    }
    Ok(())
}

pub(super) fn ensure_in_range(group: GroupId, replica: ReplicaId) -> Result<(), Refusal> {
    let is_inside = GroupId::of(replica) == group && replica >= group.first_replica();
    ensure(is_inside, "the node's number is outside the range of its group")
}

pub(super) fn ensure_in_profile(profile: &Profile, region: &str) -> Result<(), Refusal> {
    if profile.regions.is_empty() || profile.regions.iter().any(|allowed| allowed == region) {
        return Ok(());
    }
    let allowed = profile.regions.join(", ");
    Err(Refusal::Invalid(format!("the group {} is limited to the regions {allowed}, not \"{region}\"", profile.name)))
}

/// A group that was not removed.
pub(super) fn load_group(run: &Run<'_>, group: GroupId) -> Result<GroupRow, Stop> {
    let row = groups::group(&run.draft, group)?.filter(|row| row.state != GroupState::Removed);
    Ok(row.ok_or(GroupRefusal::NoSuchGroup)?)
}
