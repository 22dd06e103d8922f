//! The request pipeline of the S3 port. It authenticates and normalizes every request before s3s sees it, and completes every response.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use access::auth::{Authenticator, Identities, SignedIn, requires_v4};
use access::sts::{self, Sts};
use access::{Authorizer, ConditionValues, Document, GroupAccess, RequestContext, head_condition_values};
use admin::{DetachedChanges, rewrite_object_request};
use http::request::Parts;
use http::{Extensions, HeaderValue, Method, Request, Response, Version, header};
use http_body_util::{BodyExt as _, Limited};
use node::Node;
use percent_encoding::percent_decode_str;
use s3::{S3Api, SimpleRequest, form, scheme};
use s3s::service::S3Service;
use s3s::{Body, S3Result, s3_error};
use s3wire::body::{BodyFault, Inbound, Payload, RequestBody, discard};
use s3wire::elements::{ExtraElements, Verbatim, escape_carriage_returns};
use s3wire::forwarded::{Arrived, Forwarded};
use s3wire::groups::{GROUP_HEADER, no_such_group};
use s3wire::host::Domains;
use s3wire::limits::{DOCUMENT_LEN_MAX, UNRESERVED_LEN_MAX};
use s3wire::names::is_bucket_name;
use s3wire::request::{Address, Query, RequestIds, Resource, find, normalize};
use s3wire::response::of_error;
use s3wire::signature;
use s3wire::summary::HeadSummary;
use serving::{Metrics, Peer, PrivateCa, TrustedProxies};
use tokio::sync::watch::Receiver;
use tokio::time::timeout;

use crate::access_log::AccessLog;
use crate::cors::CorsHandler;
use crate::documents::Documents;
use crate::error_fields::Target;
use crate::limits::{KEEP_ALIVE_DELAY_FACTOR, KEEP_ALIVE_INTERVAL};
use crate::response::{self, CountedBody};
use crate::{health, hosts, https, keep_alive, minio_admin};

/// Serves the requests of this group.
#[derive(Clone)]
pub(crate) struct PipelineService(pub(crate) Arc<Pipeline>);

/// The stages that a request passes through.
pub(crate) struct Pipeline {
    pub(crate) authenticator: Authenticator,
    pub(crate) authorizer: Authorizer,
    pub(crate) documents: Documents,
    pub(crate) domains: Domains,
    pub(crate) node: Node,
    pub(crate) identities: Identities,
    pub(crate) s3: S3Api,
    pub(crate) service: S3Service,
    pub(crate) cors: CorsHandler,
    pub(crate) trusted_proxies: TrustedProxies,
    pub(crate) sts: Sts,
    pub(crate) changes: DetachedChanges,
    pub(crate) access_log: Option<AccessLog>,
    pub(crate) ids: RequestIds,
    pub(crate) metrics: Arc<Metrics>,
    /// The canonical ID of the owner of all buckets.
    pub(crate) owner_id: String,
    /// Whether the S3 port has TLS.
    pub(crate) is_secure: bool,
    /// The private CA, if the node uses it.
    pub(crate) ca: Option<Arc<PrivateCa>>,
    /// Time without a byte after which a request body counts as stalled.
    pub(crate) body_idle: Duration,
    /// Time after which a copy or a completion sends its status before its outcome.
    pub(crate) keep_alive_after: Duration,
    /// Becomes true when the ports drain.
    pub(crate) stopped: Receiver<bool>,
}

/// The next step for a request after its head has been read.
enum Plan {
    /// The response is ready, without an operation.
    Respond(Response<Body>),
    Call,
    /// A request that needs no parsing by s3s.
    CallSimple(SimpleRequest),
    /// A copy or a completion, which can outlast a client's read timeout.
    CallLong,
    /// A PUT of a bucket with a document. The tags of CreateBucket take a second command, which a disconnect must not prevent.
    CallDetached,
    /// A request that names a version by this ID from before an import. The response repeats it.
    CallOldVersion(HeaderValue),
    /// A form upload, rewritten as a PutObject.
    CallForm(Box<form::Success>),
}

