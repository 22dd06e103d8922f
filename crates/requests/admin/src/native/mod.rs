//! The native routes under `/_entangle/v1/`. They share the port and the signatures of S3, on hosts that name no bucket.

mod audit;
mod autopilot;
mod backup;
mod backup_schedule;
mod check;
mod detached;
mod disks;
mod erase;
mod groups;
mod import;
mod inherited;
mod inline_limit;
mod jobs;
mod keys;
mod kms_keys;
mod leading_slash;
mod locations;
mod members;
mod move_checks;
mod move_keys;
mod moves;
mod objects;
mod operate;
mod others;
mod outcome;
mod plan;
mod qkd;
mod receipt;
mod removal;
mod replication;
mod rights;
mod roles;
mod route;
mod seal;
mod snapshots;
mod storage;
mod strict;
mod targets;
mod timeline;
mod transaction;
mod upgrade;
mod usage;
mod watch;
mod zones;

use std::sync::Arc;

use access::{Authorizer, RequestContext};
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use hyper::http::Extensions;
use node::{Node, ProofError};
use percent_encoding::percent_decode_str;
use s3s::route::S3Route;
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error};
use s3wire::error;
use s3wire::forwarded::Forwarded;
use s3wire::host::Domains;
use s3wire::response::printable;
use s3wire::transaction::Transactions;
use tokio::sync::watch::Receiver;

use crate::host::HostReport;
use crate::limits::SETTINGS_CATCH_UP_TIMEOUT;
use crate::status::{self, LinksReport};
use crate::tokens::TokenIssuer;
pub(crate) use audit::kind_name;
pub use detached::DetachedChanges;
pub use objects::rewrite_object_request;
use others::Others;
pub(crate) use rights::describe_rights;
use route::Route;

/// The prefix of every native path.
pub(crate) const ROOT: &str = "/_entangle";

/// Serves the native routes. It is a custom route of the s3s service.
#[derive(Clone)]
pub struct NativeRoutes {
    /// The node that serves the requests.
    pub node: Node,
    /// Authorizes the requests.
    pub authorizer: Authorizer,
    /// Runs changes of several steps.
    pub changes: DetachedChanges,
    /// Runs transactions.
    pub transactions: Arc<dyn Transactions>,
    /// The domains of virtual-hosted buckets. Such a host has no native routes.
    pub domains: Domains,
    /// Whether anonymous clients may read the ledger.
    pub ledger_public: bool,
    /// The links to other nodes, at a node of a cluster.
    pub links: Option<LinksReport>,
    /// The node's machine and ports.
    pub host: HostReport,
    /// Issues tokens, at a node of a cluster.
    pub tokens: Option<TokenIssuer>,
    /// Becomes true when the ports drain, which ends all watches.
    pub stopped: Receiver<bool>,
}

