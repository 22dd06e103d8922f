//! The settings that decide who may use a bucket: the public access block, ownership controls, the policy and the ACL.

use access::Policy;
use client::xml::Element;
use client::{Error, Request};
use http::{HeaderName, HeaderValue, Method};
use serde_json::Value;

use super::bucket::is_denied;
use super::document::find;
use super::{Bucket, Setting, conflict, local};
use crate::minio_policy::{Translation, Untranslatable, is_translation};
use crate::{Severity, cluster};

const BLOCK: Setting = ("publicAccessBlock", "PublicAccessBlockConfiguration");
const OWNERSHIP: Setting = ("ownershipControls", "OwnershipControls");
const ACL: Setting = ("acl", "AccessControlPolicy");
const EVERYONE: &str = "http://acs.amazonaws.com/groups/global/AllUsers";

/// Before the copy: brings the rules of a public bucket up to date, and fails if it would still publish private objects.
pub(super) async fn expect_private(bucket: &Bucket<'_>) -> Result<(), Error> {
    let public = bucket.described().await?.and_then(|found| found.public);
    if public.is_some_and(|public| !public.list && !public.read) {
        return Ok(());
    }
    let is_minio = bucket.is_minio().await?;
    // The policy of another store could deny the copy, so it is added only afterwards.
    let adds_policy = !is_minio && bucket.read_target("policy").await?.is_none();
    if (!adds_policy || bucket.import.options.settings.replace) && carry(bucket, is_minio).await {
        return Ok(());
    }
    let stored = bucket.read_target("policy").await?.unwrap_or_default();
    if is_minio && is_translation(&String::from_utf8_lossy(&stored)) {
        let message =
            "the policy from an earlier run may publish what the source has closed; run again, or delete the policy";
        return Err(conflict("PublicBucket", message));
    }
    match is_public_in_source(bucket, is_minio).await {
        // The operator has opened the bucket, and this key will never see the source's rules.
        Err(error) if is_denied(&error) => Ok(()),
        Ok(false) => Err(conflict(
            "PublicBucket",
            "the bucket is public in Entangle and private in the source; close it, or run with --replace-settings",
        )),
        result => result.map(drop),
    }
}

/// Before the copy: fails if an existing empty bucket would become public. It may belong to another application, or have snapshots.
/// After the copy, no run could tell it from a bucket that an import has created.
pub(super) async fn expect_consent(bucket: &Bucket<'_>) -> Result<(), Error> {
    if bucket.import.options.settings.replace {
        return Ok(());
    }
    let imported = cluster::first_imported(&bucket.import.target, bucket.name, 1).await;
    // A bucket with rules or objects of its own gets the finding `setting_differs` or `local_objects`.
    if !imported.map_err(|fault| Error::Unexpected(fault.to_string()))?.is_empty()
        || bucket.read_target("policy").await?.is_some()
        || bucket.of_target(ACL).await?.is_some_and(|acl| canned_acl(&acl).0 != "private")
        || local::find(bucket).await?.is_some()
    {
        return Ok(());
    }
    let how = match is_public_in_source(bucket, bucket.is_minio().await?).await {
        Ok(false) => return Ok(()),
        // Rules that this key cannot read are not carried over.
        Err(error) if is_denied(&error) => return Ok(()),
        Err(error) if error.is_retryable() => return Err(error),
        Ok(true) => "is public in the source".to_owned(),
        Err(error) => format!("may be public in the source ({error})"),
    };
    let message =
        format!("the bucket is private in Entangle and {how}; to allow publishing it, run with --replace-settings");
    Err(conflict("PrivateBucket", &message))
}

