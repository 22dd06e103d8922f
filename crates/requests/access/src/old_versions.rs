//! Finds imported versions by the IDs that they had in their source.
//!
//! An old ID is parsed into a *placeholder*: an order key that no write can have, made from a hash of the ID. It travels like any
//! version ID, also to another group. The owner of the key replaces it with the version's real ID before it authorizes the request,
//! so policies, locks and the ledger see one version. A placeholder that is not replaced names a version that does not exist.
//!
//! There is no index. The versions of the key are searched, which works for the imports of every release and costs writes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use catalog::query;
use catalog::rows::ObjectRow;
use node::{Node, ReadView};
use s3s::{S3Result, s3_error};
use s3wire::error;
use s3wire::old_versions::{is_placeholder, parse};
use tokio::sync::Semaphore;
use types::OrderKey;
use types::command::{DeleteItem, VersionSelector};
use types::history::Point;

use crate::reads;

/// The versions of a key that are searched on the request's own thread.
const SHORT_SEARCH_MAX: usize = 64;
/// The versions of a key that are searched at all.
const SEARCH_MAX: usize = 1_000_000;
/// Searches precede authorization, so only a few long ones may run at once.
static LONG_SEARCHES: Semaphore = Semaphore::const_new(2);

/// The real IDs, by the old IDs that were searched for.
type Found = BTreeMap<OrderKey, OrderKey>;

/// Replaces an old ID with the real one, with a linearizable read. Returns any other version unchanged.
pub async fn resolve(
    node: &Node,
    (bucket, key): (&str, &str),
    point: Option<&Point>,
    version: Option<VersionSelector>,
) -> S3Result<Option<VersionSelector>> {
    if unknown(node, bucket, key, version)?.is_none() {
        return Ok(version);
    }
    Box::pin(reads::catch_up(node, bucket, key)).await?;
    Box::pin(resolve_local(node, (bucket, key), point, version)).await
}

/// [`resolve`] for a caller that has caught up.
pub async fn resolve_local(
    node: &Node,
    (bucket, key): (&str, &str),
    point: Option<&Point>,
    version: Option<VersionSelector>,
) -> S3Result<Option<VersionSelector>> {
    let Some(id) = unknown(node, bucket, key, version)? else { return Ok(version) };
    let found = match point {
        None => search(node, bucket, key, BTreeSet::from([id])).await?.remove(&id),
        // If the point cannot be read, the operation says so once the request is authorized.
        Some(point) => {
            let object =
                node.reach_point(point).await.and_then(|()| node.object_at(bucket, key, point, &|_| node::Detail::Row));
            object.ok().flatten().filter(|object| old_id(&object.row) == Some(id)).map(|object| object.row.order)
        }
    };
    Ok(found.map(VersionSelector::Id).or(version))
}

/// [`resolve`] for the items of a bulk deletion, with one barrier and one search for each key.
pub async fn resolve_items(node: &Node, bucket: &str, items: &mut [DeleteItem]) -> S3Result<()> {
    let mut wanted: BTreeMap<String, BTreeSet<OrderKey>> = BTreeMap::new();
    for item in &*items {
        if let Some(id) = unknown(node, bucket, &item.key, item.version)? {
            wanted.entry(item.key.clone()).or_default().insert(id);
        }
    }
    if !wanted.is_empty() {
        node.read_caught_up(Some(bucket)).await.map_err(|error| error::write(&error))?;
    }
    for (key, ids) in wanted {
        let found = search(node, bucket, &key, ids).await?;
        for item in items.iter_mut().filter(|item| item.key == key) {
            if let Some(VersionSelector::Id(id)) = &mut item.version {
                *id = found.get(id).copied().unwrap_or(*id);
            }
        }
    }
    Ok(())
}

/// The ID in `version`, unless the local state has a version with that ID. The IDs of another Entangle cluster look like local ones.
pub fn unknown(node: &Node, bucket: &str, key: &str, version: Option<VersionSelector>) -> S3Result<Option<OrderKey>> {
    let Some(VersionSelector::Id(id)) = version else { return Ok(None) };
    let stored = || query::stored_object(&node.read(), bucket, key, version).map_err(|error| error::read(&error));
    Ok((is_placeholder(id) || stored()?.is_none()).then_some(id))
}

fn old_id(row: &ObjectRow) -> Option<OrderKey> {
    row.source_version().and_then(parse)
}

async fn search(node: &Node, bucket: &str, key: &str, ids: BTreeSet<OrderKey>) -> S3Result<Found> {
    let (found, is_complete) = scan(&node.read(), (bucket, key), &ids, SHORT_SEARCH_MAX)?;
    if is_complete {
        return Ok(found);
    }
    let permit = LONG_SEARCHES.acquire().await.map_err(|_| s3_error!(ServiceUnavailable))?;
    let (view, bucket, key) = (node.read(), bucket.to_owned(), key.to_owned());
    let searched = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let (found, is_complete) = scan(&view, (&bucket, &key), &ids, SEARCH_MAX)?;
        if !is_complete && ids.iter().any(|id| is_placeholder(*id) && !found.contains_key(id)) {
            return Err(s3_error!(
                InvalidRequest,
                "Only the newest {SEARCH_MAX} versions of a key can be found by an ID from before the import. Use the ID that ListObjectVersions shows."
            ));
        }
        Ok(found)
    });
    searched.await.map_err(|_| s3_error!(ServiceUnavailable))?
}

/// Searches the newest `versions_max` versions. Also returns whether older versions can add nothing to the result.
fn scan(
    view: &ReadView,
    (bucket, key): (&str, &str),
    ids: &BTreeSet<OrderKey>,
    versions_max: usize,
) -> S3Result<(Found, bool)> {
    let (mut found, mut seen) = (Found::new(), 0);
    let visited = query::visit_versions(view, bucket, key, |row| {
        if let Some(id) = old_id(row).filter(|id| ids.contains(id)) {
            found.entry(id).or_insert(row.order);
        }
        seen += 1;
        if found.len() == ids.len() || seen > versions_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    visited.map_err(|error| error::read(&error))?;
    let is_complete = found.len() == ids.len() || seen <= versions_max;
    Ok((found, is_complete))
}
