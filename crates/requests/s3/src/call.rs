//! The parts of a request that every write needs besides its parsed input.

use std::sync::Arc;

use access::{Permission, RequestContext};
use http::HeaderMap;
use s3s::header::X_AMZ_ACL;
use s3s::{S3Error, S3Request, S3Result};
use types::Op;
use types::attributes::CannedAcl;
use types::command::RequestToken;

use crate::{conditions, headers, retries};

/// The context of one write operation.
pub(crate) struct Call {
    pub(crate) context: Arc<RequestContext>,
    pub(crate) headers: HeaderMap,
    /// Permissions that the write needs besides the request's own, such as reading the source of a copy.
    pub(crate) others: Vec<Permission>,
    /// The ACL from `x-amz-acl`. An operation that sets an ACL takes it; any other refuses a public one.
    pub(crate) acl: Option<CannedAcl>,
    pub(crate) publishes: Publishes,
    /// Replaces the digests of an SSE-C body, or the envelope of SSE-KMS, in the retry token.
    pub(crate) fingerprint: Option<[u8; 32]>,
    /// The buckets whose default encryption the write follows, each with the default KMS key that it had.
    pub(crate) default_keys: Vec<(String, Option<String>)>,
    /// The retry token, if it must not depend on the command that is proposed.
    pub(crate) token: Option<Box<RequestToken>>,
    /// Why the write must not be proposed. It can only get the outcome of an earlier attempt.
    pub(crate) refusal: Option<S3Error>,
    /// The second write of a request, which must not reuse the request ID.
    pub(crate) is_follow_up: bool,
    /// The write makes an imported version, or a part of one. That needs an administrator.
    pub(crate) is_import: bool,
}

impl Call {
    pub(crate) fn of<T>(request: &mut S3Request<T>) -> S3Result<Self> {
        Self::new(RequestContext::of(request)?, core::mem::take(&mut request.headers))
    }

    pub(crate) fn new(context: Arc<RequestContext>, mut headers: HeaderMap) -> S3Result<Self> {
        for (name, value) in &context.removed_headers.stored {
            headers.insert(name, value.clone());
        }
        let acl = headers.remove(X_AMZ_ACL).map(|header| headers::canned_acl(&header)).transpose()?;
        headers::refuse_unapplied(&headers)?;
        conditions::refuse_ignored(context.operation(), &headers)?;
        Ok(Self {
            context,
            headers,
            others: Vec::new(),
            acl,
            publishes: Publishes::Nothing,
            fingerprint: None,
            default_keys: Vec::new(),
            token: None,
            refusal: None,
            is_follow_up: false,
            is_import: false,
        })
    }

    /// The caller's name in commands and in the ledger.
    pub(crate) fn principal(&self) -> &str {
        self.context.caller.name()
    }

    /// The token that identifies the write among its retries. `op` is unchanged afterwards.
    pub(crate) fn retry_token(&self, op: &mut Op) -> S3Result<Option<RequestToken>> {
        let invocation = self.context.summary.invocation.as_ref().filter(|_| !self.is_follow_up);
        match self.token.as_deref() {
            Some(token) => Ok(Some(token.clone())),
            None => invocation.map(|id| retries::token(id, op, self.fingerprint)).transpose(),
        }
    }

    /// Fails with a copy of the deferred refusal, if there is one.
    pub(crate) fn expect_prepared(&self) -> S3Result<()> {
        let Some(refusal) = &self.refusal else { return Ok(()) };
        let mut copy = S3Error::new(refusal.code().clone());
        if let Some(message) = refusal.message() {
            copy.set_message(message.to_owned());
        }
        if let Some(status) = refusal.status_code() {
            copy.set_status_code(status);
        }
        if let Some(headers) = refusal.headers() {
            copy.set_headers(headers.clone());
        }
        Err(copy)
    }

    /// Takes the ACL for the new bucket or object.
    pub(crate) fn take_acl(&mut self) -> CannedAcl {
        let acl = self.acl.take().unwrap_or_default();
        if acl != CannedAcl::Private {
            self.publishes = Publishes::Acl(acl);
        }
        acl
    }
}

/// How a write changes public access. The bucket's ownership controls or public access block may forbid the change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Publishes {
    #[default]
    Nothing,
    /// The write sets this ACL.
    Acl(CannedAcl),
    /// The write sets a public policy.
    Policy,
    /// The write disables ACLs.
    NoAcls,
}
