//! Request bodies: read with an idle timeout, decoded, hashed, verified, and then collected or stored.
//!
//! An object's body never passes through s3s. The pipeline gives s3s an empty body, and the operation takes the real one from the
//! request context. So chunks of any size stream, every failure has its own error, and hashing overlaps with storing.

mod chain;
mod chunked;
mod cipher;
mod digest;

mod expected;
mod form;
mod hasher;
mod inbound;
mod md5_pool;
mod raw;
mod reader;

use std::fmt;

pub use chain::{ClaimedSignature, SignatureChain};
pub use cipher::Keystream;
pub use digest::{DigestChoice, Digests, Hashes};
use types::error::WriteError;
use types::object::ChecksumAlgorithm;

pub use expected::{ALGORITHMS, Expected, checksum_name, parse_checksum};
pub use form::{Form, FormError, FormParser, parse_in_steps};
pub use hasher::Hasher;
pub use inbound::{Inbound, discard};
pub use raw::RequestBody;
pub use reader::Payload;

/// Why a body was refused. Nothing of it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BodyFault {
    /// It ended before, or goes beyond, the declared length.
    Incomplete {
        /// The declared length.
        declared: u64,
        /// The received length.
        received: u64,
    },
    /// No byte arrived within the idle timeout.
    Stalled,
    /// The connection ended within a body of undeclared length.
    Truncated,
    /// The document is larger than the operation takes.
    TooLarge,
    /// The object is larger than S3 or the policy of its form allows.
    AboveMaximum,
    /// The object is smaller than the policy of its form allows.
    BelowMinimum,
    /// The memory budget for documents is used up.
    NoMemory,
    /// The form around the file is wrong.
    Form(FormError),
    /// The aws-chunked framing is wrong.
    Framing(&'static str),
    /// A chunk's or the trailer's signature is wrong.
    ChunkSignature,
    /// The body does not match `x-amz-content-sha256`.
    PayloadHash(Box<Mismatch>),
    /// The body does not match `Content-MD5`.
    Md5(Box<Mismatch>),
    /// The body does not match its checksum.
    Checksum(ChecksumAlgorithm),
    /// A checksum was announced as a trailer and did not come, or is malformed.
    Trailer(ChecksumAlgorithm),
}

/// Two digests that differ, in the encoding of the header that carried the first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mismatch {
    /// The digest that the client sent.
    pub claimed: String,
    /// The digest of the bytes that arrived.
    pub computed: String,
}

impl fmt::Display for BodyFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Incomplete { declared, received } => {
                write!(f, "You declared a body of {declared} bytes, but sent {received}.")
            }
            Self::Stalled => f.write_str(
                "Your socket connection to the server was not read from or written to within the timeout period.",
            ),
            Self::TooLarge => f.write_str("Your request was too big."),
            Self::Truncated => f.write_str("The request body terminated unexpectedly."),
            Self::AboveMaximum => f.write_str("Your proposed upload exceeds the maximum allowed size."),
            Self::BelowMinimum => f.write_str("Your proposed upload is smaller than the minimum allowed size."),
            Self::Form(error) => error.fmt(f),
            Self::NoMemory => f.write_str("Please reduce your request rate."),
            Self::Framing(what) => write!(f, "The aws-chunked body is malformed: {what}."),
            Self::ChunkSignature => f.write_str("The signature of a chunk does not match the signature you provided."),
            Self::PayloadHash(_) => {
                f.write_str("The provided 'x-amz-content-sha256' header does not match what was computed.")
            }
            Self::Md5(_) => f.write_str("The Content-MD5 you specified did not match what we received."),
            Self::Checksum(algorithm) => {
                write!(f, "The {} you specified did not match the calculated checksum.", algorithm_name(*algorithm))
            }
            Self::Trailer(algorithm) => {
                write!(f, "The trailer {} is missing or malformed.", checksum_name(*algorithm))
            }
        }
    }
}

impl std::error::Error for BodyFault {}

impl From<FormError> for BodyFault {
    fn from(error: FormError) -> Self {
        Self::Form(error)
    }
}

/// Why a body could not be received.
#[derive(Debug)]
pub enum ReceiveError {
    /// The client sent an invalid body.
    Fault(BodyFault),
    /// The node could not store the body.
    Write(WriteError),
}

impl From<BodyFault> for ReceiveError {
    fn from(fault: BodyFault) -> Self {
        Self::Fault(fault)
    }
}

impl From<WriteError> for ReceiveError {
    fn from(error: WriteError) -> Self {
        Self::Write(error)
    }
}

/// The name that S3's XML and messages give an algorithm.
pub fn algorithm_name(algorithm: ChecksumAlgorithm) -> &'static str {
    algorithm.name()
}

/// The inverse of [`algorithm_name`], in any case.
pub fn algorithm_of(name: &str) -> Option<ChecksumAlgorithm> {
    ALGORITHMS.into_iter().find(|&algorithm| algorithm_name(algorithm).eq_ignore_ascii_case(name))
}