impl PipelineService {
    /// `peer` is the address that the request came from. `groups` is `None` in a cluster of one group.
    pub(crate) async fn respond(
        &self,
        request: Request<RequestBody>,
        peer: Option<IpAddr>,
        groups: Option<Box<GroupAccess>>,
    ) -> Response<CountedBody> {
        let pipeline = &self.0;
        let in_flight = pipeline.metrics.request_started();
        let (mut head, incoming) = request.into_parts();
        let (target, version) = (Target::of(&head), head.version);
        let source = pipeline.see_through_proxy(&mut head, peer);
        let cors_request = pipeline.cors.note(&head);
        let mut context = RequestContext::new(pipeline.ids.draw(), Inbound::new(&head, incoming));
        (context.delegate, context.groups) = (head.extensions.remove(), groups);
        context.forwarded_for = Arrived::elapsed(&head.extensions);
        context.link = head.extensions.remove();
        let started = context.arrived;
        let logged = pipeline.access_log.as_ref().map(|log| log.begin(&head, source));
        if logged.is_some() {
            context.enable_logging();
        }
        let plan = pipeline.prepare(&mut head, source, &mut context).await;
        let context = Arc::new(context);
        let response = match plan.unwrap_or_else(|error| Plan::Respond(of_error(error))) {
            Plan::Respond(response) => response,
            Plan::CallSimple(request) => {
                let response = pipeline.s3.serve_simple(request, head, &context).await;
                context.drop_document();
                response
            }
            // Boxed, so that their size does not count for every request.
            Plan::Call => Box::pin(pipeline.call(head, &context)).await,
            Plan::CallLong => Box::pin(self.call_long(head, &context, &target)).await,
            Plan::CallDetached => Box::pin(self.call_detached(head, &context)).await,
            Plan::CallOldVersion(id) => {
                let mut response = Box::pin(pipeline.call(head, &context)).await;
                if let Some(shown) = response.headers_mut().get_mut(s3s::header::X_AMZ_VERSION_ID) {
                    *shown = id;
                }
                response
            }
            Plan::CallForm(success) => {
                let response = Box::pin(pipeline.call(head, &context)).await;
                context.set_operation("PostObject");
                success.respond(response)
            }
        };
        let mut response = pipeline.complete(response, &target, &context);
        if target.method != Method::OPTIONS {
            pipeline.cors.complete(&cors_request, &target.method, context.bucket(), response.headers_mut());
        }
        drop(context.take_form_file());
        finish_request_body(&context.inbound, version, &mut response);
        if pipeline.node.observe_request() && version <= Version::HTTP_11 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        let status = response.status();
        response.map(|body| CountedBody::new(body, in_flight, context, status, started, logged))
    }

    async fn call_detached(&self, head: Parts, context: &Arc<RequestContext>) -> Response<Body> {
        let (pipeline, context) = (Arc::clone(&self.0), Arc::clone(context));
        let change = Box::pin(async move { Ok(pipeline.call(head, &context).await) });
        self.0.changes.run(change, self.0.stopped.clone()).await.unwrap_or_else(of_error)
    }

    async fn call_long(&self, head: Parts, context: &Arc<RequestContext>, target: &Target) -> Response<Body> {
        let sends_error = keep_alive::reads_late_errors(&head.headers);
        let delay = self.0.keep_alive_after.saturating_mul(if sends_error { 1 } else { KEEP_ALIVE_DELAY_FACTOR });
        let (pipeline, called) = (Arc::clone(&self.0), Arc::clone(context));
        let mut work: keep_alive::Work = Box::pin(async move { pipeline.call(head, &called).await });
        // A request can still be denied until its operation begins. Sending 200 before then would hide that status.
        loop {
            match timeout(delay, &mut work).await {
                Ok(response) => return response,
                Err(_) if context.permission().is_ok() => break,
                Err(_) => {}
            }
        }
        let (pipeline, context, target) = (Arc::clone(&self.0), Arc::clone(context), target.clone());
        let completed = async move {
            let response = pipeline.complete(work.await, &target, &context);
            context.set_late_status(response.status());
            response
        };
        keep_alive::respond(Box::pin(completed), KEEP_ALIVE_INTERVAL, sends_error)
    }
}

impl Pipeline {
    /// Runs a GET or HEAD of an object on behalf of the website port, which counts and logs its own request.
    pub(crate) async fn read(
        &self,
        mut head: Parts,
        mut context: RequestContext,
    ) -> (Response<Body>, Arc<RequestContext>) {
        let (target, source) = (Target::of(&head), peer_of(&head.extensions));
        let plan = self.prepare(&mut head, source, &mut context).await;
        let context = Arc::new(context);
        let response = match plan.unwrap_or_else(|error| Plan::Respond(of_error(error))) {
            Plan::Respond(response) => response,
            Plan::CallSimple(request) => self.s3.serve_simple(request, head, &context).await,
            Plan::Call | Plan::CallLong | Plan::CallDetached | Plan::CallOldVersion(_) | Plan::CallForm(_) => {
                Box::pin(self.call(head, &context)).await
            }
        };
        (response::complete(response, &target.method, target.uri.path(), &context), context)
    }

