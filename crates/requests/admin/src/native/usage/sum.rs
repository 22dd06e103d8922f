//! Adds up the usage that the groups report.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use api::buckets::{Bucket, Shard, Usage, UsageWithUploads};
use api::groups::GroupName;
use types::GroupId;

/// [`merge`], and the sums of the groups' unfinished uploads.
pub(super) fn merge_with_uploads(reports: Vec<(GroupName, Option<UsageWithUploads>)>) -> UsageWithUploads {
    let mut upload_bytes = BTreeMap::<String, u64>::new();
    for (bucket, len) in
        reports.iter().filter_map(|(_, report)| report.as_ref()).flat_map(|report| &report.upload_bytes)
    {
        let total = upload_bytes.entry(bucket.clone()).or_default();
        *total = total.saturating_add(*len);
    }
    let reports = reports.into_iter().map(|(group, report)| (group, report.map(|report| report.usage)));
    let mut merged = UsageWithUploads::from(merge(reports.collect()));
    merged.upload_bytes = upload_bytes;
    merged
}

/// One list of buckets from the reports of all groups; a report is `None` if its group has not responded. The root decides which
/// buckets exist. Without its report, the list has those that the other groups know.
fn merge(mut reports: Vec<(GroupName, Option<Usage>)>) -> Usage {
    reports.sort_by_key(|(group, _)| group.id);
    let has_root = reports.first().is_some_and(|(group, report)| group.id == GroupId::ROOT.0 && report.is_some());
    let (mut buckets, mut retained_quotas, mut missing) = (BTreeMap::<String, Bucket>::new(), None, Vec::new());
    for (group, report) in reports {
        let is_root = group.id == GroupId::ROOT.0;
        let Some(report) = report else {
            missing.push(group);
            continue;
        };
        if is_root {
            retained_quotas = report.retained_quotas;
        }
        for bucket in report.buckets {
            match buckets.entry(bucket.name.clone()) {
                Entry::Occupied(known) => add(known.into_mut(), &bucket),
                Entry::Vacant(unknown) if is_root || !has_root => {
                    unknown.insert(bucket);
                }
                Entry::Vacant(_) => {}
            }
        }
    }
    let missing_groups = (!missing.is_empty()).then_some(missing);
    Usage { buckets: buckets.into_values().collect(), retained_quotas, missing_groups }
}

/// Takes the counts of the shards that another group has reported.
pub(super) fn add(bucket: &mut Bucket, reported: &Bucket) {
    // A group that lags may still describe an earlier bucket of the name.
    if (&bucket.name, bucket.created_ms) != (&reported.name, reported.created_ms) {
        return;
    }
    for shard in bucket.shards.iter_mut().flatten().filter(|shard| shard.objects.is_none()) {
        if let Some(counted) = reported.shards.iter().flatten().find(|counted| counted.group.id == shard.group.id) {
            (shard.objects, shard.bytes, shard.retained_bytes) =
                (counted.objects, counted.bytes, counted.retained_bytes);
        }
    }
    total(bucket);
}

/// Sets the counts of a bucket that has shards. A partial sum would look like a true one, so it stays unknown.
pub(super) fn total(bucket: &mut Bucket) {
    let Some(shards) = &bucket.shards else { return };
    let sum = |count: fn(&Shard) -> Option<u64>| {
        shards.iter().try_fold(0, |sum: u64, shard| Some(sum.saturating_add(count(shard)?)))
    };
    let sums = (sum(|shard| shard.objects), sum(|shard| shard.bytes), sum(|shard| shard.retained_bytes));
    (bucket.objects, bucket.bytes, bucket.retained_bytes) = sums;
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    fn group(id: u32) -> GroupName {
        GroupName { id, name: id.to_string() }
    }

    /// A report of buckets that are sharded over the groups 2 and 3. Each has `id` objects in the reporting group.
    fn report(id: u32, buckets: &[(&str, u64)]) -> (GroupName, Option<Usage>) {
        let shards = [2, 3].map(|shard| json!({ "group": group(shard), "objects": (shard == id).then_some(id) }));
        let quota = json!({ "bytes": null, "objects": null });
        let bucket =
            |(name, ms): &(&str, u64)| json!({ "name": name, "created_ms": ms, "quota": quota, "shards": shards });
        let buckets: Vec<_> = buckets.iter().map(bucket).collect();
        (group(id), Some(serde_json::from_value(json!({ "buckets": buckets })).unwrap()))
    }

    fn objects(usage: &Usage) -> Vec<(&str, Option<u64>)> {
        usage.buckets.iter().map(|bucket| (bucket.name.as_str(), bucket.objects)).collect()
    }

    #[test]
    fn a_sum_needs_every_shard_of_the_same_bucket() {
        let (second, third) = (report(2, &[("a", 1), ("again", 2)]), report(3, &[("a", 1), ("again", 1), ("gone", 1)]));
        let root = report(1, &[("a", 1), ("again", 2)]);
        let all = merge(vec![third.clone(), root.clone(), second.clone()]);
        assert_eq!((objects(&all), &all.missing_groups), (vec![("a", Some(5)), ("again", None)], &None));

        let partial = merge(vec![root, second.clone(), (group(3), None)]);
        assert_eq!(objects(&partial), [("a", None), ("again", None)]);
        assert_eq!(partial.missing_groups, Some(vec![group(3)]));

        let without_root = merge(vec![(group(1), None), second, third]);
        assert_eq!(objects(&without_root), [("a", Some(5)), ("again", None), ("gone", None)]);
    }
}
