//! The state of the copies, from the progress that the senders of this group have recorded.

use api::replication::{BucketCopy, Holder, KeyProblem, StoreTarget};
use catalog::replication::{self, Pair};
use catalog::rows::BucketRow;
use catalog::{notify, query};
use node::Node;
use types::Timestamp;
use types::notify::Target;
use types::replication::{Problem, Progress};
use types::state::{ReadError, StateRead};

use crate::source::last_change;

const WITHOUT_KMS: &str = "the bucket encrypts new objects with SSE-KMS, and those are not copied without --kms";

/// The targets that are stores.
pub fn targets(node: &Node) -> Result<Vec<StoreTarget>, ReadError> {
    let describe = |Target { name, address, buckets, store, .. }| {
        let store = *store?;
        let address = store.bucket.map_or_else(|| address.clone(), |bucket| format!("{address}/{bucket}"));
        let arn = format!("arn:aws:s3:::{name}");
        Some(StoreTarget { name, arn, address, buckets, region: store.region, deletions: store.deletions })
    };
    Ok(node.read_rows(notify::targets)?.into_iter().filter_map(|row| describe(row.target)).collect())
}

/// The stores that a bucket or one of its forks may use, whether or not a rule names them now.
pub fn holders(node: &Node, bucket: &str) -> Result<Vec<Holder>, ReadError> {
    let (view, mut found) = (node.read(), Vec::new());
    let forks = catalog::history::forks(&view, bucket)?;
    for target in notify::targets(&view)?.into_iter().map(|row| row.target).filter(|target| target.store.is_some()) {
        let buckets = forks.iter().map(|(fork, _)| fork.as_str()).chain([bucket]).filter(|it| target.accepts(it));
        found.extend(
            buckets.map(|bucket| Holder { name: target.name.clone(), destination: target.destination(bucket) }),
        );
    }
    Ok(found)
}

/// This group's part of each copy whose rules it knows, and whether the group has keys of that bucket.
pub fn copies(node: &Node) -> Result<Vec<(BucketCopy, bool)>, ReadError> {
    let (view, map, mut found) = (node.read(), node.has_groups().then(|| node.map()), Vec::new());
    for (bucket, row) in query::buckets(&view)?.into_iter().filter(|(_, row)| row.replication.is_some()) {
        let owners = row.route().map_or_else(|| vec![types::GroupId::ROOT], types::groups::Route::groups);
        let groups = map.iter().flat_map(|map| &map.groups).filter(|group| owners.contains(&group.id));
        let groups: Vec<String> = groups.map(|group| group.name.clone()).collect();
        let has_keys = owners.contains(&node.group_id());
        let rules = replication::configuration(&row)?;
        for target in rules.targets() {
            let pair = Pair::read(&view, &bucket, &row, target)?;
            let mut copy = if has_keys {
                own_part(node, &view, &row, pair.as_ref())?
            } else {
                BucketCopy { lag_known: true, ..BucketCopy::default() }
            };
            (copy.bucket, copy.target, copy.groups) = (bucket.clone(), target.to_owned(), groups.clone());
            copy.destination = pair.map(|pair| pair.basis.destination).unwrap_or_default();
            let has_kms = rules.rules.iter().any(|rule| rule.is_enabled && rule.target == target && rule.kms);
            copy.warning = (row.kms_key.is_some() && !has_kms).then(|| WITHOUT_KMS.to_owned());
            found.push((copy, has_keys));
        }
    }
    Ok(found)
}

/// Adds another group's part to a copy.
pub fn add(copy: &mut BucketCopy, part: BucketCopy) {
    (copy.lag_ms, copy.lag_known) = (copy.lag_ms.max(part.lag_ms), copy.lag_known && part.lag_known);
    copy.trouble = copy.trouble.take().or(part.trouble);
    copy.compared = copy.compared.into_iter().chain(part.compared).reduce(u64::saturating_add);
    (copy.objects, copy.bytes) = (copy.objects.saturating_add(part.objects), copy.bytes.saturating_add(part.bytes));
    (copy.refused, copy.held) = (copy.refused.saturating_add(part.refused), copy.held.saturating_add(part.held));
    copy.problems.extend(part.problems);
}

fn own_part(node: &Node, view: &dyn StateRead, row: &BucketRow, pair: Option<&Pair>) -> Result<BucketCopy, ReadError> {
    let Some(pair) = pair else {
        let trouble = Some("the target no longer exists, or no longer accepts this bucket".to_owned());
        return Ok(BucketCopy { trouble, ..BucketCopy::default() });
    };
    let stored = replication::progress(view, &pair.bucket, &pair.target.name)?;
    let is_described = stored.as_ref().is_some_and(|stored| pair.is_described_by(&stored.basis));
    let progress = stored.filter(|stored| pair.continues(&stored.basis)).unwrap_or_default();
    // Until the sender has begun the comparison that a new basis needs, that comparison waits.
    let changed = last_change(node, pair);
    // The ledger gets the changes of a rollback only as its job comes to them.
    let rollback = row.base().filter(|base| base.source == pair.bucket).map(|base| base.id.timestamp);
    let since = [progress.behind_since(), (!is_described).then_some(changed), rollback].into_iter().flatten().min();
    let stale = if node.is_quarantined() {
        Some("this restored copy is in quarantine, and sends nothing until `entangle cluster release`")
    } else if row.admits(None).is_err() && row.plan().is_none() {
        Some("the group does not serve the bucket at present")
    } else {
        node.stale_progress_reason()
    };
    let mut copy = describe(progress, since, node.now());
    copy.compared = copy.compared.or((!is_described).then_some(0));
    Ok(BucketCopy { lag_known: stale.is_none(), trouble: stale.map(str::to_owned).or(copy.trouble), ..copy })
}

fn describe(progress: Progress, since: Option<Timestamp>, now: Timestamp) -> BucketCopy {
    let held = progress.problems.iter().filter(|problem| problem.is_held).count() as u64;
    let (more_refused, more_held) = progress.unlisted.map_or((0, 0), |unlisted| (unlisted.refused, unlisted.held));
    let problem = |Problem { key, reason, is_held, .. }| KeyProblem { key, reason, held: is_held };
    BucketCopy {
        // 0 means that nothing waits.
        lag_ms: since.map_or(0, |since| now.unix_ms().saturating_sub(since.unix_ms()).max(1)),
        trouble: progress.trouble,
        compared: progress.comparison.map(|comparison| comparison.position.map_or(0, |position| position.count)),
        objects: progress.objects,
        bytes: progress.bytes,
        refused: progress.problems.len() as u64 - held + more_refused,
        held: held + more_held,
        problems: progress.problems.into_iter().map(problem).collect(),
        ..BucketCopy::default()
    }
}
