//! Every error's S3 code and status, in one place.

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use s3s::{S3Error, S3ErrorCode, s3_error};
use types::Refusal;
use types::error::{BodyError, HistoryError, WriteError};
use types::groups::GroupRefusal;
use types::history::HistoryRefusal;
use types::kms::{KeyError, KeyFault};
use types::state::ReadError;

use crate::body::{BodyFault, FormError, ReceiveError};
use crate::error_fields::ErrorFields as _;

/// Tells the client that a write which was not acknowledged may have been applied (`unknown`), or was (`done`).
pub(crate) const OUTCOME_HEADER: HeaderName = HeaderName::from_static("x-entangle-outcome");

/// Marks a response to a request that has had no effect, because this group does not own what it names.
pub const MISROUTED: HeaderName = HeaderName::from_static("entangle-misrouted");

/// An error with a code that s3s does not know, or with another status than s3s gives it.
pub fn custom(code: &'static str, status: StatusCode, message: impl Into<String>) -> S3Error {
    let code = S3ErrorCode::from_bytes(code.as_bytes()).unwrap_or(S3ErrorCode::InternalError);
    let mut error = S3Error::with_message(code, message.into());
    error.set_status_code(status);
    error
}

/// A failed precondition with its S3 name, such as `If-None-Match`. s3s has no field for the name, so it travels as the message until
/// `response::complete_error` moves it to `<Condition>`.
pub fn precondition(name: impl Into<String>) -> S3Error {
    S3Error::with_message(S3ErrorCode::PreconditionFailed, name.into())
}

/// The error for an object that is larger than `len_max`.
pub fn too_large(len: u64, len_max: u64) -> S3Error {
    s3_error!(EntityTooLarge).field("ProposedSize", len).field("MaxSizeAllowed", len_max)
}

