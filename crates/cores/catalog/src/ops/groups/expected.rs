//! `*` Groups that a restored root knows only from others, because its backup predates them.

use types::GroupId;
use types::groups::{GROUP_ID_MAX, GroupState, Profile, Term};
use types::state::ReadError;

use super::recovery;
use crate::context::Run;
use crate::groups;
use crate::ops::outbox;
use crate::rows::GroupRow;

/// The row of a group that has yet to send its profile and its rows.
pub(super) fn row(run: &Run<'_>, group: GroupId) -> GroupRow {
    let (first, adoption) = (group.first_replica(), Some(run.order(0)));
    GroupRow { state: GroupState::Forming, size: 1, fence: first, highest: first, adoption, ..GroupRow::default() }
}

/// Waits for those owners of an offered bucket that the root does not know.
pub(super) fn record(run: &mut Run<'_>, owners: &[GroupId]) -> Result<(), ReadError> {
    for &group in owners {
        let known = groups::group(&run.draft, group)?;
        if known.as_ref().is_some_and(|row| row.state != GroupState::Waiting) {
            continue;
        }
        let name = free_name(run, group, &format!("group-{group}"))?;
        let profile =
            known.map_or(Profile { group, added: run.order(0), name, regions: Vec::new() }, |row| row.profile);
        let owes_rows = Some((Term::default(), 0));
        outbox::begin_term(run, GroupRow { profile, owes_rows, is_unheard: true, ..row(run, group) }, Term::default())?;
        recovery::expect(run, group)?;
    }
    Ok(())
}

/// The backup may have another group of the name, which was removed since.
pub(super) fn free_name(run: &Run<'_>, group: GroupId, wanted: &str) -> Result<String, ReadError> {
    let mut others = groups::groups(&run.draft)?;
    others.retain(|row| row.state != GroupState::Removed && row.profile.group != group);
    let mut names =
        [wanted.to_owned()].into_iter().chain((group.0..=2 * GROUP_ID_MAX).map(|number| format!("group-{number}")));
    Ok(names.find(|name| others.iter().all(|row| row.profile.name != *name)).unwrap_or_default())
}
