//! Requests: a question, and an answer of any length, each pair on a stream of its own.

use core::fmt;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;
use types::limits::MESH_ANSWER_FRAME_LEN_MAX;

use super::frame::{Header, Kind, Reader};
use super::link_state::{LinkState, SendError};
use super::refusal::truncate_reason;
use super::send_order::{SHORT_PRIORITY, SendOrder, Turn, URGENT_PRIORITY};
use super::stream::{Incoming, Outgoing, StreamError, link_frames};

/// Why a request got no answer, or not all of it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The request was not sent.
    #[error(transparent)]
    Send(#[from] SendError),
    /// The peer says that it cannot answer.
    #[error("the peer cannot respond: {0}")]
    Failed(String),
    /// The peer dropped the request, or the link went down before the end.
    #[error("the response was interrupted")]
    BrokenOff,
    /// The answer is longer than whoever collects it allows.
    #[error("the response is longer than {max} bytes")]
    TooLong {
        /// What was allowed.
        max: usize,
    },
}

/// An answer as it comes in. Dropped before its end, it tells the peer to stop.
pub struct Response {
    link: Arc<LinkState>,
    stream: Reader<Incoming>,
    ended: bool,
    request: Sending,
    _slot: OwnedSemaphorePermit,
}

impl Response {
    /// Sends a request, whose length the caller has checked.
    pub(super) async fn request(
        link: Arc<LinkState>,
        (send, receive): (quinn::SendStream, quinn::RecvStream),
        parts: Vec<Bytes>,
        slot: OwnedSemaphorePermit,
        priority: i32,
    ) -> Result<Self, StreamError> {
        let mut request = Sending::new(send, &link, priority);
        request.take_turn(parts.iter().map(Bytes::len).sum());
        request.stream.write_parts(Kind::Request, parts).await?;
        request.finish()?;
        Ok(Self { stream: link_frames(receive, &link.keys), link, ended: false, request, _slot: slot })
    }

    /// The next piece, of up to [`types::limits::MESH_ANSWER_FRAME_LEN_MAX`] bytes; `None` at the end. An answer is
    /// complete only if `None` came. May be dropped while it waits, and asked again.
    ///
    /// # Errors
    /// When the peer fails or the link goes down.
    pub async fn next(&mut self) -> Result<Option<Bytes>, RequestError> {
        if self.ended {
            return Ok(None);
        }
        match self.stream.expect(&[Kind::Answer, Kind::AnswerEnd, Kind::AnswerFailed]).await {
            Ok((Kind::Answer, bytes)) => Ok(Some(bytes)),
            Ok((Kind::AnswerFailed, reason)) => {
                Err(RequestError::Failed(String::from_utf8_lossy(&reason).into_owned()))
            }
            Ok(_) => {
                self.ended = true;
                Ok(None)
            }
            Err(error) => Err(self.interrupted(&error)),
        }
    }

    /// All of it, up to `len_max` bytes.
    ///
    /// # Errors
    /// As [`Response::next`], and when it is longer.
    pub async fn collect(self, len_max: usize) -> Result<Bytes, RequestError> {
        Ok(self.collect_into(Vec::new(), len_max).await?.into())
    }

    /// The same, read straight into an empty buffer.
    ///
    /// # Errors
    /// As [`Response::collect`].
    pub async fn collect_into(mut self, mut all: Vec<u8>, len_max: usize) -> Result<Vec<u8>, RequestError> {
        let check = |len: usize| if len > len_max { Err(RequestError::TooLong { max: len_max }) } else { Ok(()) };
        while !self.ended {
            let header = self.stream.header().await.map_err(|error| self.interrupted(&error))?;
            if let Some(Header { kind: Kind::Answer, len, is_sealed: false }) = header {
                check(all.len() + len)?;
                self.stream.append(&mut all, len).await.map_err(|error| self.interrupted(&error))?;
            } else if let Some(piece) = self.next().await? {
                check(all.len() + piece.len())?;
                all.extend_from_slice(&piece);
            }
        }
        Ok(all)
    }