/// The error for a write that the state machine refused.
pub fn refusal(refusal: &Refusal) -> S3Error {
    match refusal {
        Refusal::NoSuchBucket => s3_error!(NoSuchBucket),
        // The cluster is one account, so it does not matter which key has created the bucket.
        Refusal::BucketAlreadyOwnedByYou | Refusal::BucketAlreadyExists => s3_error!(BucketAlreadyOwnedByYou),
        Refusal::BucketNotEmpty => s3_error!(BucketNotEmpty),
        Refusal::TooManyBuckets => s3_error!(TooManyBuckets),
        Refusal::NoSuchKey => s3_error!(NoSuchKey),
        Refusal::NoSuchVersion => s3_error!(NoSuchVersion),
        Refusal::PreconditionFailed | Refusal::SourcePreconditionFailed => s3_error!(PreconditionFailed),
        Refusal::NoSuchUpload => s3_error!(NoSuchUpload),
        Refusal::InvalidPart(number) => s3_error!(
            InvalidPart,
            "Part {number} could not be found. It may not have been uploaded, or its entity tag or checksum does not match."
        )
        .field("PartNumber", number),
        Refusal::InvalidPartOrder => s3_error!(InvalidPartOrder),
        Refusal::EntityTooSmall(number) => {
            s3_error!(EntityTooSmall, "Part {number} is smaller than 5 MiB and is not the last one.")
                .field("MinSizeAllowed", types::limits::PART_LEN_MIN)
                .field("PartNumber", number)
        }
        Refusal::BadDigest => s3_error!(BadDigest, "The checksum or size that you specified did not match the object."),
        Refusal::RequestIdReused => {
            s3_error!(InvalidRequest, "This request id was used before for another request; use a new one.")
        }
        Refusal::Superseded | Refusal::BodyLate | Refusal::Late | Refusal::Overtaken => s3_error!(ServiceUnavailable, "The write was delayed for too long. Please try again."),
        Refusal::PlacementTooOld => {
            s3_error!(ServiceUnavailable, "The body was received too long ago to be committed; send it again.")
        }
        Refusal::SourceChanged => {
            s3_error!(ServiceUnavailable, "The source changed while it was copied; try again.")
        }
        Refusal::DeleteMarker => s3_error!(
            InvalidRequest,
            "The source of a copy request may not specifically refer to a delete marker by version id."
        ),
        Refusal::CopyOntoItself => s3_error!(
            InvalidRequest,
            "This copy request is illegal because it is trying to copy an object to itself without changing the object's metadata, storage class, website redirect location or encryption attributes."
        ),
        Refusal::TooManyAccessKeys => {
            custom("LimitExceeded", StatusCode::CONFLICT, "The limit on the number of access keys is reached.")
        }
        Refusal::NoSuchAccessKey => {
            custom("NoSuchAccessKey", StatusCode::NOT_FOUND, "The specified access key does not exist.")
        }
        Refusal::LastAccessKey => custom(
            "LastAccessKey",
            StatusCode::CONFLICT,
            "This is the last administrator key without an expiry, so it cannot be removed, limited or disabled; add another one first.",
        ),
        Refusal::NoSuchRole => custom("NoSuchRole", StatusCode::NOT_FOUND, "The specified role does not exist."),
        Refusal::TokenUsed => custom("TokenUsed", StatusCode::CONFLICT, "The join token was used before."),
        Refusal::TokenExpired => custom("TokenExpired", StatusCode::CONFLICT, "The join token has expired."),
        Refusal::NameTaken(replica) => {
            custom("NameTaken", StatusCode::CONFLICT, format!("Node {replica} has this name; choose another one."))
        }
        Refusal::AccessChanged => {
            s3_error!(ServiceUnavailable, "Access rights changed during the request; try again.")
        }
        Refusal::TooManyRows => {
            s3_error!(SlowDown, "The request changes too much at once; send another request for this key.")
        }
        Refusal::Locked => s3_error!(AccessDenied, "Access Denied because object protected by object lock."),
        Refusal::NoObjectLock => s3_error!(InvalidRequest, "Bucket is missing Object Lock Configuration"),
        Refusal::NotEncrypted => {
            s3_error!(ServiceUnavailable, "The bucket started to require encryption during this upload; send it again.")
        }
        Refusal::VersioningLocked => s3_error!(
            InvalidBucketState,
            "Object Lock needs versioning, which cannot be suspended while the bucket has it."
        ),
        Refusal::Invalid(rule) => s3_error!(InvalidArgument, "{rule}"),
        Refusal::Unsettled => s3_error!(ServiceUnavailable, "The bucket is being rolled back. Please try again."),
        Refusal::History(reason) => history_refusal(*reason),
        Refusal::WrongGroup => wrong_group(),
        Refusal::Group(reason) => group_refusal(*reason),
    }
}

/// The error of a group that does not own a bucket or a key. The router follows it; a client that gets it may retry.
pub fn wrong_group() -> S3Error {
    let mut error = s3_error!(ServiceUnavailable, "{WRONG_GROUP}");
    error.set_headers(HeaderMap::from_iter([(MISROUTED, HeaderValue::from_static("1"))]));
    error
}

/// Whether an error is [`wrong_group`], also one that another group has sent.
#[must_use]
pub fn is_wrong_group(error: &S3Error) -> bool {
    error.message() == Some(WRONG_GROUP)
}

const WRONG_GROUP: &str = "The bucket is being created, moved or deleted. Please try again.";

fn group_refusal(reason: GroupRefusal) -> S3Error {
    let (code, status) = match reason {
        GroupRefusal::Closing => return wrong_group(),
        GroupRefusal::Stale | GroupRefusal::Busy | GroupRefusal::Forming | GroupRefusal::OutOfOrder => {
            ("ServiceUnavailable", StatusCode::SERVICE_UNAVAILABLE)
        }
        GroupRefusal::Orphaned => ("BucketOrphaned", StatusCode::CONFLICT),
        GroupRefusal::Sharded => ("BucketIsSharded", StatusCode::BAD_REQUEST),
        GroupRefusal::Unreachable | GroupRefusal::Missing => ("ServiceUnavailable", StatusCode::SERVICE_UNAVAILABLE),
        GroupRefusal::UnknownLocation | GroupRefusal::LocationRetained => {
            ("InvalidLocationConstraint", StatusCode::BAD_REQUEST)
        }
        GroupRefusal::NoSuchGroup => ("NoSuchGroup", StatusCode::NOT_FOUND),
        GroupRefusal::NoSuchLocation => ("NoSuchLocation", StatusCode::NOT_FOUND),
        GroupRefusal::Exists => ("NameTaken", StatusCode::CONFLICT),
        GroupRefusal::Replaced => ("GroupReplaced", StatusCode::CONFLICT),
    };
    custom(code, status, sentence(&reason.to_string()))
}

