//! Takes each request to the group that serves it, before anything authenticates it. A cluster of one group routes only the
//! native requests that name another member.
//!
//! | step | module |
//! | --- | --- |
//! | what the request needs, from its head | `need`, `native` |
//! | the keys in the body of a form or a native request | `peek` |
//! | the group that has it | `locate` |
//! | the hop to that group | `relay` |
//!
//! A request from another node is returned as misrouted, and that node looks for the owner again. It is forwarded only if its
//! bucket ignores the leading slash of its key: the sender may not know that setting, and so cannot find the shard.

mod locate;
mod metrics;
pub mod native;
pub mod need;
mod peek;
mod relay;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use access::auth::SignedIn;
use access::{GroupAccess, GroupCalls};
use bytes::Bytes;
use futures::future::BoxFuture;
use gateway::{Delivery, Groups};
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body::Body as _;
use hyper::body::Incoming;
use s3s::{Body, S3Error, S3Result, s3_error};
use s3wire::body::RequestBody;
use s3wire::error;
use s3wire::forwarded::{Arrived, Forwarded};
use s3wire::groups::{self, CALLER, Hint, INTERNAL_PREFIX, MISROUTED, Origin, ROUTE, WEBSITE};
use serving::Peer;
use tokio::sync::Semaphore;
use types::GroupId;
use types::groups::Route;

use crate::cors::CorsRequest;
use crate::limits::{FORWARDED_LEN_MAX, REROUTE_TIMEOUT};
use crate::pipeline::{PipelineService, peer_of};
use crate::response::CountedBody;
use crate::website::{self, WebsiteService};
use locate::{Locator, Step};
pub(crate) use metrics::ForwardedCounts;
use need::{Need, Plan};
use relay::Relay;

/// The pause before the third attempt to find a bucket's group. Later pauses are longer.
const REROUTE_PAUSE: Duration = Duration::from_millis(20);

/// Serves S3 requests, whoever has sent them.
#[derive(Clone)]
pub(crate) struct RouterService(Arc<Router>);

/// The service of one connection to the S3 port.
pub(crate) struct ClientService {
    pub(crate) router: RouterService,
    pub(crate) peer: Peer,
}

/// The service of the website port.
#[derive(Clone)]
pub(crate) struct WebsiteRouter {
    pub(crate) router: RouterService,
    pub(crate) local: WebsiteService,
}

/// Who has given a request to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    /// A client, directly or through the console.
    Client,
    /// A browser on the website port.
    Visitor,
    Gateway,
    /// Another member of this group. It is treated like a gateway, but may name the user of its console.
    Member,
    /// A node of another group.
    Node,
    /// An operation at this node.
    Own,
}

struct Router {
    pipeline: PipelineService,
    locator: Locator,
    relay: Relay,
    /// A permit for each byte of the request bodies that are held for routing and forwarding.
    memory: Arc<Semaphore>,
}

/// The way by which a request has come.
struct Arrival {
    sender: Sender,
    /// The region in which it has entered the cluster; `None` for this node's.
    origin: Option<String>,
    /// It comes from a gateway that learns routes.
    wants_hint: bool,
    /// It is for the website of a bucket.
    is_visit: bool,
}

/// The result of offering a request to one group.
enum Attempt {
    Done(Response<CountedBody>),
    /// The request has had no effect.
    Again(Request<RequestBody>),
    /// The router responds with an error, to a request with this unread body.
    Refused(S3Error, Option<Request<RequestBody>>),
}

impl RouterService {
    pub(crate) fn new(pipeline: PipelineService, groups: Option<Arc<dyn Groups>>, counts: ForwardedCounts) -> Self {
        let node = &pipeline.0.node;
        let memory = Arc::new(Semaphore::new(FORWARDED_LEN_MAX.min(node.memory().plan().documents_len)));
        let (locator, relay) = (Locator::new(node.clone()), Relay::new(groups, counts, Arc::clone(&memory)));
        Self(Arc::new(Router { pipeline, locator, relay, memory }))
    }

