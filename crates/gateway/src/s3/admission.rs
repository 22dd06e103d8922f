//! Whether a request may do what it wants: asked before an operation begins, when a write is proposed, and when a read is answered.
//!
//! Each time the rules of the bucket, and the key or role of the caller, count as they are known here. That is enough:
//!
//! - A *read* waits anyway until this node has all that anyone was told of, so that the rules are the newest ones when its answer
//!   is judged. Who was told that a bucket is closed sees nothing of it afterwards, at any node. Only signed requests may ask for old state,
//!   and are judged by that ([`super::freshness`]).
//! - A *write* says by which rules it was judged. If they are others where it is executed, it is refused there, and judged again: no
//!   message more than without rules.
//! - Nobody is refused by rules that may be old: only by those that hold after catching up.

use std::sync::Arc;

use http::{HeaderMap, Uri};
use node::CachedObject;
use s3s::access::{S3Access, S3AccessContext};
use s3s::{S3Error, S3ErrorCode, S3Response, S3Result, s3_error};
use types::OrderKey;
use types::attributes::CannedAcl;
use types::command::{DeleteItem, Judged, Source};

use super::quota::Growth;
use super::{Call, Frontend, OPERATIONS};
use crate::access::{
    self, Action, Claim, Context, Observed, Principal, Resource, Rules, Verdict, acl_lets_read, authorize,
};
use crate::context::RequestContext;
use crate::error;
use crate::request::dates;

/// What a write makes public: what is said of its bucket may forbid that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Publishes {
    #[default]
    Nothing,
    /// An ACL is set.
    Acl(CannedAcl),
    /// A policy that is public.
    Policy,
    /// Nothing: ACLs are to count no more.
    NoAcls,
}

/// Lets requests in, or refuses them by their heads.
pub(crate) struct Door(pub(crate) Frontend);

#[async_trait::async_trait]
impl S3Access for Door {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        expect_whole(request.s3_op().name(), request.uri())?;
        let context = request.extensions_mut().get::<Arc<RequestContext>>().cloned();
        let context = context.ok_or_else(|| s3_error!(InternalError, "request without context"))?;
        let operation = request.s3_op().name();
        // So that metrics and the access log name the operation of a refused request too.
        if let Some(name) = OPERATIONS.iter().find(|name| **name == operation) {
            context.set_operation(name);
        }
        if let Some(bucket) = request.s3_path().get_bucket_name() {
            context.set_target(bucket, request.s3_path().get_object_key());
        }
        let is_upload = matches!(operation, "PutObject" | "UploadPart");
        let mut claim = Claim::of(request, context.caller.clone(), context.about.clone()).ok_or_else(denied)?;
        expect_owner(request.headers(), self.0.owner_id())?;
        self.0.describe(&mut claim, request, &context).await?;
        if !claim.actions.is_empty() {
            self.0.admit(&claim).await?;
        }
        // Before the body is received. The length of a form upload is that of the whole form, and says too little.
        if is_upload
            && !context.has_form_file()
            && let (Some(key), Some(len)) = (&claim.object, context.payload_len())
        {
            self.0.check_growth(&claim.bucket, &Growth::object(key, len))?;
        }
        context.set_claim(claim);
        Ok(())
    }
}

/// The cluster owns every bucket. It has no AWS account ID, so any well-formed one is accepted, as is the canonical ID of the owner.
fn expect_owner(headers: &HeaderMap, owner: &str) -> S3Result<()> {
    let is_owner = |id: &[u8]| id == owner.as_bytes() || (id.len() == 12 && id.iter().all(u8::is_ascii_digit));
    let mut expected = ["x-amz-expected-bucket-owner", "x-amz-source-expected-bucket-owner"]
        .into_iter()
        .filter_map(|name| headers.get(name));
    if expected.all(|id| is_owner(id.as_bytes())) { Ok(()) } else { Err(denied()) }
}

