//! The bytes of a request body, whatever has carried them.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

/// The body of a request, not decoded yet.
#[derive(Debug)]
pub enum RequestBody {
    /// It arrives on an HTTP connection.
    Streamed(Incoming),
    /// It has arrived whole, on a batch stream.
    Buffered(Bytes),
    /// Its start was read to route the request, and the rest follows.
    Resumed(Box<(Bytes, RequestBody)>),
}

impl RequestBody {
    /// The body of which `start` has been read, and `rest` has not.
    #[must_use]
    pub fn resume(start: Bytes, rest: Option<Self>) -> Self {
        match rest.filter(|rest| !rest.is_end_stream()) {
            None => Self::Buffered(start),
            Some(rest) if start.is_empty() => rest,
            Some(rest) => Self::Resumed(Box::new((start, rest))),
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        match &mut *self {
            Self::Streamed(incoming) => Pin::new(incoming).poll_frame(cx),
            Self::Buffered(bytes) => Poll::Ready((!bytes.is_empty()).then(|| Ok(Frame::data(std::mem::take(bytes))))),
            Self::Resumed(parts) if parts.0.is_empty() => Pin::new(&mut parts.1).poll_frame(cx),
            Self::Resumed(parts) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut parts.0))))),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Streamed(incoming) => incoming.is_end_stream(),
            Self::Buffered(bytes) => bytes.is_empty(),
            Self::Resumed(parts) => parts.0.is_empty() && parts.1.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Streamed(incoming) => incoming.size_hint(),
            Self::Buffered(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Resumed(parts) => {
                let rest = parts.1.size_hint().exact();
                rest.map_or_else(SizeHint::default, |len| {
                    SizeHint::with_exact(len.saturating_add(parts.0.len() as u64))
                })
            }
        }
    }
}
