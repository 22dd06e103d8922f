//! Sealed keys directories.

use std::fs;

use anyhow::{Context as _, Result};
use serde_json::Value as Json;

use super::operate::insist;
use crate::product::deployment::Deployment;
use crate::product::deployment::cli::items;
use crate::product::deployment::key_service::{Outage, SEAL_KEY};
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::Run;

/// Runs while the cluster has one node, so that the others inherit its seal.
pub(super) fn set_up(run: &mut Run) -> Result<()> {
    let file = fs::read_to_string(run.live.members[0].node.keys().join("cluster.key"))?;
    let key = file.split_whitespace().max_by_key(|word| word.len()).context("the cluster key is empty")?;
    key.clone_into(&mut run.memory.cluster_key);
    if run.layout.has("sealed") { seal(run, &"seal-keys".parse()?) } else { Ok(()) }
}

/// In a sealed cluster, this rotates the keys of the directories.
pub(super) fn seal(run: &mut Run, step: &Step) -> Result<()> {
    // A node that crashes during the command may be sealed, and must be able to start.
    run.meet(step);
    run.live.end_outage();
    let created = run.live.require("seal recovery-key ../recovery.key")?;
    let (recovery, member) = (created["recovery"].as_str().context("no recovery key")?, run.live.any_member());
    let line = format!("seal on --key {SEAL_KEY} --recovery {recovery}");
    insist(run, step, member, &line, |live, ran| {
        // The command also fails for a node that an interrupted join has left behind.
        let has_only_left_out = !items(&ran.json["not_members"]).is_empty()
            && items(&ran.json["members"]).iter().all(|listed| listed["sealed"] == true);
        Ok((ran.is_ok() || has_only_left_out) && are_all(live, true)?)
    })?;
    run.live.seal = Some(recovery.to_owned());
    Ok(())
}

pub(super) fn unseal(run: &mut Run, step: &Step) -> Result<()> {
    let member = run.live.any_member();
    insist(run, step, member, "seal off", |live, ran| Ok(ran.is_ok() && are_all(live, false)?))?;
    run.live.seal = None;
    run.live.offer_recovery_key(false);
    Ok(())
}

/// A sealed member must say that it waits, and start when the service returns. Any other member must start at once.
pub(super) fn start_without_service(run: &mut Run, step: &Step) -> Result<()> {
    let (member, _) = run.member(step);
    let waits = |live: &Deployment| {
        anyhow::Ok(fs::read_to_string(live.members[member].node.log())?.matches("waiting for the key service").count())
    };
    run.live.heal()?;
    run.live.begin_outage(Outage::Stopped)?;
    run.live.offer_recovery_key(false);
    let before = waits(&run.live)?;
    run.live.restart(member)?;
    if run.live.seal.is_some() {
        let what = "a sealed node does not wait for the key service";
        run.live.wait(|live| Ok(Check::Access.that(waits(live)? > before, what, member)))??;
        run.live.end_outage();
    }
    run.live.await_ready()
}

/// Ends what keeps a cluster degraded: an outage of the service, and members that still run with the recovery key.
/// Returns whether it has restarted a member.
pub(super) fn return_to_service(live: &mut Deployment) -> Result<bool> {
    live.end_outage();
    if live.seal.is_none() {
        return Ok(false);
    }
    let mut has_restarted = false;
    for listed in items(&status(live)?["members"]).iter().filter(|listed| listed["state"] == "recovery") {
        if let Some(member) = live.members.iter().position(|member| listed["name"] == member.node.name().as_str()) {
            live.restart(member)?;
            live.await_ready()?;
            has_restarted = true;
        }
    }
    Ok(has_restarted)
}

/// No member of a sealed cluster has the cluster key in the clear, however it became a member.
pub(super) fn check(run: &mut Run) {
    if run.live.seal.is_some() {
        let directories = run.live.members.iter().map(|member| member.node.keys());
        let files: Vec<_> =
            directories.flat_map(|keys| testkit::disk::find(&keys, &[&run.memory.cluster_key])).collect();
        run.note("", Check::Access.that(files.is_empty(), "a sealed cluster has a plain key", files));
    }
}

fn are_all(live: &mut Deployment, is_sealed: bool) -> Result<bool> {
    let status = status(live)?;
    let agreeing = items(&status["members"]).iter().filter(|member| member["sealed"] == is_sealed);
    Ok(agreeing.count() >= live.members.len())
}

/// Also makes each member check the service again.
fn status(live: &mut Deployment) -> Result<Json> {
    let member = live.any_member();
    Ok(live.cli(member, "seal status")?.json)
}
