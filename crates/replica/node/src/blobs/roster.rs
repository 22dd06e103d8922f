//! Reads the members of an epoch from the catalog, in the form in which the crate `placement` decides with them.

use catalog::query;
use dace::Membership;
use placement::layout::Roster;
use placement::sites::{SiteMember, Sites};
use types::state::{ReadError, StateRead};
use types::versions::LOGIC_WITH_SITES;
use types::{ReplicaId, Timestamp};

pub(crate) fn read_sites(rows: &dyn StateRead, membership: &Membership) -> Result<Sites, ReadError> {
    let nodes = query::nodes(rows)?;
    let row_of = |id: ReplicaId| nodes.iter().find(|row| row.node.member.replica == id);
    let member = |id: &ReplicaId| {
        let region = row_of(*id).map(|row| row.node.region.clone()).unwrap_or_default();
        SiteMember { id: *id, region, is_arbiter: membership.is_arbiter(*id) }
    };
    let sites = Sites::new(membership.members.iter().map(member).collect(), membership.f);
    let are_known = sites.holders().into_iter().all(|id| row_of(id).is_some());
    let policy = query::storage(rows)?.member_policy.map(|(policy, _)| policy);
    Ok(Sites { spans_regions: membership.logic >= LOGIC_WITH_SITES && are_known, policy, ..sites })
}

pub(super) fn read_roster(rows: &dyn StateRead, membership: &Membership, disks: usize) -> Result<Roster, ReadError> {
    let nodes = query::nodes(rows)?;
    let row_of = |member: ReplicaId| nodes.iter().find(|row| row.node.member.replica == member);
    let changes = membership.members.iter().filter_map(|member| Some(row_of(*member)?.order.timestamp));
    let mut roster = Roster::new(read_sites(rows, membership)?, disks);
    let policy_since = query::storage(rows)?.member_policy.map(|(_, since)| since);
    roster.since =
        changes.chain(policy_since).chain(membership.entry.map(|entry| entry.at)).max().unwrap_or(Timestamp::ZERO);
    Ok(roster)
}