/// The error when the history of a bucket cannot be read or changed.
pub fn history(error: &HistoryError) -> S3Error {
    match error {
        HistoryError::Refused(reason) => refusal(reason),
        HistoryError::Future => s3_error!(InvalidArgument, "The time is in the future."),
        HistoryError::Kms(error) => kms(error),
        HistoryError::Write(error) => write(error),
        HistoryError::Read(error) => read(error),
    }
}

/// The error when a KMS key cannot be used. What the key service said is left out.
pub fn kms(KeyError { key, fault, .. }: &KeyError) -> S3Error {
    let (code, status, text) = match fault {
        KeyFault::Unavailable => (
            "ServiceUnavailable",
            StatusCode::SERVICE_UNAVAILABLE,
            "needs the key service, which is unavailable; try again later",
        ),
        KeyFault::Disabled => ("KMS.DisabledException", StatusCode::BAD_REQUEST, "is disabled"),
        KeyFault::Denied => ("AccessDenied", StatusCode::FORBIDDEN, "may not be used for this request"),
        KeyFault::Missing => ("KMS.NotFoundException", StatusCode::BAD_REQUEST, "does not exist in the key service"),
        KeyFault::Mismatched => {
            ("KMS.InvalidCiphertextException", StatusCode::BAD_REQUEST, "does not open the stored data key")
        }
    };
    custom(code, status, format!("The KMS key {key} {text}."))
}

fn history_refusal(reason: HistoryRefusal) -> S3Error {
    let (code, status) = match reason {
        HistoryRefusal::NoSuchSnapshot => ("NoSuchSnapshot", StatusCode::NOT_FOUND),
        HistoryRefusal::SnapshotExists => ("SnapshotAlreadyExists", StatusCode::CONFLICT),
        HistoryRefusal::TooManySnapshots => ("TooManySnapshots", StatusCode::CONFLICT),
        HistoryRefusal::Retained => ("SnapshotRetained", StatusCode::FORBIDDEN),
        HistoryRefusal::InUse => ("SnapshotInUse", StatusCode::CONFLICT),
        HistoryRefusal::TimeUnavailable => ("TimeUnavailable", StatusCode::NOT_FOUND),
        HistoryRefusal::WindowShortened => ("AccessDenied", StatusCode::FORBIDDEN),
        HistoryRefusal::RollingBack => ("RollbackInProgress", StatusCode::CONFLICT),
        HistoryRefusal::IsFork => ("BucketIsFork", StatusCode::CONFLICT),
        HistoryRefusal::NoSuchBase => ("NotAFork", StatusCode::CONFLICT),
        HistoryRefusal::HasHistory => ("BucketHasHistory", StatusCode::CONFLICT),
        HistoryRefusal::KeyPreserved => ("ObjectPreserved", StatusCode::CONFLICT),
        HistoryRefusal::NoSuchSeal => ("SnapshotNotSealed", StatusCode::CONFLICT),
    };
    custom(code, status, sentence(&reason.to_string()))
}

