//! Authentication: verifies the signature of a request head and returns who signed it.
//!
//! Signatures are verified here, on the request exactly as it arrived. Everything after this step, including s3s, sees a normalized
//! request without a signature.

mod claims;
mod identities;
mod login;
mod mismatch;
mod relayed;
mod session;
mod signing_keys;
mod trust;
mod v2;
mod v4;

use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use http::header::AUTHORIZATION;
use http::request::Parts;
use s3s::auth::Credentials;
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use s3wire::error_fields::ErrorFields as _;
use s3wire::request::{Query, dates, find};
use s3wire::signature::{Location, Signer, Version};

use crate::limits::CLOCK_SKEW_SECONDS_MAX;
pub(crate) use claims::{ADDRESS_CLAIMS, Claims, quoted};
pub use identities::{Caller, Identities, Unsigned};
pub use login::{Login, SignedIn, presign_get};
pub use relayed::{Relayed, relay};
pub use session::{Lifetime, backup_credentials};
pub(crate) use session::{Session, SourceKey};
pub(crate) use trust::{Distrust, Trust};

/// Verifies signatures against the access keys of the cluster.
#[derive(Clone)]
pub struct Authenticator {
    identities: Identities,
    accepts_v2: bool,
}

impl Authenticator {
    /// `accepts_v2` allows Signature Version 2.
    pub fn new(identities: Identities, accepts_v2: bool) -> Self {
        Self { identities, accepts_v2 }
    }

    /// Returns the signer of a request, or `None` if the request is anonymous. `host_bucket` is the bucket that the host names.
    pub async fn verify_head(
        &self,
        head: &Parts,
        query: &Query,
        host_bucket: Option<&str>,
    ) -> S3Result<Option<(Signer, Caller)>> {
        let token = session_token(head, query);
        let presigned_v4 = query.get("X-Amz-Signature").is_some() || query.get("X-Amz-Credential").is_some();
        let presigned_v2 = query.get("Signature").is_some() || query.get("AWSAccessKeyId").is_some();
        let mut values = head.headers.get_all(AUTHORIZATION).iter().filter(|value| !value.is_empty());
        let header = values.next().map(|value| value.to_str().unwrap_or_default());
        let mechanisms = [presigned_v4, presigned_v2, header.is_some(), values.next().is_some()];
        if mechanisms.into_iter().filter(|used| *used).count() > 1 {
            return Err(s3_error!(
                InvalidArgument,
                "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, Signature query string parameter or the Authorization header should be specified"
            ));
        }
        let now = dates::now_secs();
        let claimed = match header {
            Some(value) if value.starts_with(v4::ALGORITHM) => v4::Claimed::of_header(head, value, now)?,
            None if presigned_v4 => v4::Claimed::of_query(head, query, now)?,
            None if !presigned_v2 => return anonymous(token),
            _ => {
                self.expect_v2()?;
                let claimed = match header {
                    Some(value) => v2::Claimed::of_header(head, value, now)?,
                    None => v2::Claimed::of_query(query, now)?,
                };
                let verify = |credentials| claimed.verify(head, query, host_bucket, credentials);
                let signed = self.identities.authenticate(claimed.access_key, token, verify).await;
                return signed.map(Some).map_err(|error| naming_key(error, claimed.access_key));
            }
        };
        let verify = |credentials| claimed.verify(head, query, credentials);
        let signed = self.identities.authenticate(claimed.access_key, token, verify).await;
        if signed.is_ok() && claimed.signed_at > now {
            self.identities.node().note_client_lead(claimed.signed_at.abs_diff(now));
        }
        signed.map(Some).map_err(|error| naming_key(error, claimed.access_key))
    }