impl NativeRoutes {
    async fn respond(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let context = RequestContext::of(&request)?;
        let path = request.uri.path().to_owned();
        let route = Route::of(&path).ok_or_else(no_such_route)?;
        let forwarded = request.extensions.get::<Forwarded>();
        if forwarded.is_some_and(|forwarded| !forwarded.allows_administration) && !route.is_data() {
            return Err(refused_at_gateway());
        }
        if let Some(group) = self.retired_group(route, &request.headers).filter(|_| request.method == Method::GET) {
            return Box::pin(self.read_inherited(group, request.uri.clone())).await;
        }
        let is_for_cluster = path
            .strip_prefix("/_entangle/v1/")
            .is_some_and(|route| s3wire::groups::is_root_write(&request.method, route));
        let others = if is_for_cluster {
            Others::all(&self.node, &context)
        } else {
            Others::of(&self.node, &context, &request.headers)
        };
        let others = others.as_ref();
        if request.method == Method::GET && route.reads_local_settings() && self.node.ready().is_ok() {
            // Behind a load balancer, another member has made the caller's last change. Without a quorum the local state must do.
            let _ = tokio::time::timeout(SETTINGS_CATCH_UP_TIMEOUT, Box::pin(self.node.catch_up_shared())).await;
        }
        // Rare routes with large futures are boxed. Otherwise every request would allocate and copy the largest future.
        match (request.method.clone(), route) {
            (Method::POST, Route::Transaction) => Box::pin(self.transact(&context, request)).await,
            (Method::GET, Route::Outcome) => self.outcome(&context, &request).await,
            (Method::GET, Route::Status) => self.status_response(has_parameter(&request.uri, "members")).await,
            (Method::GET, Route::Activity) => {
                let members = Box::pin(self.node.activity()).await;
                json(StatusCode::OK, &serde_json::json!({ "members": members }))
            }
            (Method::GET, Route::Timeline) => json(StatusCode::OK, &timeline::list(&self.node, &request.uri)?),
            (Method::GET, Route::Jobs) => json(StatusCode::OK, &jobs::list(&self.node)),
            (Method::GET, Route::Checkpoint) => {
                let node = &self.node;
                let checkpoint = if asks_for_witnesses(&request.uri) {
                    node.witnessed_checkpoint()
                } else {
                    node.catch_up_checkpoint().await;
                    node.checkpoint()
                };
                if checkpoint.is_empty() {
                    return Err(not_in_ledger());
                }
                Ok(text(checkpoint.to_vec()))
            }
            (Method::GET, Route::Policy) => Ok(text(self.node.policy().into_bytes())),
            (Method::GET, Route::Handover(epoch)) => self.node.handover(epoch).map(text).ok_or_else(not_in_ledger),
            (Method::GET, Route::Founding(group)) => Box::pin(self.founding(types::GroupId(group))).await,
            (Method::GET, Route::Tile(path)) => {
                let mut tile = self.node.tile(path);
                if matches!(tile, Err(ProofError::NotFound)) {
                    // The caller's checkpoint may be that of another member, which was ahead.
                    let _ =
                        tokio::time::timeout(SETTINGS_CATCH_UP_TIMEOUT, Box::pin(self.node.catch_up_shared())).await;
                    self.node.catch_up_checkpoint().await;
                    tile = self.node.tile(path);
                }
                tile.map(tile_response).map_err(|error| proof(&error))
            }
            (Method::GET, Route::Receipt(object)) => self.receipt(&context, object, request.uri.query()).await,
            (Method::GET, Route::Proof(order)) => self.proof(order, asks_for_witnesses(&request.uri)).await,
            (Method::GET, Route::Place(order)) => self.place(order).await,
            (Method::POST, Route::Erasures) => Box::pin(self.erase(&context, others, &request.uri)).await,
            (Method::GET, Route::Erasure(order)) => self.erasure(order).await,
            (Method::GET, Route::Keys) => Box::pin(self.list_keys(others)).await,
            (Method::POST, Route::Keys) => Box::pin(self.add_key(&context)).await,
            (Method::GET, Route::Key(key)) => Box::pin(self.show_key(others, &decode(key)?)).await,
            (Method::PUT, Route::Key(key)) => Box::pin(self.update_key(&context, others, &decode(key)?)).await,
            (Method::POST, Route::SecretCheck(key)) => self.check_secret(&context, &decode(key)?),
            (Method::POST, Route::KeySecret(key)) => Box::pin(self.rotate_secret(&context, &decode(key)?)).await,
            (Method::POST, Route::AccessCheck) => Box::pin(self.check_request(&context)).await,
            (Method::GET, Route::Strict) => Box::pin(self.show_strict()).await,
            (Method::PUT, Route::Strict) => Box::pin(self.set_strict(&context)).await,
            (Method::GET, Route::KmsKeys) => Box::pin(self.list_kms_keys()).await,
            (Method::GET, Route::KmsKey(name)) => Box::pin(self.check_kms_key(&decode(name)?)).await,
            (Method::PUT, Route::KmsKey(name)) => Box::pin(self.put_kms_key(&context, &decode(name)?)).await,
            (Method::DELETE, Route::KmsKey(name)) => Box::pin(self.remove_kms_key(&context, &decode(name)?)).await,
            (Method::GET, Route::Roles) => Box::pin(self.list_roles()).await,
            (Method::GET, Route::Role(name)) => Box::pin(self.show_role(&decode(name)?)).await,
            (Method::PUT, Route::Role(name)) => Box::pin(self.put_role(&context, &decode(name)?)).await,
            (Method::DELETE, Route::Role(name)) => Box::pin(self.remove_role(&context, &decode(name)?)).await,
            (Method::POST, Route::Rotation) => Box::pin(self.rotate_cluster_keys(&context)).await,
            (Method::POST, Route::Release) => Box::pin(self.release(&context)).await,
            (Method::GET, Route::Log) => Box::pin(self.search_log(&request.uri)).await,
            (Method::GET, Route::Usage) => Box::pin(self.list_usage(&context, others)).await,
            (Method::PUT, Route::Quota(bucket)) => Box::pin(self.put_quota(&context, others, &decode(bucket)?)).await,
            (Method::PUT, Route::LeadingSlash(bucket)) => {
                Box::pin(self.put_leading_slash(&context, others, &decode(bucket)?)).await
            }
            (Method::PUT, Route::InlineLimit(bucket)) => {
                Box::pin(self.put_inline_limit(&context, others, &decode(bucket)?)).await
            }
            (Method::GET, Route::Groups) => Box::pin(self.list_groups(others)).await,
            (Method::POST, Route::Groups) => Box::pin(self.add_group(&context)).await,
            (method, Route::Group(path)) => {
                Box::pin(self.change_group(&context, others, (method, &request.uri, path))).await
            }
            (Method::GET, Route::GroupNames) => Box::pin(self.group_names()).await,
            (Method::GET, Route::BucketGroups(bucket)) => {
                Box::pin(self.bucket_groups(&decode(bucket)?, &request.uri)).await
            }
            (Method::GET, Route::Moves) => Box::pin(self.list_moves(others.is_some())).await,
            (Method::POST, Route::Move(bucket)) => {
                Box::pin(self.start_move(&context, &decode(bucket)?, has_parameter(&request.uri, "force"))).await
            }
            (Method::DELETE, Route::Move(bucket)) => Box::pin(self.cancel_move(&context, decode(bucket)?)).await,
            (Method::GET, Route::Locations) => Box::pin(self.list_locations()).await,
            (Method::POST, Route::Locations) => Box::pin(self.add_location(&context)).await,
            (Method::DELETE, Route::Location(name)) => Box::pin(self.remove_location(&context, decode(name)?)).await,
            (Method::GET, Route::Members) => self.list_members(),
            (Method::POST, Route::Members) => Box::pin(self.change_members(&context)).await,
            (Method::GET, Route::Plan) => Box::pin(self.cluster_plan()).await,
            (Method::POST, Route::Upgrade) => Box::pin(self.upgrade(others)).await,
            (Method::GET, Route::Maintenance) => Box::pin(self.current_members()).await,
            (Method::POST, Route::Maintenance) => Box::pin(self.maintain(&context, is_forced(&request.uri))).await,
            (Method::GET, Route::Qkd) => Box::pin(self.qkd_policies()).await,
            (Method::POST, Route::Qkd) => Box::pin(self.set_qkd_policy(&context)).await,
            (Method::GET, Route::Gateways) => {
                json(StatusCode::OK, &self.links.as_ref().map(LinksReport::gateways).unwrap_or_default())
            }
            (Method::POST, Route::Tokens) => Box::pin(self.issue_token(&context)).await,
            (Method::DELETE, Route::Token(id)) => Box::pin(self.revoke_token(&context, id)).await,
            (Method::POST, Route::Backup) => Box::pin(self.export(&context, keys::principal(&request))).await,
            (method, Route::BackupSchedule(part)) => Box::pin(self.backup_schedule(&context, method, part)).await,
            (Method::GET, Route::LastBackup) => self.backup_key(),
            (Method::POST, Route::LastBackup) => Box::pin(self.record_backup(&context)).await,
            (Method::GET, Route::Scrub) => self.scrub_status(),
            (Method::POST, Route::Scrub) => Box::pin(self.start_scrub(&context)).await,
            (Method::DELETE, Route::Scrub) => self.cancel_scrub(&context),
            (Method::GET, Route::Storage) => Box::pin(self.storage()).await,
            (Method::POST, Route::Storage) => Box::pin(self.change_storage(&context, others)).await,
            (Method::GET, Route::Seal) => Box::pin(self.key_seal(request.uri.query())).await,
            (Method::POST, Route::Seal) => Box::pin(self.change_key_seal(&context, true)).await,
            (Method::DELETE, Route::Seal) => Box::pin(self.change_key_seal(&context, false)).await,
            (Method::GET, Route::Disks) => self.list_disks(),
            (Method::POST, Route::Disks) => {
                let is_named = request.headers.contains_key(api::groups::MEMBER_HEADER)
                    || request.extensions.get::<FromConsole>().is_some();
                Box::pin(self.change_disk(&context, forwarded.is_some() && !is_named, is_forced(&request.uri))).await
            }
            (Method::GET, Route::Targets) => Box::pin(self.list_targets(others)).await,
            (Method::POST, Route::Targets) => Box::pin(self.change_target(&context, others)).await,
            (Method::GET, Route::Replication) => Box::pin(self.list_copies(&context, others)).await,
            (Method::POST, Route::Replication) => Box::pin(self.change_replication(&context, others)).await,
            (Method::POST, Route::ReplicationCheck) => Box::pin(self.check_copy(&context)).await,
            (Method::GET, Route::Watch) => self.watch(&context, &request).await,
            (Method::GET, Route::Zones) => self.list_zones(),
            (Method::POST, Route::Zones) => Box::pin(self.put_zone(&context, request)).await,
            (_, Route::Import(path)) => Box::pin(self.import(&context, request, path)).await,
            (_, Route::Autopilot(part)) => Box::pin(self.autopilot(&context, request, part)).await,
            (_, Route::Snapshots(path)) => Box::pin(self.snapshots(&context, request, path)).await,
            (Method::DELETE, Route::Key(key)) => Box::pin(self.remove_key(&context, &decode(key)?)).await,
            _ => Err(s3_error!(MethodNotAllowed)),
        }
    }

