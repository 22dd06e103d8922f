//! The requests of applications for objects.

use std::time::SystemTime;

use anyhow::{Result, bail};
use client::{MultipartUpload, Part, Request};

use super::buckets::DAY;
use crate::product::audit;
use crate::product::deployment::s3::{self, Headers as _, Reply, content, describe, get};
use crate::product::memory::{Sent, Upload};
use crate::product::model::access::{ADMIN, Route};
use crate::product::model::object::{Encryption, Lock, Retention, Version};
use crate::product::model::verdict::{Check, Verdict};
use crate::product::plan::Step;
use crate::product::run::{INLINE_LEN_MAX, Run};

const PART_LEN_MIN: u64 = 5 << 20;
/// Fewer than the 16 outcomes that a node keeps for a key.
const RETRIED_MAX: usize = 8;
/// `{"team":"test"}` in base64.
const KMS_CONTEXT: &str = "eyJ0ZWFtIjoidGVzdCJ9";
const BYPASS: &str = "x-amz-bypass-governance-retention";

pub(super) fn perform(run: &mut Run, step: &Step) -> Result<()> {
    let (bucket, key) = match (step.kind.name, run.memory.uploads.front()) {
        ("retry", _) => return retry(run),
        ("end-upload", None) => return Ok(()),
        ("end-upload", Some(Upload { upload, .. })) => (upload.bucket.clone(), upload.key.clone()),
        _ => run.target(step),
    };
    // Version IDs and locks are provisional during a rollback.
    let state = &run.model.buckets[&bucket];
    let needs_versions = step.kind.name == "lock" || matches!(step.get("version"), "newest" | "oldest");
    if state.is_rolling_back && (needs_versions || state.versions(&key).iter().any(|version| version.is_optional)) {
        audit::await_job(run, &bucket)?;
    }
    run.model.bucket(&bucket).touch(&key);
    let actor = Some(step.get("as")).filter(|actor| !actor.is_empty()).unwrap_or(ADMIN);
    let outage = run.live.outage();
    let mut call = Call { run, step, actor, bucket: &bucket, key: &key, path: format!("{bucket}/{key}") };
    match step.kind.name {
        "put" => call.put(),
        "delete" => call.delete(),
        "copy" => call.copy(),
        "begin-upload" => call.begin_upload(),
        "end-upload" => call.end_upload(),
        "tag" | "acl" | "lock" => call.change_attribute(),
        other => bail!("the step {other} is not implemented"),
    }?;
    // The condition `match` reads the current object first.
    let may_need_key = matches!(step.kind.name, "copy" | "begin-upload") || step.get("if") == "match";
    let is_spared = may_need_key || run.live.outage() == outage;
    run.note(&key, Check::Outcome.that(is_spared, "a write that uses no KMS key needs the key service", outage));
    audit::key(run, &bucket, &key)
}

/// A size that no other body has.
pub(super) fn new_size(run: &mut Run, step: &Step) -> u64 {
    run.model.serial() + if step.get("size") == "large" { INLINE_LEN_MAX } else { 0 }
}

/// The encryption that a step asks for.
pub(super) fn encryption_of(step: &Step) -> Option<Encryption> {
    let kinds = [("customer-key", Encryption::Customer), ("kms", Encryption::Kms), ("encrypt", Encryption::S3)];
    kinds.into_iter().find_map(|(name, kind)| step.arguments.contains_key(name).then_some(kind))
}