    fn interrupted(&self, error: &StreamError) -> RequestError {
        if let StreamError::Frame(garbage) = error {
            self.link.refuse_garbage(garbage);
        }
        RequestError::BrokenOff
    }
}

impl Drop for Response {
    /// A request that still waits behind a journal would otherwise keep its stream, and a link has only so many.
    fn drop(&mut self) {
        if !self.ended {
            self.request.stream.abandon();
        }
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Response(from {})", self.link.peer)
    }
}

/// Takes the answer to a peer's request. Dropped before [`Responder::finish`], it breaks the answer off, and the peer knows.
pub struct Responder {
    answer: Sending,
    /// The request's share of the bytes that the peer may have unanswered.
    _permit: Option<OwnedSemaphorePermit>,
}

impl Responder {
    pub(super) fn new(link: &LinkState, stream: quinn::SendStream, permit: Option<OwnedSemaphorePermit>) -> Self {
        Self { answer: Sending::new(stream, link, SHORT_PRIORITY), _permit: permit }
    }

    /// Lets a short answer overtake the journal. Call it before the first piece.
    pub fn make_urgent(&mut self) {
        self.answer.stream.set_priority(URGENT_PRIORITY);
    }

    /// Sends a piece of the answer, of any length; waits while the peer does not read.
    ///
    /// # Errors
    /// When the link is down or the peer has lost interest.
    pub async fn send(&mut self, mut bytes: Bytes) -> Result<(), SendError> {
        self.answer.take_turn(bytes.len());
        while !bytes.is_empty() {
            let piece = bytes.split_to(bytes.len().min(MESH_ANSWER_FRAME_LEN_MAX));
            self.answer.stream.write(Kind::Answer, piece).await.map_err(|_| SendError::Down)?;
        }
        Ok(())
    }

    /// Says that the answer is complete. After a long one, waits until it has arrived or the peer has lost interest.
    ///
    /// # Errors
    /// As [`Responder::send`].
    pub async fn finish(self) -> Result<(), SendError> {
        self.end(Kind::AnswerEnd, Bytes::new()).await
    }

    /// Says that there is no answer, or no more of it, and why: at most [`types::limits::MESH_REASON_LEN_MAX`] bytes, cut
    /// there.
    ///
    /// # Errors
    /// As [`Responder::send`].
    pub async fn fail(self, reason: &str) -> Result<(), SendError> {
        self.end(Kind::AnswerFailed, Bytes::copy_from_slice(truncate_reason(reason).as_bytes())).await
    }

    async fn end(mut self, kind: Kind, payload: Bytes) -> Result<(), SendError> {
        self.answer.stream.write(kind, payload).await.map_err(|_| SendError::Down)?;
        self.answer.finish().map_err(|_| SendError::Down)?;
        if self.answer.turn.is_some() {
            self.answer.stream.settled().await;
        }
        Ok(())
    }
}

impl fmt::Debug for Responder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Responder(..)")
    }
}

/// The sending half of a request's stream. Dropping it cancels a message that is unfinished, and what is left of a long one.
/// The library would send the rest even to a peer that has stopped the stream.
struct Sending {
    stream: Outgoing,
    order: SendOrder,
    turn: Option<Turn>,
    is_finished: bool,
}

impl Sending {
    fn new(stream: quinn::SendStream, link: &LinkState, priority: i32) -> Self {
        let stream = Outgoing::of_link(stream, priority, &link.keys);
        Self { stream, order: link.send_order.clone(), turn: None, is_finished: false }
    }

    /// Call it before `len` bytes are written. The first long piece fixes the stream's priority.
    fn take_turn(&mut self, len: usize) {
        if self.turn.is_none() {
            self.turn = self.order.enter(len).inspect(|turn| self.stream.set_priority(turn.priority));
        }
    }

    fn finish(&mut self) -> Result<(), StreamError> {
        self.is_finished = true;
        self.stream.finish()
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        if !self.is_finished || self.turn.is_some() {
            self.stream.abandon();
        }
    }
}
