//! Requests to the other groups, for routes that describe or change the whole cluster. They are made as the route's own caller.

use std::sync::Arc;
use std::time::Instant;

use access::RequestContext;
use api::groups::GROUP_HEADER;
use bytes::Bytes;
use futures::future::join_all;
use http::{HeaderMap, Method, Request};
use node::Node;
use s3s::{S3Error, S3Result, s3_error};
use s3wire::forwarded::Arrived;
use s3wire::groups::read_response;
use serde::Serialize;
use serde::de::DeserializeOwned;
use types::GroupId;
use types::groups::{GroupInfo, GroupState, Map};

use super::ROOT;
use crate::limits::GROUP_REPORT_TIMEOUT;

/// The other groups, as one request sees them.
pub(super) struct Others<'a> {
    context: &'a RequestContext,
    map: Arc<Map>,
    own: GroupId,
}

impl<'a> Others<'a> {
    /// `None` in a cluster of one group, and for a request that names a group, which gets only that group's part.
    pub(super) fn of(node: &Node, context: &'a RequestContext, headers: &HeaderMap) -> Option<Self> {
        if headers.contains_key(GROUP_HEADER) { None } else { Self::all(node, context) }
    }

    /// For a change of the whole cluster, whatever group its request names. `None` in a cluster of one group.
    pub(super) fn all(node: &Node, context: &'a RequestContext) -> Option<Self> {
        node.has_groups().then(|| Self { context, map: node.map(), own: node.group_id() })
    }

    /// Reads a route in every other group that has a node, all at once.
    pub(super) async fn read<T: DeserializeOwned>(&self, route: &str) -> Vec<(&GroupInfo, S3Result<T>)> {
        let reads = self.groups().map(|group| async move {
            let read = tokio::time::timeout(GROUP_REPORT_TIMEOUT, self.read_in(group.id, route)).await;
            let timed_out = |_| s3_error!(ServiceUnavailable, "The group {} did not respond in time.", group.name);
            (group, read.map_err(timed_out).and_then(|read| read))
        });
        join_all(reads.collect::<Vec<_>>()).await
    }

    /// Reads a route in one group, which may be this node's own.
    pub(super) async fn read_in<T: DeserializeOwned>(&self, group: GroupId, route: &str) -> S3Result<T> {
        self.call(group, Method::GET, route, Bytes::new()).await
    }

    /// Sends the request's own body to a route of one group.
    pub(super) async fn repeat<T: DeserializeOwned>(&self, group: GroupId, route: &str) -> S3Result<T> {
        self.call(group, Method::POST, route, self.context.document()).await
    }

    /// As [`Self::repeat`], for a group that may have executed the request already. With the request's time of arrival, the
    /// repetition would be refused as overtaken by that execution.
    pub(super) async fn repeat_as_new<T: DeserializeOwned>(&self, group: GroupId, route: &str) -> S3Result<T> {
        let request = Request::post(format!("{ROOT}/v1/{route}")).extension(Arrived(Instant::now()));
        let request = request.body(self.context.document()).map_err(|_| s3_error!(InvalidURI))?;
        let response = self.context.call_group(group, request).await?;
        let json = read_response(response).await?.into_body();
        serde_json::from_slice(&json).map_err(S3Error::internal_error)
    }

    /// Sends a document to a route of one group.
    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        group: GroupId,
        route: &str,
        document: &(impl Serialize + Sync),
    ) -> S3Result<T> {
        let body = serde_json::to_vec(document).map_err(S3Error::internal_error)?;
        self.call(group, Method::POST, route, body.into()).await
    }

    /// The other groups that have a node.
    pub(super) fn groups(&self) -> impl Iterator<Item = &GroupInfo> {
        self.map.groups.iter().filter(|group| group.id != self.own && group.state != GroupState::Waiting)
    }

    async fn call<T: DeserializeOwned>(&self, group: GroupId, method: Method, route: &str, body: Bytes) -> S3Result<T> {
        let response = self.context.fetch_from_group(group, method, &format!("{ROOT}/v1/{route}"), body).await?;
        serde_json::from_slice(&response).map_err(S3Error::internal_error)
    }
}

/// Why a group gave no result, for a field of a response.
pub(super) fn trouble(error: &S3Error) -> String {
    error.message().unwrap_or_else(|| error.code().as_str()).to_owned()
}