/// Aborts the uploads of a bucket, and removes every version that an administrator can.
pub(super) fn empty(run: &mut Run, name: &str) -> Result<()> {
    audit::await_rollbacks(run)?;
    run.memory.uploads.retain(|pending| pending.upload.bucket != name);
    for listed in run.live.list(&client::List::uploads(name))? {
        run.live.send(ADMIN, &listed.upload.abort_request())?;
    }
    for (key, object) in run.model.buckets[name].objects.clone() {
        for mut version in object.versions {
            let (path, id) = (format!("{name}/{key}"), version.id.clone().unwrap_or_default());
            if let Some(lock) = version.lock.as_mut().filter(|lock| lock.is_held) {
                run.live.must(&legal_hold(&path, false).query("versionId", &id))?;
                lock.is_held = false;
            }
            let reply = run.live.send(ADMIN, &s3::delete(&path).query("versionId", id).with(BYPASS, "true"))?;
            run.note(&path, version.may_remove(true).check("delete", reply.is_ok(), &reply));
            let object = run.model.bucket(name).object(&key);
            object.versions.retain(|other| other.id != version.id);
            object.versions.extend((!reply.is_ok()).then_some(version));
        }
    }
    Ok(())
}

/// Sends the latest writes again. Each must get its first outcome, and have no second effect.
fn retry(run: &mut Run) -> Result<()> {
    for Sent { actor, bucket, key, request, reply } in run.memory.writes.clone() {
        let again = run.live.send(actor, &request)?;
        let is_same = again.is_ok() && again.header("x-entangle-order") == reply.header("x-entangle-order");
        let has_lost_rights = actor != ADMIN && again.status == 403;
        let detail = (describe(&request), request.headers.get("x-amz-copy-source"), reply, again);
        if !run
            .note("", Check::Outcome.that(is_same || has_lost_rights, "a retry does not get its first outcome", detail))
        {
            audit::key(run, &bucket, &key)?;
        }
    }
    Ok(())
}

/// One step on one key.
struct Call<'a> {
    run: &'a mut Run,
    step: &'a Step,
    actor: &'static str,
    bucket: &'a str,
    key: &'a str,
    path: String,
}