    async fn status_response(&self, asks_members: bool) -> S3Result<S3Response<Body>> {
        let (node, links) = (&self.node, self.links.as_ref());
        let status =
            if asks_members { Box::pin(status::with_members(node, links)).await } else { status::of(node, links) };
        json(StatusCode::OK, &status::NativeStatus::new(node, status, &self.host))
    }
}

impl NativeRoutes {
    fn is_native(&self, uri: &Uri, headers: &HeaderMap) -> bool {
        let native = uri.path().strip_prefix(ROOT).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        native && self.bucket_of_host(uri, headers).is_none()
    }

    fn bucket_of_host(&self, uri: &Uri, headers: &HeaderMap) -> Option<String> {
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
        self.domains.bucket(host.or_else(|| uri.authority().map(http::uri::Authority::as_str))?)
    }
}

#[async_trait::async_trait]
impl S3Route for NativeRoutes {
    fn is_match(&self, _method: &Method, uri: &Uri, headers: &HeaderMap, _extensions: &mut Extensions) -> bool {
        self.is_native(uri, headers)
    }

    async fn check_access(&self, request: &mut S3Request<Body>) -> S3Result<()> {
        let context = RequestContext::of(request)?;
        request.credentials = context.caller.credentials().cloned();
        let route = Route::of(request.uri.path());
        if let Some(route) = route {
            context.set_operation(route.operation());
        }
        if self.ledger_public && route.is_some_and(Route::is_ledger) {
            return Ok(());
        }
        if context.caller.is_anonymous() {
            return Err(s3_error!(AccessDenied));
        }
        let route = route.ok_or_else(no_such_route)?;
        // An operator must be able to see why a restored root waits, and no group can report to it before its release.
        if !(matches!(route, Route::Release) || (request.method.is_safe() && route.shows_health())) {
            self.node.check_key_is_current(context.caller.name()).map_err(|unknown| error::write(&unknown))?;
        }
        if context.caller.is_scheduled_backup() {
            // Its requests come through the loopback port or from another node, and never directly to the S3 port.
            let is_allowed = route.serves_backup(&request.method)
                && request.extensions.get::<Forwarded>().is_some()
                && self.expects_backup()?;
            return if is_allowed { Ok(()) } else { Err(s3_error!(AccessDenied)) };
        }
        match route.right().action(&request.method) {
            Some(action) => Box::pin(self.authorizer.authorize_on_cluster(&context, action)).await,
            None => Ok(()),
        }
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        if request.method.is_safe() || !Route::of(request.uri.path()).is_some_and(Route::has_several_steps) {
            return self.respond(request).await.map_err(printable);
        }
        let routes = self.clone();
        self.changes
            .run(Box::pin(async move { routes.respond(request).await.map_err(printable) }), self.stopped.clone())
            .await
    }
}

