//! Buckets and their settings, and the days that make lifecycle rules due.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use client::Request;
use serde_json::json;

use super::{objects, replication};
use crate::product::audit;
use crate::product::deployment::key_service::OBJECT_KEY;
use crate::product::deployment::s3::{Headers as _, delete, get, put};
use crate::product::model::access::{ADMIN, DENIED_PREFIX};
use crate::product::model::bucket::{EXPIRING, Policy, Rule, Settings, Versioning};
use crate::product::model::object::{Encryption, Origin};
use crate::product::model::verdict::{Check, Verdict};
use crate::product::plan::Step;
use crate::product::run::Run;

pub(super) const DAY: Duration = Duration::from_secs(24 * 3600);
pub(super) const TARGET: &str = "hook";
/// Release 0.3.0 looks at lifecycle rules this often, whatever its settings.
pub(super) const LIFECYCLE_PAUSE: Duration = Duration::from_secs(60);

/// Creates a bucket that the model has. Only the administrator names its location; for an owner the name must keep it.
pub(super) fn create(run: &mut Run, name: &str, actor: &str) -> Result<()> {
    let bucket = run.model.bucket(name);
    bucket.versioning = if bucket.has_object_lock { Versioning::Enabled } else { Versioning::Off };
    bucket.settings = Settings::default();
    let body = bucket.location.as_ref().filter(|_| actor == ADMIN);
    let body = body.map(|location| nested("CreateBucketConfiguration LocationConstraint", location));
    let request =
        put(name, body.unwrap_or_default()).with_if(bucket.has_object_lock, "x-amz-bucket-object-lock-enabled", "true");
    let reply = run.live.send(actor, &request)?;
    Verdict::Accept.check("CreateBucket", run.live.exists(name)?, reply)?;
    let seen = run.live.document(&format!("bucket-groups/{name}"))?["location"].as_str().map(str::to_owned);
    bucket.is_sharded &= seen.is_some();
    let expected = std::mem::replace(&mut bucket.location, seen.clone());
    run.note(name, Check::Outcome.that(seen == expected, "a bucket is not in its location", (expected, seen)));
    subscribe(run, name)
}

pub(super) fn subscribe(run: &mut Run, name: &str) -> Result<()> {
    if run.layout.has("events") {
        let events =
            ["ObjectCreated", "ObjectRemoved", "LifecycleExpiration"].map(|kind| format!("<Event>s3:{kind}:*</Event>"));
        let rule = format!("<Queue>arn:aws:sqs:::{TARGET}</Queue>{}", events.concat());
        run.live.must(&setting(
            name,
            "notification",
            Some(nested("NotificationConfiguration QueueConfiguration", &rule)),
        ))?;
        run.memory.subscribed.insert(name.to_owned());
    }
    Ok(())
}

/// Deletes a bucket. `main` and `side` are created again, by the administrator in the newest group.
pub(super) fn recreate(run: &mut Run, step: &Step) -> Result<()> {
    let (name, actor) = (run.bucket(step.get("bucket")), step.get("as"));
    let has_snapshots = !super::history::snapshots(run, &name)?.is_empty();
    if step.has("empty") {
        objects::empty(run, &name)?;
    }
    let bucket = &run.model.buckets[&name];
    let is_inherited = |origin| bucket.base.is_some() && matches!(origin, Origin::Inherited | Origin::Touched);
    let expected = Verdict::only_if(bucket.all_versions().all(|version| is_inherited(version.origin)))
        .and(Verdict::only_if(!has_snapshots && !bucket.has_window))
        .and(Verdict::surely_if(step.has("empty")))
        .and(run.model.may_write(actor, true));
    let reply = run.live.send(actor, &delete(&name).with("x-entangle-request-id", &run.model.serial().to_string()))?;
    run.note(&name, expected.check("DeleteBucket", reply.is_ok(), &reply));
    let exists = run.live.exists(&name)?;
    run.note(&name, Check::Outcome.that(exists != reply.is_ok(), "DeleteBucket reports the wrong outcome", reply));
    if exists {
        return Ok(());
    }
    run.memory.writes.clear();
    run.memory.uploads.retain(|pending| pending.upload.bucket != name);
    if !matches!(name.as_str(), "main" | "side") {
        run.memory.subscribed.remove(&name);
        run.model.buckets.remove(&name);
        return Ok(());
    }
    if actor == ADMIN && !run.model.buckets[&name].is_sharded {
        run.model.bucket(&name).location = run.live.groups()[1..].last().cloned();
    }
    create(run, &name, actor)?;
    replication::renew_rule(run, &name)
}

pub(super) fn toggle_versioning(run: &mut Run, step: &Step) -> Result<()> {
    let name = run.bucket(step.get("bucket"));
    let bucket = run.model.bucket(&name);
    let wanted = if bucket.versioning == Versioning::Enabled { Versioning::Suspended } else { Versioning::Enabled };
    let reply = run.live.send(ADMIN, &versioning(&name, wanted))?;
    let checked = Verdict::only_if(!bucket.has_object_lock).and(bucket.is_independent()).check(
        "versioning",
        reply.is_ok(),
        &reply,
    );
    if reply.is_ok() {
        bucket.versioning = wanted;
    }
    run.note(&name, checked);
    Ok(())
}

