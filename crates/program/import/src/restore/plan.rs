//! Matches the versions of a key in the backup with those in the target, and decides what to write.
//!
//! A version is identified by its *name* and its date. The name is the ID that it had where it was first written: its source
//! version ID if it has one, and otherwise its order key. An original, its restored copy and a copy of that copy all match.
//!
//! Plain writes, and the restores of releases up to 0.5.0, record no name. Such a version only *looks like* a row, and a client may
//! have written it. So it decides what is reported, and where a merge continues above a delete marker, but is never covered.

use std::collections::{HashMap, VecDeque};

use api::import::Version;
use api::revivals::RevivableKey;
use catalog::rows::ObjectRow;

use super::outcome::Reason;
use crate::listing::NULL;

/// The source name of a restored version is this and the backup's ID.
pub(super) const SOURCE_PREFIX: &str = "backup:";
/// Follows the order key of a row in the name of a second copy, so that the first one keeps its ID to itself.
const AGAIN: &str = ".again";
/// Follows the order key of a row in the name of the delete marker that stands in for it.
const SKIPPED: &str = ".skipped";

/// Which deletions by clients a run undoes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Revive {
    Nothing,
    /// Those that left no version and no delete marker.
    EmptyKeys,
    /// Also those that left a delete marker on top.
    DeletedKeys,
}

/// What the target has of a row of the backup.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Held<'a> {
    Nothing,
    Version(&'a Version),
    /// A delete marker, because an earlier run could not read the row's body.
    StandIn,
}

#[derive(PartialEq, Debug)]
pub(super) enum Action {
    /// Write the rows from this index on.
    Write(usize),
    /// The key reads as it does in the backup.
    Done,
    Leave(Reason),
}

pub(super) struct Plan<'a> {
    /// One entry for each row.
    pub(super) held: Vec<Held<'a>>,
    /// The row that the target's current version stands for.
    pub(super) position: Option<usize>,
    /// The current version only looks like that row.
    is_lookalike: bool,
    pub(super) action: Action,
}

impl<'a> Plan<'a> {
    /// `rows` are oldest first, and not empty. `source` is the source name of this run's writes.
    pub(super) fn of(rows: &[ObjectRow], state: &'a RevivableKey, source: &str, revive: Revive) -> Self {
        Self::matched(rows, state).decide(rows, state, source, revive)
    }

    /// The plan for plain writes, from a listing that has no names.
    pub(super) fn of_listing(rows: &[ObjectRow], state: &'a RevivableKey, revive: Revive) -> Self {
        Self::listed(rows, state).decide(rows, state, "", revive)
    }

    fn empty(rows: &[ObjectRow]) -> Self {
        Self { held: vec![Held::Nothing; rows.len()], position: None, is_lookalike: false, action: Action::Done }
    }

    fn decide(mut self, rows: &[ObjectRow], state: &'a RevivableKey, source: &str, revive: Revive) -> Self {
        let newest = rows.len() - 1;
        let may_be_unfinished = self.is_lookalike && self.position.is_some_and(|at| at < newest);
        self.action = match state.versions.first() {
            None if state.removed_until_ms.is_some() && revive == Revive::Nothing => Action::Leave(Reason::Exists),
            None => Action::Write(0),
            Some(current) if current.marker => match self.under_marker(rows, state, source, revive) {
                Action::Leave(_) if may_be_unfinished => Action::Leave(Reason::Unfinished),
                action => action,
            },
            // Without the oldest versions, repeated ETags match rows that are too old.
            Some(current) if may_be_unfinished && !(state.truncated && has_bytes_of(&rows[newest], current)) => {
                Action::Leave(Reason::Unfinished)
            }
            Some(current) => self.under_object(rows, state, current, source),
        };
        self
    }

