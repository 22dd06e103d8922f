//! Snapshots, windows, rollbacks, forks and erasures.

use std::time::{Duration, SystemTime};

use anyhow::Result;

use super::keys::write_private;
use super::operate::{conclude, operate, operate_at};
use super::{buckets, replication};
use crate::product::audit;
use crate::product::deployment::cli::{items, texts};
use crate::product::deployment::s3::{CUSTOMER_KEY, content, get};
use crate::product::memory::Erasure;
use crate::product::model::access::ADMIN;
use crate::product::model::bucket::{Point, Versioning};
use crate::product::model::object::{Encryption, check_read};
use crate::product::model::verdict::{Check, Verdict};
use crate::product::plan::Step;
use crate::product::run::Run;

/// The limited keys have grants for this many forks.
pub(super) const FORKS_MAX: usize = 9;
/// A read by time may misplace writes that are very close to that time.
const TIME_MARGIN: Duration = Duration::from_millis(100);
/// Just after a restart, writes get times that are ahead of the clock.
const AHEAD_MAX: Duration = Duration::from_secs(1);

/// The names of a bucket's snapshots, oldest first.
pub(super) fn snapshots(run: &mut Run, name: &str) -> Result<Vec<String>> {
    if run.model.buckets[name].is_sharded {
        return Ok(Vec::new());
    }
    let mut snapshots = items(&run.live.document(&format!("snapshots/{name}"))?["snapshots"]).to_vec();
    snapshots.sort_by(|one, other| one["position"].as_str().cmp(&other["position"].as_str()));
    Ok(texts(&snapshots.into(), "name"))
}

pub(super) fn snapshot(run: &mut Run, step: &Step) -> Result<()> {
    let (name, snapshot) = (run.bucket(step.get("bucket")), format!("s{}", run.model.serial()));
    let (expected, member) = (run.model.buckets[&name].may_have_history(), run.live.any_member());
    let (ran, states) = operate_at(run, step, member, &format!("snapshot create s3://{name} {snapshot}"))?;
    let exists = snapshots(run, &name)?.contains(&snapshot);
    if !conclude(run, step, &ran, expected, exists) {
        return Ok(());
    }
    // The snapshot must hold one of the states that the bucket had during the command.
    let mut points: Vec<Point> = states.iter().map(|state| state.buckets[&name].point(&snapshot)).collect();
    let alias = points[0].alias(&name);
    let listed = run.live.objects(&alias)?;
    points.retain(|point| audit::sizes(point) == listed);
    for key in listed.keys() {
        let read = run.live.send(ADMIN, &get(&format!("{alias}/{key}")))?.read();
        points.retain(|point| check_read("", point.objects.get(key), read).is_ok());
    }
    run.note(&alias, Check::Durability.that(!points.is_empty(), "a snapshot holds no state of its time", listed));
    // An alias shows no ACLs. If the remaining states differ in ways that it hides, later steps cannot use the snapshot.
    points
        .dedup_by_key(|point| Vec::from_iter(point.objects.values().map(|version| (version.write, version.is_public))));
    if points.len() == 1 {
        run.model.bucket(&name).points.append(&mut points);
    }
    Ok(())
}

pub(super) fn delete_snapshot(run: &mut Run, step: &Step) -> Result<()> {
    let (name, point, exists) = choose(run, step, |point| !point.is_time());
    let mut bases = run.model.buckets.values().flat_map(|bucket| &bucket.base);
    let is_in_use = bases.any(|base| base.source == name && base.point.name == point.name);
    let expected = exists.and(Verdict::only_if(!is_in_use)).and(run.model.buckets[&name].is_independent());
    let ran = operate(run, step, &format!("snapshot delete s3://{name} {}", point.name))?;
    let is_gone = exists == Verdict::Accept && !snapshots(run, &name)?.contains(&point.name);
    if conclude(run, step, &ran, expected, is_gone) {
        run.model.bucket(&name).points.retain(|other| other.name != point.name);
    }
    Ok(())
}

