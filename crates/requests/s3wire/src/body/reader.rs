//! The payload of a request as it arrives: idle timeout, length limits, and decoding of aws-chunked bodies and forms.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use tokio::time::timeout;

use super::chunked::ChunkDecoder;
use super::{BodyFault, ClaimedSignature, Form, FormError, FormParser, Inbound, RequestBody, SignatureChain};
use crate::signature::{Chunking, Signer};
use crate::summary::{HeadSummary, PayloadHash};

/// The payload of one request, in the pieces in which it comes.
pub struct Payload {
    /// `None` once it was read to its end.
    incoming: Option<RequestBody>,
    inbound: Arc<Inbound>,
    idle: Duration,
    /// The length of the decoded payload, if the head declares it.
    declared: Option<u64>,
    allowed: RangeInclusive<u64>,
    received: u64,
    /// Undecoded rest of the last piece.
    rest: Bytes,
    decoder: Decoder,
}

enum Decoder {
    Plain,
    Chunked(Box<ChunkDecoder>),
    /// The payload is the file of a form.
    Form(Box<FormParser>),
}

impl Payload {
    /// Takes the body of a request. Its decoded length may be at most `len_max`.
    pub fn new(
        inbound: &Arc<Inbound>,
        summary: &HeadSummary,
        signer: Option<&Signer>,
        idle: Duration,
        len_max: u64,
    ) -> Self {
        let mut payload = Self::of_form(inbound, idle);
        (payload.declared, payload.allowed) = (inbound.payload_len(summary), 0..=len_max);
        if let PayloadHash::Chunked(chunking) = &summary.payload {
            let secret = signer.map_or("", |signer| signer.credentials.secret_key.expose());
            payload.decoder = Decoder::Chunked(Box::new(ChunkDecoder::new(chunking.clone(), secret)));
        }
        payload
    }

    /// Takes a body of `len` decoded bytes at a stateless gateway. Only a member before 0.5.0 gives it a signing key.
    pub fn delegated(
        inbound: &Arc<Inbound>,
        idle: Duration,
        len: u64,
        chunking: Option<(Chunking, Option<&[u8; 32]>)>,
    ) -> Self {
        let mut payload = Self::of_form(inbound, idle);
        payload.declared = Some(len);
        if let Some((chunking, key)) = chunking {
            let chain = key.and_then(|key| SignatureChain::with_signing_key(&chunking, key));
            let decoder = ChunkDecoder::with_chain(chunking, chain);
            payload.decoder = Decoder::Chunked(Box::new(decoder));
        }
        payload
    }

    /// Takes the body of a form upload, for [`Payload::read_fields`].
    pub fn of_form(inbound: &Arc<Inbound>, idle: Duration) -> Self {
        Self {
            incoming: inbound.take_body(),
            inbound: Arc::clone(inbound),
            idle,
            declared: None,
            allowed: 0..=u64::MAX,
            received: 0,
            rest: Bytes::new(),
            decoder: Decoder::Plain,
        }
    }

    /// Reads a form up to the start of its file.
    pub async fn read_fields(&mut self, parser: &mut FormParser) -> Result<Form, BodyFault> {
        while let Some(piece) = self.next().await? {
            parser.push(&piece);
            if let Some(form) = parser.fields()? {
                return Ok(form);
            }
        }
        Err(FormError::Malformed.into())
    }

    /// Continues after [`Payload::read_fields`] with the file as the payload.
    pub fn into_file(mut self, parser: FormParser, allowed: RangeInclusive<u64>) -> Self {
        (self.decoder, self.allowed, self.received) = (Decoder::Form(Box::new(parser)), allowed, 0);
        self
    }

    /// An upper bound on the length, known before the first byte is read.
    pub fn len_max(&self) -> u64 {
        self.declared.or(self.inbound.declared_len).unwrap_or(u64::MAX).min(*self.allowed.end())
    }

    /// The next piece. Returns `None` at the end, after checking the length.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyFault> {
        self.advance().await.inspect_err(|fault| self.inbound.set_fault(fault.clone()))
    }

    /// The trailers; complete after the end.
    pub fn trailers(&self) -> &[(String, String)] {
        if let Decoder::Chunked(decoder) = &self.decoder { decoder.trailers() } else { &[] }
    }

    /// The chunk signatures that a gateway must pass to its member, once there are `count_min` of them.
    pub fn take_unverified(&mut self, count_min: usize) -> Option<Vec<ClaimedSignature>> {
        if let Decoder::Chunked(decoder) = &mut self.decoder { decoder.take_unverified(count_min) } else { None }
    }

    async fn advance(&mut self) -> Result<Option<Bytes>, BodyFault> {
        loop {
            let piece = match &mut self.decoder {
                Decoder::Plain => Some(core::mem::take(&mut self.rest)).filter(|piece| !piece.is_empty()),
                Decoder::Chunked(decoder) => decoder.decode(&mut self.rest)?,
                Decoder::Form(parser) => {
                    parser.push(&core::mem::take(&mut self.rest));
                    parser.file()
                }
            };
            if let Some(piece) = piece {
                self.received += piece.len() as u64;
                if self.declared.is_some_and(|declared| self.received > declared) {
                    return Err(self.incomplete());
                }
                return if self.received > *self.allowed.end() {
                    Err(BodyFault::AboveMaximum)
                } else {
                    Ok(Some(piece))
                };
            }
            let is_done = matches!(&self.decoder, Decoder::Form(parser) if parser.is_done());
            if is_done || !self.read().await? {
                return self.finish().map(|()| None);
            }
        }
    }

    fn finish(&mut self) -> Result<(), BodyFault> {
        let is_short = self.declared.is_some_and(|declared| self.received < declared);
        match &mut self.decoder {
            // A chunked body that ends early is short rather than malformed.
            _ if is_short => return Err(self.incomplete()),
            Decoder::Chunked(decoder) => decoder.finish()?,
            Decoder::Form(parser) if !parser.is_done() => return Err(FormError::Malformed.into()),
            Decoder::Plain | Decoder::Form(_) => {}
        }
        if self.received < *self.allowed.start() { Err(BodyFault::BelowMinimum) } else { Ok(()) }
    }

    fn incomplete(&self) -> BodyFault {
        self.declared
            .map_or(BodyFault::Truncated, |declared| BodyFault::Incomplete { declared, received: self.received })
    }

    /// Reads the next frame into `rest`; `false` at the end.
    async fn read(&mut self) -> Result<bool, BodyFault> {
        loop {
            let Some(incoming) = &mut self.incoming else { return Ok(false) };
            let frame = self.inbound.await_client(timeout(self.idle, incoming.frame())).await;
            match frame.map_err(|_| BodyFault::Stalled)? {
                None => {
                    self.incoming = None;
                    return Ok(false);
                }
                Some(Err(_)) => {
                    // The connection broke, or its framing did: nothing more can be read from it.
                    self.incoming = None;
                    return Err(self.incomplete());
                }
                Some(Ok(frame)) => {
                    let Ok(data) = frame.into_data() else { continue };
                    self.inbound.add_received(data.len());
                    self.rest = data;
                    return Ok(true);
                }
            }
        }
    }
}

impl Drop for Payload {
    fn drop(&mut self) {
        if let Some(incoming) = self.incoming.take()
            && !incoming.is_end_stream()
        {
            self.inbound.put_body_back(incoming);
        }
    }
}