    /// Returns the signer of an STS request, or `None` if it has no `Authorization` header. The signature covers `body`.
    pub(crate) async fn verify_sts(&self, head: &Parts, query: &Query, body: &[u8]) -> S3Result<Option<Caller>> {
        let Some(value) = head.headers.get(AUTHORIZATION) else { return Ok(None) };
        let hash = hex::encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, body));
        let claimed = v4::Claimed::of_sts_header(head, value.to_str().unwrap_or_default(), dates::now_secs(), &hash)?;
        let verify = |credentials| claimed.verify(head, query, credentials);
        let (_, caller) = self.identities.authenticate(claimed.access_key, session_token(head, query), verify).await?;
        Ok(Some(caller))
    }

    /// Returns the signer of the policy of a form upload, or `None` if the form is anonymous. The names of `fields` are in lower case.
    pub async fn verify_form(&self, fields: &[(String, String)]) -> S3Result<Option<(Signer, Caller)>> {
        let field = |name: &str| fields.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str());
        let required = |name: &str| {
            field(name).ok_or_else(|| {
                s3_error!(
                    InvalidArgument,
                    "Bucket POST must contain a field named '{name}'. If it is specified, please check the order of the fields."
                )
            })
        };
        let token = field("x-amz-security-token").filter(|token| !token.is_empty());
        // Only SigV4 has a scope.
        let (access_key, scope, policy, signature);
        if ["x-amz-signature", "x-amz-credential", "x-amz-algorithm"].into_iter().any(|name| field(name).is_some()) {
            if required("x-amz-algorithm")? != v4::ALGORITHM {
                return Err(s3_error!(InvalidArgument, "X-Amz-Algorithm only supports \"AWS4-HMAC-SHA256\"."));
            }
            policy = required("policy")?;
            let date = required("x-amz-date")?;
            signature = required("x-amz-signature")?;
            (access_key, scope) = v4::split_credential(required("x-amz-credential")?)
                .filter(|(_, scope)| v4::is_for(scope, "s3") && date.get(..8) == scope.get(..8))
                .map(|(access_key, scope)| (access_key, Some(scope)))
                .ok_or_else(|| s3_error!(InvalidArgument, "The field x-amz-credential is malformed."))?;
        } else if ["signature", "awsaccesskeyid", "policy"].into_iter().any(|name| field(name).is_some()) {
            (access_key, scope, policy) = (required("awsaccesskeyid")?, None, required("policy")?);
            signature = required("signature")?;
            self.expect_v2()?;
        } else {
            return anonymous(token);
        }
        let verify = |credentials: Arc<Credentials>| {
            let secret = credentials.secret_key.expose();
            let (version, expected) = match scope {
                Some(scope) => (Version::V4, v4::sign(secret, scope, policy)),
                None => (Version::V2, v2::sign(secret, policy.as_bytes())),
            };
            if !signatures_match(&expected, signature) {
                return Err(mismatch::error(access_key, signature, policy.as_bytes(), None));
            }
            Ok(Signer { credentials, version, location: Location::Form, scope: None, plus_is_space: false })
        };
        self.identities
            .authenticate(access_key, token, verify)
            .await
            .map(Some)
            .map_err(|error| naming_key(error, access_key))
    }

    fn expect_v2(&self) -> S3Result<()> {
        if self.accepts_v2 { Ok(()) } else { Err(requires_v4()) }
    }
}

/// The error for a signature version that is not accepted here.
pub fn requires_v4() -> S3Error {
    s3_error!(
        InvalidRequest,
        "The authorization mechanism you have provided is not supported. Please use AWS4-HMAC-SHA256."
    )
}

fn session_token<'a>(head: &'a Parts, query: &'a Query) -> Option<&'a str> {
    let in_header = find(&head.headers, "x-amz-security-token").map(|token| token.to_str().unwrap_or("not ASCII"));
    let in_query = query.pairs().filter(|(name, _)| name.eq_ignore_ascii_case("x-amz-security-token"));
    in_header.into_iter().chain(in_query.map(|(_, token)| token)).find(|token| !token.is_empty())
}

/// The result for a request without a signature.
fn anonymous<T>(token: Option<&str>) -> S3Result<Option<T>> {
    token.map_or(Ok(None), |_| Err(s3_error!(InvalidToken, "A session token needs a signature.")))
}

fn missing_date() -> S3Error {
    s3_error!(AccessDenied, "AWS authentication requires a valid Date or x-amz-date header")
}

fn naming_key(error: S3Error, access_key: &str) -> S3Error {
    if *error.code() == S3ErrorCode::InvalidAccessKeyId { error.field("AWSAccessKeyId", access_key) } else { error }
}

/// The error for a presigned URL that was valid until the Unix second `until`.
fn expired(until: i64, now: i64) -> S3Error {
    s3_error!(AccessDenied, "Request has expired").field("Expires", iso(until)).field("ServerTime", iso(now))
}

/// The error for a request that was signed at the Unix second `at`. SDKs correct their clock by `ServerTime`.
fn skewed(at: i64, now: i64) -> S3Error {
    s3_error!(RequestTimeTooSkewed)
        .field("RequestTime", dates::format_basic(at))
        .field("ServerTime", iso(now))
        .field("MaxAllowedSkewMilliseconds", u64::from(CLOCK_SKEW_SECONDS_MAX) * 1000)
}

fn iso(secs: i64) -> String {
    dates::format_iso(u64::try_from(secs).unwrap_or(0).saturating_mul(1000)).replace(".000Z", "Z")
}

/// The time of signing in Unix seconds: `x-amz-date`, or else `Date`. It must be close to `now`.
fn signed_at(head: &Parts, now: i64) -> S3Result<i64> {
    let header = |name: &str| find(&head.headers, name).filter(|value| !value.is_empty());
    let text = header("x-amz-date").or_else(|| header("date")).and_then(|value| value.to_str().ok());
    let at = text.and_then(|text| dates::parse_basic(text).or_else(|| dates::parse_http(text)));
    let at = at.filter(|at| *at >= 0).ok_or_else(missing_date)?;
    if at.abs_diff(now) > u64::from(CLOCK_SKEW_SECONDS_MAX) { Err(skewed(at, now)) } else { Ok(at) }
}

fn signatures_match(expected: &str, claimed: &str) -> bool {
    verify_slices_are_equal(expected.as_bytes(), claimed.as_bytes()).is_ok()
}
