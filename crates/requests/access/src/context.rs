//! The state of one request besides the input that s3s parses: its ID, caller, body, and what metrics and logs need.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use node::memory::Reservation;
use node::{AsOf, CachedObject};
use parking_lot::Mutex;
use s3s::{Body, S3Request, S3Result, s3_error};
use s3wire::body::{Inbound, Payload};
use s3wire::delegation::Delegate;
use s3wire::forwarded::SilenceWatch;
use s3wire::request::{RemovedHeaders, RequestId};
use s3wire::signature::Signer;
use s3wire::summary::HeadSummary;
use tokio::sync::OwnedSemaphorePermit;
use types::groups::Route;

use crate::auth::Caller;
use crate::permission::Permission;
use crate::policy::ConditionValues;

/// The state of one request. The pipeline and the operation share it through the request's extensions.
pub struct RequestContext {
    /// The request ID.
    pub id: RequestId,
    /// When the head was received.
    pub arrived: Instant,
    /// How long a write had by then been on its way from the gateway or node that its client sent it to.
    pub forwarded_for: Duration,
    /// The link that carries the body of a forwarded write.
    pub link: Option<SilenceWatch>,
    /// The request body.
    pub inbound: Arc<Inbound>,
    /// `None` for an anonymous request.
    pub signer: Option<Signer>,
    /// Who sent the request.
    pub caller: Caller,
    /// How the payload is signed, and the ID for retries.
    pub summary: HeadSummary,
    /// The headers that normalization took out of the head.
    pub removed_headers: RemovedHeaders,
    /// The values for policy conditions that come from the head and the connection.
    pub condition_values: ConditionValues,
    /// The stateless gateway that offers to handle the body.
    pub delegate: Option<Arc<Delegate>>,
    /// `None` in a cluster of one group.
    pub groups: Option<Box<GroupAccess>>,
    document: Mutex<Document>,
    form_file: Mutex<Option<Box<Payload>>>,
    memory: Mutex<Option<Reservation>>,
    operation: Mutex<&'static str>,
    permission: OnceLock<Permission>,
    shown: Mutex<Option<Arc<CachedObject>>>,
    as_of: OnceLock<AsOf>,
    late_status: OnceLock<StatusCode>,
    /// For the access log, if there is one: the bucket and the key, also of a request that is refused.
    target: Option<OnceLock<(String, Option<String>)>>,
    error_code: OnceLock<String>,
}

/// The normalized XML or JSON body of a request.
#[derive(Default)]
pub struct Document {
    /// The document.
    pub bytes: Bytes,
    /// Its share of the memory budget, which is freed with it.
    pub budget: Option<OwnedSemaphorePermit>,
}

/// Routes the requests that a node makes itself. `frontend` implements it.
#[async_trait::async_trait]
pub trait GroupCalls: Send + Sync {
    /// Serves a request here or in another group, as its target and its header `x-entangle-group` demand.
    async fn call(self: Arc<Self>, request: Request<Bytes>, origin: Option<String>) -> Response<Body>;

    /// Whether this node may serve a bucket with this route to a request from `origin`.
    fn admits(&self, route: &Route, origin: Option<&str>) -> bool;
}

/// What a request has of the other groups.
#[derive(Clone)]
pub struct GroupAccess {
    /// The node's router.
    pub calls: Arc<dyn GroupCalls>,
    /// The region in which the request has entered the cluster; `None` for this node's.
    pub origin: Option<String>,
    /// False behind a gateway that was started without `--allow-admin`.
    pub allows_administration: bool,
}

impl GroupAccess {
    /// Whether a bucket's location, if it is strict, admits the request.
    #[must_use]
    pub fn admits(&self, route: &Route) -> bool {
        self.calls.admits(route, self.origin.as_deref())
    }
}

impl RequestContext {
    /// The context of a request whose head has not been read yet.
    pub fn new(id: RequestId, inbound: Arc<Inbound>) -> Self {
        Self {
            id,
            arrived: Instant::now(),
            forwarded_for: Duration::ZERO,
            link: None,
            inbound,
            signer: None,
            caller: Caller::default(),
            summary: HeadSummary::default(),
            removed_headers: RemovedHeaders::default(),
            condition_values: ConditionValues::default(),
            delegate: None,
            groups: None,
            document: Mutex::default(),
            form_file: Mutex::default(),
            memory: Mutex::default(),
            operation: Mutex::new("Unknown"),
            permission: OnceLock::new(),
            shown: Mutex::default(),
            as_of: OnceLock::new(),
            late_status: OnceLock::new(),
            target: None,
            error_code: OnceLock::new(),
        }
    }

    /// For how long the request has been in the cluster, apart from the time in which its client sent the body.
    #[must_use]
    pub fn delay(&self) -> Duration {
        let delay = self.forwarded_for + self.arrived.elapsed().saturating_sub(self.inbound.awaited());
        delay.max(self.since_link_silence().unwrap_or_default())
    }

    /// The time since the link of a forwarded write fell silent, if it did. All of that time is delay.
    #[must_use]
    pub fn since_link_silence(&self) -> Option<Duration> {
        self.link.as_ref()?.since_silence()
    }

    /// Notes who signed the request; `None` for an anonymous one.
    pub fn set_signer(&mut self, signed: Option<(Signer, Caller)>) {
        if let Some((signer, caller)) = signed {
            (self.signer, self.caller) = (Some(signer), caller);
        }
    }

