//! `bucket restore` beside a client that writes to the target. The source has imported versions, locks and every kind of encryption.

use std::collections::BTreeMap;

use anyhow::Result;
use client::List;

use super::backups::{self, REPOSITORY};
use super::buckets;
use super::objects::legal_hold;
use super::repeated_restores::enable_locks;
use super::scratch::{LARGE, SMALL, Scratch};
use crate::product::deployment::Deployment;
use crate::product::deployment::cli::{Ran, UNAVAILABLE, UNVERIFIED, texts};
use crate::product::deployment::s3::{Headers as _, content, delete, get, once, put};
use crate::product::model::access::ADMIN;
use crate::product::model::bucket::Versioning;
use crate::product::model::object::Encryption;
use crate::product::model::sites::Site;
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::Run;

/// The key with a legal hold and a retention.
const LOCKED: &str = "locked";
/// The ends of the keys of each kind. With `into=source`, those with `hidden` get a delete marker, and the others lose all versions.
const ROLES: [&str; 6] = ["lost", "hidden", "lost-deleted", "lost-written", "hidden-written", "lost-deleted-written"];

/// What a client sees of a key: the sizes of its versions, and the headers of the current one.
#[derive(PartialEq, Debug)]
struct Seen {
    sizes: Vec<Option<u64>>,
    current: Option<String>,
}

/// Restores a bucket into a new one, into its deleted self or into itself. Meanwhile a client writes the keys that end in `written`.
pub(super) fn restore_beside_client(run: &mut Run, step: &Step) -> Result<()> {
    let mut source = fill(run, step)?;
    let (backup, backed_up) = (backups::fresh(run)?, look(&mut run.live, &source.name)?);
    run.meet(step);
    let into = step.get("into");
    let mut target = Scratch { name: source.name.clone(), objects: BTreeMap::new() };
    if into == "new" {
        target.name += "-copy";
    } else {
        unlock(&mut run.live, step, &source.name)?;
        for key in backed_up.keys() {
            if into == "source" && key.contains("hidden") {
                source.delete(&mut run.live, key)?;
            } else {
                remove_versions(&mut run.live, &source.name, key)?;
            }
        }
    }
    if into == "recreated" {
        run.live.send(ADMIN, &delete(&source.name))?;
    }
    let (merge, locks) =
        (if into == "new" { "" } else { "--merge" }, if step.has("locks") { "--with-locks" } else { "" });
    let line = format!(
        "bucket restore s3://{} --from {REPOSITORY} --backup {} --into {} {merge} {locks}",
        source.name, backup.id, target.name
    );
    let written = Vec::from_iter(backed_up.keys().filter(|key| key.ends_with("written")));
    let ran = restore_and_write(run, step, &line, &mut target, &written)?;

    let reasons = texts(&ran.json["report"]["skipped_versions"], "reason");
    let is_expected = reasons.iter().all(|reason| reason == "exists" || reason == "customer_key");
    let is_whole = reasons.iter().all(|reason| reason == "exists" && into != "new");
    let is_right = is_expected && ran.code == if is_whole { 0 } else { UNVERIFIED };
    run.note("", Check::Backup.that(is_right, "a kept backup does not restore", &ran));
    let now = look(&mut run.live, &target.name)?;
    for (key, before) in backed_up.iter().filter(|(key, _)| !written.contains(key)) {
        let is_back = now.get(key).is_some_and(|now| match (key.starts_with("Customer"), into) {
            (true, _) => now.current.is_none(),
            (false, "source") if key.contains("hidden") => now.current == before.current,
            (false, _) => now == before,
        });
        run.note(key, Check::Backup.that(is_back, "a restored key differs from its backup", (before, now.get(key))));
    }
    run.operated.insert(step.kind.name);
    if into == "new" {
        unlock(&mut run.live, step, &source.name)?;
        source.finish(run, "a restore changes its source")?;
    }
    unlock(&mut run.live, step, &target.name)?;
    target.finish(run, "a restore hides or replaces a live object")
}

/// With `killed=yes`, the first run is killed after half of the client's writes.
fn restore_and_write(run: &mut Run, step: &Step, line: &str, target: &mut Scratch, keys: &[&String]) -> Result<Ran> {
    let member = run.live.any_member();
    let mut running = run.live.spawn(run.live.command(member, line))?;
    run.live.wait(|live| {
        let is_ready = live.exists(&target.name)? && live.versioning(&target.name)? == Versioning::Enabled;
        Ok(Check::Backup.that(is_ready, "a restore does not create its bucket", line))
    })??;
    for (at, key) in keys.iter().enumerate() {
        if step.has("killed") && at == keys.len() / 2 {
            drop(running);
            running = run.live.spawn(run.live.command(member, line))?;
        }
        target.put(&mut run.live, key, run.model.serial())?;
    }
    let ran = run.live.finish(running)?;
    if ran.code == UNAVAILABLE { run.live.cli(member, line) } else { Ok(ran) }
}

