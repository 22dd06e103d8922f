//! How an operation reaches the other groups of the cluster, as the caller of its own request. The group that is called authenticates
//! and authorizes that caller again.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, header};
use s3s::{Body, S3Result, s3_error};
use s3wire::forwarded::{Arrived, Forwarded};
use s3wire::groups::{CALLER, GROUP_HEADER, read_response};
use types::GroupId;

use crate::auth::relay;
use crate::context::RequestContext;

impl RequestContext {
    /// Sends a request to a group, which may be this node's own. The response may have any status.
    pub async fn call_group(&self, group: GroupId, mut request: Request<Bytes>) -> S3Result<Response<Body>> {
        request.headers_mut().insert(GROUP_HEADER, group.0.into());
        self.call_owner(request).await
    }

    /// Returns the body of a group's response, or the error in it.
    pub async fn fetch_from_group(
        &self,
        group: GroupId,
        method: Method,
        path_and_query: &str,
        body: Bytes,
    ) -> S3Result<Bytes> {
        let request = Request::builder().method(method).uri(path_and_query).body(body);
        let response = self.call_group(group, request.map_err(|_| s3_error!(InvalidURI))?).await?;
        Ok(read_response(response).await?.into_body())
    }

    /// Sends a request to the group that owns what it names. Unless it has a time of arrival, it gets that of this request: with a
    /// new one, a step of a delayed request would undo what was written meanwhile.
    pub async fn call_owner(&self, mut request: Request<Bytes>) -> S3Result<Response<Body>> {
        let groups = self.groups.as_ref().ok_or_else(|| s3_error!(InternalError, "the cluster has only one group"))?;
        let values = self.permission().map_or(&self.condition_values, |permission| &permission.condition_values);
        let len = request.body().len();
        let headers = request.headers_mut();
        headers.insert(CALLER, relay(self.signer.as_ref(), &self.caller, Some(values)));
        // An address cannot be read as the name of a bucket.
        headers.insert(header::HOST, HeaderValue::from_static("127.0.0.1"));
        headers.insert(header::CONTENT_LENGTH, len.into());
        request.extensions_mut().insert(Forwarded {
            client: self.condition_values.source,
            is_secure: self.condition_values.secure,
            allows_administration: groups.allows_administration,
            offer: None,
        });
        request.extensions_mut().get_or_insert(Arrived::ago(self.delay()));
        Ok(Arc::clone(&groups.calls).call(request, groups.origin.clone()).await)
    }
}
