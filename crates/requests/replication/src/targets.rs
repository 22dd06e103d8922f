//! Adds and tests the targets that are stores, and begins comparisons.

use std::sync::Arc;
use std::time::Duration;

use api::replication::{NewStore, Resync};
use async_recursion::async_recursion as boxed;
use catalog::{notify, replication};
use client::{Endpoint, EndpointError};
use http::HeaderMap;
use node::{Node, Secret, WriteError};
use types::notify::{Cursor, Notify, Target};
use types::replication::{Authority, Replicate, Step};
use types::state::ReadError;
use types::{Outcome, Refusal};

use crate::failure::{Failure, Kind};
use crate::store::{Remote, Store, sealed_as};
use crate::upload::Unfinished;

/// For all requests of a test. A client waits a minute for the response.
const TEST_TIMEOUT: Duration = Duration::from_secs(40);

/// Why a target or a copy was not changed, tested or checked.
#[derive(Debug, thiserror::Error)]
pub enum ReplicationError {
    /// The settings or the request cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// The bucket has no enabled rule, or none for this target.
    #[error("{0}")]
    NoRule(String),
    /// Removing the target would end a copy.
    #[error("the bucket {0} has a replication rule for this target; remove the rule first, or force the removal")]
    InUse(String),
    /// The store has failed the test.
    #[error("the bucket {} cannot be used: {}", .0, .1.trim_end_matches('.'))]
    Unusable(String, String),
    /// The change was not executed, or its outcome is unknown.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// The target with this name, if it is a store.
pub fn find(node: &Node, name: &str) -> Result<Option<Target>, ReadError> {
    let mut targets = node.read_rows(notify::targets)?.into_iter().map(|row| row.target);
    Ok(targets.find(|target| target.name == name && target.store.is_some()))
}

/// Defines a target.
#[boxed]
pub async fn add(node: &Node, principal: &str, new: NewStore) -> Result<(), ReplicationError> {
    let (endpoint, bucket) = parse_url(&new.url).map_err(|reason| {
        ReplicationError::Invalid(format!("the URL must be https://HOST/BUCKET or https://HOST, but {reason}"))
    })?;
    let address = endpoint.to_string();
    let store = Store::new(endpoint, &new.settings).map_err(ReplicationError::Invalid)?;
    let sealed = node.seal_secret(&sealed_as(&new.name), &Secret::new(serde_json::json!(new.settings).to_string()));
    let kind = types::replication::Store { bucket, region: new.region, deletions: new.deletions };
    let target = Target { name: new.name, address, buckets: new.buckets, sealed, store: Some(Box::new(kind)) };
    if let Some(prefix) = &new.test_prefix {
        try_all(node, &target, &store, |_| Ok(prefix.clone())).await?;
    }
    change(node, principal, Notify::PutTarget { target, start: Cursor::default(), replaces: new.replace }).await
}

/// Checks from this node that the copy of each of the target's buckets can be listed and written. It leaves no object behind.
#[boxed]
pub async fn test(node: &Node, target: &Target) -> Result<(), ReplicationError> {
    let store = Store::open(node, target).map_err(ReplicationError::Invalid)?;
    // The key may be limited to the prefix of a rule.
    let prefix = |bucket: &str| {
        let rules = node.bucket(bucket)?.map(|row| replication::configuration(&row)).transpose()?.unwrap_or_default();
        Ok(rules.rules.into_iter().find(|rule| rule.target == target.name).map(|rule| rule.prefix).unwrap_or_default())
    };
    try_all(node, target, &store, prefix).await
}

/// Removes a target. Without `force`, no enabled rule may name it.
#[boxed]
pub async fn remove(node: &Node, principal: &str, target: &Target, force: bool) -> Result<(), ReplicationError> {
    for bucket in target.buckets.iter().filter(|_| !force) {
        if targets_of(node, bucket)?.contains(&target.name) {
            return Err(ReplicationError::InUse(bucket.clone()));
        }
    }
    change(node, principal, Notify::DeleteTarget(target.name.clone())).await
}

/// Begins a comparison of this group's keys, if it has any.
#[boxed]
pub async fn resync(node: &Node, principal: &str, request: &Resync) -> Result<(), ReplicationError> {
    node.catch_up_shared().await?;
    let bucket = &request.bucket;
    let mut targets = targets_of(node, bucket)?;
    targets.retain(|name| request.target.as_ref().is_none_or(|wanted| wanted == name));
    if targets.is_empty() {
        return Err(no_rule(bucket, request.target.as_deref()));
    }
    if node.bucket(bucket)?.is_some_and(|row| row.route().is_some_and(|route| !route.has(node.group_id()))) {
        return Ok(());
    }
    for target in targets {
        let step = Step::Compare(if request.overwrite { Authority::Forced } else { Authority::Careful });
        change(node, principal, Notify::Replicate(Replicate { bucket: bucket.clone(), target, step })).await?;
    }
    Ok(())
}

pub(crate) fn no_rule(bucket: &str, target: Option<&str>) -> ReplicationError {
    let which = target.map(|target| format!(" for the target {target}")).unwrap_or_default();
    ReplicationError::NoRule(format!("the bucket {bucket} has no enabled replication rule{which}"))
}

fn targets_of(node: &Node, bucket: &str) -> Result<Vec<String>, ReadError> {
    let rules = node.bucket(bucket)?.map(|row| replication::configuration(&row)).transpose()?.unwrap_or_default();
    Ok(rules.targets().into_iter().map(str::to_owned).collect())
}

async fn try_all(
    node: &Node,
    target: &Target,
    store: &Arc<Store>,
    prefix_of: impl Fn(&str) -> Result<String, ReadError>,
) -> Result<(), ReplicationError> {
    if node.is_quarantined() {
        let text = "this restored copy is in quarantine, and sends nothing until `entangle cluster release`";
        return Err(ReplicationError::Invalid(text.to_owned()));
    }
    let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
    for bucket in &target.buckets {
        let (remote, prefix) = (Remote::for_test(Arc::clone(store), node, target, bucket), prefix_of(bucket)?);
        let tried = tokio::time::timeout_at(deadline, try_one(&remote, &prefix)).await;
        let tried = tried.unwrap_or_else(|_| Err(Failure::new(Kind::Unavailable, "it did not respond in time")));
        tried.map_err(|failure| ReplicationError::Unusable(target.destination(bucket), failure.to_string()))?;
    }
    Ok(())
}

/// An upload that is aborted needs the right to write, and leaves no version in a bucket with versioning or Object Lock.
async fn try_one(remote: &Remote, prefix: &str) -> Result<(), Failure> {
    remote.list(prefix, "", 1).await?;
    let key = format!("{prefix}entangle-test-{:016x}", rand::random::<u64>());
    if !remote.keeps_key(&key, false, prefix).await? {
        return Err(Failure::new(Kind::Refused, "the store would change keys with this prefix"));
    }
    remote.head(&key).await?;
    Unfinished::begin(remote, &key, HeaderMap::new()).await?.abort().await
}

/// The error does not quote the URL, which may contain credentials by mistake.
fn parse_url(url: &str) -> Result<(Endpoint, Option<String>), &'static str> {
    let (scheme, rest) = url.trim().split_once("://").ok_or("it has no scheme")?;
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let endpoint = format!("{scheme}://{authority}").parse().map_err(|error: EndpointError| error.reason)?;
    let bucket = path.strip_suffix('/').unwrap_or(path);
    if bucket.starts_with('.') || !bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)) {
        return Err("its path is not the name of a bucket; the copy has the same keys as its source");
    }
    Ok((endpoint, (!bucket.is_empty()).then(|| bucket.to_owned())))
}

async fn change(node: &Node, principal: &str, change: Notify) -> Result<(), ReplicationError> {
    match node.notify(principal, change).await? {
        Outcome::Refused(Refusal::Invalid(reason)) => Err(ReplicationError::Invalid(reason)),
        Outcome::Refused(refusal) => Err(ReplicationError::Invalid(format!("{refusal:?}"))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::parse_url;

    #[test]
    fn a_url_names_a_store_and_at_most_a_bucket() {
        let parsed = |url| parse_url(url).map(|(endpoint, bucket)| (endpoint.to_string(), bucket));
        assert_eq!(parsed("https://S3.example.org/"), Ok(("https://s3.example.org".to_owned(), None)));
        assert_eq!(parsed("http://[::1]:9000/a.b/"), Ok(("http://[::1]:9000".to_owned(), Some("a.b".to_owned()))));
        for url in ["s3://a", "host/a", "http://h/a/b", "http://h/..", "http://h/a?b", "http://key:secret@h/a"] {
            assert!(parsed(url).is_err(), "{url}");
        }
    }
}
