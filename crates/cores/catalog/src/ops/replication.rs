//! Changes to the replication rules of buckets, and to the progress of their copies.

use core::ops::ControlFlow;

use types::attributes::Document;
use types::groups::{FrozenBucket, Route};
use types::limits::KEY_LEN_MAX;
use types::notify::{NOTE_LEN_MAX, Target, is_target_name};
use types::replication::{
    Authority, CONFIGURATION_LEN_MAX, Configuration, PROBLEMS_LEN_MAX, PROBLEMS_MAX, Problem, Progress, RULES_MAX,
    Replicate, Step,
};
use types::state::{ReadError, Table};
use types::{Refusal, Timestamp};

use crate::check::{ensure, is_bucket_name};
use crate::context::{Run, Stop, bucket_row};
use crate::draft::Draft;
use crate::replication::{Pair, configuration, progress, store};
use crate::rows::replication::{Replication, progress_key, progress_prefix};
use crate::rows::{BucketRow, Row};
use crate::{groups, query};

pub(crate) fn check_rules(rules: &Configuration) -> Result<(), Refusal> {
    ensure((1..=RULES_MAX).contains(&rules.rules.len()), "a bucket has 1 to 100 replication rules")?;
    ensure(rules.to_value().len() <= CONFIGURATION_LEN_MAX, "the replication rules are over 16 KiB")?;
    ensure(rules.rules.iter().all(|rule| is_target_name(&rule.target)), "the name of a target is not valid")
}

pub(super) fn check_store(target: &Target) -> Result<(), Refusal> {
    let Some(store) = &target.store else { return Ok(()) };
    let is_short = |text: &String| (1..=NOTE_LEN_MAX).contains(&text.len());
    ensure(store.bucket.iter().chain(&store.region).all(is_short), "the bucket or the region is empty or too long")?;
    ensure(!target.buckets.is_empty(), "name the buckets that may use the store")?;
    ensure(
        store.bucket.is_none() || target.buckets.len() == 1,
        "several buckets would overwrite each other in one copy; leave the bucket out of the URL, or define a target for each",
    )
}

pub(super) fn check(op: &Replicate) -> Result<(), Refusal> {
    ensure(is_bucket_name(&op.bucket) && is_target_name(&op.target), "a name is not valid")?;
    let Step::Record(_, progress) = &op.step else { return Ok(()) };
    let position = progress.comparison.as_ref().and_then(|comparison| comparison.position.as_ref());
    let fits = progress.problems.len() <= PROBLEMS_MAX
        && progress.problems.iter().map(Problem::text_len).sum::<usize>() <= PROBLEMS_LEN_MAX
        && progress.trouble.as_ref().is_none_or(|text| text.len() <= NOTE_LEN_MAX)
        && position.is_none_or(|position| position.after.len() <= KEY_LEN_MAX);
    ensure(fits, "the progress is too long")
}

pub(super) fn apply(run: &mut Run<'_>, Replicate { bucket, target, step }: &Replicate) -> Result<(), Stop> {
    let row = bucket_row(&run.draft, bucket)?;
    ensure(configuration(&row)?.targets().contains(&target.as_str()), "no rule of the bucket names the target")?;
    let stored = progress(&run.draft, bucket, target)?;
    let next = match step {
        Step::Record(token, next) => {
            ensure(stored.map_or(0, |stored| stored.token) == *token, "another sender has taken over")?;
            (**next).clone()
        }
        Step::Compare(authority) => {
            let pair = Pair::read(&run.draft, bucket, &row, target)?;
            let pair = pair.ok_or_else(|| Refusal::Invalid(no_store(target)))?;
            // The request also stands for the careful comparison that the sender would begin for a new basis.
            let mut next = stored.filter(|stored| pair.continues(&stored.basis)).unwrap_or_default();
            next.compare(*authority, run.timestamp);
            if *authority == Authority::Forced {
                next.problems.retain(|problem| !problem.is_held);
                next.problems.iter_mut().for_each(|problem| problem.authority = Authority::Forced);
            }
            Progress { token: displacing(run.timestamp), basis: pair.basis, ..next }
        }
    };
    run.draft.put_row(progress_key(bucket, target), &next);
    Ok(())
}