fn refused_at_gateway() -> S3Error {
    s3_error!(
        AccessDenied,
        "Administration through a gateway is refused. Use a member, or start the gateway with --allow-admin and a \
         token that is not data-only."
    )
}

fn no_such_route() -> S3Error {
    error::custom("NoSuchRoute", StatusCode::NOT_FOUND, "There is no such native route; docs/native.md lists them.")
}

fn not_in_ledger() -> S3Error {
    error::custom("NotInLedger", StatusCode::NOT_FOUND, "The ledger does not contain this yet.")
}

fn proof(error: &ProofError) -> S3Error {
    match error {
        ProofError::Path(_) | ProofError::NotFound => not_in_ledger(),
        ProofError::Lost => error::custom("LedgerGap", StatusCode::GONE, error::sentence(&error.to_string())),
        ProofError::Read(reason) => {
            tracing::error!(%reason, "the ledger could not be read");
            s3_error!(
                ServiceUnavailable,
                "The ledger cannot be read; `entangle scrub` names what is damaged or unreachable."
            )
        }
    }
}

/// Whether the query has the parameter `witnessed`, with any value.
fn asks_for_witnesses(uri: &Uri) -> bool {
    has_parameter(uri, "witnessed")
}

fn has_parameter(uri: &Uri, wanted: &str) -> bool {
    form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).any(|(name, _)| name == wanted)
}