/// Whether a change is meant for the whole resource. s3s takes `DELETE /bucket/key?legal-hold` for the deletion of the object, since nothing
/// else is done there with this method.
fn expect_whole(operation: &str, uri: &Uri) -> S3Result<()> {
    let own = match operation {
        "CopyObject" | "CreateBucket" | "DeleteBucket" | "PutObject" => "",
        "DeleteObject" => "versionId",
        _ => return Ok(()),
    };
    // What names a part of a resource has no value, but for these.
    let is_part = |name: &str, value: &str| value.is_empty() || ["partNumber", "uploadId", "versionId"].contains(&name);
    let mut parameters = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let other = parameters
        .any(|(name, value)| name != own && is_part(&name, &value) && !name.to_ascii_lowercase().starts_with("x-amz-"));
    if other { Err(s3_error!(MethodNotAllowed)) } else { Ok(()) }
}

pub(super) fn denied() -> S3Error {
    s3_error!(AccessDenied, "Access Denied")
}

impl Frontend {
    /// The rules of a bucket as they are known here.
    pub(crate) fn rules(&self, bucket: &str) -> S3Result<Option<Arc<Rules>>> {
        let rules = self.node.of_bucket(&self.kept_rules, bucket, |rows| Rules::read(rows, bucket));
        rules.map_err(|error| error::read(&error))
    }

    /// Authorizes a claim, and returns the version of the bucket's rules that granted it.
    pub(crate) async fn admit(&self, claim: &Claim) -> S3Result<Judged> {
        let current = || -> S3Result<_> {
            let rules = if claim.is_in_bucket() { self.rules(&claim.bucket)? } else { None };
            Ok((self.identities.principal(&claim.caller)?, rules))
        };
        // Without a bucket the operation fails by itself; should one be created meanwhile, its version differs from the default.
        let judged = |rules: Option<Arc<Rules>>| Judged {
            bucket: claim.bucket.clone(),
            access: rules.map_or_else(OrderKey::default, |rules| rules.access),
        };
        let (principal, rules) = current()?;
        // A write is checked against the rules again when it is executed, but not against tags. So tags must be current here.
        if (rules.is_some() || !claim.is_in_bucket())
            && !reads_object_tags(&principal, rules.as_deref())
            && self.verdict(claim, &principal, rules.as_deref(), None)? != Verdict::Refused
        {
            return Ok(judged(rules));
        }
        Box::pin(self.catch_up(&claim.bucket, claim.object.as_deref().unwrap_or_default())).await?;
        let (principal, rules) = current()?;
        match self.verdict(claim, &principal, rules.as_deref(), None)? {
            Verdict::Refused if rules.is_none() && claim.is_in_bucket() => Err(s3_error!(NoSuchBucket)),
            Verdict::Refused => Err(denied()),
            Verdict::Granted | Verdict::IfPublic => Ok(judged(rules)),
        }
    }

    /// Authorizes an action on the cluster. Administration first catches up, so a revoked key has none at any node. Monitoring goes by
    /// what this node knows, because it has to work without a quorum.
    pub(crate) async fn admit_to_cluster(&self, context: &RequestContext, action: Action) -> S3Result<()> {
        if action == Action::Monitor && self.expect_cluster_right(context, action).is_ok() {
            return Ok(());
        }
        self.catch_up_shared().await?;
        self.expect_cluster_right(context, action)
    }

    /// The same by what this node knows.
    pub(crate) fn expect_cluster_right(&self, context: &RequestContext, action: Action) -> S3Result<()> {
        let principal = self.identities.principal(&context.caller)?;
        let context = Context { operation: action, about: &context.about, observed: observed(&[]) };
        match authorize(&principal, action, Resource::Cluster, context) {
            Verdict::Granted => Ok(()),
            _ if action == Action::Monitor => {
                Err(s3_error!(AccessDenied, "Access Denied: this needs the monitor right"))
            }
            _ => Err(s3_error!(AccessDenied, "Access Denied: this needs an administrator")),
        }
    }

    /// Whether ListBuckets shows a bucket.
    pub(super) fn may_use(&self, principal: &Principal, claim: &Claim, bucket: &str) -> bool {
        let context = Context { operation: Action::ListBucket, about: &claim.about, observed: observed(&[]) };
        principal.is_administrator()
            || self.rules(bucket).is_ok_and(|rules| access::may_use(principal, bucket, rules.as_deref(), context))
    }

