//! The drill of one group: a restore that stops before its last step, so that no node can ever start on the copy.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;

use bodies::keys::random;
use catalog::groups::moves;
use catalog::query;
use ledger::policy::Policy;
use node::kms::KeyService;
use node::stopped::{Stagger, open_disk, open_stored};
use serde::Serialize;
use tokio::runtime::Handle;
use types::GroupId;
use types::groups::Route;
use types::state::{ReadError, StateRead};

use super::RepositoryError;
use super::blobs::Repository;
use super::kms_keys::{KeyTrials, Unreadable};
use super::restore::{Restore, prepare_restore};
use crate::progress::Report;
use crate::rescue::Missing;
use crate::verify::CACHE_LEN;

/// Which groups hold each bucket.
pub type Routes = BTreeMap<String, Route>;

/// What a drill has found in the backup of one group.
pub struct Drilled {
    /// The buckets that the group holds, in whole or in part.
    pub buckets: BTreeMap<String, BucketCount>,
    /// The objects whose bodies are missing or damaged.
    pub missing: Vec<Missing>,
    /// The buckets of which the group lacks keys that belong to it.
    pub incomplete: Vec<String>,
    /// The SSE-KMS versions that the key service does not open.
    pub unreadable: Vec<Unreadable>,
    /// The routes in this backup.
    pub routes: Routes,
}

/// The object versions of a bucket in one group, without delete markers and without those that only snapshots keep.
#[derive(Clone, Copy, Default, Debug, Serialize)]
pub struct BucketCount {
    /// Their number.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// Restores and verifies a backup in `directory`, which the caller deletes. For a part of a whole cluster's backup, `of_root` says
/// which keys the group must have. Blocks, so call it outside the threads of `runtime`.
pub fn drill(
    repository: &Repository,
    (backup, policy): (&str, Option<Policy>),
    of_root: Option<&Routes>,
    service: Option<KeyService>,
    directory: &Path,
    runtime: &Handle,
    report: Report<'_>,
) -> Result<Drilled, RepositoryError> {
    let wanted = Restore {
        backup: Some(backup.to_owned()),
        policy,
        data: directory.join("data"),
        disks: Vec::new(),
        keys: directory.join("keys"),
        name: format!("drill-{}", hex::encode(random::<4>())),
        region: String::new(),
        mesh: "drill.invalid:9700".to_owned(),
        // So that all damaged objects are named.
        without_bodies: true,
        replica_above: 0,
        members: None,
    };
    let prepared = prepare_restore(repository, &wanted, runtime, report)?;
    let (group, folder) = (GroupId(prepared.restored.group), &prepared.directory.folder);
    let options = Stagger::default().state_options(CACHE_LEN);
    let stored = open_stored(group, open_disk(folder.ledger())?, &folder.state(), options, true)?;
    let unreadable = KeyTrials::new(service).examine(stored.state.as_ref(), runtime)?;
    Ok(Drilled { missing: prepared.restored.missing, unreadable, ..survey(stored.state.as_ref(), group, of_root)? })
}

fn survey(rows: &dyn StateRead, group: GroupId, of_root: Option<&Routes>) -> Result<Drilled, ReadError> {
    let known = query::buckets(rows)?.into_iter();
    let own: Routes = known.map(|(name, row)| (name, row.route().cloned().unwrap_or_else(Route::in_root))).collect();
    let routes = of_root.unwrap_or(&own);
    let (mut buckets, mut incomplete) = (BTreeMap::new(), Vec::new());
    for (bucket, route) in routes.iter().filter(|(_, route)| route.has(group)) {
        buckets.insert(bucket.clone(), BucketCount::default());
        if !moves::has_keys(rows, bucket, group, route)? {
            incomplete.push(bucket.clone());
        }
    }
    query::each_object(rows, |place, row| {
        // During a move, two groups have rows of the same keys.
        let is_own = routes.get(&place.bucket).is_some_and(|route| route.owner(&place.key) == group);
        if let Some(count) = buckets.get_mut(&place.bucket).filter(|_| is_own && !place.is_history && !row.marker) {
            count.objects += 1;
            count.bytes += row.len;
        }
        ControlFlow::Continue(())
    })?;
    Ok(Drilled { buckets, missing: Vec::new(), unreadable: Vec::new(), incomplete, routes: own })
}