    /// `forwarded` is the header `entangle-forwarded` of a gateway or a node.
    pub(crate) async fn respond(
        &self,
        request: Request<RequestBody>,
        sender: Sender,
        forwarded: Option<HeaderValue>,
    ) -> Response<CountedBody> {
        let names_caller = sender == Sender::Member && request.headers().contains_key(CALLER);
        if sender != Sender::Node && !names_caller && !self.0.needs_routing(&request) {
            let peer = peer_of(request.extensions());
            return self.0.pipeline.respond(request, peer, None).await;
        }
        let origin = forwarded.as_ref().and_then(groups::origin_of);
        let wants_hint = sender == Sender::Gateway && origin.is_some();
        let origin = match origin {
            Some(Origin::Region(region)) => Some(region),
            Some(Origin::Member) | None => None,
        };
        // Boxed, so that its size does not count for the requests of a single group.
        Box::pin(self.0.route(request, Arrival { sender, origin, wants_hint, is_visit: false })).await
    }
}

impl Router {
    fn needs_routing(&self, request: &Request<RequestBody>) -> bool {
        let node = &self.pipeline.0.node;
        node.has_groups() || native::names_other_member(node, request)
    }

    async fn route(self: &Arc<Self>, request: Request<RequestBody>, mut arrival: Arrival) -> Response<CountedBody> {
        let (mut head, mut body) = request.into_parts();
        if matches!(arrival.sender, Sender::Client | Sender::Gateway) {
            head.headers.remove(CALLER);
        }
        if matches!(arrival.sender, Sender::Client | Sender::Gateway | Sender::Member) {
            head.headers.remove(WEBSITE);
        }
        arrival.is_visit = head.headers.contains_key(WEBSITE);
        let (method, uri, cors) = (head.method.clone(), head.uri.clone(), self.pipeline.0.cors.note(&head));
        let refuse = |error, unread| self.refuse(error, (&method, &uri, &cors), unread, &arrival);
        let arrived = head.extensions.get::<Arrived>().map_or_else(Instant::now, |arrived| arrived.0);
        let plan = match self.plan(&head, &mut body, &arrival).await {
            Ok(plan) => plan,
            Err(error) => return refuse(error, Some(Request::from_parts(head, body))),
        };
        // The wait for the client's body does not delay a write. Every lookup does, also those of the plan.
        if !method.is_safe() {
            head.extensions.insert(Arrived(arrived + plan.awaited));
        }
        let (mut request, started) = (Request::from_parts(head, body), Instant::now());
        for number in 0_u32.. {
            // A node that was sent here tries again by itself, and may know of a newer route.
            let is_last = if arrival.sender == Sender::Node { number > 0 } else { started.elapsed() > REROUTE_TIMEOUT };
            if number > 1 {
                tokio::time::sleep(REROUTE_PAUSE * number.min(10)).await;
            }
            let stored = self.locator.without_leading_slash(&plan.need, uri.path());
            let step = self.locator.step(
                stored.as_ref().unwrap_or(&plan.need),
                arrival.origin.as_deref(),
                arrival.sender != Sender::Node,
                number > 0,
            );
            let node = &self.pipeline.0.node;
            let step = step.await.map(|step| match step {
                Step::Here if plan.member.is_some_and(|member| member != node.replica().0) => {
                    Step::Group(node.group_id())
                }
                step => step,
            });
            let attempt = match step {
                Err(error) => Attempt::Refused(error, Some(request)),
                Ok(Step::RefuseIfExists(bucket, error)) => {
                    let missing = Box::pin(self.expect_in_root(&bucket)).await.err();
                    Attempt::Refused(missing.unwrap_or(error), Some(request))
                }
                Ok(Step::Here) => self.serve(request, &plan.need, &arrival).await,
                Ok(Step::Group(group)) if arrival.sender != Sender::Node || stored.is_some() => {
                    self.forward(request, group, &plan, &arrival).await
                }
                Ok(Step::Group(_) | Step::Wait) => Attempt::Again(request),
            };
            request = match attempt {
                Attempt::Done(response) => return response,
                Attempt::Refused(error, unread) => return refuse(error, unread),
                Attempt::Again(request) if is_last => return refuse(groups::wrong_group(), Some(request)),
                Attempt::Again(request) => request,
            };
        }
        refuse(groups::wrong_group(), Some(request))
    }