/// Returns whether the bucket ends up with no other rules than the source's.
pub(super) async fn carry(bucket: &Bucket<'_>, is_minio: bool) -> bool {
    for setting in [BLOCK, OWNERSHIP] {
        if !is_minio && bucket.check(setting.0, restrict(bucket, setting).await) != Some(true) {
            let message = format!("the policy and the ACL are not carried over without the setting {}", setting.0);
            bucket.note(Severity::Skipped, "setting_refused", message);
            return false;
        }
    }
    match bucket.check("policy", policy(bucket, is_minio).await) {
        Some(true) => bucket.check("acl", acl(bucket).await) == Some(true),
        None if !is_minio => {
            let message =
                "the bucket lacks the source's policy, so its denials do not apply; its ACL is not carried over either";
            bucket.note(Severity::Skipped, "policy_missing", message);
            false
        }
        _ => false,
    }
}

async fn is_public_in_source(bucket: &Bucket<'_>, is_minio: bool) -> Result<bool, Error> {
    let block = bucket.of_source(BLOCK).await?.unwrap_or_default();
    let text = wanted_policy(bucket, is_minio).await?;
    let by_policy = text.is_some_and(|text| Policy::read(&text, bucket.name).is_ok_and(|policy| policy.is_public()));
    let is_off = |name| block.value(name) != Some("true");
    if by_policy && is_off("RestrictPublicBuckets") {
        return Ok(true);
    }
    Ok(is_off("IgnorePublicAcls") && bucket.of_source(ACL).await?.is_some_and(|acl| canned_acl(&acl).0 != "private"))
}

/// Copies a setting that only restricts. If only the cluster has it, the source's policy and ACL can still follow.
async fn restrict(bucket: &Bucket<'_>, setting: Setting) -> Result<bool, Error> {
    let wanted = bucket.of_source(setting).await?;
    Ok(bucket.apply(setting, wanted.as_ref()).await? || wanted.is_none())
}

async fn policy(bucket: &Bucket<'_>, is_minio: bool) -> Result<bool, Error> {
    let wanted = wanted_policy(bucket, is_minio).await?;
    let existing = bucket.read_target("policy").await?.map(|body| String::from_utf8_lossy(&body).into_owned());
    let value = |text: &String| serde_json::from_str::<Value>(text).ok();
    if existing.as_ref().map(value) == wanted.as_ref().map(value) {
        return Ok(true);
    }
    let is_own = is_minio && existing.as_deref().is_some_and(is_translation);
    if existing.is_some() && !is_own && !bucket.may_replace("policy", wanted.is_some()).await? {
        return Ok(false);
    }
    if (wanted.is_some() || is_own) && !bucket.may_affect_objects("policy").await? {
        return Ok(false);
    }
    let is_public = match &wanted {
        Some(text) => expect_acceptable(bucket, text).await?.is_public(),
        None => false,
    };
    bucket.write("policy", wanted.clone()).await?;
    if is_own {
        bucket.replaced("policy", wanted.is_some());
    }
    if is_public {
        bucket.note(Severity::Note, "public_policy", "the bucket gets a policy that admits anonymous clients");
    }
    Ok(true)
}

/// The policy that has the effect of the source's; `None` if none is needed.
async fn wanted_policy(bucket: &Bucket<'_>, is_minio: bool) -> Result<Option<String>, Error> {
    let Some(given) = bucket.read_source(&bucket.path(), ("policy", "")).await? else { return Ok(None) };
    let given: Value = serde_json::from_slice(&given).map_err(|error| Error::Unexpected(error.to_string()))?;
    if !is_minio {
        let message = "check the policy: its principals now name the cluster's keys and roles, whatever their account, and no account-wide public access block applies";
        bucket.note(Severity::Note, "policy_copied", message);
        return Ok(Some(given.to_string()));
    }
    Ok(translate(bucket, &given).unwrap_or_else(|reason| {
        let message = format!("anonymous clients get no rights, because the policy cannot be translated: {reason}");
        bucket.note(Severity::Skipped, "policy_missing", message);
        None
    }))
}