/// A versioned bucket with a key for each role and each kind of version.
fn fill(run: &mut Run, step: &Step) -> Result<Scratch> {
    let group = run.member(step).1;
    let mut bucket = Scratch::versioned(run, &group)?;
    let mut kinds = vec![Encryption::Off, Encryption::S3];
    kinds.extend(step.has("kms").then_some(Encryption::Kms));
    let mut prefixes = Vec::new();
    if step.has("imported") {
        let encryption = kinds[kinds.len() - 1];
        import(run, &bucket.name, encryption)?;
        prefixes.push(("Imported".to_owned(), encryption));
    }
    kinds.extend(step.has("customer-key").then_some(Encryption::Customer));
    prefixes.extend(kinds.into_iter().map(|kind| (format!("{kind:?}"), kind)));
    for (prefix, encryption) in prefixes {
        for role in ROLES {
            let key = format!("{prefix}-{role}");
            for base in [if role == "lost" { LARGE } else { 0 }, SMALL] {
                let size = base + run.model.serial();
                run.live.must(&once(put(&bucket.path(&key), content(size)).encrypted(encryption)))?;
                bucket.objects.insert(key.clone(), size);
            }
            if role.contains("deleted") {
                bucket.delete(&mut run.live, &key)?;
            }
        }
    }
    if step.has("locks") {
        enable_locks(&mut run.live, &bucket.name)?;
        let request = put(&bucket.path(LOCKED), content(SMALL))
            .with("x-amz-object-lock-legal-hold", "ON")
            .with("x-amz-object-lock-mode", "GOVERNANCE")
            .with("x-amz-object-lock-retain-until-date", "2099-01-01T00:00:00Z");
        run.live.must(&once(request))?;
    }
    Ok(bucket)
}

/// Imports the oldest version of some keys from another store.
fn import(run: &mut Run, name: &str, encryption: Encryption) -> Result<()> {
    let mut store = run.live.beside(&format!("source-of-{name}"))?;
    store.bootstrap(Site::DEFAULT)?;
    if encryption == Encryption::Kms {
        store.register_object_key()?;
    }
    store.must(&put(name, ""))?;
    store.must(&buckets::versioning(name, Versioning::Enabled))?;
    for key in ROLES.iter().chain(&["only"]) {
        store.must(&once(put(&format!("{name}/Imported-{key}"), content(run.model.serial())).encrypted(encryption)))?;
    }
    run.live.require(&format!("import {} --bucket {name}", store.members[0].node.endpoint())).map(drop)
}

fn look(live: &mut Deployment, bucket: &str) -> Result<BTreeMap<String, Seen>> {
    let mut keys = BTreeMap::new();
    for (key, versions) in live.versions(bucket, "")? {
        let reply = live.send(ADMIN, &get(&format!("{bucket}/{key}")))?;
        let headers = ["etag", "last-modified"].map(|name| reply.header(name));
        let current = reply.read().map(|read| format!("{read:?} {headers:?}"));
        keys.insert(key, Seen { sizes: versions.iter().map(|version| version.size).collect(), current });
    }
    Ok(keys)
}

/// Deletes the locked key, so that the bucket can be emptied.
fn unlock(live: &mut Deployment, step: &Step, bucket: &str) -> Result<()> {
    if !step.has("locks") {
        return Ok(());
    }
    for version in live.list(&List::versions(bucket).prefix(LOCKED))? {
        let request = legal_hold(&format!("{bucket}/{LOCKED}"), false);
        live.must(&request.query("versionId", version.version_id.unwrap_or_default()))?;
    }
    remove_versions(live, bucket, LOCKED)
}

fn remove_versions(live: &mut Deployment, bucket: &str, key: &str) -> Result<()> {
    for version in live.versions(bucket, key)?.remove(key).unwrap_or_default() {
        let request = delete(&format!("{bucket}/{key}")).query("versionId", version.id);
        live.must(&request.with_if(key == LOCKED, "x-amz-bypass-governance-retention", "true"))?;
    }
    Ok(())
}