    async fn plan(&self, head: &Parts, body: &mut RequestBody, arrival: &Arrival) -> S3Result<Plan> {
        let pipeline = &self.pipeline.0;
        let mut plan = need::of(pipeline, head, matches!(arrival.sender, Sender::Node | Sender::Own))?;
        // The sender may already know that the named group is removed, and that this one has inherited its ledger.
        if arrival.sender == Sender::Node
            && matches!(plan.need, Need::Named { group, .. } if group != pipeline.node.group_id())
        {
            pipeline.node.refresh_map().await.map_err(|error| error::write(&error))?;
            plan = need::of(pipeline, head, true)?;
        }
        if plan.peek.is_none() {
            return Ok(plan);
        }
        let peeker = peek::Peeker { pipeline, locator: &self.locator, memory: &self.memory };
        Box::pin(peeker.complete(plan, head, body, arrival.sender != Sender::Node)).await
    }

    /// Asks the root whether a bucket exists. The client's own request is not sent, because its location may forbid that.
    async fn expect_in_root(&self, bucket: &str) -> S3Result<()> {
        let pipeline = &self.pipeline.0;
        let request = Request::head(format!("/{bucket}")).body(RequestBody::Buffered(Bytes::new()));
        let request =
            request.ok().filter(|_| catalog::is_bucket_name(bucket)).ok_or_else(|| s3_error!(NoSuchBucket))?;
        match self.relay.send(pipeline, request, (GroupId::ROOT, None), &pipeline.node.config().region).await {
            Delivery::Served(response) if response.status() == StatusCode::NOT_FOUND => Err(s3_error!(NoSuchBucket)),
            Delivery::Served(response) if !response.status().is_server_error() => Ok(()),
            Delivery::Served(_) | Delivery::Unreachable => Err(self.locator.unreachable(GroupId::ROOT, None)),
            Delivery::Misrouted(_) => Err(groups::wrong_group()),
            Delivery::Failed(error) => Err(error),
        }
    }

    /// Serves a request in this group. The state may turn out to be newer than the one that the request was routed by.
    async fn serve(self: &Arc<Self>, request: Request<RequestBody>, need: &Need, arrival: &Arrival) -> Attempt {
        let (mut head, body) = request.into_parts();
        if let Err(error) = self.expect_current(&head, need) {
            return Attempt::Refused(error, Some(Request::from_parts(head, body)));
        }
        let whole = match &body {
            _ if arrival.sender == Sender::Node => None,
            RequestBody::Buffered(bytes) => Some(bytes.clone()),
            body => body.is_end_stream().then(Bytes::new),
        };
        let copy = whole.map(|bytes| Request::from_parts(head.clone(), RequestBody::Buffered(bytes)));
        if let Some(caller) = head.headers.remove(CALLER)
            && let Err(error) = Box::pin(self.accept_caller(&mut head, &caller)).await
        {
            return Attempt::Refused(error, Some(Request::from_parts(head, body)));
        }
        let is_read = head.method.is_safe();
        let mut response = self.run(head, body, arrival).await;
        let has_failed = response.status() == StatusCode::NOT_FOUND || (is_read && response.status().as_u16() >= 400);
        // Only the root knows that a bucket does not exist.
        let is_misrouted = response.headers().contains_key(MISROUTED)
            || (response.status() == StatusCode::NOT_FOUND && self.locator.has_lost(need))
            || (has_failed && self.locator.has_given_away(need));
        match copy {
            _ if !is_misrouted => Attempt::Done(response),
            _ if !need.is_reroutable() => {
                response.headers_mut().remove(MISROUTED);
                Attempt::Done(response)
            }
            Some(request) => Attempt::Again(request),
            None => Attempt::Refused(groups::wrong_group(), None),
        }
    }

