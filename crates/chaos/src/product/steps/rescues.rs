//! Rescues: after the loss of a quorum, and of a copy while its group is alive.

use std::time::Duration;

use anyhow::Result;

use super::backups::{self, REPOSITORY};
use crate::product::audit::{self, Depth};
use crate::product::deployment::Deployment;
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::Run;
use crate::rig::node::Node;

/// Long enough for a rescued copy to reach the other groups.
const COPY_RUNS_FOR: Duration = Duration::from_secs(8);

/// Loses all members of a group but one, right after a backup. The product's own advice must bring everything back.
pub(super) fn lose_quorum(run: &mut Run, step: &Step) -> Result<()> {
    let (survivor, group) = run.member(step);
    let size = with_peer(&mut run.live, &group)?;
    // A drain that was not awaited would keep the cluster degraded.
    (0..run.live.members.len()).try_for_each(|member| super::storage::end_drains(run, member))?;
    backups::fresh(run)?;
    // Receipts are checked before the loss, and the survivor must have executed every write that the model knows.
    let checked = run.receipts.check_ledgers(&mut run.live)?;
    run.note(&group, checked);
    run.live.route_at(survivor, "checkpoint")?;
    run.meet(step);
    let had_gateway = run.live.gateway.take().is_some();
    run.live.kill(survivor)?;
    let old = run.live.members.remove(survivor);
    run.live.members.retain(|member| member.group != group);
    let mut node = rescue(&mut run.live, &old.node.name())?;
    node.start(None)?;
    run.live.admit(node, &group)?;
    follow_advice(&mut run.live, &group, |state| state == "healthy" || state == "degraded")?;
    (1..size).try_for_each(|_| run.live.add_member(&group))?;
    follow_advice(&mut run.live, &group, |state| state == "healthy")?;
    run.operated.insert(step.kind.name);
    if had_gateway { run.live.start_gateway() } else { Ok(()) }
}

/// Rescues a stopped member, starts the member again, and then serves the copy. No group may follow the copy.
pub(super) fn serve_copy(run: &mut Run, step: &Step) -> Result<()> {
    // Only other groups can tell the copy that its group is alive.
    if run.live.groups().len() < 2 {
        return Ok(());
    }
    run.meet(step);
    let (member, group) = run.member(step);
    with_peer(&mut run.live, &group)?;
    run.live.kill(member)?;
    let name = run.live.members[member].node.name();
    let mut copy = rescue(&mut run.live, &name)?;
    run.live.members[member].node.start(None)?;
    run.live.await_ready()?;
    audit::everything(run, Depth::Sample)?;
    copy.start(None)?;
    std::thread::sleep(COPY_RUNS_FOR);
    drop(copy);
    // Every group has to confirm a change of keys, which it can do only while it follows the live root.
    let key = format!("after-rescue{}", run.model.serial());
    run.live.require(&format!("keys add {key} --allow read:s3://main/"))?;
    run.live.require(&format!("keys remove {key}"))?;
    run.operated.insert(step.kind.name);
    Ok(())
}

/// The only member of a group cannot be rescued, so it gets a peer. Returns the group's size.
fn with_peer(live: &mut Deployment, group: &str) -> Result<usize> {
    if live.size(group) == 1 {
        live.add_member(group)?;
    }
    Ok(live.size(group))
}

/// Builds a new node from a stopped one. It adds `--without-bodies` only if the refusal names that flag.
fn rescue(live: &mut Deployment, from: &str) -> Result<Node> {
    let node = live.new_node()?;
    let command = |flags: &[&str]| {
        let mut command = node.command();
        command.args(["--json", "cluster", "rescue", "--from", from, "--data", &node.name(), "--name", &node.name()]);
        command.args(["--region", "us-east-1", "--mesh", &node.relay_address()]).args(flags);
        command
    };
    let mut ran = live.complete(command(&[]))?;
    if !ran.is_ok() && ran.json.to_string().contains("--without-bodies") {
        ran = live.complete(command(&["--without-bodies"]))?;
    }
    Check::Recovery.that(ran.is_ok(), "an intact member cannot be rescued", ran)?;
    Ok(node)
}

/// Runs `status`, the repairs that it names and those that they name, until the cluster's state is good enough.
fn follow_advice(live: &mut Deployment, group: &str, is_enough: fn(&str) -> bool) -> Result<()> {
    let member = live.serving_in(group)?;
    Ok(live.wait(|live| {
        let (mut lines, mut next) = (vec!["status".to_owned()], 0);
        while let Some(line) = lines.get(next) {
            for repair in repairs_in(&live.text_of(member, line)?) {
                if !lines.contains(&repair) {
                    lines.push(repair);
                }
            }
            next += 1;
        }
        let health = live.document_at(member, "status")?["health"]["cluster"].take();
        let is_back = health["state"].as_str().is_some_and(is_enough);
        Ok(Check::Recovery.that(is_back, "the printed advice does not restore health", (lines, health.to_string())))
    })??)
}

/// The scrubs that a text quotes. The backup has everything, so no loss is accepted.
fn repairs_in(text: &str) -> Vec<String> {
    let quoted = text.split('`').filter_map(|part| part.strip_prefix("entangle "));
    let repairs = quoted.filter(|line| line.starts_with("scrub") && !line.contains("--accept-loss"));
    repairs.map(|line| line.replace("URL --key-file FILE", REPOSITORY)).collect()
}
