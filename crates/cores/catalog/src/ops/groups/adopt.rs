//! `*` A restored root and the running groups: learning where they are, and receiving their pages.

use types::fact::Fact;
use types::groups::{Adoption, GroupInfo, GroupRefusal, GroupState, Profile, Term};
use types::history::Progress;
use types::{Outcome, ReplicaId};

use super::{directory, expected, legacy, merge, recovery};
use crate::context::{Run, Stop};
use crate::groups::{self, exchange};
use crate::ops::outbox;
use crate::ops::standing::{load_group, touch_map};
use crate::rows::GroupRow;
use crate::rows::key::groups as place;

/// An expected group gets an outbox at once, so no revocation is acknowledged without it, and no new group gets its number.
pub(super) fn rejoin(run: &mut Run<'_>, founder: ReplicaId, running: &[GroupInfo]) -> Result<(), Stop> {
    directory::enable(run)?;
    for info in running {
        let mut row = match groups::group(&run.draft, info.id)? {
            Some(row) if row.state == GroupState::Removed => continue,
            Some(row) if row.is_following() => row,
            _ => {
                let (name, regions) = (expected::free_name(run, info.id, &info.name)?, info.regions.clone());
                GroupRow {
                    profile: Profile { group: info.id, added: run.order(0), name, regions },
                    ..expected::row(run, info.id)
                }
            }
        };
        if !info.members.is_empty() {
            row.members.clone_from(&info.members);
        }
        row.highest = info.members.iter().map(|node| node.member.replica).fold(row.highest, ReplicaId::max);
        run.draft.put_row(place::group(info.id), &row);
    }
    for row in groups::groups(&run.draft)?.into_iter().filter(GroupRow::is_following) {
        run.draft.put_row(place::group(row.profile.group), &GroupRow { is_unheard: true, ..row });
    }
    directory::begin_generation(run, founder)
}

/// The group gets no delivery before the last page, because a full copy would undo the rows of later pages.
pub(super) fn adopt(run: &mut Run<'_>, adoption: &Adoption, whole: &Fact) -> Result<Outcome, Stop> {
    let (report, group) = (&adoption.report, adoption.report.group);
    let is_unknown = exchange::is_adoptable(&run.draft, report)?;
    let owes_rows = |row: GroupRow| row.owes_rows.is_some() && row.recognizes(report) && row.fence == report.founder;
    let is_due = match adoption.offer {
        // Without its pledge, the group could still get newer rows from the root that this one replaces.
        Some(_) if report.position.term.generation != groups::recovery::generation(&run.draft)? => false,
        Some(_) => is_unknown || groups::group(&run.draft, group)?.is_some_and(owes_rows),
        None => is_unknown,
    };
    if !is_due {
        return Err(GroupRefusal::OutOfOrder.into());
    }
    if is_unknown {
        record_group(run, adoption)?;
    }
    let Some(offer) = &adoption.offer else { return legacy::adopt(run, adoption).map(|()| Outcome::Done) };
    if !merge::page(run, adoption, offer, whole)? {
        return Ok(Outcome::Progress(Progress { handled: 1, written: 0, deleted: 0 }));
    }
    if offer.page.is_last {
        if offer.floor.is_some() && offer.has_all_buckets {
            recovery::record_revocations(run)?;
        }
        let row = GroupRow { adoption: None, owes_rows: None, ..load_group(run, group)? };
        run.draft.put_row(place::group(group), &row);
        recovery::stop_waiting(run, group)?;
    }
    Ok(Outcome::Done)
}

/// Takes over the profile and the members of a group that the root's backup predates.
fn record_group(run: &mut Run<'_>, Adoption { report, profile, offer, .. }: &Adoption) -> Result<(), Stop> {
    directory::enable(run)?;
    let known = groups::group(&run.draft, report.group)?.filter(GroupRow::is_following);
    let is_new = known.is_none();
    let mut row = known.unwrap_or_else(|| expected::row(run, report.group));
    if let Some(profile) = profile {
        row.profile = Profile { name: expected::free_name(run, report.group, &profile.name)?, ..profile.clone() };
    }
    (row.fence, row.highest) = (report.founder, row.highest.max(report.highest));
    row.members.clone_from(&report.members);
    row.is_unheard = true;
    if is_new && offer.is_some() {
        row.owes_rows = Some((Term::default(), 0));
        recovery::expect(run, report.group)?;
    }
    outbox::begin_term(run, row, report.position.term)?;
    Ok(touch_map(run)?)
}
