//! `*` Removing a group that is lost for good, and so cannot confirm the deletion of its buckets.

use types::fact::Fact;
use types::groups::{Claim, GroupRefusal, Shard, Tenure};
use types::history::Progress;
use types::{GroupId, Outcome};

use super::directory::{self, invalid};
use super::holding;
use super::moves::{clear, order};
use super::tasks::{self, DELETIONS_MAX};
use crate::check::ensure;
use crate::context::{Run, Stop, bucket_row};
use crate::ops::outbox;
use crate::ops::standing::{self, touch_map};
use crate::rows::key::{self, groups as place};
use crate::rows::{BucketRow, GroupRow};
use crate::{groups, query};

const LOST: &str = "one of its groups is lost";
const NS_PER_S: u64 = 1_000_000_000;

/// If the group returns between two steps, it keeps what it has lost so far as orphans.
pub(super) fn remove(
    run: &mut Run<'_>,
    group: GroupId,
    silent_s: u32,
    drops_shards: bool,
    whole: &Fact,
) -> Result<Outcome, Stop> {
    ensure(group != GroupId::ROOT, "the root group cannot be removed")?;
    let lost = standing::load_group(run, group)?;
    ensure_silent(run, &lost, silent_s)?;
    let mut held = query::buckets(&run.draft)?;
    held.retain(|(_, row)| row.route().is_some_and(|route| route.has(group)));
    if let Some((bucket, _)) = held.iter().find(|(_, row)| !drops_shards && heir(row, group).is_some()) {
        let name = &lost.profile.name;
        return Err(invalid(format!("the bucket {bucket} has a shard in {name}; accept its loss with --drop-shards")));
    }
    directory::leave_locations(run, group)?;
    order::cancel_all(run, Some(group), LOST)?;
    run.facts.push(whole.clone());
    for (bucket, _) in held.iter().filter(|(_, row)| heir(row, group).is_none()) {
        if !clear::force(run, bucket)? {
            return Ok(Outcome::Progress(Progress { handled: 1, written: 0, deleted: 0 }));
        }
    }
    for (bucket, row) in held.iter().take(DELETIONS_MAX) {
        match heir(row, group) {
            Some(heir) => drop_shards(run, bucket, group, heir)?,
            None => tasks::discard(run, bucket, row, whole)?,
        }
    }
    if held.len() > DELETIONS_MAX {
        touch_map(run)?;
        let handled = u32::try_from(DELETIONS_MAX).unwrap_or(u32::MAX);
        return Ok(Outcome::Progress(Progress { handled, written: 0, deleted: 0 }));
    }
    directory::remove(run, group, true)?;
    Ok(Outcome::Done)
}

/// Gives a lost group's keys of one bucket to a group that has a copy. They are missing there until the copy is adopted.
pub(super) fn inherit(
    run: &mut Run<'_>,
    bucket: &str,
    (group, silent_s): (GroupId, u32),
    heir: GroupId,
    whole: &Fact,
) -> Result<(), Stop> {
    ensure(group != GroupId::ROOT && group != heir, "the lost group is neither the root nor its own heir")?;
    let lost = standing::load_group(run, group)?;
    ensure_silent(run, &lost, silent_s)?;
    standing::load_group(run, heir)?;
    order::cancel_all(run, Some(group), LOST)?;
    let (row, id) = (bucket_row(&run.draft, bucket)?, run.order(0));
    let route = row.route().ok_or(GroupRefusal::OutOfOrder)?;
    // Above the tenure of any handover that the lost group has decided and not reported.
    let count = route.shards.iter().filter_map(|shard| Some(shard.since?.count)).max();
    let since = Some(Tenure { count: count.unwrap_or(0).saturating_add(2), id });
    let route =
        route.rebuilt(|_, shard| if shard.group == group { Shard { group: heir, since, ..shard } } else { shard });
    order::record(run, &Claim { bucket: bucket.to_owned(), created: row.created, route }, whole)
}

/// Polls leave no trace in the state, but a group in contact confirms every change at once.
fn ensure_silent(run: &Run<'_>, row: &GroupRow, wanted_s: u32) -> Result<(), Stop> {
    let oldest = groups::oldest_pending(&run.draft, row.profile.group)?;
    let silent_s = oldest.map_or(0, |oldest| run.timestamp.0.saturating_sub(oldest.0) / NS_PER_S);
    if row.is_following() && silent_s < u64::from(wanted_s) {
        let name = &row.profile.name;
        return Err(invalid(format!(
            "the group {name} is known to be silent for only {silent_s} s, and counts as lost after {wanted_s} s; try again then"
        )));
    }
    Ok(())
}

/// The group that takes over the hashes of a lost one; `None` if the bucket has no other group.
fn heir(row: &BucketRow, lost: GroupId) -> Option<GroupId> {
    row.route()?.groups().into_iter().find(|group| *group != lost)
}

/// The number of shards stays, so a bucket with one group left is still sharded, unless it has ever moved.
fn drop_shards(run: &mut Run<'_>, bucket: &str, lost: GroupId, heir: GroupId) -> Result<(), Stop> {
    // The only task of a sharded bucket is a close.
    if let Some(task) = bucket_row(&run.draft, bucket)?.task().map(|task| task.order) {
        tasks::cancel(run, task)?;
    }
    // While the route still names the lost group, which must give up its shard if it returns.
    outbox::publish_bucket(run, bucket)?;
    let mut row = bucket_row(&run.draft, bucket)?;
    let before = row.route().cloned();
    if let Some(hosting) = &mut row.hosting {
        hosting.route.shards.iter_mut().filter(|shard| shard.group == lost).for_each(|shard| shard.group = heir);
    }
    run.draft.put_row(key::bucket(bucket), &row);
    holding::follow(run, bucket, before, holding::Basis::Decision)?;
    let mut counted = standing::load_group(run, lost)?;
    counted.buckets = counted.buckets.saturating_sub(1);
    run.draft.put_row(place::group(lost), &counted);
    Ok(())
}