/// Turns the window off, or turns it on and remembers the present time as a point.
pub(super) fn window(run: &mut Run, step: &Step) -> Result<()> {
    let (name, is_on) = (run.bucket(step.get("bucket")), step.get("keep") != "off");
    if step.get("keep") == "briefly-short" && run.model.buckets[&name].has_window {
        run.live.require(&format!("snapshot window s3://{name} --keep 1s"))?;
    }
    let ran =
        operate(run, step, &format!("snapshot window s3://{name} {}", if is_on { "--keep 1000d" } else { "--off" }))?;
    if !conclude(run, step, &ran, run.model.buckets[&name].may_have_history(), ran.is_ok()) {
        return Ok(());
    }
    let bucket = run.model.bucket(&name);
    bucket.has_window = is_on;
    bucket.points.retain(|point| is_on || !point.is_time());
    if is_on && run.live.faults.is_empty() && bucket.is_independent() == Verdict::Accept {
        std::thread::sleep(AHEAD_MAX);
        let now = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
        bucket.points.push(Point { settings: None, ..bucket.point(&now) });
        std::thread::sleep(TIME_MARGIN);
    }
    bucket.points.clone().iter().filter(|point| point.is_time()).try_for_each(|point| audit::point(run, &name, point))
}

pub(super) fn rollback(run: &mut Run, step: &Step) -> Result<()> {
    let (name, point, exists) = choose(run, step, |_| true);
    let undo = roll_back_to(run, step, &name, &point, exists)?;
    if let Some(undo) = undo.filter(|_| step.has("undo")) {
        audit::await_job(run, &name)?;
        audit::bucket(run, &name)?;
        roll_back_to(run, step, &name, &undo, Verdict::Accept)?;
    }
    Ok(())
}

pub(super) fn restore(run: &mut Run, step: &Step) -> Result<()> {
    let (name, point, exists) = choose(run, step, |_| true);
    let flag = if step.has("delete") { "--delete" } else { "" };
    let ran = operate(run, step, &format!("snapshot restore s3://{name}/doc/ {} {flag}", point.name))?;
    if conclude(run, step, &ran, exists.and(run.model.buckets[&name].may_have_history()), ran.is_ok()) {
        run.model.bucket(&name).restore(&point, "doc/", step.has("delete"), false);
    }
    Ok(())
}

/// Unseals a snapshot, or seals it and checks its export.
pub(super) fn toggle_seal(run: &mut Run, step: &Step) -> Result<()> {
    let (name, point, exists) = choose(run, step, |point| !point.is_time());
    let verb = if point.is_sealed { "unseal" } else { "seal" };
    let ran = operate(run, step, &format!("snapshot {verb} s3://{name} {}", point.name))?;
    if !conclude(run, step, &ran, exists, ran.is_ok() || (point.is_sealed && ran.is_retry)) {
        return Ok(());
    }
    run.model.bucket(&name).points.iter_mut().for_each(|other| other.is_sealed ^= other.name == point.name);
    // Only the balancer makes a command's connection count as secure.
    let needs_key = point.objects.values().any(|version| version.encryption == Encryption::Customer);
    if point.is_sealed || (needs_key && run.live.balancers.is_none()) {
        return Ok(());
    }
    write_private(run, "customer.key", CUSTOMER_KEY)?;
    let flag = if needs_key { "--customer-key ../customer.key" } else { "" };
    let export = format!("export{}", run.model.serial());
    run.live.require(&format!("snapshot export s3://{name} {} ../{export} {flag}", point.name))?;
    run.live.require(&format!("ledger policy --out-dir ../{export}-policies"))?;
    let verified = run.live.cli(0, &format!("snapshot verify ../{export} --policy ../{export}-policies {flag}"))?;
    let is_exported =
        |(key, size)| std::fs::read(run.directory.join(&export).join(key)).is_ok_and(|bytes| bytes == content(size));
    let is_whole = verified.json["objects"] == point.objects.len() && audit::sizes(&point).into_iter().all(is_exported);
    run.note(
        &name,
        Check::Record.that(verified.is_ok() && is_whole, "an export does not prove its snapshot", verified),
    );
    Ok(())
}

pub(super) fn fork(run: &mut Run, step: &Step) -> Result<()> {
    if run.memory.forks == FORKS_MAX {
        return Ok(());
    }
    let ((name, point, exists), fork) = (choose(run, step, |_| true), format!("fork{}", run.memory.forks));
    let ran = operate(run, step, &format!("snapshot fork s3://{name} {} s3://{fork}", point.name))?;
    let is_created = run.live.exists(&fork)?;
    if conclude(run, step, &ran, exists.and(run.model.buckets[&name].may_have_history()), is_created) {
        run.memory.forks += 1;
        run.model.fork(&name, &point, &fork);
        buckets::subscribe(run, &fork)?;
    }
    Ok(())
}

