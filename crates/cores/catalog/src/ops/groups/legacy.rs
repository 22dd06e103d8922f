//! `*` What stands in for the recovery of a restored root below cluster version 9, where it sends the rows of its backup.
//!
//! Such a root may never have learned what its groups have kept, so the guards also stay on in a group that has followed it.

use types::command::Versioning;
use types::groups::{Adoption, Delivery, Item, Subject, Value};
use types::limits::BUCKETS_MAX;
use types::state::ReadError;
use types::{GroupId, Timestamp};

use crate::context::{Run, Stop};
use crate::groups::subject;
use crate::logic::{LOGIC_WITH_BACKUP_RECORDS, LOGIC_WITH_KEPT_COPIES};
use crate::ops::notify::copy_rules;
use crate::ops::standing::load_group;
use crate::ops::{retained, routes};
use crate::rows::key::{self, groups as place};
use crate::rows::notify::RulesRow;
use crate::rows::{BucketRow, Freshness, Hosting, LifecycleRow, Row, ShardState, StandingRow};
use crate::{notify, query};

/// Whether a group guards the settings of its buckets against a delivery. If so, when the root was restored, or 0.
pub(super) fn guard(run: &Run<'_>, standing: &StandingRow, delivery: &Delivery) -> Option<Timestamp> {
    let since = match delivery.stamp {
        Some(_) => freshness(standing).guarded_since?,
        None => delivery.term.generation.map(|generation| generation.since).unwrap_or_default(),
    };
    // A group that has just been restored knows no better than the root.
    let is_sure = run.command.logic >= LOGIC_WITH_KEPT_COPIES && !standing.is_unsure;
    Some(if is_sure { since } else { Timestamp(0) })
}

/// The freshness of a group, which may be about to get its first stamp.
pub(super) fn freshness(standing: &StandingRow) -> Freshness {
    let restored = standing.position.term.generation.map(|generation| generation.since).unwrap_or_default();
    let first = Freshness { guarded_since: standing.profile.as_ref().map(|_| restored), ..Freshness::default() };
    standing.freshness.unwrap_or(first)
}

/// The backup of a group may have a lock that an earlier restore of all groups has taken from the root.
pub(super) fn guard_restored(freshness: Freshness) -> Freshness {
    Freshness { guarded_since: freshness.guarded_since.or(Some(Timestamp(0))), ..freshness }
}

/// Keeps versioning and Object Lock on if another row of the bucket has them. With versioning off, a plain delete would destroy
/// a version.
pub(super) fn keep_protection(row: &mut BucketRow, other: &BucketRow) {
    if row.versioning == Versioning::Off || other.lock.is_some() {
        row.versioning = other.versioning;
    }
    row.lock = row.lock.or(other.lock);
}

/// Whether lifecycle rules come from the root's backup, and were replaced or removed after it. They would delete live objects.
pub(super) fn is_withdrawn(run: &Run<'_>, name: &str, item: &Item, restored: Timestamp) -> Result<bool, ReadError> {
    let [.., Value(sent), _] = &item.rows[..] else { return Ok(false) };
    if sent.is_empty() {
        return Ok(false);
    }
    let sent = LifecycleRow::from_value(sent)?.order;
    Ok(sent.timestamp < restored && query::lifecycle(&run.draft, name)?.is_none_or(|own| own.order > sent))
}

/// Takes the buckets of a page without an offer. The page without any is the last.
pub(super) fn adopt(run: &mut Run<'_>, Adoption { report, items, .. }: &Adoption) -> Result<(), Stop> {
    let mut row = load_group(run, report.group)?;
    let mut total = run.draft.count(&key::all_buckets(), BUCKETS_MAX)?;
    for item in items {
        if total < BUCKETS_MAX && adopt_bucket(run, report.group, item)? {
            (total, row.buckets) = (total + 1, row.buckets + 1);
        }
    }
    row.adoption = row.adoption.filter(|_| !items.is_empty());
    run.draft.put_row(place::group(report.group), &row);
    Ok(())
}

/// Returns whether the root has the bucket now. Otherwise it becomes an orphan: its name is taken, or it is sharded, and the
/// other shards may be gone.
fn adopt_bucket(run: &mut Run<'_>, group: GroupId, item: &Item) -> Result<bool, Stop> {
    let (Subject::Bucket(name), [bucket, settings @ .., rules]) = (&item.subject, &item.rows[..]) else {
        return Ok(false);
    };
    if bucket.0.is_empty() || query::bucket(&run.draft, name)?.is_some() {
        return Ok(false);
    }
    let row = BucketRow::from_value(&bucket.0)?;
    let route = row.route().filter(|route| route.groups() == [group] && row.shard_state() == ShardState::Open);
    let Some(route) = route.cloned() else { return Ok(false) };
    // The bucket's creation has used up what an earlier bucket of the name had left.
    retained::take_quota(run, name)?;
    let visited = row.hosting.as_ref().map(|hosting| hosting.visited.clone()).unwrap_or_default();
    if !visited.is_empty() {
        routes::remember_owners(run, name, &visited)?;
    }
    // No backup that this root knows has the bucket's moves.
    let handed_over = (run.command.logic >= LOGIC_WITH_BACKUP_RECORDS && route.has_moved()).then_some(run.timestamp);
    let hosting = Some(Box::new(Hosting { route, visited, handed_over, here: GroupId::ROOT, ..Hosting::default() }));
    run.draft.put_row(key::bucket(name), &BucketRow { hosting, history: None, ..row });
    for (place, value) in subject::places(&item.subject).into_iter().skip(1).zip(settings) {
        subject::store(&mut run.draft, place, value)?;
    }
    if !rules.0.is_empty() {
        let (mut rules, targets) = (RulesRow::from_value(&rules.0)?.current().to_vec(), notify::targets(&run.draft)?);
        rules.retain(|rule| targets.iter().any(|known| known.target.name == rule.target));
        copy_rules(run, name, &rules)?;
    }
    Ok(true)
}
