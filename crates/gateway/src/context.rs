//! What the gateway knows of one request beside the input that s3s parses: its id, its signer, its body, and what it turned out to be.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use http::StatusCode;
use node::memory::Reservation;
use node::{AsOf, CachedObject};
use parking_lot::Mutex;
use s3s::{S3Request, S3Result, s3_error};

use crate::access::{Circumstances, Claim};
use crate::auth::{Caller, Signer};
use crate::body::{Document, Inbound, Payload};
use crate::delegation::Delegate;
use crate::preflight::{PayloadHash, Preflight};
use crate::request::SetAside;

/// The id of a request, as `x-amz-request-id` shows it: 16 upper-case hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestId([u8; 16]);

impl RequestId {
    /// The digits.
    pub(crate) fn as_str(&self) -> &str {
        core::str::from_utf8(&self.0).expect("hex digits are ASCII")
    }
}

/// The address that a connection comes from, among the extensions of its requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer(pub(crate) IpAddr);

/// Draws request ids: a permutation of a counter, so that no two of a process are equal.
#[derive(Debug)]
pub(crate) struct RequestIds {
    seed: u64,
    next: AtomicU64,
}

impl RequestIds {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, next: AtomicU64::new(0) }
    }

    pub(crate) fn draw(&self) -> RequestId {
        const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
        // SplitMix64's finaliser: a bijection on 64 bits.
        let mut word =
            self.seed.wrapping_add(self.next.fetch_add(1, Ordering::Relaxed).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^= word >> 31;
        let mut digits = [0; 16];
        for (digit, byte) in digits.chunks_exact_mut(2).zip(word.to_be_bytes()) {
            digit[0] = DIGITS[usize::from(byte >> 4)];
            digit[1] = DIGITS[usize::from(byte & 15)];
        }
        RequestId(digits)
    }
}

/// State of one request, shared between the edge and the operation through the request's extensions.
pub(crate) struct RequestContext {
    /// Its id.
    pub(crate) id: RequestId,
    pub(crate) inbound: Arc<Inbound>,
    /// `None` for an anonymous request.
    pub(crate) signer: Option<Signer>,
    pub(crate) caller: Caller,
    /// What the head said, checked.
    pub(crate) preflight: Preflight,
    pub(crate) aside: SetAside,
    /// What the head says that rules of access can speak of.
    pub(crate) about: Circumstances,
    /// The stateless gateway that offers to handle the body.
    pub(crate) delegate: Option<Arc<Delegate>>,
    document: Mutex<Document>,
    form_file: Mutex<Option<Box<Payload>>>,
    memory: Mutex<Option<Reservation>>,
    operation: Mutex<&'static str>,
    claim: OnceLock<Claim>,
    shown: Mutex<Option<Arc<CachedObject>>>,
    as_of: OnceLock<AsOf>,
    late_status: OnceLock<StatusCode>,
    /// For the access log, if there is one: the bucket and the key, also of a request that is refused.
    target: Option<OnceLock<(String, Option<String>)>>,
    error_code: OnceLock<String>,
}

impl RequestContext {
    /// The context of a request whose head has not been read yet.
    pub(crate) fn new(id: RequestId, inbound: Arc<Inbound>) -> Self {
        Self {
            id,
            inbound,
            signer: None,
            caller: Caller::default(),
            preflight: Preflight::default(),
            aside: SetAside::default(),
            about: Circumstances::default(),
            delegate: None,
            document: Mutex::default(),
            form_file: Mutex::default(),
            memory: Mutex::default(),
            operation: Mutex::new("Unknown"),
            claim: OnceLock::new(),
            shown: Mutex::default(),
            as_of: OnceLock::new(),
            late_status: OnceLock::new(),
            target: None,
            error_code: OnceLock::new(),
        }
    }

    /// Notes who signed the request; `None` for an anonymous one.
    pub(crate) fn set_signer(&mut self, signed: Option<(Signer, Caller)>) {
        if let Some((signer, caller)) = signed {
            (self.signer, self.caller) = (Some(signer), caller);
        }
    }

    /// Makes the context keep what only the access log needs.
    pub(crate) fn enable_logging(&mut self) {
        self.target = Some(OnceLock::new());
    }

    pub(crate) fn set_target(&self, bucket: &str, key: Option<&str>) {
        if let Some(target) = &self.target {
            let _ = target.set((bucket.to_owned(), key.map(str::to_owned)));
        }
    }