    /// Without the root's recent changes, a group may accept a key that has been revoked.
    fn expect_current(&self, head: &Parts, need: &Need) -> S3Result<()> {
        let node = &self.pipeline.0.node;
        // An administrator must be able to end the wait of a restored root. The native routes check that its key is current.
        let is_about_cluster = matches!(need, Need::Here | Need::Root | Need::Named { bucket: None, .. });
        if !(matches!(need, Need::Probe) || (is_about_cluster && head.uri.path().starts_with(native::PREFIX))) {
            node.check_root_recovery().map_err(|waiting| error::write(&waiting))?;
        }
        let Err(outdated) = node.check_root_contact() else { return Ok(()) };
        let is_stale = || node.standing().is_ok_and(|standing| standing.is_some_and(|standing| standing.is_stale));
        match (need, head.uri.path().strip_prefix(native::PREFIX)) {
            (Need::Probe, _) | (Need::Here | Need::Named { .. }, Some("status")) => Ok(()),
            // An administrator may have to repair the cluster while the root is away.
            (Need::Here | Need::Named { bucket: None, .. }, Some(_))
                if !is_stale() || node.allows_stale_administration() =>
            {
                Ok(())
            }
            _ => Err(error::write(&outdated)),
        }
    }

    async fn accept_caller(&self, head: &mut Parts, header: &HeaderValue) -> S3Result<()> {
        let relayed = self.pipeline.0.authenticator.verify_relayed(header).await?;
        if let Some(signed_in) = relayed.signed_in {
            head.extensions.insert::<SignedIn>(signed_in);
        }
        if let Some(values) = relayed.condition_values {
            head.extensions.insert(values);
        }
        Ok(())
    }

    async fn run(self: &Arc<Self>, head: Parts, body: RequestBody, arrival: &Arrival) -> Response<CountedBody> {
        let forwarded = head.extensions.get::<Forwarded>().copied();
        let groups = Some(Box::new(GroupAccess {
            calls: Arc::clone(self) as Arc<dyn GroupCalls>,
            origin: arrival.origin.clone(),
            allows_administration: forwarded.is_none_or(|forwarded| forwarded.allows_administration),
        }));
        if let Some(bucket) = head.headers.get(WEBSITE).and_then(|bucket| bucket.to_str().ok()).map(str::to_owned) {
            let is_secure = forwarded.is_some_and(|forwarded| forwarded.is_secure);
            return Box::pin(website::respond(&self.pipeline.0, head, Some(bucket), is_secure, groups)).await;
        }
        let is_trusted = matches!(arrival.sender, Sender::Node | Sender::Own);
        if is_trusted && need::is_internal(&self.pipeline.0, &head) {
            let name = head.uri.path().trim_start_matches(INTERNAL_PREFIX).to_owned();
            return Box::pin(self.pipeline.0.respond_to_group(&name, head, body, groups)).await;
        }
        let peer = peer_of(&head.extensions);
        self.pipeline.respond(Request::from_parts(head, body), peer, groups).await
    }

    async fn forward(&self, request: Request<RequestBody>, group: GroupId, plan: &Plan, arrival: &Arrival) -> Attempt {
        let pipeline = &self.pipeline.0;
        let (in_flight, version) = (pipeline.metrics.request_started(), request.version());
        let origin = arrival.origin.as_deref().unwrap_or(&pipeline.node.config().region);
        let mut response = match self.relay.send(pipeline, request, (group, plan.member), origin).await {
            Delivery::Served(response) => response,
            Delivery::Misrouted(Some(request)) if plan.need.is_reroutable() => return Attempt::Again(*request),
            Delivery::Misrouted(_) => return Attempt::Refused(groups::wrong_group(), None),
            Delivery::Unreachable => return Attempt::Refused(self.locator.unreachable(group, plan.member), None),
            Delivery::Failed(error) => return Attempt::Refused(error, None),
        };
        if let Some(bucket) = plan.need.bucket().filter(|_| response.status().is_success()) {
            self.locator.confirm(bucket, group);
        }
        if arrival.wants_hint
            && let Some(bucket) = plan.need.bucket()
            && let Some(route) = self.locator.known_route(bucket)
        {
            let (bucket, origin, domains) = (bucket.to_owned(), origin.to_owned(), pipeline.domains.names().to_vec());
            let hint = Hint { bucket, route, group: pipeline.node.group_id(), origin, domains };
            response.headers_mut().insert(ROUTE, groups::to_header(&hint));
        }
        if pipeline.node.observe_request() && version <= http::Version::HTTP_11 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        // The owner counts and logs the request, so no key of another group reaches this node's disk.
        Attempt::Done(response.map(|body| CountedBody::uncounted(body, in_flight)))
    }

