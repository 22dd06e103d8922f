//! Requests whose bodies are too large for memory.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderValue;
use http::header::CONTENT_LENGTH;
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http1::SendRequest;
use tokio::sync::mpsc;

use super::{Client, Payload, Request, Response};
use crate::Error;

/// The time-out applies to each piece of this length, so that only a stalled upload meets it.
const PIECE_LEN: usize = 64 << 10;
const QUEUED_PIECES: usize = 4;

type Responding = Pin<Box<dyn Future<Output = hyper::Result<http::Response<Incoming>>> + Send>>;

impl Client {
    /// Begins a request with a body of `len` bytes, on a connection of its own. `request.body` is not sent. The signature does
    /// not cover the body, so give it a `Content-MD5` or a checksum.
    pub async fn upload(&self, request: Request, len: u64) -> Result<Upload, Error> {
        let (pieces, receiver) = mpsc::channel(QUEUED_PIECES);
        let mut prepared = self.prepare(Request { payload: Payload::Unsigned, ..request })?.map(|_| Pieces(receiver));
        prepared.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(len));
        let mut connection = self.inner.pool.dial().await?;
        let responding = Box::pin(connection.send_request(prepared));
        Ok(Upload { client: self.clone(), pieces, responding, early: None, _connection: connection })
    }
}

/// A request whose body is being sent. Dropping it before the last byte aborts the request.
pub struct Upload {
    client: Client,
    pieces: mpsc::Sender<Bytes>,
    responding: Responding,
    /// A response that arrived before the end of the body.
    early: Option<hyper::Result<http::Response<Incoming>>>,
    _connection: SendRequest<Pieces>,
}

impl Upload {
    /// Sends the next bytes. `false` means that the server takes no more, and [`Upload::finish`] tells why.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<bool, Error> {
        while !bytes.is_empty() && self.early.is_none() {
            let piece = bytes.split_to(bytes.len().min(PIECE_LEN));
            tokio::select! {
                sent = self.client.within(self.pieces.send(piece)) => {
                    if sent?.is_err() {
                        return Ok(false);
                    }
                }
                response = &mut self.responding => self.early = Some(response),
            }
        }
        Ok(self.early.is_none())
    }

    /// Waits for the response. A status of 300 and above becomes [`Error::Refused`].
    pub async fn finish(self) -> Result<Response, Error> {
        let Self { client, pieces, responding, early, _connection } = self;
        let response = match early {
            Some(response) => response,
            None => {
                drop(pieces);
                client.within(responding).await?
            }
        };
        let (head, body) = response.map_err(|source| client.http_error(source))?.into_parts();
        Response { status: head.status, headers: head.headers, body, client, connection: None }.into_success().await
    }
}

struct Pieces(mpsc::Receiver<Bytes>);

impl Body for Pieces {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|piece| piece.map(|piece| Ok(Frame::data(piece))))
    }
}
