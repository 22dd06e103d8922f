//! Reading the rows about groups. Unless a function says otherwise, it reads the root's state.

use core::ops::ControlFlow;

use types::command::PutNode;
use types::groups::{Generation, ORPHANS_MAX, Route};
use types::state::{ReadError, StateRead};
use types::{GroupId, ReplicaId};

use crate::query::{self, row};
use crate::rows::key::{self, groups as place};
use crate::rows::{DirectoryRow, GroupRow, Holding, NodeRow, Row, StandingRow};

/// What any group knows about itself; `None` in the root.
pub fn standing(state: &dyn StateRead) -> Result<Option<StandingRow>, ReadError> {
    row(state, place::STANDING)
}

/// The first [`ORPHANS_MAX`] orphaned buckets of any group, by name.
pub fn orphans(state: &dyn StateRead) -> Result<Vec<String>, ReadError> {
    let mut found = Vec::new();
    query::visit_prefix(state, place::ALL_ORPHANS, |place, _| {
        found.push(key::read_named(&place[1..])?);
        Ok(if found.len() < ORPHANS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(found)
}

/// What any group holds of the buckets that are moving or have moved, by name.
pub fn holdings(state: &dyn StateRead) -> Result<Vec<(String, Holding)>, ReadError> {
    let mut found = Vec::new();
    query::visit_prefix(state, key::moves::ALL_HOLDINGS, |place, value| {
        found.push((key::read_named(&place[1..])?, Holding::from_value(value)?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Whether a group or a location was ever added.
pub fn is_enabled(state: &dyn StateRead) -> Result<bool, ReadError> {
    Ok(directory(state)?.is_some())
}

/// All groups by number, including the root and removed ones. Empty unless [`is_enabled`].
pub fn groups(state: &dyn StateRead) -> Result<Vec<GroupRow>, ReadError> {
    rows(state, place::ALL_GROUPS)
}

/// A group, which may have been removed.
pub fn group(state: &dyn StateRead, group: GroupId) -> Result<Option<GroupRow>, ReadError> {
    row(state, &place::group(group))
}

/// The route of a bucket; `None` if it has no location or does not exist.
pub fn route(state: &dyn StateRead, bucket: &str) -> Result<Option<Route>, ReadError> {
    Ok(query::bucket(state, bucket)?.and_then(|row| row.hosting).map(|hosting| hosting.route))
}

pub(crate) fn directory(state: &dyn StateRead) -> Result<Option<DirectoryRow>, ReadError> {
    row(state, place::DIRECTORY)
}

pub(crate) fn generation(state: &dyn StateRead) -> Result<Option<Generation>, ReadError> {
    Ok(directory(state)?.and_then(|directory| directory.generation))
}

/// The directory entries of these replicas in any group. A founder that has none yet gets one without an address.
pub(super) fn members(state: &dyn StateRead, replicas: &[ReplicaId]) -> Result<Vec<PutNode>, ReadError> {
    let founders = query::genesis(state)?.map(|row| row.genesis.members).unwrap_or_default();
    let mut found = Vec::new();
    for replica in replicas {
        let known = row::<NodeRow>(state, &key::node(*replica))?.map(|row| row.node);
        let founder = founders.iter().find(|member| member.replica == *replica).cloned();
        let bare = |member| PutNode { member, region: String::new(), mesh: String::new(), label: String::new() };
        found.extend(known.or_else(|| founder.map(bare)));
    }
    Ok(found)
}

pub(super) fn rows<R: Row>(state: &dyn StateRead, prefix: &[u8]) -> Result<Vec<R>, ReadError> {
    let mut found = Vec::new();
    query::visit_prefix(state, prefix, |_, value| {
        found.push(R::from_value(value)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}
