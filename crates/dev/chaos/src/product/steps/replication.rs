//! Copies `main` and `side` to another store, and breaks that store or the sender. `copy_checks` compares the copies.

use std::time::Duration;

use anyhow::{Context as _, Result};
use serde_json::Value as Json;

use super::buckets::{nested, setting};
use super::copy_checks::{self, command};
use super::keys::write_private;
use super::scratch::{SMALL, Scratch};
use super::{backups, faults, objects, storage};
use crate::product::audit::{self, Depth};
use crate::product::deployment::cli::{Ran, items, texts};
use crate::product::deployment::faults::{Damage, Fault};
use crate::product::deployment::s3::{FIRST_SECRET, content, delete, get, put};
use crate::product::deployment::{Deployment, ROOT};
use crate::product::memory::Target;
use crate::product::model::access::ADMIN;
use crate::product::model::replication::BucketCopy;
use crate::product::model::sites::Site;
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::relay::{Mode, Relay};
use crate::product::run::Run;

/// Each has a target of its own name.
pub(super) const BUCKETS: [&str; 2] = ["main", "side"];
/// What applications do just before and after the sender is killed.
const BEFORE_KILL: [&str; 5] = ["put key=0", "put key=1 size=large", "put key=2", "put key=0", "delete key=2"];
const AFTER_KILL: [&str; 3] = ["put key=0 size=large", "tag key=1", "put key=2"];
/// A cluster that wrongly sends would have done so by then.
const QUARANTINE_WATCHED_FOR: Duration = Duration::from_secs(3);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the other store, and adds the rules.
pub(super) fn set_up(run: &mut Run, mut store: Deployment) -> Result<()> {
    store.bootstrap(Site::DEFAULT)?;
    let relay = Relay::start(store.host.runtime.clone(), store.members[0].node.s3_port)?;
    run.memory.target = Some(Target { store, relay, has_kms: run.uses("kms") });
    let profile = format!("[default]\naws_access_key_id = {ADMIN}\naws_secret_access_key = {FIRST_SECRET}\n");
    write_private(run, "store.credentials", &profile)?;
    for name in BUCKETS {
        add(run, name)?;
        run.model.bucket(name).copy = Some(BucketCopy::default());
    }
    // After the first comparison, nothing may be held.
    BUCKETS.iter().try_for_each(|name| copy_checks::await_status(run, name, |_| true))
}

/// Makes the target fail until `heal` or the next check. A write must succeed, and must not pass for copied.
pub(super) fn begin_outage(run: &mut Run, step: &Step) -> Result<()> {
    let mode = match step.get("how") {
        "down" => Mode::Down,
        "throttled" => Mode::Throttled,
        _ => Mode::Flaky,
    };
    set_mode(run, mode)?;
    let (name, key) = run.target(step);
    let newest = |run: &Run| run.model.buckets[&name].current(&key).map(|version| version.write);
    let before = newest(run);
    objects::perform(run, &format!("put bucket={name} key={}", step.get("key")).parse()?)?;
    if mode == Mode::Flaky || newest(run) == before {
        return Ok(());
    }
    if run.live.faults.is_empty() {
        let reported = run.live.wait(|live| {
            let status = copy_checks::status(live, &name)?;
            let is_reported = status["lag_ms"] != 0 && status["trouble"].is_string();
            Ok(Check::Outcome.that(is_reported, "the status hides the outage of a target", status.to_string()))
        })?;
        run.note(&name, reported);
    }
    let status = run.live.must(&get(&format!("{name}/{key}")))?.header(copy_checks::STATUS).map(str::to_owned);
    let is_open = matches!(status.as_deref(), Some("PENDING" | "FAILED"));
    run.note(&key, Check::Outcome.that(is_open, "an object passes for copied while its target is out", status));
    Ok(())
}

pub(super) fn end_outage(run: &mut Run) -> Result<()> {
    set_mode(run, Mode::Up)
}