impl Call<'_> {
    fn put(&mut self) -> Result<()> {
        let size = new_size(self.run, self.step);
        let (mut request, version) = self.with_attributes(s3::put(&self.path, content(size)), size);
        if self.step.get("digest") == "signature" {
            request.headers.remove("content-md5");
        }
        if self.run.live.outage().is_some() && version.encryption == Encryption::Kms {
            return Ok(self.run.live.check_key_refused(&request)??);
        }
        self.store(request, self.run.model.may_write(self.actor, version.is_public), version).map(drop)
    }

    fn copy(&mut self) -> Result<()> {
        let name = self.run.bucket(self.step.get("from"));
        let source = &self.run.model.buckets[&name];
        let key = source.keys[self.step.number("from-key")].clone();
        let (from, original, route) = match source.points.last().filter(|_| self.step.has("alias")) {
            Some(point) => (point.alias(&name), point.objects.get(&key).cloned(), Route::Alias),
            None => (name.clone(), source.current(&key).cloned(), Route::Current),
        };
        let may_read =
            original.as_ref().map(|version| self.run.model.may_read(self.actor, &name, &key, version, route));
        let request = s3::put(&self.path, "").with("x-amz-copy-source", &format!("{from}/{key}"));
        let original = original.unwrap_or_default();
        let (mut request, mut version) = self
            .with_attributes(request.with("x-amz-metadata-directive", "REPLACE"), original.size.unwrap_or_default());
        version.is_tagged = original.is_tagged;
        version.encryption = version.encryption.max(original.encryption.min(Encryption::S3));
        if original.encryption == Encryption::Customer {
            request = request.with_customer_key("x-amz-copy-source");
        }
        self.run.model.bucket(&name).touch(&key);
        self.run.model.copied.insert(key);
        let expected = self.run.model.may_write(self.actor, false).and(may_read.unwrap_or(Verdict::Refuse));
        self.store(request, expected, version).map(drop)
    }

    fn delete(&mut self) -> Result<()> {
        let bypasses = self.step.has("bypass") && self.actor == ADMIN;
        let request = s3::delete(&self.path).with_if(bypasses, BYPASS, "true");
        let may_write = self.run.model.may_write(self.actor, false);
        let Some((index, version)) = self.version().filter(|_| self.step.get("version") != "current") else {
            return self.store(request, may_write, Version::default()).map(drop);
        };
        let expected = may_write.and(version.may_remove(bypasses));
        if self.send(request.query("versionId", version.id.unwrap_or_default()), expected)?.is_some() {
            self.run.model.bucket(self.bucket).object(self.key).versions.remove(index);
        }
        Ok(())
    }

    fn begin_upload(&mut self) -> Result<()> {
        let first_len = if self.step.number("parts") == 2 { PART_LEN_MIN } else { 0 };
        let size = first_len + new_size(self.run, self.step);
        let (request, version) = self.with_attributes(MultipartUpload::create_request(self.bucket, self.key), size);
        let upload = MultipartUpload::parse_created(self.bucket, self.key, &self.run.live.must(&request)?.body)?;
        let (mut rest, mut parts) = (content(size), Vec::new());
        for (number, body) in (1..).zip([rest.split_to(first_len as usize), rest]).filter(|(_, body)| !body.is_empty())
        {
            let mut request = Request { query: upload.part_request(number).query, ..s3::put(&self.path, body) };
            if version.encryption == Encryption::Customer {
                request = request.encrypted(Encryption::Customer);
            }
            parts.push(Part::new(number, self.run.live.must(&request)?.header("etag").unwrap_or_default()));
        }
        self.run.memory.uploads.push_back(Upload { upload, parts, version: Version { is_multipart: true, ..version } });
        Ok(())
    }

    fn end_upload(&mut self) -> Result<()> {
        let Some(pending) = self.run.memory.uploads.pop_front() else { return Ok(()) };
        let has_ended = if self.step.has("abort") {
            self.send(pending.upload.abort_request(), Verdict::Accept)?.is_some()
        } else {
            self.store(pending.upload.complete_request(&pending.parts), Verdict::Accept, pending.version.clone())?
        };
        self.run.memory.uploads.extend((!has_ended).then_some(pending));
        Ok(())
    }

    /// Toggles the tag, the ACL or the legal hold of a version, or gives it a retention.
    fn change_attribute(&mut self) -> Result<()> {
        let (index, mut version) = self.version().unwrap_or_default();
        let may_write = self.run.model.may_write(self.actor, self.step.kind.name != "tag");
        let (mut request, expected) = match self.step.kind.name {
            "tag" => {
                version.is_tagged ^= true;
                let tags = "<Tagging><TagSet><Tag><Key>class</Key><Value>secret</Value></Tag></TagSet></Tagging>";
                let request = if version.is_tagged { s3::put(&self.path, tags) } else { s3::delete(&self.path) };
                (request.query("tagging", ""), Verdict::Accept)
            }
            "acl" => {
                version.is_public ^= true;
                let acl = if version.is_public { "public-read" } else { "private" };
                (s3::put(&self.path, "").query("acl", "").with("x-amz-acl", acl), Verdict::Accept)
            }
            _ => match &mut version.lock {
                Some(lock) => self.lock(lock),
                None => return Ok(()),
            },
        };
        if let Some(id) = version.id.as_ref().filter(|_| self.step.get("version") != "current") {
            request = request.query("versionId", id);
        }
        if self.send(request, expected.and(may_write).and(Verdict::only_if(version.size.is_some())))?.is_some()
            && let Some(stored) = self.run.model.bucket(self.bucket).object(self.key).versions.get_mut(index)
        {
            *stored = version;
        }
        Ok(())
    }

    fn lock(&self, lock: &mut Lock) -> (Request, Verdict) {
        let has_locks = Verdict::only_if(self.run.model.buckets[self.bucket].has_object_lock);
        let (retention, days) = match self.step.get("mode") {
            "governance" => (Retention::Governance, 2000),
            "compliance" => (Retention::Compliance, 1),
            _ => {
                lock.is_held ^= true;
                return (legal_hold(&self.path, lock.is_held), has_locks);
            }
        };
        let (mode, until) =
            (self.step.get("mode").to_uppercase(), humantime::format_rfc3339_seconds(SystemTime::now() + DAY * days));
        let body = format!("<Retention><Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>");
        let keeps_mode = lock.retention.replace(retention).is_none_or(|old| old == retention);
        (s3::put(&self.path, body).query("retention", ""), has_locks.and(Verdict::only_if(keeps_mode)))
    }

    fn version(&self) -> Option<(usize, Version)> {
        let mut versions = self.run.model.buckets[self.bucket].versions(self.key).iter().cloned().enumerate();
        if self.step.get("version") == "oldest" { versions.next() } else { versions.next_back() }
    }

    fn with_attributes(&mut self, request: Request, size: u64) -> (Request, Version) {
        let requested = encryption_of(self.step);
        let version = Version {
            size: Some(size),
            write: self.run.model.serial(),
            is_tagged: self.step.has("tag"),
            is_public: self.step.has("public"),
            encryption: requested.unwrap_or(self.run.model.buckets[self.bucket].settings.encryption),
            ..Version::default()
        };
        let has_context = requested == Some(Encryption::Kms) && self.step.get("kms") == "with-context";
        let request = request
            .with_if(version.is_tagged, "x-amz-tagging", "class=secret")
            .with_if(version.is_public, "x-amz-acl", "public-read")
            .with_if(has_context, "x-amz-server-side-encryption-context", KMS_CONTEXT)
            .encrypted(requested.unwrap_or_default());
        (request, version)
    }

    /// Writes a version under the step's condition. Returns whether that was acknowledged.
    fn store(&mut self, request: Request, expected: Verdict, mut version: Version) -> Result<bool> {
        let model = &self.run.model;
        let current = model.buckets[self.bucket].current(self.key);
        let (request, condition) = match (self.step.get("if"), current) {
            ("absent", _) => (request.with("if-none-match", "*"), Verdict::only_if(current.is_none())),
            ("match", Some(current)) => {
                let reply = self.run.live.must(&get(&self.path).with("range", "bytes=0-0"))?;
                let may_read = model.may_read(self.actor, self.bucket, self.key, current, Route::Current);
                (request.with("if-match", reply.header("etag").unwrap_or("none")), may_read.min(Verdict::Either))
            }
            ("match" | "mismatch", _) => (request.with("if-match", &format!("\"{:032}\"", 0)), Verdict::Refuse),
            _ => (request, Verdict::Accept),
        };
        let Some(reply) = self.send(request, expected.and(condition))? else { return Ok(false) };
        version.id = reply.header("x-amz-version-id").map(str::to_owned);
        self.run.model.bucket(self.bucket).write(self.key, version);
        Ok(true)
    }

    /// Returns the response if the write was acknowledged. The request ID makes all attempts one write.
    fn send(&mut self, request: Request, expected: Verdict) -> Result<Option<Reply>> {
        let (run, actor) = (&mut *self.run, self.actor);
        let request = request.with("x-entangle-request-id", &format!("request-{}", run.model.serial()));
        match self.step.get("send") {
            "truncate" if !request.body.is_empty() => {
                return run.live.abandon(actor, &request, request.body.len() - 1).map(|()| None);
            }
            "abandon" => run.live.abandon(actor, &request, request.body.len())?,
            _ => {}
        }
        let reply = run.live.send(actor, &request)?;
        run.note(&self.path, expected.check(self.step.kind.name, reply.is_ok(), (actor, &reply)));
        if let Some(receipt) = reply.header("x-entangle-receipt") {
            let checked = run.receipts.check(&mut run.live, receipt)?;
            run.note(&self.path, checked);
        }
        if !reply.is_ok() {
            return Ok(None);
        }
        if run.memory.writes.len() == RETRIED_MAX {
            run.memory.writes.pop_front();
        }
        let (bucket, key) = (self.bucket.to_owned(), self.key.to_owned());
        run.memory.writes.push_back(Sent { actor, bucket, key, request, reply: reply.clone() });
        Ok(Some(reply))
    }
}

pub(super) fn legal_hold(path: &str, is_on: bool) -> Request {
    let status = if is_on { "ON" } else { "OFF" };
    s3::put(path, format!("<LegalHold><Status>{status}</Status></LegalHold>")).query("legal-hold", "")
}