/// The error for a write that was not acknowledged.
pub fn write(error: &WriteError) -> S3Error {
    let mut response = match error {
        WriteError::SlowDown(_) => s3_error!(SlowDown, "Please reduce your request rate."),
        WriteError::WrongGroup | WriteError::Closing => return wrong_group(),
        WriteError::Missing => return group_refusal(GroupRefusal::Missing),
        WriteError::Orphaned => return group_refusal(GroupRefusal::Orphaned),
        // A full disk is 503 and not 507: SDKs retry a 503, and space may be free by then.
        WriteError::DiskFull { .. }
        | WriteError::NotReady(_)
        | WriteError::NoQuorum { .. }
        | WriteError::Unconfirmed { .. }
        | WriteError::GroupUnreachable { .. }
        | WriteError::Copies(_)
        | WriteError::Vaults(_) => S3Error::with_message(S3ErrorCode::ServiceUnavailable, sentence(&error.to_string())),
        WriteError::Outdated { .. } | WriteError::NoWitnesses | WriteError::NoErasure => {
            S3Error::with_message(S3ErrorCode::NotImplemented, sentence(&error.to_string()))
        }
        // Not a 5xx, because clients would retry a write that has already been applied.
        WriteError::Unproved => custom("NotProvedYet", StatusCode::FAILED_DEPENDENCY, sentence(&error.to_string())),
        WriteError::Stopping => s3_error!(ServiceUnavailable, "The server is stopping. Please try again."),
        WriteError::TimedOut => s3_error!(
            ServiceUnavailable,
            "No outcome is known yet; the write may have taken place. Retry with the same request id to learn it."
        ),
        WriteError::TooLarge { .. } => s3_error!(MaxMessageLengthExceeded, "Your request was too big."),
        WriteError::Failed(_) | WriteError::Body(_) => {
            tracing::error!(%error, "a write failed");
            s3_error!(InternalError, "We encountered an internal error. Please try again.")
        }
    };
    let outcome = match error {
        WriteError::Unproved => Some("done"),
        error => error.is_outcome_unknown().then_some("unknown"),
    };
    if let Some(outcome) = outcome {
        response.set_headers(HeaderMap::from_iter([(OUTCOME_HEADER, HeaderValue::from_static(outcome))]));
    }
    response
}

/// The error for a write that may or may not have been applied.
pub fn outcome_unknown(message: &'static str) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::ServiceUnavailable, message);
    error.set_headers(HeaderMap::from_iter([(OUTCOME_HEADER, HeaderValue::from_static("unknown"))]));
    error
}

/// Capitalizes an error message, and adds a full stop.
pub fn sentence(text: &str) -> String {
    let mut chars = text.chars();
    let first = chars.next().map(|c| c.to_uppercase().to_string()).unwrap_or_default();
    format!("{first}{}.", chars.as_str())
}

/// The error when the state cannot be read.
pub fn read(error: &ReadError) -> S3Error {
    tracing::error!(%error, "a read failed");
    s3_error!(InternalError, "We encountered an internal error. Please try again.")
}

/// The error when a stored body cannot be read.
pub fn stored_body(error: &BodyError) -> S3Error {
    tracing::error!(%error, "a stored body could not be read");
    if let BodyError::Unavailable(_) = error {
        return s3_error!(ServiceUnavailable, "No copy of the object can be reached. Please try again.");
    }
    s3_error!(InternalError, "We encountered an internal error. Please try again.")
}

/// The error for an invalid request body.
pub fn fault(fault: &BodyFault) -> S3Error {
    let message = fault.to_string();
    match fault {
        BodyFault::Incomplete { declared, received } => S3Error::with_message(S3ErrorCode::IncompleteBody, message)
            .field("NumberBytesExpected", declared)
            .field("NumberBytesProvided", received),
        BodyFault::Truncated => S3Error::with_message(S3ErrorCode::IncompleteBody, message),
        BodyFault::Stalled => S3Error::with_message(S3ErrorCode::RequestTimeout, message),
        BodyFault::TooLarge => S3Error::with_message(S3ErrorCode::MaxMessageLengthExceeded, message),
        BodyFault::AboveMaximum => S3Error::with_message(S3ErrorCode::EntityTooLarge, message),
        BodyFault::BelowMinimum => S3Error::with_message(S3ErrorCode::EntityTooSmall, message),
        BodyFault::Form(FormError::Malformed) => S3Error::with_message(S3ErrorCode::MalformedPOSTRequest, message),
        BodyFault::Form(FormError::TooLong) => {
            custom("MaxPostPreDataLengthExceededError", StatusCode::BAD_REQUEST, message)
        }
        BodyFault::Form(FormError::NoFile) => S3Error::with_message(S3ErrorCode::InvalidArgument, message),
        BodyFault::NoMemory => S3Error::with_message(S3ErrorCode::SlowDown, message),
        BodyFault::Framing(_) | BodyFault::Trailer(_) => S3Error::with_message(S3ErrorCode::InvalidRequest, message),
        BodyFault::ChunkSignature => S3Error::with_message(S3ErrorCode::SignatureDoesNotMatch, message),
        BodyFault::PayloadHash(hashes) => custom("XAmzContentSHA256Mismatch", StatusCode::BAD_REQUEST, message)
            .field("ClientComputedContentSHA256", &hashes.claimed)
            .field("S3ComputedContentSHA256", &hashes.computed),
        BodyFault::Md5(hashes) => S3Error::with_message(S3ErrorCode::BadDigest, message)
            .field("ExpectedDigest", &hashes.claimed)
            .field("CalculatedDigest", &hashes.computed),
        BodyFault::Checksum(_) => S3Error::with_message(S3ErrorCode::BadDigest, message),
    }
}