fn translate(bucket: &Bucket<'_>, given: &Value) -> Result<Option<String>, Untranslatable> {
    let translation = Translation::of_bucket(given, bucket.name)?;
    let text = translation.bucket_policy(bucket.name)?;
    if translation.is_narrowed {
        bucket.note(Severity::Skipped, "setting_changed", "anonymous clients cannot be allowed to configure a bucket");
    } else if text.is_none() {
        bucket.note(Severity::Note, "policy_without_effect", "the policy is left out: it has no effect in MinIO");
    }
    if translation.allows("PutObject") {
        let message = "anonymous clients can upload with PutObject, but multipart uploads and copies need a key";
        bucket.note(Severity::Note, "anonymous_uploads", message);
    }
    Ok(text)
}

/// Makes the cluster's checks of a new policy, so that a dry run reports a refusal too.
async fn expect_acceptable(bucket: &Bucket<'_>, text: &str) -> Result<Policy, Error> {
    let policy = Policy::read(text, bucket.name).map_err(|error| conflict("MalformedPolicy", &error.to_string()))?;
    let names: Vec<&str> = policy.keys().collect();
    for name in names {
        let route = name.strip_prefix("role/").map_or_else(|| format!("keys/{name}"), |role| format!("roles/{role}"));
        match bucket.import.target.document(&format!("/_entangle/v1/{route}"), &[]).await {
            Err(Error::Refused(refused)) if refused.status == 404 => {
                return Err(conflict("MalformedPolicy", &format!("the cluster has no key or role {name}")));
            }
            found => found?,
        };
    }
    if policy.is_public() {
        expect_unblocked(bucket, "BlockPublicPolicy").await?;
    }
    Ok(policy)
}

async fn expect_unblocked(bucket: &Bucket<'_>, flag: &str) -> Result<(), Error> {
    let blocks = [bucket.of_source(BLOCK).await?, bucket.of_target(BLOCK).await?];
    if blocks.iter().flatten().any(|block| block.value(flag) == Some("true")) {
        return Err(conflict("PublicAccessBlocked", &format!("the bucket's public access block has {flag}")));
    }
    Ok(())
}

async fn acl(bucket: &Bucket<'_>) -> Result<bool, Error> {
    let (canned, has_others) = canned_acl(&bucket.of_source(ACL).await?.unwrap_or_default());
    if has_others {
        let message = "grants of the ACL other than public reading and writing are left out; use a bucket policy";
        bucket.note(Severity::Skipped, "setting_changed", message);
    }
    let may_set = match canned_acl(&bucket.of_target(ACL).await?.unwrap_or_default()) {
        (existing, false) if existing == canned => return Ok(true),
        ("private", false) => bucket.may_affect_objects(ACL.0).await?,
        _ => bucket.may_replace(ACL.0, true).await?,
    };
    if may_set {
        if canned != "private" {
            expect_unblocked(bucket, "BlockPublicAcls").await?;
            bucket.note(Severity::Note, "public_acl", format!("the bucket gets the ACL {canned}"));
        }
        let request = Request::new(Method::PUT, bucket.path()).query("acl", "");
        bucket.send(request.header(HeaderName::from_static("x-amz-acl"), HeaderValue::from_static(canned))).await?;
    }
    Ok(may_set)
}

/// The widest canned ACL that grants no more, and whether other grants exist besides the owner's.
fn canned_acl(acl: &Element) -> (&'static str, bool) {
    let text = |element, name| find(element, name).map_or("", |found| found.text.as_str());
    let owner = acl.child("Owner").map_or("", |owner| text(owner, "ID"));
    let (mut reads, mut writes, mut has_others) = (false, false, false);
    for grant in acl.items("AccessControlList") {
        match (text(grant, "URI"), text(grant, "Permission")) {
            (EVERYONE, "READ") => reads = true,
            (EVERYONE, "WRITE") => writes = true,
            ("", _) if text(grant, "ID") == owner => {}
            _ => has_others = true,
        }
    }
    match (reads, writes) {
        (true, true) => ("public-read-write", has_others),
        (true, false) => ("public-read", has_others),
        (false, _) => ("private", has_others || writes),
    }
}