/// Kills the member on duty while it sends a bucket's changes. It stays down if its group tolerates that.
pub(super) fn kill_sender(run: &mut Run, step: &Step) -> Result<()> {
    run.live.heal()?;
    let name = run.bucket(step.get("bucket"));
    let status = copy_checks::status(&mut run.live, &name)?;
    let groups = items(&status["groups"]);
    let group = groups.get(step.number("choice") % groups.len().max(1)).and_then(Json::as_str).unwrap_or(ROOT);
    let first = run.live.serving_in(group)?;
    let figures = if run.live.size(group) > 2 { faults::tolerance(run, first, group)? } else { Json::Null };
    let member = on_duty(&mut run.live, group)?;
    let mode = target(run)?.relay.mode();
    set_mode(run, if mode == Mode::Up { Mode::Slow } else { mode })?;
    let write = |run: &mut Run, line: &&str| objects::perform(run, &format!("{line} bucket={name}").parse()?);
    BEFORE_KILL.iter().try_for_each(|line| write(run, line))?;
    if figures["members"].as_u64() >= Some(1) {
        run.memory.tolerances.insert(group.to_owned(), figures);
        run.live.inject(Fault { member, damage: Damage::Killed })?;
    } else {
        run.live.restart(member)?;
        run.live.await_ready()?;
    }
    AFTER_KILL.iter().try_for_each(|line| write(run, line))?;
    set_mode(run, mode)?;
    audit::everything(run, Depth::Sample)
}

/// Restores a group from before two writes that only the copy then has. They must stay until the operator gives them up.
pub(super) fn restore_behind_copy(run: &mut Run, step: &Step) -> Result<()> {
    let (_, group) = run.member(step);
    end_outage(run)?;
    storage::end_all_drains(run)?;
    audit::events(run)?;
    let mut scratch = Scratch::create(run, &group)?;
    let name = scratch.name.clone();
    add(run, &name)?;
    let (backup, mut lost) = (backups::fresh(run)?, scratch.clone());
    lost.put(&mut run.live, "small", SMALL + 1)?;
    lost.put(&mut run.live, "lost", SMALL + 2)?;
    await_objects(run, &lost, "a copy does not catch up")?;
    run.meet(step);
    backups::replace_group(run, step, &backup, &group)?;
    scratch.put(&mut run.live, "later", SMALL)?;
    lost.objects.insert("later".to_owned(), SMALL);
    copy_checks::await_status(run, &name, |status| status["held"] == 2)?;
    await_objects(run, &lost, "a restore destroys newer objects of a copy, or stops the copying")?;
    command(&mut run.live, &format!("replication resync s3://{name} --overwrite --yes"))?.required()?;
    await_objects(run, &scratch, "a copy keeps held objects after resync --overwrite")?;
    command(&mut run.live, &format!("replication remove s3://{name}"))?.required()?;
    command(&mut run.live, &format!("target remove {name}"))?.required()?;
    run.operated.insert(step.kind.name);
    scratch.finish(run, "a restore loses an object")
}

/// Call this while a group has no running member, before its restore or rescue.
pub(super) fn before_takeover(run: &mut Run, group: &str) -> Result<()> {
    for name in BUCKETS {
        let bucket = &run.model.buckets[name];
        if bucket.location.as_deref().unwrap_or(ROOT) == group {
            leave_in_copy(run, name)?;
        }
    }
    allow_holding(run);
    Ok(())
}

/// A group is about to be restored or rescued.
pub(super) fn allow_holding(run: &mut Run) {
    run.model.buckets.values_mut().flat_map(|bucket| &mut bucket.copy).for_each(|copy| copy.may_hold = true);
}

/// A bucket that was created again has lost its rule. The new one is set through S3, which works while the target is out.
pub(super) fn renew_rule(run: &mut Run, name: &str) -> Result<()> {
    if run.model.buckets[name].copy.is_none() {
        return Ok(());
    }
    let reply = run.live.send(ADMIN, &get(name).query("replication", ""))?;
    run.note(name, Check::Access.that(reply.status == 404, "a deleted bucket keeps its replication rules", reply));
    leave_in_copy(run, name)?;
    let mut rule = format!("<Status>Enabled</Status><Priority>1</Priority>{}", nested("Filter Prefix", ""));
    rule += &nested("DeleteMarkerReplication Status", "Enabled");
    rule += &nested("Destination Bucket", &format!("arn:aws:s3:::{name}"));
    if target(run)?.has_kms {
        rule += &nested("SourceSelectionCriteria SseKmsEncryptedObjects Status", "Enabled");
    }
    let document = nested("ReplicationConfiguration", &(nested("Role", "") + &nested("Rule", &rule)));
    run.live.must(&setting(name, "replication", Some(document))).map(drop)
}

