//! The raw body of a request. A reader takes it from here, and puts it back if it stops early.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use http::header::{EXPECT, TRANSFER_ENCODING};
use http::request::Parts;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{BodyFault, RequestBody};
use crate::limits::{REFUSED_BODY_IDLE_TIMEOUT, REFUSED_BODY_LEN_MAX, REFUSED_BODY_TIMEOUT};
use crate::summary::{HeadSummary, PayloadHash};

/// A request body, with what its head says about it and how much of it has been read.
#[derive(Debug, Default)]
pub struct Inbound {
    /// The client waits for `100 Continue` before it sends the body.
    pub expects_continue: bool,
    /// Bytes of the body on the wire, if the head declares them.
    pub declared_len: Option<u64>,
    /// The transport marks the end of the body: chunked transfer encoding, or an HTTP/2 stream.
    pub is_delimited: bool,
    body: Mutex<Option<RequestBody>>,
    fault: Mutex<Option<BodyFault>>,
    received_len: AtomicU64,
    awaited_ns: AtomicU64,
}

impl Inbound {
    /// Wraps the body of the request with this head.
    pub fn new(head: &Parts, body: RequestBody) -> Arc<Self> {
        let is_chunked = head.headers.contains_key(TRANSFER_ENCODING);
        let length = head.headers.get(http::header::CONTENT_LENGTH);
        Arc::new(Self {
            expects_continue: head
                .headers
                .get(EXPECT)
                .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue")),
            declared_len: length.and_then(|value| value.to_str().ok()?.trim().parse().ok()),
            is_delimited: is_chunked || head.version >= http::Version::HTTP_2,
            body: Mutex::new(Some(body).filter(|body| !body.is_end_stream())),
            ..Self::default()
        })
    }

    /// The length of the decoded payload, if the request head declares it.
    pub fn payload_len(&self, summary: &HeadSummary) -> Option<u64> {
        match summary.payload {
            PayloadHash::Chunked(_) => summary.decoded_len,
            PayloadHash::Unsigned | PayloadHash::Sha256(_) => self.declared_len,
        }
    }

    /// Whether the body is here: it is not empty, and no reader has taken it.
    pub fn is_unread(&self) -> bool {
        self.body.lock().is_some()
    }

    /// Takes the body, if it is here.
    pub fn take_body(&self) -> Option<RequestBody> {
        self.body.lock().take()
    }

    /// Puts back a body that was not read to its end, so that the pipeline can drain it.
    pub(super) fn put_body_back(&self, body: RequestBody) {
        *self.body.lock() = Some(body);
    }

    /// Notes why the body failed; the first reason stays.
    pub(super) fn set_fault(&self, fault: BodyFault) {
        self.fault.lock().get_or_insert(fault);
    }

    /// Why reading the body failed, if it did.
    pub fn fault(&self) -> Option<BodyFault> {
        self.fault.lock().clone()
    }

    /// Counts bytes of the body that this process, or a gateway in its place, has received.
    pub fn add_received(&self, len: usize) {
        self.received_len.fetch_add(len as u64, Ordering::Relaxed);
    }

    /// Waits for more of the body, and counts that time as the client's.
    pub async fn await_client<T>(&self, more: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let received = more.await;
        self.awaited_ns.fetch_add(u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        received
    }

    /// For how long the request has waited for its client.
    pub fn awaited(&self) -> Duration {
        Duration::from_nanos(self.awaited_ns.load(Ordering::Relaxed))
    }

    /// Bytes of the body that were read from the wire.
    pub fn received_len(&self) -> u64 {
        self.received_len.load(Ordering::Relaxed)
    }
}

/// Reads and drops the rest of a request body, within limits of size and time.
pub fn discard(mut unread: RequestBody) {
    if matches!(unread, RequestBody::Buffered(_)) {
        return;
    }
    tokio::spawn(async move {
        let drained = async {
            let mut len = 0;
            while let Ok(Some(Ok(frame))) = timeout(REFUSED_BODY_IDLE_TIMEOUT, unread.frame()).await {
                len += frame.data_ref().map_or(0, |data| data.len() as u64);
                if len > REFUSED_BODY_LEN_MAX {
                    break;
                }
            }
        };
        // If the body has not ended by then, dropping it closes the connection.
        let _ = timeout(REFUSED_BODY_TIMEOUT, drained).await;
    });
}