    /// Evaluates a claim now. Conditions see the tags of `shown`, or else of the version that the claim addresses.
    fn verdict(
        &self,
        claim: &Claim,
        principal: &Principal,
        rules: Option<&Rules>,
        shown: Option<Arc<CachedObject>>,
    ) -> S3Result<Verdict> {
        let object = match (shown, &claim.object) {
            (None, Some(key)) if reads_object_tags(principal, rules) => {
                self.node.object(&claim.bucket, key, claim.version).map_err(|error| error::read(&error))?
            }
            (shown, _) => shown,
        };
        let object_tags = object.as_ref().map_or(&[][..], |object| &object.row.attributes.tags);
        Ok(claim.judge(principal, rules, observed(object_tags)))
    }

    /// Whether a claim is granted by what this node knows, without catching up.
    pub(crate) fn still_grants(&self, claim: &Claim) -> bool {
        let verdict = || {
            let (principal, rules) = (self.identities.principal(&claim.caller)?, self.rules(&claim.bucket)?);
            self.verdict(claim, &principal, rules.as_deref(), None)
        };
        matches!(verdict(), Ok(Verdict::Granted))
    }

    /// Whether the source of a copy may be read, now and when the copy is executed.
    pub(super) async fn admit_source(&self, call: &mut Call, source: &Source) -> S3Result<()> {
        let action = if source.version.is_some() { Action::GetObjectVersion } else { Action::GetObject };
        let claim = call.context.claim()?.to(action, &source.bucket, &source.key).of_version(source.version);
        self.admit(&claim).await?;
        call.others.push(claim);
        Ok(())
    }

    /// By what a write is judged, or its refusal.
    pub(super) async fn admit_write(&self, call: &Call) -> S3Result<Vec<Judged>> {
        let claim = call.context.claim()?;
        let mut judged = self.identities.versions(&claim.caller)?;
        for claim in [claim].into_iter().chain(&call.others).filter(|claim| !claim.actions.is_empty()) {
            let by = self.admit(claim).await?;
            if claim.is_in_bucket() && !judged.contains(&by) {
                judged.push(by);
            }
        }
        if call.publishes != Publishes::Nothing
            && claim.is_in_bucket()
            && let Some(rules) = self.rules(&claim.bucket)?
        {
            may_publish(&rules, call.publishes)?;
        }
        Ok(judged)
    }

    /// Which of several deletions are granted, and by what they are judged.
    pub(super) async fn admit_deletions(
        &self,
        call: &Call,
        bucket: &str,
        items: &[DeleteItem],
    ) -> S3Result<(Vec<Judged>, Vec<bool>)> {
        let claim = call.context.claim()?;
        let mut judged = self.identities.versions(&claim.caller)?;
        let is_granted = |principal: &Principal, rules: Option<&Rules>, item: &DeleteItem| {
            let action = if item.version.is_some() { Action::DeleteObjectVersion } else { Action::DeleteObject };
            let mut claim = claim.to(action, bucket, &item.key).of_version(item.version);
            claim.actions.extend(item.bypass.then_some(Action::BypassGovernanceRetention));
            if item.condition.tells_content() {
                claim.add_reading();
            }
            matches!(self.verdict(&claim, principal, rules, None), Ok(Verdict::Granted))
        };
        let judge = || -> S3Result<(OrderKey, Vec<bool>)> {
            let (principal, rules) = (self.identities.principal(&claim.caller)?, self.rules(bucket)?);
            let is_free = principal.is_administrator() && rules.as_ref().is_none_or(|rules| rules.policy.is_none());
            let granted = items.iter().map(|item| is_free || is_granted(&principal, rules.as_deref(), item)).collect();
            Ok((rules.map_or_else(OrderKey::default, |rules| rules.access), granted))
        };
        if reads_object_tags(&self.identities.principal(&claim.caller)?, self.rules(bucket)?.as_deref()) {
            self.node.read_caught_up(Some(bucket)).await.map_err(|error| error::write(&error))?;
        }
        let (mut access, mut granted) = judge()?;
        if access == OrderKey::default() || granted.contains(&false) {
            self.catch_up(bucket, "").await?;
            (access, granted) = judge()?;
        }
        judged.push(Judged { bucket: bucket.to_owned(), access });
        Ok((judged, granted))
    }

