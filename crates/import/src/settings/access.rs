//! The settings that decide who may use a bucket: the public access block, ownership controls, the policy and the ACL.

use client::{Error, Request};
use http::{HeaderName, HeaderValue, Method};
use serde_json::Value;

use super::document::find;
use super::{Bucket, Setting, is_unset};
use crate::Severity;
use crate::minio_policy::Translation;
use crate::xml::Element;

const BLOCK: Setting = ("publicAccessBlock", "PublicAccessBlockConfiguration");
const OWNERSHIP: Setting = ("ownershipControls", "OwnershipControls");
const ACL: Setting = ("acl", "AccessControlPolicy");
const EVERYONE: &str = "http://acs.amazonaws.com/groups/global/AllUsers";

pub(super) async fn carry(bucket: &Bucket<'_>, is_minio: bool) {
    for setting in [BLOCK, OWNERSHIP] {
        if let Err(error) = bucket.copy(setting).await {
            bucket.report(setting.0, &error);
            let message = format!("the policy and the ACL are not carried over without the setting {}", setting.0);
            return bucket.note(Severity::Skipped, "setting_refused", message);
        }
    }
    if let Err(error) = policy(bucket, is_minio).await {
        bucket.report("policy", &error);
        let message =
            "the bucket lacks the source's policy, so its denials do not apply; its ACL is not carried over either";
        return bucket.note(Severity::Skipped, "policy_missing", message);
    }
    bucket.check("acl", acl(bucket).await);
}

async fn policy(bucket: &Bucket<'_>, is_minio: bool) -> Result<(), Error> {
    let (path, query) = (bucket.path(), [("policy", "")]);
    let given = match bucket.source.document(&path, &query).await {
        Err(error) if is_unset(&error) => return Ok(()),
        body => body?,
    };
    let given: Value = serde_json::from_slice(&given).map_err(|error| Error::Unexpected(error.to_string()))?;
    let text = if is_minio {
        let (text, is_narrowed) = Translation::bucket_policy(&given, bucket.name)
            .map_err(|reason| Error::Malformed(format!("the policy cannot be translated: {reason}")))?;
        if is_narrowed {
            bucket.note(
                Severity::Skipped,
                "setting_changed",
                "anonymous clients cannot be allowed to configure a bucket",
            );
        }
        let Some(text) = text else {
            bucket.note(Severity::Note, "policy_without_effect", "the policy is left out: it has no effect in MinIO");
            return Ok(());
        };
        text
    } else {
        let message = "check the policy: its principals now name the cluster's keys and roles, whatever their account, and no account-wide public access block applies";
        bucket.note(Severity::Note, "policy_copied", message);
        given.to_string()
    };
    match bucket.target.document(&path, &query).await {
        Err(error) if is_unset(&error) => bucket.put("policy", text).await,
        existing => {
            if serde_json::from_slice::<Value>(&existing?).ok() != serde_json::from_str::<Value>(&text).ok() {
                bucket.differs("policy");
            }
            Ok(())
        }
    }
}

async fn acl(bucket: &Bucket<'_>) -> Result<(), Error> {
    let Some(given) = bucket.of_source(ACL).await? else { return Ok(()) };
    let (canned, has_others) = canned_acl(&given);
    if has_others {
        let message = "grants of the ACL other than public reading and writing are left out; use a bucket policy";
        bucket.note(Severity::Skipped, "setting_changed", message);
    }
    if canned == "private" {
        return Ok(());
    }
    match bucket.of_target(ACL).await?.map_or("private", |existing| canned_acl(&existing).0) {
        existing if existing == canned => {}
        "private" => {
            bucket.note(Severity::Note, "public_acl", format!("the bucket gets the ACL {canned}"));
            let request = Request::new(Method::PUT, bucket.path()).query("acl", "");
            bucket.send(request.header(HeaderName::from_static("x-amz-acl"), HeaderValue::from_static(canned))).await?;
        }
        _ => bucket.differs("acl"),
    }
    Ok(())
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