    /// Makes the context keep what only the access log needs.
    pub fn enable_logging(&mut self) {
        self.target = Some(OnceLock::new());
    }

    /// Notes the bucket and the key for the access log.
    pub fn set_target(&self, bucket: &str, key: Option<&str>) {
        if let Some(target) = &self.target {
            let _ = target.set((bucket.to_owned(), key.map(str::to_owned)));
        }
    }

    /// The bucket and the key, if the access log is on.
    pub fn target(&self) -> Option<&(String, Option<String>)> {
        self.target.as_ref()?.get()
    }

    /// Notes the S3 error code of the response. The first one stays.
    pub fn set_error_code(&self, code: &str) {
        let _ = self.error_code.set(code.to_owned());
    }

    /// The S3 error code of the response, if it is an error.
    pub fn error_code(&self) -> Option<&str> {
        self.error_code.get().map(String::as_str)
    }

    /// The context of a request that s3s passes on. The pipeline always adds one, so its absence is an internal error.
    pub fn of<T>(request: &S3Request<T>) -> S3Result<Arc<Self>> {
        request
            .extensions
            .get::<Arc<Self>>()
            .cloned()
            .ok_or_else(|| s3_error!(InternalError, "request without context"))
    }

    /// The length of the decoded payload, if the head declares it.
    pub fn payload_len(&self) -> Option<u64> {
        self.inbound.payload_len(&self.summary)
    }

    /// Takes the body. Its decoded length may be at most `len_max`, and it may pause for at most `idle`.
    pub fn take_payload(&self, idle: Duration, len_max: u64) -> Payload {
        Payload::new(&self.inbound, &self.summary, self.signer.as_ref(), idle, len_max)
    }

    /// The base for the permissions of a native request. It names no action yet: see [`Permission::to`].
    pub fn native_permission(&self) -> Permission {
        let mut condition_values = self.condition_values.clone();
        // These routes ignore the headers of S3 operations, so the headers must not satisfy a condition.
        condition_values.values.retain(|(name, _)| *name == "x-amz-content-sha256");
        Permission { caller: self.caller.clone(), condition_values, ..Permission::default() }
    }

    /// Notes how fresh the state was, for a read that is not linearizable.
    pub fn set_as_of(&self, as_of: AsOf) {
        let _ = self.as_of.set(as_of);
    }

    /// How fresh the state of a stale read was.
    pub fn as_of(&self) -> Option<AsOf> {
        self.as_of.get().copied()
    }

    /// Notes the permission that the access check granted.
    pub fn set_permission(&self, permission: Permission) {
        let _ = self.permission.set(permission);
    }

    /// The permission that the access check granted. Every operation runs after that check, so its absence is an internal error.
    pub fn permission(&self) -> S3Result<&Permission> {
        self.permission.get().ok_or_else(|| s3_error!(InternalError, "a request was not authorized"))
    }

    /// The bucket of the granted permission, if there is one.
    pub fn bucket(&self) -> Option<&str> {
        self.permission.get().map(|permission| permission.bucket.as_str()).filter(|bucket| !bucket.is_empty())
    }

    /// Notes the object that the response shows: its ACL and its tags decide whether the response is released.
    pub fn set_shown(&self, object: &Arc<CachedObject>) {
        *self.shown.lock() = Some(Arc::clone(object));
    }

    /// Takes the object that [`Self::set_shown`] has noted.
    pub fn take_shown(&self) -> Option<Arc<CachedObject>> {
        self.shown.lock().take()
    }

    /// Names the operation, for metrics and traces.
    pub fn set_operation(&self, operation: &'static str) {
        *self.operation.lock() = operation;
    }

    /// The name of the operation, or `Unknown` before routing.
    pub fn operation(&self) -> &'static str {
        *self.operation.lock()
    }

    /// Keeps the document that was read from the body.
    pub fn set_document(&self, document: Document) {
        *self.document.lock() = document;
    }

    /// The normalized document; empty if the request has none.
    pub fn document(&self) -> Bytes {
        self.document.lock().bytes.clone()
    }

    /// Frees the document and its share of the memory budget, once the operation has ended.
    pub fn drop_document(&self) {
        self.set_document(Document::default());
        self.memory.lock().take();
    }

    /// Keeps the memory of an upload reserved until the operation has ended, because a small body stays in memory until then.
    pub fn hold(&self, memory: Reservation) {
        *self.memory.lock() = Some(memory);
    }

    /// Keeps the unread file of a form upload for the operation.
    pub fn set_form_file(&self, file: Payload) {
        *self.form_file.lock() = Some(Box::new(file));
    }

    /// Whether the file of a form upload is still unread.
    pub fn has_form_file(&self) -> bool {
        self.form_file.lock().is_some()
    }

    /// The unread file of a form upload.
    pub fn take_form_file(&self) -> Option<Payload> {
        self.form_file.lock().take().map(|file| *file)
    }

    /// Notes the real outcome of an operation whose status 200 was sent in advance.
    pub fn set_late_status(&self, status: StatusCode) {
        let _ = self.late_status.set(status);
    }

    /// The real status of an operation whose status 200 was sent in advance.
    pub fn late_status(&self) -> Option<StatusCode> {
        self.late_status.get().copied()
    }
}