/// The error for a body that could not be received.
pub fn receive(error: &ReceiveError) -> S3Error {
    match error {
        ReceiveError::Fault(reason) => fault(reason),
        ReceiveError::Write(error) => write(error),
    }
}

/// The message for an error that has only a code.
pub fn default_message(code: &str) -> &'static str {
    match code {
        "AccessDenied" => "Access Denied",
        "BadDigest" => "The Content-MD5 or checksum value that you specified did not match what the server received.",
        "BucketAlreadyOwnedByYou" => {
            "Your previous request to create the named bucket succeeded and you already own it."
        }
        "BucketNotEmpty" => "The bucket you tried to delete is not empty.",
        "EntityTooLarge" => "Your proposed upload exceeds the maximum allowed size.",
        "EntityTooSmall" => "Your proposed upload is smaller than the minimum allowed size.",
        "IncompleteBody" => "You did not provide the number of bytes specified by the Content-Length HTTP header.",
        "InternalError" => "We encountered an internal error. Please try again.",
        "InvalidAccessKeyId" => "The AWS Access Key Id you provided does not exist in our records.",
        "InvalidArgument" => "Invalid Argument",
        "InvalidBucketName" => "The specified bucket is not valid.",
        "InvalidPart" => "One or more of the specified parts could not be found.",
        "InvalidPartOrder" => "The list of parts was not in ascending order. Parts must be ordered by part number.",
        "InvalidRange" => "The requested range is not satisfiable",
        "InvalidURI" => "Couldn't parse the specified URI.",
        "KeyTooLongError" => "Your key is too long",
        "MalformedXML" => "The XML you provided was not well-formed or did not validate against our published schema.",
        "MethodNotAllowed" => "The specified method is not allowed against this resource.",
        "MissingContentLength" => "You must provide the Content-Length HTTP header.",
        "MissingRequestBodyError" => "Request body is empty.",
        "MetadataTooLarge" => "Your metadata headers exceed the maximum allowed metadata size",
        "NoSuchBucket" => "The specified bucket does not exist",
        "NoSuchBucketPolicy" => "The bucket policy does not exist",
        "NoSuchCORSConfiguration" => "The CORS configuration does not exist",
        "NoSuchKey" => "The specified key does not exist.",
        "NoSuchLifecycleConfiguration" => "The lifecycle configuration does not exist",
        "NoSuchTagSet" => "The TagSet does not exist",
        "NoSuchUpload" => {
            "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or completed."
        }
        "NoSuchVersion" => "The specified version does not exist.",
        "NoSuchWebsiteConfiguration" => "The specified bucket does not have a website configuration",
        "NotImplemented" => "A header or operation you provided implies functionality that is not implemented",
        "ObjectLockConfigurationNotFoundError" => "Object Lock configuration does not exist for this bucket",
        "OwnershipControlsNotFoundError" => "The bucket ownership controls were not found",
        "PreconditionFailed" => "At least one of the pre-conditions you specified did not hold",
        "ReplicationConfigurationNotFoundError" => "The replication configuration was not found",
        "RequestTimeTooSkewed" => "The difference between the request time and the current time is too large.",
        "ServiceUnavailable" => "Service is unable to handle request. Please try again.",
        "SignatureDoesNotMatch" => {
            "The request signature we calculated does not match the signature you provided. Check your key and signing method."
        }
        "SlowDown" => "Please reduce your request rate.",
        "TooManyBuckets" => "You have attempted to create more buckets than allowed",
        _ => "The request was refused.",
    }
}

