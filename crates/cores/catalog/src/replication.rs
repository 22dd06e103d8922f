//! Reading the rows of replication to other stores (`docs/internals/formats/replication.md`).
//!
//! The rules are in the bucket's row. Each group has its own progress, in the slot of [`types::notify::Notify::KEY`].

use types::command::Versioning;
use types::groups::{Route, Shard, Span};
use types::notify::Target;
use types::replication::{Authority, Basis, Configuration, Progress};
use types::state::{ReadError, StateRead};
use types::{GroupId, OrderKey, Timestamp};

use crate::query;
use crate::rows::notify::{TargetRow, target_key};
use crate::rows::replication::progress_key;
use crate::rows::{BucketRow, ObjectRow};

/// A bucket, and a target that its enabled rules name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pair {
    /// The name of the bucket.
    pub bucket: String,
    /// The target, which is a store that accepts the bucket.
    pub target: Target,
    /// The command that defined or last replaced the target.
    pub defined: OrderKey,
    /// What a progress must assume to be valid.
    pub basis: Basis,
    /// The group whose state this is.
    pub here: GroupId,
}

impl Pair {
    /// `None` if the bucket has no rules, or may not use the target. The caller checks that a rule names the target.
    pub fn read(state: &dyn StateRead, bucket: &str, row: &BucketRow, target: &str) -> Result<Option<Self>, ReadError> {
        let (Some(rules), Some(TargetRow { order, target })) = (&row.replication, store(state, target, bucket)?) else {
            return Ok(None);
        };
        let basis = Basis {
            rules: rules.order,
            destination: target.destination(bucket),
            deletions: target.store.as_ref().is_some_and(|store| store.deletions),
            takeover: query::takeover(state)?.map(|takeover| takeover.at),
            shards: row.route().map_or_else(|| Route::in_root().shards, |route| route.shards.clone()),
        };
        let here = row.hosting.as_ref().map_or(GroupId::ROOT, |hosting| hosting.here);
        Ok(Some(Self { bucket: bucket.to_owned(), target, defined: order, basis, here }))
    }

    /// Whether the group has any keys of the bucket.
    #[must_use]
    pub fn has_keys(&self) -> bool {
        self.basis.shards.iter().any(|shard| shard.group == self.here)
    }

    /// Whether a progress with this basis describes the same copy, and the same history of this group's keys. If not, the copy may
    /// have writes that the group has never had, or has lost.
    #[must_use]
    pub fn continues(&self, earlier: &Basis) -> bool {
        let owner = |shards: &[Shard], hash| shards.iter().rfind(|shard| shard.first <= hash).map(|it| it.owner());
        let is_gained = |hash| {
            let now = owner(&self.basis.shards, hash);
            now.is_some_and(|(group, _)| group == self.here) && now != owner(&earlier.shards, hash)
        };
        (&earlier.destination, earlier.takeover) == (&self.basis.destination, self.basis.takeover)
            && (earlier.shards == self.basis.shards || !Span::ALL.hashes().any(is_gained))
    }

    /// Whether a progress with this basis is valid without a new comparison.
    #[must_use]
    pub fn is_described_by(&self, earlier: &Basis) -> bool {
        (earlier.rules, earlier.deletions) == (self.basis.rules, self.basis.deletions) && self.continues(earlier)
    }
}

/// How far the copying of one version has come, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Status {
    /// The copy has it.
    Completed,
    /// The copy may lack it.
    Pending,
    /// It is refused or held.
    Failed,
}

/// The replication rules of a bucket; none if it has no configuration.
pub fn configuration(row: &BucketRow) -> Result<Configuration, ReadError> {
    row.replication.as_ref().map_or_else(|| Ok(Configuration::default()), |rules| rules.configuration())
}

/// This group's progress, if a sender has recorded any.
pub fn progress(state: &dyn StateRead, bucket: &str, target: &str) -> Result<Option<Progress>, ReadError> {
    query::row(state, &progress_key(bucket, target))
}