    /// Runs this group's part of an operation that another node coordinates. The router has verified the caller.
    pub(crate) async fn respond_to_group(
        &self,
        name: &str,
        mut head: Parts,
        body: RequestBody,
        groups: Option<Box<GroupAccess>>,
    ) -> Response<CountedBody> {
        let (started, in_flight) = (Instant::now(), self.metrics.request_started());
        let mut context = RequestContext::new(self.ids.draw(), Arc::default());
        context.groups = groups;
        context.forwarded_for = Arrived::elapsed(&head.extensions);
        let logged = self.access_log.as_ref().map(|log| log.begin(&head, peer_of(&head.extensions)));
        if logged.is_some() {
            context.enable_logging();
        }
        let prepared = self.prepare_group_call(&mut head, body, &mut context).await;
        let context = Arc::new(context);
        let result = match prepared {
            Ok(()) => self.s3.serve_group_call(name, &context, head.headers).await,
            Err(error) => Err(error),
        };
        context.drop_document();
        let response = match result {
            Ok(response) => response::complete(self.charge(response), &head.method, head.uri.path(), &context),
            // The coordinator completes the error.
            Err(error) => {
                context.set_error_code(error.code().as_str());
                of_error(error)
            }
        };
        let status = response.status();
        response.map(|body| CountedBody::new(body, in_flight, context, status, started, logged))
    }

    async fn prepare_group_call(
        &self,
        head: &mut Parts,
        body: RequestBody,
        context: &mut RequestContext,
    ) -> S3Result<()> {
        context.set_signer(head.extensions.remove::<SignedIn>().map(|signed_in| (signed_in.signer, signed_in.caller)));
        let source = peer_of(&head.extensions);
        let secure = head.extensions.get::<Forwarded>().is_some_and(|forwarded| forwarded.is_secure);
        context.condition_values = ConditionValues { source, secure, ..head.extensions.remove().unwrap_or_default() };
        context.removed_headers = normalize(head, &Query::default(), None, &self.owner_id)?;
        context.summary = HeadSummary::of(&head.headers, context.signer.as_ref())?;
        let read = timeout(self.body_idle, Limited::new(body, DOCUMENT_LEN_MAX).collect()).await;
        let arguments = read.ok().and_then(Result::ok).ok_or_else(|| s3_error!(IncompleteBody))?;
        context.set_document(Document { bytes: arguments.to_bytes(), budget: None });
        Ok(())
    }

    /// Returns the client's address. If `peer` is a trusted proxy, the address and the scheme are those of its client. A gateway has
    /// done this by its own list.
    fn see_through_proxy(&self, head: &mut Parts, peer: Option<IpAddr>) -> Option<IpAddr> {
        if self.trusted_proxies.is_empty() || head.extensions.get::<Forwarded>().is_some() {
            return peer;
        }
        let (client, is_secure) = self.trusted_proxies.client(peer, self.is_secure, &head.headers);
        head.extensions.insert(Forwarded { client, is_secure, allows_administration: true, offer: None });
        client
    }

    fn complete(&self, mut response: Response<Body>, target: &Target, context: &RequestContext) -> Response<Body> {
        if response.status().is_client_error() {
            target.describe(&mut response, context, &self.node, &self.domains);
        }
        response::complete(response, &target.method, target.uri.path(), context)
    }