/// Replaces the rules in a bucket's row, which the caller stores.
pub(super) fn set_rules(
    run: &mut Run<'_>,
    bucket: &str,
    row: &mut BucketRow,
    new: Option<&Configuration>,
) -> Result<(), Stop> {
    let encoded = new.map(|rules| Document(rules.to_value()));
    for name in new.map(Configuration::targets).unwrap_or_default() {
        let target = store(&run.draft, name, bucket)?.ok_or_else(|| Refusal::Invalid(no_store(name)))?.target;
        if let Some(route) = row.route().filter(|route| route.strict) {
            let owners = groups::groups(&run.draft)?.into_iter().filter(|group| route.has(group.profile.group));
            let regions: Vec<String> = owners.flat_map(|group| group.profile.regions).collect();
            target.expect_inside(&route.location, &regions).map_err(Refusal::Invalid)?;
        }
    }
    // Tools put the same rules again and again. That must not begin a comparison.
    if row.replication.as_ref().map(|rules| &rules.encoded) != encoded.as_ref() {
        row.replication = encoded.map(|encoded| Box::new(Replication { order: run.order(0), encoded }));
    }
    Ok(prune(&mut run.draft, bucket, Some(row))?)
}

/// Deletes the progress for the targets that the bucket's rules no longer name.
pub(super) fn prune(draft: &mut Draft<'_>, bucket: &str, row: Option<&BucketRow>) -> Result<(), ReadError> {
    let rules = row.map(configuration).transpose()?.unwrap_or_default();
    let wanted: Vec<Vec<u8>> = rules.targets().into_iter().map(|target| progress_key(bucket, target)).collect();
    let mut places = Vec::new();
    draft.scan_prefix(Table::Catalog, &progress_prefix(bucket), &mut |place, _| {
        places.push(place.to_vec());
        ControlFlow::Continue(())
    })?;
    places.into_iter().filter(|place| !wanted.contains(place)).for_each(|place| draft.delete(Table::Catalog, place));
    Ok(())
}

/// Asks for a comparison after a move has brought keys, because their waiting changes are in the former group's ledger. Keys that
/// come in any other way may have lost writes, and the sender then finds that the basis has changed.
pub(super) fn note_arrival(run: &mut Run<'_>, bucket: &str, row: &BucketRow, end: &FrozenBucket) -> Result<(), Stop> {
    let Some(route) = row.route().filter(|_| row.replication.is_some()) else { return Ok(()) };
    let order_in = |row: &BucketRow| row.replication.as_ref().map(|rules| rules.order);
    // A restore of this group has lost the writes that followed the first arrival.
    let is_restored = query::takeover(&run.draft)?.is_some_and(|takeover| takeover.at > end.freeze.timestamp);
    let is_known = end.knows_copies && !is_restored && order_in(&BucketRow::from_value(&end.row.0)?) == order_in(row);
    for target in configuration(row)?.targets() {
        let Some(pair) = Pair::read(&run.draft, bucket, row, target)? else { continue };
        let had_keys = route.shards.iter().any(|shard| shard.group == pair.here && !shard.is_since(end.freeze));
        let mut next = match progress(&run.draft, bucket, target)? {
            _ if !had_keys => Progress { basis: pair.basis, ..Progress::default() },
            Some(mut stored) => {
                let before = Route { shards: stored.basis.shards, ..Route::default() };
                let arrived = |hash| route.at(hash).filter(|shard| shard.is_since(end.freeze));
                stored.basis.shards = before.rebuilt(|hash, shard| arrived(hash).unwrap_or(shard)).shards;
                stored
            }
            None => continue,
        };
        let since = end.copies_behind_since.unwrap_or(end.freeze.timestamp);
        next.compare(if is_known { next.authority() } else { Authority::Careful }, since);
        run.draft.put_row(progress_key(bucket, target), &Progress { token: displacing(run.timestamp), ..next });
    }
    Ok(())
}

/// Removes an erased key from the progress. The sender is displaced, because it may have the key in memory.
pub(super) fn forget_key(run: &mut Run<'_>, bucket: &str, key: &str) -> Result<(), ReadError> {
    let Some(row) = query::bucket(&run.draft, bucket)? else { return Ok(()) };
    for target in configuration(&row)?.targets() {
        let Some(mut next) = progress(&run.draft, bucket, target)? else { continue };
        next.problems.retain(|problem| problem.key != key);
        if let Some(position) = next.comparison.as_mut().and_then(|comparison| comparison.position.as_mut())
            && position.after == key
        {
            position.after.clear();
        }
        run.draft.put_row(progress_key(bucket, target), &Progress { token: displacing(run.timestamp), ..next });
    }
    Ok(())
}

/// A token that no sender has. Those of senders are random and odd.
fn displacing(now: Timestamp) -> u64 {
    now.0 << 1
}

fn no_store(target: &str) -> String {
    format!(
        "this bucket has no replication target {target}; an administrator defines one with `entangle target add-store`"
    )
}
