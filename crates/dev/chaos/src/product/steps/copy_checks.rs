//! Compares the copies in the other store with the model, and with what the cluster reports of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use client::Request;
use http::Method;
use serde_json::Value as Json;

use super::replication::{self, BUCKETS};
use crate::product::audit;
use crate::product::deployment::Deployment;
use crate::product::deployment::cli::{Ran, UNVERIFIED, items, texts};
use crate::product::deployment::faults::Damage;
use crate::product::deployment::s3::{Headers as _, delete, get};
use crate::product::model::access::ADMIN;
use crate::product::model::bucket::Bucket;
use crate::product::model::object::{Encryption, Read};
use crate::product::model::replication::status_of;
use crate::product::model::verdict::{Check, Checked};
use crate::product::run::Run;

pub(super) const STATUS: &str = "x-amz-replication-status";
/// The status is a few seconds old, so it may show no lag for a change that has just been made.
const STATUS_AGE_MAX: Duration = Duration::from_secs(10);

/// Ends the outages, and checks each copy. A member that is killed or cut off stays so, and another must do its work.
pub(super) fn check_all(run: &mut Run) -> Result<()> {
    if run.memory.target.is_none() {
        return Ok(());
    }
    replication::end_outage(run)?;
    run.live.end_outage();
    if run.live.faults.iter().any(|fault| !matches!(fault.damage, Damage::Killed | Damage::Partitioned)) {
        run.live.heal()?;
    }
    audit::await_rollbacks(run)?;
    BUCKETS.iter().try_for_each(|name| check(run, name))
}

/// Waits until a copy has no lag, and its status also passes a test.
pub(super) fn await_status(run: &mut Run, name: &str, is_expected: impl Fn(&Json) -> bool) -> Result<()> {
    Ok(run.live.wait(|live| {
        let status = status(live, name)?;
        let holds = is_expected(&status);
        Ok(has_no_lag(&status).and(Check::Outcome.that(holds, "a copy has the wrong status", status.to_string())))
    })??)
}

/// What `replication status` shows of a bucket.
pub(super) fn status(live: &mut Deployment, name: &str) -> Result<Json> {
    Ok(command(live, &format!("replication status s3://{name}"))?.required()?["copies"][0].take())
}

/// Runs a command at the next member, which need not be in the bucket's group.
pub(super) fn command(live: &mut Deployment, line: &str) -> Result<Ran> {
    let member = live.any_member();
    live.cli(member, &format!("{line} --endpoint {}", live.command_endpoint(member)))
}

fn check(run: &mut Run, name: &str) -> Result<()> {
    let held = await_copy(run, name)?;
    if !held.is_empty() {
        check_held(run, name, &held)?;
        command(&mut run.live, &format!("replication resync s3://{name} --overwrite --yes"))?.required()?;
    }
    if let Some(copy) = &mut run.model.bucket(name).copy {
        copy.may_hold = false;
        copy.must_hold.clear();
    }
    if !held.is_empty() {
        await_copy(run, name)?;
    }
    // An upload may have been in flight when the operator deleted an erased object.
    for key in run.model.buckets[name].erased.clone() {
        replication::target(run)?.store.must(&delete(&format!("{name}/{key}")))?;
    }
    let ran = command(&mut run.live, &format!("replication check s3://{name} --download"))?;
    run.note(name, Check::Outcome.that(ran.is_ok(), "replication check fails for an equal copy", ran));
    Ok(())
}

/// Waits until a copy has no lag, and compares it. Returns the held keys.
fn await_copy(run: &mut Run, name: &str) -> Result<BTreeSet<String>> {
    let store = &mut run.memory.target.as_mut().context("the plan has no replication")?.store;
    let bucket = &run.model.buckets[name];
    let copy = bucket.copy.as_ref().context("the bucket has no copy")?;
    let (began, mut without_lag_since, mut held) = (Instant::now(), None, BTreeSet::new());
    run.live.wait(|live| {
        live.unblock_writes(began)?;
        let status = status(live, name)?;
        if let Err(violation) = has_no_lag(&status) {
            without_lag_since = None;
            return Ok(Err(violation));
        }
        let may_be_stale = without_lag_since.get_or_insert_with(Instant::now).elapsed() < STATUS_AGE_MAX;
        let problems = items(&status["problems"]).iter().filter(|problem| problem["held"] == true);
        held = problems.filter_map(|problem| problem["key"].as_str()).map(str::to_owned).collect();
        let checked = copy.check(bucket, &read_all(store, name)?, &held).and(check_heads(live, name, bucket, &held)?);
        // The outer error ends the wait.
        if may_be_stale { Ok(checked) } else { Ok(Ok(checked?)) }
    })??;
    Ok(held)
}

/// `replication check` must list the held objects, and must leave them alone.
fn check_held(run: &mut Run, name: &str, held: &BTreeSet<String>) -> Result<()> {
    let ran = command(&mut run.live, &format!("replication check s3://{name}"))?;
    let (objects, bucket) = (read_all(&mut replication::target(run)?.store, name)?, &run.model.buckets[name]);
    let copy = bucket.copy.as_ref().context("the bucket has no copy")?;
    let listed = texts(&ran.json["copies"][0]["differences"], "key");
    // A new write may have replaced a held object since the status was read.
    let mut differing = held.iter().filter(|key| copy.check_key(bucket, key, objects.get(*key).copied()).is_err());
    let is_listed = differing.all(|key| ran.code == UNVERIFIED && listed.contains(key));
    let gone = copy.must_hold.iter().find(|key| !objects.contains_key(*key)).cloned();
    run.note(name, Check::Outcome.that(is_listed, "replication check omits a held object", (held, ran)));
    run.note(name, Check::Durability.that(gone.is_none(), "a held object is destroyed", gone));
    Ok(())
}

fn check_heads(live: &mut Deployment, name: &str, bucket: &Bucket, held: &BTreeSet<String>) -> Result<Checked> {
    for (key, version) in &bucket.point("").objects {
        let mut request = Request::new(Method::HEAD, format!("/{name}/{key}"));
        if version.encryption == Encryption::Customer {
            request = request.encrypted(Encryption::Customer);
        }
        let (reply, expected) = (live.must(&request)?, status_of(version, held.contains(key)));
        if reply.header(STATUS) != expected {
            let detail = (name, key, expected, reply.header(STATUS));
            return Ok(Err(Check::Outcome.violation("HEAD reports the wrong replication status", detail)));
        }
    }
    Ok(Ok(()))
}

fn has_no_lag(status: &Json) -> Checked {
    let holds = status["lag_known"] == true && status["lag_ms"] == 0;
    Check::Recovery.that(holds, "a copy does not catch up", status.to_string())
}

/// Reads a bucket of the other store directly.
fn read_all(store: &mut Deployment, name: &str) -> Result<BTreeMap<String, Read>> {
    let mut objects = BTreeMap::new();
    for key in store.objects(name)?.into_keys() {
        objects.extend(store.send(ADMIN, &get(&format!("{name}/{key}")))?.read().map(|read| (key, read)));
    }
    Ok(objects)
}