    /// Matches originals by their IDs.
    fn listed(rows: &[ObjectRow], state: &'a RevivableKey) -> Self {
        let by_id: HashMap<_, _> = rows.iter().enumerate().map(|(at, row)| (row.version_text(), at)).collect();
        let (mut plan, mut lookalikes) = (Self::empty(rows), Lookalikes::new(rows));
        for version in state.versions.iter().rev() {
            let original = by_id.get(&version.version_id).copied().filter(|at| has_etag(&rows[*at], version));
            // An imported copy of the version `null` has that ID too.
            plan.is_lookalike = original.is_none() || version.version_id == NULL;
            plan.position = original.or_else(|| lookalikes.find(version));
            if let Some(at) = plan.position {
                plan.held[at] = if version.marker == rows[at].marker { Held::Version(version) } else { Held::StandIn };
                lookalikes.pass(at, version);
            }
        }
        plan
    }

    /// Matches originals and imported copies by their names.
    fn matched(rows: &[ObjectRow], state: &'a RevivableKey) -> Self {
        let (mut by_name, mut by_order) = (HashMap::<_, VecDeque<usize>>::new(), HashMap::new());
        for (at, row) in rows.iter().enumerate() {
            by_name.entry((name(row), row.modified_ms())).or_default().push_back(at);
            by_order.insert(row.order.to_hex(), at);
        }
        let null = rows.iter().position(|row| row.null);
        let (mut plan, mut lookalikes) = (Self::empty(rows), Lookalikes::new(rows));
        for version in state.versions.iter().rev() {
            let name = version.source_version_id.as_ref().filter(|id| *id != NULL).unwrap_or(&version.order);
            let row_before = |suffix| by_order.get(name.strip_suffix(suffix)?).copied();
            // Second copies of one version share their name, and match in their order.
            let named = by_name.get_mut(&(name.clone(), version.modified_ms)).and_then(VecDeque::pop_front);
            let is_same = |at: &usize| rows[*at].modified_ms() == version.modified_ms && has_etag(&rows[*at], version);
            let candidates = [named, row_before(AGAIN), null.filter(|_| version.version_id == NULL)];
            let same = candidates.into_iter().flatten().find(is_same).or_else(|| row_before(SKIPPED));
            plan.is_lookalike = same.is_none() && version.source_version_id.is_none();
            plan.position = if plan.is_lookalike { lookalikes.find(version) } else { same };
            let Some(at) = plan.position else { continue };
            if version.marker == rows[at].marker {
                plan.held[at] = Held::Version(version);
            } else if plan.held[at] == Held::Nothing {
                plan.held[at] = Held::StandIn;
            }
            lookalikes.pass(at, version);
        }
        plan
    }

    /// An object is only ever covered by the restore that wrote it.
    fn under_object(&mut self, rows: &[ObjectRow], state: &RevivableKey, current: &'a Version, source: &str) -> Action {
        let newest = rows.len() - 1;
        // An older row may have the same ETag as the newest.
        let unfinished = self.position.map(|at| at + 1).filter(|next| *next <= newest);
        let unfinished = unfinished.filter(|next| !may_have_removed(state, &rows[*next..]));
        match (unfinished, self.restorer(rows, current)) {
            (Some(next), Some(restorer)) if restorer == source => Action::Write(next),
            _ if has_bytes_of(&rows[newest], current) => {
                self.held[newest] = Held::Version(current);
                Action::Done
            }
            (Some(_), Some(_)) => Action::Leave(Reason::Unfinished),
            _ => Action::Leave(Reason::Exists),
        }
    }

