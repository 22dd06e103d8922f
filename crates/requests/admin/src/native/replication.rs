//! The copies of buckets in other stores, and their targets.

use std::time::Duration;

use access::{Action, RequestContext};
use api::replication::{BucketCopy, Check, Replication, ReplicationChange};
use bytes::Bytes;
use http::{HeaderValue, StatusCode};
use http_body::Frame;
use http_body_util::StreamBody;
use replication::check::Checker;
use replication::status;
use replication::targets::{self, ReplicationError};
use s3s::{Body, S3Error, S3Response, S3Result, StdError, s3_error};
use s3wire::error;
use types::GroupId;
use types::groups::GroupInfo;

use super::others::{Others, trouble};
use super::{NativeRoutes, document, json, set_type};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

/// How often a check that is still running sends a space, so that no proxy or client gives up.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);

impl NativeRoutes {
    /// Each group copies its own keys. The response has their sum, the longest lag and the first failure.
    pub(super) async fn list_copies(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
    ) -> S3Result<S3Response<Body>> {
        let node = self.node.clone();
        let read = tokio::task::spawn_blocking(move || Ok((status::targets(&node)?, status::copies(&node)?))).await;
        let (targets, copies) = read.map_err(S3Error::internal_error)?.map_err(|error| error::read(&error))?;
        let mut all = Replication { targets, copies: copies.into_iter().map(|(copy, _)| copy).collect() };
        if let Some(others) = others.filter(|_| !(all.targets.is_empty() && all.copies.is_empty())) {
            let (mut silent, mut has_root) = (Vec::new(), true);
            for (group, report) in others.read::<Replication>("replication").await {
                match report {
                    Ok(report) => report.copies.into_iter().for_each(|part| add(&mut all.copies, &group.name, part)),
                    Err(error) => {
                        has_root &= group.id != GroupId::ROOT;
                        silent.push((group, trouble(&error)));
                    }
                }
            }
            silent.into_iter().for_each(|(group, reason)| self.add_silent(&mut all, (group, &reason), has_root));
        }
        all.copies.sort_by(|a, b| (&a.bucket, &a.target).cmp(&(&b.bucket, &b.target)));
        // The right to monitor shows no keys of objects.
        if self.authorizer.expect_cluster_right(context, Action::Administer).is_err() {
            all.copies.iter_mut().for_each(|copy| copy.problems.clear());
        }
        json(StatusCode::OK, &all)
    }

    pub(super) async fn change_replication(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
    ) -> S3Result<S3Response<Body>> {
        let (node, principal) = (&self.node, context.caller.name());
        match document(context, ("change of replication", SMALL_DOCUMENT_LEN_MAX))? {
            ReplicationChange::AddTarget(new) => {
                targets::add(node, principal, *new).await.map_err(|error| refused(&error))?;
            }
            ReplicationChange::Resync(resync) => {
                targets::resync(node, principal, &resync).await.map_err(|error| refused(&error))?;
                let map = node.map();
                let owns = |group: &&GroupInfo| map.route(&resync.bucket).is_some_and(|route| route.has(group.id));
                let owners: Vec<GroupInfo> =
                    others.iter().flat_map(|others| others.groups()).filter(owns).cloned().collect();
                for (others, group) in owners.iter().filter_map(|group| others.zip(Some(group))) {
                    others.repeat::<Replication>(group.id, "replication").await.map_err(|mut error| {
                        error.set_message(format!("In the group {}: {}", group.name, trouble(&error)));
                        error
                    })?;
                }
            }
            _ => return Err(s3_error!(NotImplemented, "This node does not know this change of replication.")),
        }
        self.list_copies(context, others).await
    }

    pub(super) async fn check_copy(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let request: Check = document(context, ("check", SMALL_DOCUMENT_LEN_MAX))?;
        let work = Box::pin(Checker::new(&self.node, &request).await.map_err(|error| refused(&error))?.run());
        let mut stopped = self.stopped.clone();
        let work = Box::pin(async move {
            tokio::select! {
                page = work => Ok(serde_json::to_vec(&page)?),
                Ok(_) = stopped.wait_for(|stopped| *stopped) => Err(StdError::from("the node is stopping")),
            }
        });
        let frames = futures::stream::unfold(Some(work), async |work| {
            let mut work = work?;
            Some(match tokio::time::timeout(KEEP_ALIVE_INTERVAL, &mut work).await {
                Ok(page) => (page.map(|page| Frame::data(Bytes::from(page))), None),
                Err(_) => (Ok(Frame::data(Bytes::from_static(b" "))), Some(work)),
            })
        });
        let mut response = S3Response::new(Body::http_body_unsync(StreamBody::new(frames)));
        set_type(&mut response, "application/json");
        // Otherwise nginx buffers the spaces.
        response.headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        Ok(response)
    }

    /// Marks the copies of a group that has not responded. Without the root, it is also unknown which of its buckets have rules.
    fn add_silent(&self, all: &mut Replication, (group, reason): (&GroupInfo, &str), has_root: bool) {
        let map = self.node.map();
        for (target, bucket) in all.targets.iter().flat_map(|target| target.buckets.iter().map(move |it| (target, it)))
        {
            let is_listed = all.copies.iter().any(|copy| (&copy.bucket, &copy.target) == (bucket, &target.name));
            let is_owner = map.route(bucket).map_or(group.id == GroupId::ROOT, |route| route.has(group.id));
            if is_owner && (is_listed || !has_root) {
                let (bucket, target, trouble) = (bucket.clone(), target.name.clone(), Some(reason.to_owned()));
                add(&mut all.copies, &group.name, BucketCopy { bucket, target, trouble, ..BucketCopy::default() });
            }
        }
    }
}

fn add(copies: &mut Vec<BucketCopy>, group: &str, mut part: BucketCopy) {
    part.trouble = part.trouble.map(|trouble| format!("in the group {group}: {trouble}"));
    match copies.iter_mut().find(|copy| (&copy.bucket, &copy.target) == (&part.bucket, &part.target)) {
        Some(copy) => status::add(copy, part),
        None => copies.push(part),
    }
}

pub(super) fn refused(reason: &ReplicationError) -> S3Error {
    let custom = |code, status| error::custom(code, status, error::sentence(&reason.to_string()));
    match reason {
        ReplicationError::Invalid(_) => custom("InvalidTarget", StatusCode::BAD_REQUEST),
        ReplicationError::NoRule(_) => custom("NoSuchReplicationRule", StatusCode::NOT_FOUND),
        ReplicationError::InUse(_) => custom("TargetInUse", StatusCode::CONFLICT),
        ReplicationError::Unusable(..) => custom("TargetUnusable", StatusCode::CONFLICT),
        ReplicationError::Write(reason) => error::write(reason),
        ReplicationError::Read(reason) => error::read(reason),
    }
}