/// Sets the policy or a lifecycle rule, or toggles another setting.
pub(super) fn configure(run: &mut Run, step: &Step) -> Result<()> {
    let name = run.bucket(step.get("bucket"));
    let (mut settings, has_object_lock) = (run.model.buckets[&name].settings, run.model.buckets[&name].has_object_lock);
    let request = match step.kind.name {
        "default-encryption" => {
            let (kind, rule) = match objects::encryption_of(step) {
                Some(kind) => (kind, nested("SSEAlgorithm", "aws:kms") + &nested("KMSMasterKeyID", OBJECT_KEY)),
                None => (Encryption::S3, nested("SSEAlgorithm", "AES256")),
            };
            settings.encryption = if settings.encryption == kind { Encryption::Off } else { kind };
            let path = "ServerSideEncryptionConfiguration Rule ApplyServerSideEncryptionByDefault";
            setting(&name, "encryption", (settings.encryption == kind).then(|| nested(path, &rule)))
        }
        "default-retention" if !has_object_lock => return Ok(()),
        "default-retention" => {
            settings.retains ^= true;
            let rule =
                settings.retains.then(|| nested("Rule DefaultRetention", "<Mode>GOVERNANCE</Mode><Days>1000</Days>"));
            let content = nested("ObjectLockEnabled", "Enabled") + &rule.unwrap_or_default();
            setting(&name, "object-lock", Some(nested("ObjectLockConfiguration", &content)))
        }
        "ignore-acls" => {
            settings.ignores_acls ^= true;
            let path = "PublicAccessBlockConfiguration IgnorePublicAcls";
            setting(&name, "publicAccessBlock", settings.ignores_acls.then(|| nested(path, "true")))
        }
        "lifecycle" => {
            settings.rule = Some(Rule { is_for_noncurrent: step.get("expire") == "noncurrent", day: run.model.day });
            setting(&name, "lifecycle", settings.rule.map(lifecycle))
        }
        _ => {
            run.meet(step);
            run.operated.insert(step.kind.name);
            let deny = step.get("deny");
            settings.policy =
                Policy { is_public: step.has("public"), denies_tagged: deny == "tag", denies_prefix: deny == "prefix" };
            policy(&name, settings.policy)
        }
    };
    run.live.must(&request)?;
    run.model.bucket(&name).settings = settings;
    Ok(())
}

/// Restarts all nodes two days later, when garbage is old enough to collect. Waits for the lifecycle rules, and removes them.
pub(super) fn skip_days(run: &mut Run) -> Result<()> {
    audit::await_rollbacks(run)?;
    let mut ruled = Vec::new();
    for (name, bucket) in run.model.buckets.iter_mut().filter(|(_, bucket)| bucket.settings.rule.is_some()) {
        // A rollback disables the rules that are newer than its point.
        let rules = run.live.must(&get(name).query("lifecycle", ""))?;
        bucket.settings.rule.take_if(|_| String::from_utf8_lossy(&rules.body).contains(">Disabled<"));
        ruled.push(name.clone());
    }
    run.live.stop_for(2 * DAY)?;
    let target = run.memory.target.as_mut().map(|target| &mut target.store);
    run.memory.sources.values_mut().chain(target).try_for_each(|store| store.reboot(|_| Ok(())))?;
    run.memory.writes.clear();
    run.model.day += 2;
    run.model.buckets.values_mut().for_each(|bucket| bucket.skip_days());
    for name in ruled {
        let expired = run.live.wait_for(run.live.host.timeout + LIFECYCLE_PAUSE, |live| {
            let listing = live.versions(&name, EXPIRING)?;
            let mut bucket = run.model.buckets[&name].clone();
            let left = listing.iter().find_map(|(key, listed)| bucket.object(key).reconcile(listed).err());
            Ok(Check::Recovery.that(left.is_none(), "a lifecycle rule does not remove what is due", left))
        })?;
        run.note(&name, expired);
        run.live.must(&setting(&name, "lifecycle", None))?;
    }
    Ok(())
}

pub(super) fn versioning(name: &str, state: Versioning) -> Request {
    setting(name, "versioning", Some(nested("VersioningConfiguration Status", &format!("{state:?}"))))
}

pub(super) fn policy(name: &str, policy: Policy) -> Request {
    let resource = |prefix: &str| format!("arn:aws:s3:::{name}/{prefix}*");
    let deny = |prefix| {
        let actions = ["s3:GetObject", "s3:GetObjectVersion"];
        json!({ "Effect": "Deny", "NotPrincipal": { "AWS": ADMIN }, "Action": actions, "Resource": resource(prefix) })
    };
    let public = json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource("") });
    let mut tagged = deny("");
    tagged["Condition"] = json!({ "StringEquals": { "s3:ExistingObjectTag/class": "secret" } });
    let statements =
        [(policy.is_public, public), (policy.denies_tagged, tagged), (policy.denies_prefix, deny(DENIED_PREFIX))];
    let statements: Vec<_> =
        statements.into_iter().filter_map(|(is_on, statement)| is_on.then_some(statement)).collect();
    let document = json!({ "Version": "2012-10-17", "Statement": statements });
    setting(name, "policy", (!statements.is_empty()).then(|| document.to_string()))
}

fn lifecycle(rule: Rule) -> String {
    let action = if rule.is_for_noncurrent {
        nested("NoncurrentVersionExpiration NoncurrentDays", &(rule.day + 1).to_string())
    } else {
        let tomorrow = humantime::format_rfc3339_seconds(SystemTime::now() + DAY).to_string();
        nested("Expiration Date", &format!("{tomorrow:.10}T00:00:00Z"))
    };
    let filter = nested("Filter Prefix", EXPIRING);
    nested("LifecycleConfiguration Rule", &format!("<ID>expiry</ID>{filter}<Status>Enabled</Status>{action}"))
}

/// Puts a document, or deletes it.
pub(super) fn setting(name: &str, subresource: &str, document: Option<String>) -> Request {
    document.map_or(delete(name), |document| put(name, document)).query(subresource, "")
}

/// Wraps content in XML elements, the outermost first.
pub(super) fn nested(elements: &str, content: &str) -> String {
    elements.rsplit(' ').fold(content.to_owned(), |inner, name| format!("<{name}>{inner}</{name}>"))
}