/// The worst status of a key's current version among its targets; `None` if no rule selects it.
pub fn status(
    state: &dyn StateRead,
    (bucket, row): (&str, &BucketRow),
    key: &str,
    version: &ObjectRow,
) -> Result<Option<Status>, ReadError> {
    let (rules, mut worst) = (configuration(row)?, None);
    for target in rules.targets() {
        let Some(rule) = rules.selecting(target, key, &version.attributes) else { continue };
        let known = Pair::read(state, bucket, row, target)?.zip(progress(state, bucket, target)?);
        // An old version that a rollback shows again is before the sender's position, but is not copied yet.
        let is_rolling_back = row.base().is_some_and(|base| base.source == bucket);
        let known = known.filter(|(pair, progress)| pair.is_described_by(&progress.basis) && !is_rolling_back);
        let status = known.map_or(Status::Pending, |(pair, progress)| {
            // The same holds for one that a waiting change of its tags has selected, or that a waiting deletion has uncovered.
            let may_return = row.versioning != Versioning::Off && (rule.delete_markers || pair.basis.deletions);
            let is_unsure = (may_return || !rule.tags.is_empty()) && progress.trouble.is_some();
            status_by(&progress, key, version.order).max(if is_unsure { Status::Pending } else { Status::Completed })
        });
        worst = worst.max(Some(status));
    }
    Ok(worst)
}

/// What a group that takes over the keys must know of the copies. The first value says that they hold nothing but what this
/// group has sent or knows of, and the second since when one of them lacks a change.
pub(crate) fn handover(
    state: &dyn StateRead,
    bucket: &str,
    row: &BucketRow,
) -> Result<(bool, Option<Timestamp>), ReadError> {
    let (mut is_known, mut since) = (row.replication.is_some(), None);
    for target in configuration(row)?.targets() {
        let (pair, progress) = (Pair::read(state, bucket, row, target)?, progress(state, bucket, target)?);
        since = progress.as_ref().and_then(Progress::behind_since).into_iter().chain(since).min();
        is_known &= pair
            .zip(progress)
            .is_some_and(|(pair, it)| pair.is_described_by(&it.basis) && it.authority() > Authority::Careful);
    }
    Ok((is_known, since))
}

/// The target of this name, if it is a store that the bucket may use.
pub(crate) fn store(state: &dyn StateRead, name: &str, bucket: &str) -> Result<Option<TargetRow>, ReadError> {
    let row = query::row::<TargetRow>(state, &target_key(name))?;
    Ok(row.filter(|row| row.target.store.is_some() && row.target.accepts(bucket)))
}

fn status_by(progress: &Progress, key: &str, version: OrderKey) -> Status {
    if progress.problems.iter().any(|problem| problem.key == key) {
        return Status::Failed;
    }
    let is_passed = match progress.comparison.as_ref().map(|comparison| &comparison.position) {
        Some(None) => false,
        _ if version.timestamp > progress.compared => version <= progress.copied,
        Some(Some(position)) => position.is_in_copy || key <= position.after.as_str(),
        None => true,
    };
    let may_be_unlisted = progress.unlisted.is_some_and(|unlisted| version.timestamp <= unlisted.until);
    if is_passed && !may_be_unlisted { Status::Completed } else { Status::Pending }
}

#[cfg(test)]
mod tests {
    use types::replication::{Position, Problem, Unlisted};

    use super::*;

    #[test]
    fn a_version_is_completed_only_behind_the_reader_or_the_comparison() {
        let at = |time| OrderKey { timestamp: Timestamp(time), ..OrderKey::default() };
        let of = |progress: &Progress| {
            [("a", 5), ("z", 5), ("z", 20), ("z", 21)].map(|(key, time)| status_by(progress, key, at(time)))
        };
        let [done, waits, failed] = [Status::Completed, Status::Pending, Status::Failed];
        let mut progress = Progress { compared: Timestamp(10), copied: at(20), ..Progress::default() };
        assert_eq!(of(&progress), [done, done, done, waits]);

        progress.compare(Authority::Careful, Timestamp(30));
        assert_eq!(of(&progress), [waits; 4]);
        let position = Position { after: "m".to_owned(), ..Position::default() };
        progress.comparison.iter_mut().for_each(|comparison| comparison.position = Some(position.clone()));
        assert_eq!(of(&progress), [done, waits, done, waits]);

        let (authority, since) = (Authority::Normal, Timestamp(5));
        progress.comparison = None;
        progress.problems =
            vec![Problem { key: "a".to_owned(), reason: String::new(), is_held: false, authority, since }];
        progress.unlisted =
            Some(Unlisted { refused: 1, held: 0, authority, until: Timestamp(15), refused_since: None });
        assert_eq!(of(&progress), [failed, waits, done, waits]);
    }
}
