//! Reads the cluster back by every route, and has the model check what comes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Result;
use client::Request;

use super::deployment::s3::{Headers as _, get};
use super::model::access::{ADMIN, ANONYMOUS, GRANTS, Route};
use super::model::bucket::Point;
use super::model::events;
use super::model::object::{Encryption, Read, Version, check_read};
use super::model::verdict::Check;
use super::run::Run;

/// How long a member that is cut off gets to return a stale object.
const STALE_READ_TIMEOUT: Duration = Duration::from_millis(30);

/// Listings are always compared in full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// Reads the current objects, and one older version and one point in turn.
    Sample,
    Full,
}

pub(super) fn everything(run: &mut Run, depth: Depth) -> Result<()> {
    Vec::from_iter(run.model.buckets.keys().cloned()).iter().try_for_each(|name| one_bucket(run, name, depth))
}

/// A bucket, and the forks that depend on it.
pub(super) fn bucket(run: &mut Run, name: &str) -> Result<()> {
    one_bucket(run, name, Depth::Sample)?;
    run.model.forks_of(name).iter().try_for_each(|fork| one_bucket(run, fork, Depth::Sample))
}

/// One key, also in the forks that depend on its bucket.
pub(super) fn key(run: &mut Run, name: &str, key: &str) -> Result<()> {
    versions(run, name, key)?;
    current(run, name, key)?;
    run.model.forks_of(name).iter().try_for_each(|fork| current(run, fork, key))
}

/// Waits for the background job of a rollback or a detach.
pub(super) fn await_job(run: &mut Run, name: &str) -> Result<()> {
    let began = Instant::now();
    run.live.wait(|live| {
        live.unblock_writes(began)?;
        let base = live.document(&format!("snapshots/{name}"))?["base"].take();
        Ok(Check::Recovery.that(base.is_null(), "a rollback or detach does not finish", (name, &live.faults)))
    })??;
    versions(run, name, "")
}

pub(super) fn await_rollbacks(run: &mut Run) -> Result<()> {
    let unfinished = run.model.buckets.iter().filter(|(_, bucket)| bucket.is_rolling_back);
    Vec::from_iter(unfinished.map(|(name, _)| name.clone())).iter().try_for_each(|name| await_job(run, name))
}

/// Waits until replaying the events gives each bucket.
pub(super) fn events(run: &mut Run) -> Result<()> {
    await_rollbacks(run)?;
    for name in run.memory.subscribed.clone() {
        let (bucket, began) = (&run.model.buckets[&name], Instant::now());
        let replayed = run.live.wait(|live| {
            live.unblock_writes(began)?;
            Ok(events::check_replay(bucket, &run.webhook.events(&name)))
        })?;
        run.note(&name, events::check_names(bucket, &run.webhook.events(&name)));
        if !run.note(&name, replayed) {
            run.memory.subscribed.remove(&name);
        }
    }
    Ok(())
}

pub(super) fn sizes(point: &Point) -> BTreeMap<String, u64> {
    point.objects.iter().filter_map(|(key, version)| Some((key.clone(), version.size?))).collect()
}

pub(super) fn point(run: &mut Run, name: &str, point: &Point) -> Result<()> {
    let alias = point.alias(name);
    let reply = run.live.send(ADMIN, &get(&alias).query("max-keys", "1"))?;
    let what = if point.is_time() { "a time in the window is unreadable" } else { "a snapshot is unreadable" };
    if !run.note(&alias, Check::Durability.that(reply.is_ok(), what, reply)) {
        run.model.bucket(name).points.retain(|other| other.name != point.name);
        return Ok(());
    }
    let (listed, expected) = (run.live.objects(&alias)?, sizes(point));
    run.note(&alias, Check::Durability.that(listed == expected, "an alias lists other objects", (expected, listed)));
    for (key, version) in &point.objects {
        read(run, (name, key), &get(&format!("{alias}/{key}")), Some(version), Route::Alias)?;
    }
    erased(run, name, &alias)
}

fn one_bucket(run: &mut Run, name: &str, depth: Depth) -> Result<()> {
    erased(run, name, name)?;
    versions(run, name, "")?;
    let bucket = run.model.buckets[name].clone();
    let (listed, expected) = (run.live.objects(name)?, sizes(&bucket.point("")));
    run.note(name, Check::Durability.that(listed == expected, "a listing has other objects", (expected, listed)));
    let actor = in_turn(run, &["reader", "writer", "owner", ANONYMOUS], Depth::Sample)[0];
    let reply = run.live.send(actor, &get(name))?;
    run.note(name, run.model.may_list(actor).check("a listing", reply.is_ok(), (actor, reply)));
    let mut stored = Vec::new();
    for (key, object) in &bucket.objects {
        current(run, name, key)?;
        let bodies = object.versions.iter().enumerate().filter(|(_, version)| version.size.is_some());
        stored.extend(bodies.filter(|_| !bucket.is_rolling_back).map(|(index, version)| (key, index, version)));
    }
    for (key, index, version) in in_turn(run, &stored, depth) {
        let request = get(&format!("{name}/{key}")).query("versionId", version.id.clone().unwrap_or_default());
        if let Some(read) = read(run, (name, key), &request, Some(version), Route::VersionId)? {
            let checked = run.model.bucket(name).object(key).versions[*index].check_lock(read.lock);
            run.note(&request.path, checked);
        }
    }
    in_turn(run, &bucket.points, depth).iter().try_for_each(|one| point(run, name, one))
}