/// The error for a request for which s3s could not build any response.
pub fn unbuildable(error: s3s::HttpError) -> S3Error {
    let error: s3s::StdError = error.into();
    tracing::error!(%error, "cannot build a response");
    s3_error!(InternalError)
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::object::ChecksumAlgorithm;

    #[test]
    fn refusals_have_their_codes() {
        let cases = [
            (Refusal::NoSuchBucket, "NoSuchBucket", 404),
            (Refusal::BucketAlreadyOwnedByYou, "BucketAlreadyOwnedByYou", 409),
            (Refusal::BucketNotEmpty, "BucketNotEmpty", 409),
            (Refusal::NoSuchKey, "NoSuchKey", 404),
            (Refusal::PreconditionFailed, "PreconditionFailed", 412),
            (Refusal::SourcePreconditionFailed, "PreconditionFailed", 412),
            (Refusal::NoSuchUpload, "NoSuchUpload", 404),
            (Refusal::InvalidPart(3), "InvalidPart", 400),
            (Refusal::InvalidPartOrder, "InvalidPartOrder", 400),
            (Refusal::EntityTooSmall(1), "EntityTooSmall", 400),
            (Refusal::RequestIdReused, "InvalidRequest", 400),
            (Refusal::PlacementTooOld, "ServiceUnavailable", 503),
            (Refusal::LastAccessKey, "LastAccessKey", 409),
            (Refusal::NoSuchAccessKey, "NoSuchAccessKey", 404),
        ];
        for (given, code, status) in cases {
            let error = refusal(&given);
            assert_eq!(error.code().as_str(), code, "{given:?}");
            assert_eq!(error.status_code().map(|s| s.as_u16()), Some(status), "{given:?}");
        }
    }

    #[test]
    fn faults_have_their_codes() {
        let cases = [
            (BodyFault::Incomplete { declared: 2, received: 1 }, "IncompleteBody", 400),
            (BodyFault::Stalled, "RequestTimeout", 400),
            (BodyFault::ChunkSignature, "SignatureDoesNotMatch", 403),
            (BodyFault::NoMemory, "SlowDown", 503),
            (BodyFault::PayloadHash(Box::default()), "XAmzContentSHA256Mismatch", 400),
            (BodyFault::Md5(Box::default()), "BadDigest", 400),
            (BodyFault::Checksum(ChecksumAlgorithm::Crc32), "BadDigest", 400),
            (BodyFault::Framing("x"), "InvalidRequest", 400),
        ];
        for (given, code, status) in cases {
            let error = fault(&given);
            assert_eq!(error.code().as_str(), code);
            assert_eq!(error.status_code().map(|s| s.as_u16()), Some(status), "{given:?}");
        }
    }

    #[test]
    fn unknown_outcomes_say_so() {
        for (error, code, outcome) in [
            (WriteError::SlowDown("x"), "SlowDown", None),
            (WriteError::TimedOut, "ServiceUnavailable", Some("unknown")),
            (WriteError::Unproved, "NotProvedYet", Some("done")),
            (WriteError::Failed("x".to_owned()), "InternalError", Some("unknown")),
            (WriteError::DiskFull { free: 1, reserve: 2 }, "ServiceUnavailable", None),
        ] {
            let response = write(&error);
            assert_eq!(response.code().as_str(), code);
            let said = response.headers().and_then(|headers| headers.get("x-entangle-outcome"));
            assert_eq!(said.map(HeaderValue::as_bytes), outcome.map(str::as_bytes));
        }
    }
}