/// An erasure must name the target, and the operator deletes the object there.
pub(super) fn follow_erasure(run: &mut Run, name: &str, key: &str, ran: &Ran) -> Result<()> {
    if run.model.buckets[name].copy.is_none() {
        return Ok(());
    }
    let is_named = texts(&ran.json["targets"], "name") == [name];
    run.note(key, Check::Access.that(is_named, "an erasure does not name the target of its bucket", ran));
    target(run)?.store.must(&delete(&format!("{name}/{key}"))).map(drop)
}

/// Writes to a quarantined copy of the cluster, which has the live rules and targets. It must send nothing.
pub(super) fn check_quarantine(run: &mut Run, cluster: &mut Deployment) -> Result<()> {
    let Some(Target { store, .. }) = &mut run.memory.target else { return Ok(()) };
    let paths = BUCKETS.map(|name| format!("{name}/quarantined-{}", run.model.serial()));
    for path in &paths {
        // The cluster may wait for a group, or need the key service.
        let endpoint = cluster.next_endpoint();
        let written = cluster.attempt(&endpoint, ADMIN, &put(path, content(SMALL)), WRITE_TIMEOUT);
        cluster.trace(&format!("  {path} is written in quarantine: {written:?}"));
    }
    std::thread::sleep(QUARANTINE_WATCHED_FOR);
    for path in &paths {
        let reply = store.send(ADMIN, &get(path))?;
        Check::Backup.that(reply.status == 404, "a quarantined cluster sends to a target", (path, reply))?;
    }
    Ok(())
}

pub(super) fn target(run: &mut Run) -> Result<&mut Target> {
    run.memory.target.as_mut().context("the plan has no replication")
}

fn add(run: &mut Run, name: &str) -> Result<()> {
    let Target { store, relay, has_kms } = target(run)?;
    store.must(&put(name, ""))?;
    let mut line = format!("replication add s3://{name} {}/{name} --deletions --delete-markers", relay.endpoint());
    line += " --store-credentials ../store.credentials";
    if *has_kms {
        line += " --kms";
    }
    command(&mut run.live, &line)?.required().map(drop)
}

fn set_mode(run: &mut Run, mode: Mode) -> Result<()> {
    let Some(target) = run.memory.target.as_mut().filter(|target| target.relay.mode() != mode) else { return Ok(()) };
    run.live.trace(&format!("  the target of replication is {mode:?}"));
    target.relay.set(mode)
}

/// Puts an object into a copy that stands for a write which the bucket has lost.
fn leave_in_copy(run: &mut Run, name: &str) -> Result<()> {
    let key = format!("only-in-copy-{}", run.model.serial());
    let Some(copy) = &mut run.model.bucket(name).copy else { return Ok(()) };
    copy.may_hold = true;
    copy.must_hold.insert(key.clone());
    target(run)?.store.must(&put(&format!("{name}/{key}"), content(SMALL))).map(drop)
}

fn await_objects(run: &mut Run, expected: &Scratch, otherwise: &str) -> Result<()> {
    let store = &mut target(run)?.store;
    store.wait(|store| {
        let objects = store.objects(&expected.name)?;
        Ok(Check::Durability.that(objects == expected.objects, otherwise, (&expected.objects, objects)))
    })??;
    Ok(expected.check(store, otherwise)??)
}

fn on_duty(live: &mut Deployment, group: &str) -> Result<usize> {
    let mut found = None;
    live.wait(|live| {
        for member in 0..live.members.len() {
            if live.members[member].group == group {
                let jobs = live.document_at(member, "jobs")?;
                found = found.or((jobs["on_duty"] == jobs["replica"]).then_some(member));
            }
        }
        Ok(Check::Recovery.that(found.is_some(), "no member is on duty", group))
    })??;
    found.context("no member is on duty")
}
