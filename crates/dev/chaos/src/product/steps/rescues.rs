//! Rescues: after the loss of a quorum, of a copy while its group is alive, and of a member that has missed writes.

use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use anyhow::Result;

use super::keys::write_private;
use super::losses::Exposed;
use super::scratch::{SMALL, Scratch};
use super::{advice, faults, hidden_bodies, replication, storage};
use crate::product::audit::{self, Depth};
use crate::product::deployment::Deployment;
use crate::product::deployment::cli::{Ran, items};
use crate::product::deployment::faults::{Damage, Fault};
use crate::product::deployment::s3::{FIRST_SECRET, get};
use crate::product::model::sites::{DEFAULT_REGION, Site, Sites};
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::Run;
use crate::rig::node::Node;

/// Long enough for a rescued copy to reach the other groups.
const COPY_RUNS_FOR: Duration = Duration::from_secs(8);

/// Loses all members of a group but one, which may lack bodies and archive segments. An arbiter lacks them all.
pub(super) fn lose_quorum(run: &mut Run, step: &Step) -> Result<()> {
    let (drawn, group) = run.member(step);
    let survivor = run.live.arbiter_in(&group).filter(|_| step.get("from") != "any").unwrap_or(drawn);
    let sites = with_peer(&mut run.live, &group)?;
    let exposed = Exposed::prepare(run, step, &group)?;
    await_caught_up(&mut run.live, survivor, &group)?;
    let had_gateway = run.live.gateway.take().is_some();
    run.live.kill(survivor)?;
    let old = run.live.members.remove(survivor);
    let others = run.live.members.iter().filter(|member| member.group == group);
    let also: Vec<String> = match step.get("from") {
        "arbiter-and-disks" => others.map(|member| member.node.name()).collect(),
        _ => Vec::new(),
    };
    run.live.members.retain(|member| member.group != group);
    replication::before_takeover(run, &group)?;
    // The new node is a full member, whichever role the survivor had.
    let (mut node, _) = rescue(&mut run.live, &old.node.name(), &also, sites.0[0])?;
    node.start(None)?;
    run.live.admit(node, &group, sites.0[0])?;
    let mut deleted = advice::follow(run, &group, "a rescue", &["healthy", "degraded"])?;
    run.live.grow(&group, &sites)?;
    deleted.extend(advice::follow(run, &group, "a rescue", &["healthy"])?);
    let is_whole = also.is_empty() || deleted.is_empty();
    run.note("", Check::Durability.that(is_whole, "a rescue with all disks loses an object", &deleted));
    let member = run.live.serving_in(&group)?;
    storage::remove_inherited_vaults(run, step, member)?;
    exposed.conclude(run, step, &deleted)?;
    if had_gateway { run.live.start_gateway() } else { Ok(()) }
}

/// Rescues a stopped member, starts the member again, and then serves the copy. No group may follow the copy.
pub(super) fn serve_copy(run: &mut Run, step: &Step) -> Result<()> {
    // Only another group could follow the copy.
    if run.live.groups().len() < 2 {
        return Ok(());
    }
    run.meet(step);
    let (member, group) = run.member(step);
    let sites = with_peer(&mut run.live, &group)?;
    let leaver = format!("leaver{}", run.model.serial());
    write_private(run, "secret", FIRST_SECRET)?;
    run.live.require(&format!("keys add {leaver} --secret-file ../secret --allow read:s3://main/"))?;
    await_caught_up(&mut run.live, member, &group)?;
    run.live.kill(member)?;
    let name = run.live.members[member].node.name();
    let (mut copy, _) = rescue(&mut run.live, &name, &[], sites.0[0])?;
    run.live.members[member].node.start(None)?;
    run.live.await_ready()?;
    audit::everything(run, Depth::Sample)?;
    run.live.require(&format!("keys remove {leaver}"))?;
    copy.start(None)?;
    run.live.wait(|_| {
        let listens = TcpStream::connect((Ipv4Addr::LOCALHOST, copy.s3_port)).is_ok();
        Ok(Check::Recovery.that(listens, "a rescued copy does not start", copy.last_words()))
    })??;
    std::thread::sleep(COPY_RUNS_FOR);
    // Requests go to each node in turn, also to the gateway.
    for _ in 0..=run.live.members.len() {
        let reply = run.live.send(&leaver, &get("main"))?;
        run.note(&leaver, Check::Access.that(reply.status == 403, "a rescued copy revives a revoked key", reply));
    }
    drop(copy);
    // Every group has to confirm a change of keys, which it can do only while it follows the live root.
    let key = format!("after-rescue{}", run.model.serial());
    run.live.require(&format!("keys add {key} --allow read:s3://main/"))?;
    run.live.require(&format!("keys remove {key}"))?;
    run.operated.insert(step.kind.name);
    Ok(())
}