pub(super) fn detach(run: &mut Run, step: &Step) -> Result<()> {
    let name = run.bucket(step.get("bucket"));
    let is_fork = run.model.buckets[&name].base.is_some();
    let ran =
        operate(run, step, &format!("snapshot detach s3://{name} {}", if step.has("drop") { "--drop" } else { "" }))?;
    let is_detached = is_fork && run.live.document(&format!("snapshots/{name}"))?["base"].is_null();
    if conclude(run, step, &ran, Verdict::only_if(is_fork), is_detached) {
        run.model.bucket(&name).detach(step.has("drop"));
    }
    Ok(())
}

/// Begins an erasure. The end of the run waits until it is final.
pub(super) fn erase(run: &mut Run, step: &Step) -> Result<()> {
    let (name, key) = run.target(step);
    let ran = operate(run, step, &format!("erase s3://{name}/{key} --no-wait"))?;
    if conclude(run, step, &ran, run.model.may_erase(&name, &key), ran.is_ok()) {
        run.model.erase(&name, step.number("key"));
        run.memory.uploads.retain(|pending| pending.upload.key != key);
        run.memory.writes.retain(|sent| sent.key != key);
        replication::follow_erasure(run, &name, &key, &ran)?;
        let ids = items(&ran.json["others"]).iter().chain([&ran.json["erasure"]]).filter_map(|id| id.as_str());
        run.memory.erasures.push(Erasure { bucket: name, key, ids: ids.map(str::to_owned).collect() });
    }
    Ok(())
}

/// Returns the point that undoes the rollback.
fn roll_back_to(run: &mut Run, step: &Step, name: &str, point: &Point, exists: Verdict) -> Result<Option<Point>> {
    // A lifecycle rule of an earlier day would be due at once, and remove objects at moments that the model cannot know.
    let is_usable = point.settings.and_then(|settings| settings.rule).is_none_or(|rule| rule.day == run.model.day);
    let settings = point.settings.filter(|_| step.has("settings") && is_usable);
    let (before, flag) = (snapshots(run, name)?, if settings.is_some() { "--settings" } else { "" });
    let ran = operate(run, step, &format!("snapshot rollback s3://{name} {} --yes {flag}", point.name))?;
    let undo = snapshots(run, name)?.into_iter().find(|new| new.starts_with("undo-") && !before.contains(new));
    conclude(run, step, &ran, exists.and(run.model.buckets[name].may_have_history()), undo.is_some());
    let Some(undo) = undo else { return Ok(None) };
    let bucket = run.model.bucket(name);
    let undo = Point { settings: (!ran.is_retry).then_some(bucket.settings), ..bucket.point(&undo) };
    if let Some(settings) = settings {
        let versioning = run.live.versioning(name)?;
        let is_kept = versioning != Versioning::Off || bucket.versioning == Versioning::Off;
        Check::Durability.that(is_kept, "a rollback turns versioning off", name)?;
        (bucket.settings, bucket.versioning) = (settings, versioning);
    }
    bucket.restore(point, "", true, settings.is_some() || point.name.starts_with("undo-"));
    // In the middle of the list, so that `newest` keeps naming what an operator took.
    bucket.points.insert(bucket.points.len() / 2, undo.clone());
    bucket.is_rolling_back = true;
    if step.has("wait") {
        audit::await_job(run, name)?;
    }
    Ok(Some(undo))
}

/// The step's bucket and point. If the bucket has none, the command names a missing snapshot and must be refused.
fn choose(run: &Run, step: &Step, fits: fn(&&Point) -> bool) -> (String, Point, Verdict) {
    let name = run.bucket(step.get("bucket"));
    let mut points = run.model.buckets[&name].points.iter().filter(fits);
    let point = if step.get("point") == "oldest" { points.next() } else { points.next_back() };
    let missing = Point { name: "missing".to_owned(), ..Point::default() };
    (name, point.cloned().unwrap_or(missing), Verdict::only_if(point.is_some()))
}
