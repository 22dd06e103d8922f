//! A request body that can be sent to another member, as long as little of it was read.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use s3wire::body::{Inbound, RequestBody};

/// Bytes of a body that are kept for another attempt.
const KEPT_LEN_MAX: usize = 256 * 1024;

/// The body of a client's request.
#[derive(Clone)]
pub(crate) struct Replay(Arc<Mutex<Source>>);

struct Source {
    /// `None` once it has ended or failed.
    incoming: Option<RequestBody>,
    kept: Vec<Bytes>,
    read_len: usize,
    /// `kept` no longer has all that was read.
    is_partly_dropped: bool,
    has_failed: bool,
    /// Only the newest attempt may read.
    attempt: u32,
    /// Nothing is read until the member has sent `100 Continue`.
    is_held: bool,
    /// The client waits for `100 Continue` too. Reading sends it.
    client_waits: bool,
    held_reader: Option<Waker>,
    /// Has the body once the gateway receives it itself.
    diverted: Option<Arc<Inbound>>,
}

/// The body for one attempt.
pub(crate) struct Attempt {
    source: Replay,
    number: u32,
    /// Kept pieces that this attempt has sent.
    sent: usize,
}

#[derive(Debug, thiserror::Error)]
#[error("the request body ended early")]
pub(crate) struct Aborted;

impl Replay {
    pub(crate) fn new(incoming: RequestBody, is_held: bool, client_waits: bool) -> Self {
        Self(Arc::new(Mutex::new(Source {
            incoming: Some(incoming).filter(|body| !body.is_end_stream()),
            kept: Vec::new(),
            read_len: 0,
            is_partly_dropped: false,
            has_failed: false,
            attempt: 0,
            is_held,
            client_waits,
            held_reader: None,
            diverted: None,
        })))
    }

    /// The body from its start. `None` if that is no longer available.
    pub(crate) fn attempt(&self) -> Option<Attempt> {
        let mut source = self.0.lock();
        if source.is_partly_dropped || source.has_failed || source.diverted.is_some() {
            return None;
        }
        source.attempt += 1;
        Some(Attempt { source: self.clone(), number: source.attempt, sent: 0 })
    }

    /// Reads the whole body. `None` if it is longer than `len_max` or takes longer than `time_max`; the next attempt then sends it all.
    pub(crate) async fn gather(&self, len_max: usize, time_max: Duration) -> Result<Option<Bytes>, Aborted> {
        self.release();
        let mut attempt = self.attempt().ok_or(Aborted)?;
        let read = async {
            while let Some(frame) = attempt.frame().await {
                frame?;
                if self.read_len() > len_max as u64 {
                    return Ok(None);
                }
            }
            Ok(Some(match &self.0.lock().kept[..] {
                [piece] => piece.clone(),
                pieces => pieces.concat().into(),
            }))
        };
        tokio::time::timeout(time_max, read).await.unwrap_or(Ok(None))
    }

    /// Takes the body back, from its start. `None` if that is no longer available.
    pub(crate) fn restart(&self) -> Option<RequestBody> {
        // Ends the last attempt, whose task may still be reading.
        self.attempt()?;
        let mut source = self.0.lock();
        Some(RequestBody::resume(source.kept.concat().into(), source.incoming.take()))
    }

    /// Starts reading a body that was held.
    pub(crate) fn release(&self) {
        let mut source = self.0.lock();
        (source.is_held, source.client_waits) = (false, false);
        if let Some(reader) = source.held_reader.take() {
            reader.wake();
        }
    }

    /// Takes a held body for the gateway's own use. The member gets none of it.
    pub(crate) fn divert(&self, head: &Parts) -> Option<Arc<Inbound>> {
        let mut source = self.0.lock();
        if !source.is_held {
            return None;
        }
        source.diverted = Some(Inbound::new(head, source.incoming.take()?));
        source.diverted.clone()
    }

    /// Whether the client still waits to send its body.
    pub(crate) fn client_waits(&self) -> bool {
        let source = self.0.lock();
        let is_untouched = |inbound: &Arc<Inbound>| inbound.received_len() == 0;
        source.client_waits && (source.incoming.is_some() || source.diverted.as_ref().is_some_and(is_untouched))
    }

    /// Whether the client's body ended early or broke its transfer encoding.
    pub(crate) fn has_failed(&self) -> bool {
        self.0.lock().has_failed
    }

    pub(crate) fn read_len(&self) -> u64 {
        let source = self.0.lock();
        source.diverted.as_ref().map_or(source.read_len as u64, |inbound| inbound.received_len())
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        if let Some(inbound) = self.diverted.take() {
            self.client_waits &= inbound.received_len() == 0;
            self.incoming = inbound.take_body();
        }
        if let Some(unread) = self.incoming.take().filter(|body| !self.client_waits && !body.is_end_stream()) {
            s3wire::body::discard(unread);
        }
    }
}

impl Body for Attempt {
    type Data = Bytes;
    type Error = Aborted;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Aborted>>> {
        let Self { source, number, sent } = &mut *self;
        let mut source = source.0.lock();
        if source.attempt != *number || source.has_failed {
            return Poll::Ready(Some(Err(Aborted)));
        }
        if let Some(piece) = source.kept.get(*sent) {
            *sent += 1;
            return Poll::Ready(Some(Ok(Frame::data(piece.clone()))));
        }
        if source.diverted.is_some() || (source.is_held && source.incoming.is_some()) {
            source.held_reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let Some(incoming) = &mut source.incoming else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(incoming).poll_frame(cx));
        source.has_failed = matches!(frame, Some(Err(_)));
        // HTTP trailers end the body too. S3 sends its own inside the data.
        let Some(piece) = frame.and_then(Result::ok).and_then(|frame| frame.into_data().ok()) else {
            source.incoming = None;
            return Poll::Ready(source.has_failed.then_some(Err(Aborted)));
        };
        source.read_len = source.read_len.saturating_add(piece.len());
        // The piece that crosses the limit is still kept, so that `gather` never loses a body.
        if source.read_len - piece.len() > KEPT_LEN_MAX {
            (source.kept, source.is_partly_dropped) = (Vec::new(), true);
        } else if !piece.is_empty() {
            source.kept.push(piece.clone());
            *sent += 1;
        }
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        let source = self.source.0.lock();
        source.incoming.is_none() && source.diverted.is_none() && !source.has_failed && self.sent >= source.kept.len()
    }
}
