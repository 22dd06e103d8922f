//! The channel between a gateway and a member, and its messages (`docs/internals/formats/gateway.md`).

use bodies::grant::{ChunkGrant, KeyBytes};
use bytes::Bytes;
use minicbor::{Decode, Encode};
use s3s::{S3Error, S3ErrorCode, s3_error};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use types::limits::CHUNK_LEN;
use types::object::Chunk;

use crate::body::{ClaimedSignature, DigestChoice, Digests};
use crate::signature::Chunking;

/// A byte stream between a gateway and a member.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Duplex for T {}

/// The first byte of a channel. No HTTP request begins with it.
pub const CHANNEL_MARK: u8 = 0;
/// Bytes of a message: a chunk and its envelope.
const MESSAGE_LEN_MAX: usize = CHUNK_LEN + 1024;

/// A gateway's offer to handle the body of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer {
    /// Random. It names the channel.
    pub id: [u8; 16],
    /// The gateway accesses external vaults itself.
    pub has_vaults: bool,
    /// The gateway sends [`UploadCall::Signatures`]. An older one would need the client's signing key.
    pub reports_signatures: bool,
}

/// The member's first message.
#[derive(Encode, Decode)]
pub enum Job {
    /// Receive the request body from the client.
    #[n(0)]
    Upload(#[n(0)] Box<UploadJob>),
    /// Send this many segments to the client.
    #[n(1)]
    Download(#[n(0)] usize),
}

/// How to receive a body.
#[derive(Encode, Decode)]
pub struct UploadJob {
    /// Bytes of the decoded payload.
    #[n(0)]
    pub len: u64,
    /// The aws-chunked encoding of the body, if any.
    #[n(1)]
    pub chunking: Option<Chunking>,
    /// The SigV4 signing key for signed chunks. Only members before 0.5.0 send it.
    #[n(2)]
    pub signing_key: Option<KeyBytes>,
    /// The digests to compute.
    #[n(3)]
    pub wanted: DigestChoice,
    /// The body's key under SSE-C. It is applied first.
    #[n(4)]
    pub customer_key: Option<KeyBytes>,
    /// The body's key under SSE-S3.
    #[n(5)]
    pub body_key: Option<KeyBytes>,
    /// Time without a byte after which the client counts as stalled.
    #[n(6)]
    pub idle_ms: u64,
}

/// What a gateway sends during an upload.
#[derive(Encode, Decode)]
pub enum UploadCall {
    /// The next chunk is complete. The response is [`Destination`].
    #[n(0)]
    Announce(#[n(0)] Chunk),
    /// The oldest pending chunk is durable in all the vaults of its grant.
    #[n(1)]
    Stored,
    /// The bytes of the oldest pending chunk, for the member to store.
    #[n(2)]
    Store(#[cbor(n(0), with = "types::object::cbor_bytes")] Bytes),
    /// Whether the member finds this test object in the vault of this name.
    #[n(3)]
    Probe(#[n(0)] String, #[cbor(n(1), with = "minicbor::bytes")] [u8; 16]),
    /// The whole body was received and stored.
    #[n(4)]
    Finish(#[n(0)] Box<Received>),
    /// The upload failed.
    #[n(5)]
    Fail(#[n(0)] Failure),
    /// The next signatures of an aws-chunked body, for the member to verify.
    #[n(6)]
    Signatures(#[n(0)] Vec<ClaimedSignature>),
    /// Why the gateway is about to send the oldest pending chunk, although it had a grant.
    #[n(7)]
    Late(#[n(0)] bodies::grant::LateVault),
}

/// Where an announced chunk is to be stored.
#[derive(Encode, Decode)]
pub struct Destination {
    /// `None`: the member stores the chunk.
    #[n(0)]
    pub grant: Option<ChunkGrant>,
    /// Whether the next chunk may be announced while this one is pending.
    #[n(1)]
    pub may_overlap: bool,
}

/// What a gateway found in a whole body.
#[derive(Encode, Decode)]
pub struct Received {
    /// The digests of the plain bytes.
    #[n(0)]
    pub digests: Digests,
    /// The MD5 of the bytes under the customer's key, or else of the plain bytes.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub etag: [u8; 16],
    /// The trailers of an aws-chunked body.
    #[n(2)]
    pub trailers: Vec<(String, String)>,
}

/// What a gateway sends during a download. Each response is a `Result` with a [`Failure`].
#[derive(Encode, Decode)]
pub enum DownloadCall {
    /// The [`Segment`] of this number.
    #[n(0)]
    Describe(#[n(0)] usize),
    /// Its [`StoredBytes`].
    #[n(1)]
    Read(#[n(0)] usize),
}

/// Bytes of a response that lie in one chunk.
#[derive(Encode, Decode)]
pub struct Segment {
    /// The chunk's pieces, and the start and the end of the segment in the chunk. `None`: read from the member.
    #[n(0)]
    pub source: Option<(ChunkGrant, usize, usize)>,
    /// The keys that the bytes are encrypted with, each with the segment's offset in its keystream.
    #[n(1)]
    pub keys: Vec<(KeyBytes, u64)>,
}

/// The bytes of a segment as they are stored, which may be encrypted.
#[derive(Encode, Decode)]
#[cbor(transparent)]
pub struct StoredBytes(#[cbor(n(0), with = "types::object::cbor_bytes")] pub Bytes);

/// An S3 error with one of the standard codes.
#[derive(Encode, Decode)]
pub struct Failure {
    #[n(0)]
    code: String,
    #[n(1)]
    message: String,
}

impl From<S3Error> for Failure {
    fn from(error: S3Error) -> Self {
        Self { code: error.code().as_str().to_owned(), message: error.message().unwrap_or_default().to_owned() }
    }
}

impl From<Failure> for S3Error {
    fn from(failure: Failure) -> Self {
        let code = S3ErrorCode::from_bytes(failure.code.as_bytes()).unwrap_or(S3ErrorCode::InternalError);
        Self::with_message(code, failure.message)
    }
}

/// The channel has ended, or carried something unexpected.
#[derive(Debug)]
pub struct Broken;

impl From<Broken> for S3Error {
    fn from(_: Broken) -> Self {
        s3_error!(ServiceUnavailable, "The transfer between the gateway and the member broke off. Please try again.")
    }
}

impl From<std::io::Error> for Broken {
    fn from(_: std::io::Error) -> Self {
        Self
    }
}

/// A stream of messages, each a big-endian 32-bit length and CBOR.
pub struct Channel(Box<dyn Duplex>);

impl Channel {
    /// The gateway's end, with its job. Fails if the member has none.
    pub async fn open(mut stream: Box<dyn Duplex>, offer: Offer) -> Result<(Self, Job), Broken> {
        stream.write_all(&[&[CHANNEL_MARK][..], &offer.id].concat()).await?;
        let mut channel = Self(stream);
        let job = channel.receive().await?;
        Ok((channel, job))
    }

    /// The member's end, with the ID of its offer.
    pub async fn accept(mut stream: Box<dyn Duplex>) -> Result<(Self, [u8; 16]), Broken> {
        let mut preface = [0; 17];
        stream.read_exact(&mut preface).await?;
        let [_, id @ ..] = preface;
        Ok((Self(stream), id))
    }

    /// Sends one message.
    pub async fn send(&mut self, message: impl Encode<()>) -> Result<(), Broken> {
        let mut bytes = vec![0; 4];
        minicbor::encode(message, &mut bytes).map_err(|_| Broken)?;
        let len = u32::try_from(bytes.len() - 4).map_err(|_| Broken)?;
        bytes[..4].copy_from_slice(&len.to_be_bytes());
        Ok(self.0.write_all(&bytes).await?)
    }

    /// Receives one message.
    pub async fn receive<T: for<'a> Decode<'a, ()>>(&mut self) -> Result<T, Broken> {
        let len = self.0.read_u32().await? as usize;
        if len > MESSAGE_LEN_MAX {
            return Err(Broken);
        }
        let mut bytes = vec![0; len];
        self.0.read_exact(&mut bytes).await?;
        minicbor::decode(&bytes).map_err(|_| Broken)
    }

    /// Sends a message and receives the reply.
    pub async fn call<T: for<'a> Decode<'a, ()>>(&mut self, message: impl Encode<()>) -> Result<T, Broken> {
        self.send(message).await?;
        self.receive().await
    }
}