    /// Authenticates and normalizes a request, reads its document if it has one, and fills in its context. `source` is the client's
    /// address.
    async fn prepare(&self, head: &mut Parts, source: Option<IpAddr>, context: &mut RequestContext) -> S3Result<Plan> {
        if head.method == Method::OPTIONS {
            return Box::pin(self.cors.preflight(head)).await.map(Plan::Respond);
        }
        let (mut address, mut query) = (Address::of(head, &self.domains), Query::of(&head.uri));
        let signed_in = head.extensions.remove::<SignedIn>();
        if signed_in.is_none()
            && let Some(response) = health::probe(&self.node, head, &address, &query)
        {
            context.set_operation("Health");
            return Ok(Plan::Respond(response));
        }
        if https::asks_for_ca(head, &address) {
            context.set_operation("GetCaCertificate");
            return https::respond_with_ca(self.ca.as_deref(), &self.node, head).map(Plan::Respond);
        }
        if address.host_bucket.is_none() && head.uri.path().starts_with(minio_admin::PREFIX) {
            Box::pin(minio_admin::refuse(&self.node, head)).await?;
        }
        let forwarded = head.extensions.get::<Forwarded>();
        let secure = forwarded.map_or(self.is_secure, |forwarded| forwarded.is_secure);
        if signed_in.is_none() && sts::is_addressed(head, &address, &query) {
            // A denial of `sts:AssumeRole` may depend on the client's address or on TLS.
            let condition_values = head_condition_values(&head.headers, &context.removed_headers, None);
            context.condition_values = ConditionValues { source, secure, ..condition_values };
            return Box::pin(self.call_sts(head, &query, context)).await.map(Plan::Respond);
        }
        if address.resource == Resource::Native && context.groups.is_none() {
            expect_root(head)?;
        }
        let (mut plan, is_signed_in) = (Plan::Call, signed_in.is_some());
        if let Some(SignedIn { signer, caller }) = signed_in {
            context.set_signer(Some((signer, caller)));
        } else if let Some(parser) = form::parser(head, &address, &query)? {
            context.set_operation("PostObject");
            let body = (parser, Payload::of_form(&context.inbound, self.body_idle));
            let upload = Box::pin(form::accept(head, &address, body, &self.authenticator, scheme(secure))).await?;
            context.set_signer(upload.signer);
            context.set_form_file(upload.file);
            (address.resource, query, plan) =
                (Resource::Object, Query::default(), Plan::CallForm(Box::new(upload.success)));
        } else {
            context.set_signer(self.authenticator.verify_head(head, &query, address.host_bucket.as_deref()).await?);
        }
        if matches!(address.resource, Resource::Service | Resource::Bucket) && address.host_bucket.is_none() {
            Box::pin(hosts::refuse_misread(&self.node, &self.domains, head, &address, &query)).await?;
        }
        let signer = context.signer.as_ref();
        context.removed_headers = normalize(head, &query, signer, &self.owner_id)?;
        context.summary = HeadSummary::of(&head.headers, signer)?;
        if head.method == Method::PUT && find(&head.headers, "x-amz-copy-source").is_some() {
            Box::pin(self.s3.rewrite_copy_source(&mut head.headers, context)).await?;
        }
        self.s3.drop_void_acl(&mut head.headers, &query, context)?;
        // A request that another node has made has the values of its client's request.
        let relayed = if is_signed_in { head.extensions.remove::<ConditionValues>() } else { None };
        let condition_values =
            relayed.unwrap_or_else(|| head_condition_values(&head.headers, &context.removed_headers, signer));
        context.condition_values = ConditionValues { source, secure, ..condition_values };
        self.refuse_unprotected(&address, context)?;
        if head.method == Method::GET
            && matches!(address.resource, Resource::Service | Resource::Bucket)
            && query.get("events").is_some()
        {
            return Box::pin(self.listen(head, address, &query, context)).await.map(Plan::Respond);
        }
        self.plan_operation(plan, head, (&address, &query), context).await
    }

    /// Brings the key and the version of a normalized request into their stored form, reads its document, and chooses how to run it.
    async fn plan_operation(
        &self,
        mut plan: Plan,
        head: &mut Parts,
        (address, query): (&Address, &Query),
        context: &mut RequestContext,
    ) -> S3Result<Plan> {
        if address.resource == Resource::NativeObject {
            rewrite_object_request(head, context)?;
        }
        if matches!(address.resource, Resource::Object | Resource::NativeObject) {
            let host_bucket = address.host_bucket.as_deref();
            // Only such a path can have a key that starts with a slash.
            if head.uri.path().as_bytes().windows(2).any(|pair| matches!(pair, b"//" | b"%2")) {
                self.s3.rewrite_key(head, host_bucket)?;
            }
            if query.get("versionId").is_some()
                && let Some(id) = Box::pin(self.s3.rewrite_version(head, host_bucket, context)).await?
            {
                plan = Plan::CallOldVersion(id);
            }
        }
        if matches!(plan, Plan::Call)
            && let Some(request) = SimpleRequest::of(head, address.host_bucket.as_deref())
        {
            return Ok(Plan::CallSimple(request));
        }
        let is_completion = head.method == Method::POST && query.get("uploadId").is_some();
        if address.takes_document(&head.method, query) && context.inbound.is_unread() {
            let document = Box::pin(self.documents.read(&head.headers, context, is_completion)).await?;
            context.set_document(document);
            if head.method == Method::PUT && address.resource == Resource::Bucket {
                plan = Plan::CallDetached;
            }
        }
        let is_copy = head.method == Method::PUT && head.headers.contains_key("x-amz-copy-source");
        // Clients of the native routes rely on the status.
        if address.resource == Resource::Object
            && !address.takes_document(&Method::PUT, query)
            && (is_copy || is_completion)
        {
            plan = Plan::CallLong;
        }
        Ok(plan)
    }