    /// Writes what follows the newest object that the target has. If that is the newest row, it is written again.
    fn under_marker(&self, rows: &[ObjectRow], state: &RevivableKey, source: &str, revive: Revive) -> Action {
        let is_held_object = |(row, held): (&ObjectRow, &Held<'_>)| !row.marker && matches!(held, Held::Version(_));
        let next = rows.iter().zip(&self.held).rposition(is_held_object).map_or(0, |at| at + 1).min(rows.len() - 1);
        let is_own = state.versions.first().and_then(|current| self.restorer(rows, current)) == Some(source);
        if is_own && !may_have_removed(state, &rows[next..]) {
            Action::Write(next)
        } else if rows[next..].iter().all(|row| row.marker) {
            Action::Done
        } else if revive == Revive::DeletedKeys {
            Action::Write(next)
        } else {
            Action::Leave(Reason::Exists)
        }
    }

    /// The source name of the current version, if a restore has copied it from one of the rows.
    fn restorer<'v>(&self, rows: &[ObjectRow], current: &'v Version) -> Option<&'v str> {
        self.position.filter(|at| rows[*at].order.to_hex() != current.order)?;
        current.source.as_deref().filter(|source| source.starts_with(SOURCE_PREFIX))
    }
}

/// Finds the rows that versions without a name look like, from the oldest version on, in the order in which a run writes rows.
struct Lookalikes<'r> {
    rows: &'r [ObjectRow],
    by_etag: HashMap<String, Vec<usize>>,
    /// The row after that of the last match.
    next: usize,
    /// The row after the newest matched object, where a merge continues.
    next_object: usize,
}

impl<'r> Lookalikes<'r> {
    fn new(rows: &'r [ObjectRow]) -> Self {
        let mut by_etag = HashMap::<String, Vec<usize>>::new();
        for (at, row) in rows.iter().enumerate().filter(|(_, row)| !row.marker) {
            for etag in [row.etag(), plain_etag(row)] {
                by_etag.entry(etag).or_default().push(at);
            }
        }
        Self { rows, by_etag, next: 0, next_object: 0 }
    }

    fn find(&self, version: &Version) -> Option<usize> {
        if version.marker {
            let row = self.rows.get(self.next)?;
            return (row.marker || row.attributes.customer_key.is_some()).then_some(self.next);
        }
        let all = self.by_etag.get(&version.etag)?;
        all.get(all.partition_point(|at| *at < self.next_object)).copied()
    }

    /// Records that a version stands for the row with this index.
    fn pass(&mut self, at: usize, version: &Version) {
        self.next = at + 1;
        if !version.marker {
            self.next_object = self.next_object.max(at + 1);
        }
    }
}

/// The source version ID of a row's copy. `None` makes it the version `null`, which could replace another unless the key is empty.
pub(super) fn copy_name(row: &ObjectRow, held: Held<'_>, is_first: bool) -> Option<String> {
    match held {
        Held::Version(_) => Some(format!("{}{AGAIN}", row.order.to_hex())),
        _ => (!(row.null && is_first)).then(|| name(row)),
    }
}

/// The source version ID of the delete marker that takes the place of a row.
pub(super) fn stand_in_name(row: &ObjectRow) -> String {
    format!("{}{SKIPPED}", row.order.to_hex())
}

/// The ETag that a plain write of the row's bytes gets. An imported row may have another.
pub(super) fn plain_etag(row: &ObjectRow) -> String {
    let hash = format!("{:032x}", u128::from_be_bytes(row.md5));
    if row.parts == 0 { hash } else { format!("{hash}-{}", row.parts) }
}

fn name(row: &ObjectRow) -> String {
    row.source_version().filter(|id| *id != NULL).map_or_else(|| row.order.to_hex(), str::to_owned)
}

fn has_etag(row: &ObjectRow, version: &Version) -> bool {
    row.marker == version.marker && (row.marker || row.etag() == version.etag)
}

/// Whether an object has the ETag of a row, or that of its plain copy.
fn has_bytes_of(row: &ObjectRow, object: &Version) -> bool {
    !row.marker && (row.etag() == object.etag || plain_etag(row) == object.etag)
}

/// Whether a client may have removed restored copies of these rows, so that their absence is no sign of an interruption.
fn may_have_removed(state: &RevivableKey, rows: &[ObjectRow]) -> bool {
    let until_ms = state.removed_until_ms.filter(|_| !state.revived);
    until_ms.is_some_and(|until_ms| rows.iter().any(|row| row.modified_ms() <= until_ms))
}

#[cfg(test)]
mod tests;
