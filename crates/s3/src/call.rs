//! The parts of a request that every write needs besides its parsed input.

use std::sync::Arc;

use access::{Permission, RequestContext};
use http::HeaderMap;
use s3s::{S3Request, S3Result};
use types::attributes::CannedAcl;

use crate::{acls, conditions, headers};

/// What an operation that writes knows of its request beside its input.
pub(crate) struct Call {
    pub(crate) context: Arc<RequestContext>,
    pub(crate) principal: String,
    pub(crate) headers: HeaderMap,
    /// What else it does than it was let in for, and must be granted as well: reading the source of a copy.
    pub(crate) others: Vec<Permission>,
    /// The ACL that its head asks for; an operation that sets one takes it.
    pub(crate) acl: Option<CannedAcl>,
    pub(crate) publishes: Publishes,
    /// Stands for an encrypted body in the recognition of retries.
    pub(crate) fingerprint: Option<[u8; 32]>,
    /// A second write of the same request, which must not use the request's id again.
    pub(crate) is_follow_up: bool,
}

impl Call {
    pub(crate) fn of<T>(request: &mut S3Request<T>) -> S3Result<Self> {
        let context = RequestContext::of(request)?;
        let principal = context.caller.name().to_owned();
        let mut headers = core::mem::take(&mut request.headers);
        headers.extend(context.removed_headers.stored.clone());
        let acl = headers.remove("x-amz-acl").map(|header| acls::canned(&header)).transpose()?;
        headers::refuse_unbuilt(&headers)?;
        conditions::refuse_ignored(context.operation(), &headers)?;
        Ok(Self {
            context,
            principal,
            headers,
            others: Vec::new(),
            acl,
            publishes: Publishes::Nothing,
            fingerprint: None,
            is_follow_up: false,
        })
    }

    /// The ACL for what it makes.
    pub(crate) fn take_acl(&mut self) -> CannedAcl {
        let acl = self.acl.take().unwrap_or_default();
        if acl != CannedAcl::Private {
            self.publishes = Publishes::Acl(acl);
        }
        acl
    }
}

/// What a write makes public: what is said of its bucket may forbid that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Publishes {
    #[default]
    Nothing,
    /// An ACL is set.
    Acl(CannedAcl),
    /// A policy that is public.
    Policy,
    /// Nothing: ACLs are to count no more.
    NoAcls,
}