fn is_forced(uri: &Uri) -> bool {
    form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes())
        .any(|(name, value)| name == "force" && value == "true")
}

/// Decodes a percent-encoded path segment.
fn decode(piece: &str) -> S3Result<String> {
    let decoded = percent_decode_str(piece).decode_utf8().map_err(|_| s3_error!(InvalidURI))?;
    Ok(decoded.into_owned())
}

fn set_type(response: &mut S3Response<Body>, content_type: &'static str) {
    response.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
}

fn tile_response(tile: bytes::Bytes) -> S3Response<Body> {
    let mut response = S3Response::new(Body::from(tile));
    set_type(&mut response, "application/octet-stream");
    // Tiles of one width never change.
    let immutable = HeaderValue::from_static("max-age=31536000, immutable");
    response.headers.insert(header::CACHE_CONTROL, immutable);
    response
}

fn text(bytes: Vec<u8>) -> S3Response<Body> {
    let mut response = S3Response::new(Body::from(bytes));
    set_type(&mut response, "text/plain; charset=utf-8");
    response
}

fn json(status: StatusCode, value: &impl serde::Serialize) -> S3Result<S3Response<Body>> {
    let bytes = serde_json::to_vec(value).map_err(S3Error::internal_error)?;
    let mut response = S3Response::with_status(Body::from(bytes), status);
    set_type(&mut response, "application/json");
    Ok(response)
}

/// Parses the JSON body of a request; an empty body reads as `null`. `what` names the document in error messages.
fn document<T: serde::de::DeserializeOwned>(context: &RequestContext, (what, len_max): (&str, usize)) -> S3Result<T> {
    let body = context.document();
    if body.len() > len_max {
        return Err(s3_error!(MaxMessageLengthExceeded));
    }
    let body = if body.is_empty() { b"null" } else { body.as_ref() };
    serde_json::from_slice(body).map_err(|error| s3_error!(InvalidArgument, "The body is not a valid {what}: {error}"))
}

/// Marks a request that this node's own console has passed on. Unlike a gateway, it cannot have meant another node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FromConsole;