    /// Gives the answer to a read if the rules grant it now.
    pub(super) fn release<T>(
        &self,
        context: &RequestContext,
        answer: S3Result<S3Response<T>>,
    ) -> S3Result<S3Response<T>> {
        let (claim, shown) = (context.claim()?, context.take_shown());
        if !claim.reads || !claim.is_in_bucket() {
            return answer;
        }
        let principal = self.identities.principal(&claim.caller)?;
        let Some(rules) = self.rules(&claim.bucket)? else {
            let is_granted = self.verdict(claim, &principal, None, shown)? == Verdict::Granted;
            return if is_granted { answer } else { Err(s3_error!(NoSuchBucket)) };
        };
        let is_missing = answer.as_ref().is_err_and(is_about_what_is_missing);
        let is_signed = !claim.caller.is_anonymous();
        let is_public = shown.as_ref().is_some_and(|object| acl_lets_read(object.row.attributes.acl, is_signed));
        match self.verdict(claim, &principal, Some(&rules), shown)? {
            Verdict::Refused => Err(denied()),
            _ if is_missing && !claim.may_know_what_is_missing(&principal, &rules, observed(&[])) => Err(denied()),
            Verdict::IfPublic if !is_missing && !is_public => Err(denied()),
            Verdict::IfPublic | Verdict::Granted => answer,
        }
    }
}

fn observed(object_tags: &[(String, String)]) -> Observed<'_> {
    Observed { now_secs: dates::now_secs(), object_tags }
}

fn reads_object_tags(principal: &Principal, rules: Option<&Rules>) -> bool {
    principal.reads_object_tags() || rules.is_some_and(Rules::reads_object_tags)
}

/// Whether an error tells that a key or a version is not there, or was deleted.
fn is_about_what_is_missing(error: &S3Error) -> bool {
    let deleted = error.headers().is_some_and(|headers| headers.contains_key("x-amz-delete-marker"));
    deleted || matches!(error.code(), S3ErrorCode::NoSuchKey | S3ErrorCode::NoSuchVersion)
}

fn may_publish(rules: &Rules, publishes: Publishes) -> S3Result<()> {
    match publishes {
        Publishes::Acl(_) if !rules.has_acls() => {
            Err(s3_error!(AccessControlListNotSupported, "The bucket does not allow ACLs"))
        }
        Publishes::Acl(acl) if acl != CannedAcl::Private && rules.block.new_acls => {
            Err(s3_error!(AccessDenied, "Access Denied: the public access block of the bucket forbids public ACLs"))
        }
        Publishes::NoAcls if rules.acl != CannedAcl::Private => Err(s3_error!(
            InvalidBucketAclWithObjectOwnership,
            "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting"
        )),
        Publishes::Policy if rules.block.new_policies => {
            Err(s3_error!(AccessDenied, "Access Denied: the public access block of the bucket forbids public policies"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::configuration::UNSET;
    use super::OPERATIONS;
    use crate::access::is_judged;

    #[test]
    fn every_operation_on_a_bucket_is_judged() {
        let unjudged: Vec<_> = OPERATIONS.iter().filter(|name| !is_judged(name)).collect();
        // Its keys are authorized one by one.
        assert_eq!(unjudged, [&"DeleteObjects"]);
    }

    /// Reads of what nobody can set have a table of their own, by what stands in their URLs.
    #[test]
    fn the_document_names_every_operation_and_no_other() {
        let document = include_str!("../../../../docs/s3.md");
        let (_, operations) =
            document.split_once("| operation | notes |\n| --- | --- |\n").expect("the table is there");
        let rows = operations.lines().take_while(|line| line.starts_with('|'));
        let names = rows.flat_map(|row| row.split('|').nth(1).unwrap_or_default().split(','));
        let named: BTreeSet<&str> = names.map(str::trim).filter(|name| !name.starts_with('`')).collect();
        let is_unset = |name: &&str| UNSET.iter().any(|method| method.replace('_', "").eq_ignore_ascii_case(name));
        let built: BTreeSet<&str> = OPERATIONS.iter().copied().filter(|name| !is_unset(name)).collect();
        assert_eq!(named, built);
    }
}