    fn refuse(
        &self,
        error: S3Error,
        (method, uri, cors): (&http::Method, &http::Uri, &CorsRequest),
        unread: Option<Request<RequestBody>>,
        arrival: &Arrival,
    ) -> Response<CountedBody> {
        let pipeline = &self.pipeline.0;
        let in_flight = pipeline.metrics.request_started();
        let is_returned =
            arrival.sender == Sender::Node && error.headers().is_some_and(|set| set.contains_key(MISROUTED));
        let mut response = if arrival.is_visit && !is_returned {
            website::refusal(&error, method)
        } else {
            s3wire::response::refuse(error, method, uri.path(), pipeline.ids.draw())
        };
        if !is_returned {
            response.headers_mut().remove(MISROUTED);
            if !arrival.is_visit && method != http::Method::OPTIONS {
                pipeline.cors.complete(cors, method, None, response.headers_mut());
            }
            in_flight.ended("Routing", response.status().as_u16(), Duration::ZERO, 0, 0);
        }
        if let Some((head, body)) = unread.map(Request::into_parts) {
            crate::pipeline::finish_request_body(&s3wire::body::Inbound::new(&head, body), head.version, &mut response);
        }
        response.map(|body| CountedBody::uncounted(body, in_flight))
    }
}

#[async_trait::async_trait]
impl GroupCalls for Router {
    async fn call(self: Arc<Self>, mut request: Request<Bytes>, origin: Option<String>) -> Response<Body> {
        if let Some(client) = request.extensions().get::<Forwarded>().and_then(|forwarded| forwarded.client) {
            request.extensions_mut().insert(Peer(client));
        }
        let arrival = Arrival { sender: Sender::Own, origin, wants_hint: false, is_visit: false };
        self.route(request.map(RequestBody::Buffered), arrival).await.map(Body::http_body_unsync)
    }

    fn admits(&self, route: &Route, origin: Option<&str>) -> bool {
        self.locator.admits(route, origin)
    }
}

impl hyper::service::Service<Request<Incoming>> for ClientService {
    type Response = Response<CountedBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let (router, peer, mut request) = (self.router.clone(), self.peer, request.map(RequestBody::Streamed));
        if !router.0.needs_routing(&request) {
            return Box::pin(async move { Ok(router.0.pipeline.respond(request, Some(peer.0), None).await) });
        }
        // The router may forward the request, with the address.
        request.extensions_mut().insert(peer);
        Box::pin(async move { Ok(router.respond(request, Sender::Client, None).await) })
    }
}

impl WebsiteRouter {
    /// Only the groups of a bucket have its website configuration, so one of them serves the whole visit.
    async fn respond(self, mut head: Parts) -> Response<CountedBody> {
        let pipeline = &self.router.0.pipeline.0;
        let (bucket, is_secure) = self.local.identify(pipeline, &mut head);
        let named = bucket.as_deref().filter(|_| pipeline.node.has_groups() && head.method.is_safe());
        let Some(named) = named.and_then(|bucket| HeaderValue::from_str(bucket).ok()) else {
            return website::respond(pipeline, head, bucket, is_secure, None).await;
        };
        for name in [CALLER, header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::EXPECT] {
            head.headers.remove(name);
        }
        head.headers.insert(WEBSITE, named);
        let client = peer_of(&head.extensions);
        head.extensions.insert(Forwarded { client, is_secure, allows_administration: false, offer: None });
        self.router.respond(Request::from_parts(head, RequestBody::Buffered(Bytes::new())), Sender::Visitor, None).await
    }
}

impl hyper::service::Service<Request<Incoming>> for WebsiteRouter {
    type Response = Response<CountedBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move { Ok(service.respond(request.into_parts().0).await) })
    }
}