/// Rescues a member that has missed writes, with the directories of the others. The report must name all that the new node
/// lacks. That node never starts, and the group resumes.
pub(super) fn rescue_laggard(run: &mut Run, step: &Step) -> Result<()> {
    let (laggard, group) = run.member(step);
    if run.live.size(&group) < 3 || faults::tolerance(run, laggard, &group)?["members"].as_u64() < Some(1) {
        return Ok(());
    }
    run.meet(step);
    let mut scratch = Scratch::create(run, &group)?;
    await_caught_up(&mut run.live, laggard, &group)?;
    run.live.inject(Fault { member: laggard, damage: Damage::Killed })?;
    scratch.put(&mut run.live, "missed", SMALL)?;
    // The write has ended the fault if it needed the member.
    if run.live.faults.is_empty() {
        return scratch.finish(run, "an object is gone");
    }
    let had_gateway = run.live.gateway.take().is_some();
    let others = run.live.serving().into_iter().filter(|other| run.live.members[*other].group == group);
    let mut also = Vec::new();
    for member in Vec::from_iter(others) {
        run.live.kill(member)?;
        run.live.faults.push(Fault { member, damage: Damage::Killed });
        also.push(run.live.members[member].node.name());
    }
    let (from, site) = (run.live.members[laggard].node.name(), run.live.sites(&group).0[0]);
    // A slow command would end the faults, and so start nodes on the directories that it reads.
    let killed = std::mem::take(&mut run.live.faults);
    let act = |live: &mut Deployment| Ok(rescue(live, &from, &also, site)?.1);
    let ran = match step.get("bodies") {
        "unreadable" => hidden_bodies::while_unreadable(&mut run.live, &group, act)?,
        _ => act(&mut run.live)?,
    };
    let report = &ran.json["report"];
    let is_named = report["left_behind"].to_string().contains(&scratch.path("missed"));
    run.note("", Check::Durability.that(is_named, "a rescue drops a write silently", &ran));
    let is_explained = items(&report["missing"]).is_empty() || !items(&report["unreadable"]).is_empty();
    run.note("", Check::Durability.that(is_explained, "a rescue calls an intact body missing", &ran));
    run.live.faults = killed;
    run.live.heal()?;
    if had_gateway {
        run.live.start_gateway()?;
    }
    run.operated.insert(step.kind.name);
    scratch.finish(run, "a rescue changes its survivors")
}

/// Waits until a member has executed every write so far, because the model cannot tell which ones a rescue would lose.
fn await_caught_up(live: &mut Deployment, member: usize, group: &str) -> Result<()> {
    let size_at = |live: &mut Deployment, at| anyhow::Ok(live.document_at(at, "status")?["ledger"]["size"].as_u64());
    let mut largest = None;
    for other in 0..live.members.len() {
        if live.members[other].group == group {
            largest = largest.max(size_at(live, other)?);
        }
    }
    Ok(live
        .wait(|live| Ok(Check::Recovery.that(size_at(live, member)? >= largest, "a member stays behind", largest)))??)
}

/// The only member of a group cannot be rescued, so it gets a peer. Returns the group's members.
fn with_peer(live: &mut Deployment, group: &str) -> Result<Sites> {
    if live.size(group) == 1 {
        let outage = live.outage();
        live.add_member(group, live.sites(group).0[0])?;
        outage.map_or(Ok(()), |outage| live.begin_outage(outage))?;
    }
    Ok(live.sites(group))
}

/// Builds a new node from a stopped one. It adds `--without-bodies` only if the refusal names that flag.
fn rescue(live: &mut Deployment, from: &str, also: &[String], site: Site) -> Result<(Node, Ran)> {
    let node = live.new_node(site)?;
    let command = |flags: &[&str]| {
        let mut command = node.command();
        command.args(["--json", "cluster", "rescue", "--from", from, "--data", &node.name(), "--name", &node.name()]);
        command.args(["--mesh", &node.relay_address()]).args(flags);
        // Any other region is in the node's environment, and the node does not start if the rescue ignores that.
        if site.region == DEFAULT_REGION {
            command.args(["--region", site.region]);
        }
        command.args(also.iter().flat_map(|directory| ["--also", directory.as_str()]));
        command
    };
    let mut ran = live.complete(command(&[]))?;
    if !ran.is_ok() && ran.json.to_string().contains("--without-bodies") {
        ran = live.complete(command(&["--without-bodies"]))?;
    }
    Check::Recovery.that(ran.is_ok(), "an intact member cannot be rescued", &ran)?;
    Ok((node, ran))
}