    pub(crate) fn target(&self) -> Option<&(String, Option<String>)> {
        self.target.as_ref()?.get()
    }

    pub(crate) fn set_error_code(&self, code: &str) {
        let _ = self.error_code.set(code.to_owned());
    }

    pub(crate) fn error_code(&self) -> Option<&str> {
        self.error_code.get().map(String::as_str)
    }

    /// The context of a request that s3s passed on. `None` cannot happen to a request that came in through
    /// the edge; it answers as an internal error.
    pub(crate) fn of<T>(request: &S3Request<T>) -> S3Result<Arc<Self>> {
        request
            .extensions
            .get::<Arc<Self>>()
            .cloned()
            .ok_or_else(|| s3_error!(InternalError, "request without context"))
    }

    /// Length of the decoded payload, if the head declares it.
    pub(crate) fn payload_len(&self) -> Option<u64> {
        match self.preflight.payload {
            PayloadHash::Chunked(_) => self.preflight.decoded_len,
            PayloadHash::Unsigned | PayloadHash::Sha256(_) => self.inbound.declared_len,
        }
    }

    /// Notes as of when the answer is known to have everything, where the request did not want to wait for all that there is.
    pub(crate) fn set_as_of(&self, as_of: AsOf) {
        let _ = self.as_of.set(as_of);
    }

    pub(crate) fn as_of(&self) -> Option<AsOf> {
        self.as_of.get().copied()
    }

    /// Notes what the request was let in for.
    pub(crate) fn set_claim(&self, claim: Claim) {
        let _ = self.claim.set(claim);
    }

    /// What the request was let in for. `None` cannot happen to an operation; it answers as an internal error.
    pub(crate) fn claim(&self) -> S3Result<&Claim> {
        self.claim.get().ok_or_else(|| s3_error!(InternalError, "a request was not authorized"))
    }

    /// The bucket that the request was let in to, if that is known.
    pub(crate) fn bucket(&self) -> Option<&str> {
        self.claim.get().map(|claim| claim.bucket.as_str()).filter(|bucket| !bucket.is_empty())
    }

    /// Notes the object that the response shows: its ACL and its tags decide whether the response is released.
    pub(crate) fn set_shown(&self, object: &Arc<CachedObject>) {
        *self.shown.lock() = Some(Arc::clone(object));
    }

    pub(crate) fn take_shown(&self) -> Option<Arc<CachedObject>> {
        self.shown.lock().take()
    }

    /// Names the operation, for metrics and traces.
    pub(crate) fn set_operation(&self, operation: &'static str) {
        *self.operation.lock() = operation;
    }

    pub(crate) fn operation(&self) -> &'static str {
        *self.operation.lock()
    }

    pub(crate) fn set_document(&self, document: Document) {
        *self.document.lock() = document;
    }

    /// The normalized document; empty if the request has none.
    pub(crate) fn document(&self) -> Bytes {
        self.document.lock().bytes.clone()
    }

    /// Frees the document and its share of the memory budget, once the operation has ended.
    pub(crate) fn drop_document(&self) {
        self.set_document(Document::default());
        self.memory.lock().take();
    }

    /// Keeps the memory of an upload reserved until the operation has ended, because a small body stays in memory until then.
    pub(crate) fn hold(&self, memory: Reservation) {
        *self.memory.lock() = Some(memory);
    }

    pub(crate) fn set_form_file(&self, file: Payload) {
        *self.form_file.lock() = Some(Box::new(file));
    }

    pub(crate) fn has_form_file(&self) -> bool {
        self.form_file.lock().is_some()
    }

    /// The unread file of a form upload.
    pub(crate) fn take_form_file(&self) -> Option<Payload> {
        self.form_file.lock().take().map(|file| *file)
    }

    /// Notes the real outcome of an operation whose status 200 was sent in advance.
    pub(crate) fn set_late_status(&self, status: StatusCode) {
        let _ = self.late_status.set(status);
    }

    pub(crate) fn late_status(&self) -> Option<StatusCode> {
        self.late_status.get().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_ids_differ() {
        let ids = RequestIds::new(7);
        let mut drawn: Vec<_> = (0..1000).map(|_| ids.draw().as_str().to_owned()).collect();
        assert!(drawn.iter().all(|id| id.len() == 16 && id.bytes().all(|b| b.is_ascii_hexdigit())));
        drawn.sort();
        drawn.dedup();
        assert_eq!(drawn.len(), 1000);
    }
}