    /// MinIO's listening call, which s3s does not route.
    async fn listen(
        &self,
        head: &Parts,
        address: Address,
        query: &Query,
        context: &RequestContext,
    ) -> S3Result<Response<Body>> {
        let in_path = || percent_decode_str(head.uri.path().trim_matches('/')).decode_utf8_lossy().into_owned();
        let bucket = (address.resource == Resource::Bucket).then(|| address.host_bucket.unwrap_or_else(in_path));
        if bucket.as_deref().is_some_and(|bucket| !is_bucket_name(bucket)) {
            return Err(s3_error!(InvalidBucketName));
        }
        let is_part = head.headers.contains_key(GROUP_HEADER);
        self.s3.listen(context, bucket.as_deref(), (query, is_part), self.stopped.clone()).await
    }

    /// The signature of an STS request covers its body, so the body is read first, within the limits for anonymous clients.
    async fn call_sts(&self, head: &Parts, query: &Query, context: &mut RequestContext) -> S3Result<Response<Body>> {
        if context.inbound.is_unread() {
            context.set_document(self.documents.read(&head.headers, context, false).await?);
        }
        let response = self.sts.respond((head, query), &self.authenticator, context).await;
        context.drop_document();
        Ok(response)
    }

    /// Refuses requests that the transport or the signature does not protect well enough.
    fn refuse_unprotected(&self, address: &Address, context: &RequestContext) -> S3Result<()> {
        if address.is_native() && context.signer.as_ref().is_some_and(|signer| signer.version == signature::Version::V2)
        {
            return Err(requires_v4());
        }
        if context.removed_headers.customer_keys.is_empty() {
            Ok(())
        } else if !context.condition_values.secure {
            Err(s3_error!(
                InvalidArgument,
                "Requests specifying Server Side Encryption with Customer provided keys must be made over a secure connection."
            ))
        } else if address.resource == Resource::Native {
            Err(s3_error!(InvalidArgument, "This route does not support customer-provided encryption keys."))
        } else {
            Ok(())
        }
    }

    async fn call(&self, mut head: Parts, context: &Arc<RequestContext>) -> Response<Body> {
        head.extensions.insert(Arc::clone(context));
        let is_read = head.method == Method::GET;
        let result = self.service.call(Request::from_parts(head, Body::from(context.document()))).await;
        context.drop_document();
        let mut response = result.unwrap_or_else(|error| of_error(s3wire::error::unbuildable(error)));
        Verbatim::apply(&mut response);
        ExtraElements::apply(&mut response);
        if context.operation().starts_with("List") || context.operation() == "DeleteObjects" {
            escape_carriage_returns(&mut response);
        }
        // GetObject has reserved its own memory.
        if is_read && context.operation() != "GetObject" { self.charge(response) } else { response }
    }

    /// Counts a long response, such as a listing, against the memory budget until the client has read it.
    fn charge(&self, response: Response<Body>) -> Response<Body> {
        let Some(bytes) = response.body().bytes().filter(|bytes| bytes.len() as u64 > UNRESERVED_LEN_MAX) else {
            return response;
        };
        match self.node.memory().charge(bytes) {
            Ok(bytes) => response.map(|_| Body::from(bytes)),
            Err(error) => of_error(s3wire::error::write(&error)),
        }
    }
}

/// The address that a request came from, if its extensions have it.
pub(crate) fn peer_of(extensions: &Extensions) -> Option<IpAddr> {
    extensions.get::<Peer>().map(|peer| peer.0)
}

/// A cluster of one group has only the root.
fn expect_root(head: &Parts) -> S3Result<()> {
    match head.headers.get(GROUP_HEADER) {
        Some(name) if name != "root" && name != "1" => Err(no_such_group()),
        _ => Ok(()),
    }
}

/// Handles a request body that was not read to its end. Closing the connection could reset it before the client reads the response, so
/// the rest is read and dropped. A client that waits for `100 Continue` sends no body, and its connection is closed.
pub(crate) fn finish_request_body(inbound: &Inbound, version: Version, response: &mut Response<Body>) {
    let Some(unread) = inbound.take_body().filter(|_| version <= Version::HTTP_11) else { return };
    let waits = inbound.expects_continue && inbound.received_len() == 0;
    if waits || inbound.fault() == Some(BodyFault::Stalled) {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        return;
    }
    discard(unread);
}