fn versions(run: &mut Run, name: &str, prefix: &str) -> Result<()> {
    if run.model.buckets[name].is_rolling_back && run.live.document(&format!("snapshots/{name}"))?["base"].is_null() {
        run.model.bucket(name).is_rolling_back = false;
        return versions(run, name, "");
    }
    let listing = run.live.versions(name, prefix)?;
    let known = run.model.buckets[name].objects.keys().filter(|key| key.starts_with(prefix));
    for key in known.chain(listing.keys()).cloned().collect::<BTreeSet<_>>() {
        let (bucket, listed) = (run.model.bucket(name), listing.get(&key).map_or(&[][..], Vec::as_slice));
        let is_provisional = bucket.is_rolling_back;
        let object = bucket.object(&key);
        let checked = if is_provisional { object.check_latest(listed) } else { object.reconcile(listed) };
        run.note(&format!("{name}/{key}"), checked);
        // Clients such as `mc undo` take the first entry of a key for its latest one. `listed` is in reverse order.
        let is_in_order = is_provisional || listed.last().is_none_or(|first| first.is_latest);
        let checked = Check::Outcome.that(is_in_order, "a key's listing does not begin with its latest entry", listed);
        run.note(&format!("{name}/{key}"), checked);
    }
    Ok(())
}

fn current(run: &mut Run, name: &str, key: &str) -> Result<()> {
    let (request, expected) = (get(&format!("{name}/{key}")), run.model.buckets[name].current(key).cloned());
    let read = read(run, (name, key), &request, expected.as_ref(), Route::Current)?;
    let bucket = run.model.bucket(name);
    if let Some(read) = read.filter(|_| !bucket.is_rolling_back)
        && let Some(version) = bucket.object(key).versions.last_mut()
    {
        let checked = version.check_lock(read.lock);
        run.note(&request.path, checked);
    }
    // A member with a fault need not respond, but what it returns must be current.
    for fault in run.live.faults.clone() {
        let endpoint = run.live.members[fault.member].node.endpoint();
        if let Ok(reply) = run.live.attempt(&endpoint, ADMIN, &request, STALE_READ_TIMEOUT) {
            run.note(&request.path, check_read("GET at a faulty member", expected.as_ref(), reply.read()));
        }
    }
    Ok(())
}

/// Reads as the administrator, anonymously, and with one limited key.
fn read(
    run: &mut Run,
    (name, key): (&str, &str),
    request: &Request,
    expected: Option<&Version>,
    route: Route,
) -> Result<Option<Read>> {
    let what = match route {
        _ if run.model.buckets[name].base.is_some() => "GET in a fork",
        Route::Current => "GET",
        Route::VersionId => "GET of a version",
        Route::Alias => "GET in an alias",
    };
    let outage = run.live.outage();
    if outage.is_some() && expected.is_some_and(|version| version.encryption == Encryption::Kms) {
        let checked = run.live.check_key_refused(request)?;
        run.note(&request.path, checked);
        return Ok(None);
    }
    let read = run.live.send(ADMIN, request)?.read();
    // The model does not know the encryption of every imported version.
    let is_spared = run.live.outage() == outage || read.is_some_and(|read| read.encryption == Encryption::Kms);
    run.note(&request.path, Check::Durability.that(is_spared, "a read without SSE-KMS needs the key service", read));
    let is_right = run.note(&request.path, check_read(what, expected, read));
    let Some(version) = expected.filter(|_| is_right) else { return Ok(None) };
    for actor in [ANONYMOUS, in_turn(run, &GRANTS, Depth::Sample)[0].0] {
        let reply = run.live.send(actor, &request.clone().with("range", "bytes=0-0"))?;
        let verdict = run.model.may_read(actor, name, key, version, route);
        run.note(&request.path, verdict.check(what, reply.is_ok(), (actor, reply, run.model.buckets[name].settings)));
    }
    Ok(read)
}

/// `route` is the bucket or one of its aliases.
fn erased(run: &mut Run, name: &str, route: &str) -> Result<()> {
    for key in run.model.buckets[name].erased.clone() {
        let reply = run.live.send(ADMIN, &get(&format!("{route}/{key}")))?;
        run.note(route, Check::Access.that(reply.status == 404, "an erased key is readable", (key, reply)));
    }
    Ok(())
}

fn in_turn<'a, T>(run: &mut Run, all: &'a [T], depth: Depth) -> &'a [T] {
    if depth == Depth::Full || all.is_empty() {
        return all;
    }
    let index = bench::random::Random::new(run.model.serial()).below(all.len() as u64);
    std::slice::from_ref(&all[index as usize])
}
