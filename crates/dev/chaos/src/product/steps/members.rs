//! Changes of members and groups, and the maintenance permit.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::operate::{conclude, insist, operate, operate_at};
use super::storage;
use crate::product::audit::{self, Depth};
use crate::product::deployment::cli::{items, texts};
use crate::product::deployment::faults::{Damage, Fault};
use crate::product::deployment::{Deployment, Member, ROOT};
use crate::product::model::sites::{Site, are_enough_holders};
use crate::product::model::verdict::{Check, Verdict};
use crate::product::plan::Step;
use crate::product::run::Run;

/// Steps add no member or group to a cluster of this many nodes.
const NODES_MAX: usize = 8;
/// Members ask each other for their health every 3 s.
const DETECTED_WITHIN: Duration = Duration::from_secs(4);
/// An idle disk gets a test write every 30 s, which must then exceed `--disk-timeout`.
const HANG_NOTICED_WITHIN: Duration = Duration::from_secs(41);

pub(super) fn add(run: &mut Run, step: &Step) -> Result<()> {
    if run.live.members.len() >= NODES_MAX {
        return Ok(());
    }
    let (member, group) = run.member(step);
    run.meet(step);
    let region = if step.get("region") == "same" { run.live.members[member].site.region } else { step.get("region") };
    let may_be_arbiter = are_enough_holders(run.live.sites(&group).holders(), run.live.size(&group) + 1);
    let site = Site { region, is_arbiter: step.has("arbiter") && may_be_arbiter };
    let node = run.live.spare(&group, site)?;
    let name = node.name();
    insist(run, step, member, &format!("cluster add {name} {}", site.role_flag()), |live, _| {
        Ok(live.membership(&group, &name)? == Some(true))
    })?;
    run.live.admit(node, &group, site)
}

pub(super) fn remove(run: &mut Run, step: &Step) -> Result<()> {
    let (member, group) = run.member(step);
    let name = run.live.members[member].node.name();
    let line = format!("cluster remove {name}");
    if run.live.size(&group) == 1 {
        let (ran, _) = operate_at(run, step, member, &line)?;
        conclude(run, step, &ran, Verdict::Refuse, ran.is_ok());
        return Ok(());
    }
    // A single node with a code and too few disks would be degraded for good.
    let needs_peer = run.live.make.disks < storage::CODE_DISKS || run.memory.needs_several_members;
    let (site, left) = (run.live.members[member].site, run.live.size(&group) - 1);
    let holders = run.live.sites(&group).holders() - usize::from(!site.is_arbiter);
    let leaves_one_region =
        left > 2 && !site.is_arbiter && run.live.sites(&group).is_last_outside_one_region(site.region);
    if (left == 1 && needs_peer) || !are_enough_holders(holders, left) || leaves_one_region {
        run.live.add_member(&group, site.full())?;
    }
    let _leaving = run.live.members.remove(member);
    let (serving, has_code) = (run.live.serving_in(&group)?, run.memory.has_member_code);
    let is_gone = |live: &mut Deployment| -> Result<bool> { Ok(live.membership(&group, &name)? != Some(true)) };
    // A removal that would make a code depend on a region needs `--force`.
    let needs_force = Cell::new(false);
    insist(run, step, serving, &line, |live, ran| {
        needs_force.set(has_code && ran.json.to_string().contains("would not survive the loss of the region"));
        Ok(needs_force.get() || is_gone(live)?)
    })?;
    if needs_force.get() {
        insist(run, step, serving, &format!("{line} --force"), |live, _| is_gone(live))?;
    }
    storage::fit_copies(run, &group)
}

/// Replaces the member that was killed, or else a running one.
pub(super) fn replace(run: &mut Run, step: &Step) -> Result<()> {
    let member = match run.live.faults[..] {
        [Fault { member, damage: Damage::Killed }] if step.get("run") != "crash" => member,
        _ => run.live.heal().map(|()| run.member(step).0)?,
    };
    let group = run.live.members[member].group.clone();
    // The command needs a member that stays.
    if run.live.size(&group) == 1 {
        run.live.add_member(&group, run.live.members[member].site)?;
    }
    run.meet(step);
    let mut step = step.clone();
    // A large write would wait for the replacement, and keep the test from repeating a refused command.
    if run.live.lacks_holders() {
        step.arguments.remove("overlap");
    }
    run.live.faults.clear();
    let leaving = run.live.members.remove(member);
    replace_with_new(run, &step, &leaving)
}

/// The new node is in the same region, and must inherit the role.
pub(super) fn replace_with_new(run: &mut Run, step: &Step, leaving: &Member) -> Result<()> {
    let group = leaving.group.as_str();
    let node = run.live.spare(group, leaving.site)?;
    let (old, new) = (leaving.node.name(), node.name());
    insist(run, step, run.live.serving_in(group)?, &format!("cluster replace {old} {new}"), |live, _| {
        Ok(live.membership(group, &new)? == Some(true) && live.membership(group, &old)? != Some(true))
    })?;
    run.live.admit(node, group, leaving.site)
}

/// Asks for the permit, whatever faults there are. If it is granted, every object must be readable without the member.
pub(super) fn maintain(run: &mut Run, step: &Step) -> Result<()> {
    let (member, group) = run.member(step);
    if run.live.faults.iter().any(|fault| fault.member == member) {
        return Ok(());
    }
    // A hung disk still serves reads until its node notices the hang, so an earlier permit could rely on it.
    let hung_disk = run.live.faults.iter().find(|fault| {
        let is_disk = |name: &str| run.live.vaults.iter().all(|vault| vault.1 != name);
        fault.hung_directory().is_some_and(is_disk) && run.live.members[fault.member].group == group
    });
    if hung_disk.is_some() {
        std::thread::sleep(HANG_NOTICED_WITHIN);
    }
    if !run.live.faults.is_empty() {
        std::thread::sleep(DETECTED_WITHIN);
    }
    run.meet(step);
    let name = run.live.members[member].node.name();
    if !run.live.cli(member, &format!("cluster maintenance begin {name}"))?.is_ok() {
        return Ok(());
    }
    run.operated.insert(step.kind.name);
    if run.live.size(&group) > 2 {
        run.live.inject(Fault { member, damage: Damage::Killed })?;
        audit::everything(run, Depth::Sample)?;
        let is_only_fault = run.live.faults.len() == 1;
        run.live.heal()?;
        if is_only_fault && run.layout.has("regions") {
            run.live.misconfigure(member)?;
        }
    }
    insist(run, step, member, &format!("cluster maintenance end {name}"), |_, ran| Ok(ran.is_ok()))
}

/// Adds a group of one member, with a location of its name.
pub(super) fn add_group(run: &mut Run, step: &Step) -> Result<()> {
    if run.live.members.len() >= NODES_MAX {
        return Ok(());
    }
    let (name, root) = (format!("group{}", run.model.serial()), run.live.serving_in(ROOT)?);
    let ran = operate(run, step, &format!("group add {name} --members 1"))?;
    let exists = has_group(&mut run.live, &name)?;
    conclude(run, step, &ran, Verdict::Accept, exists);
    let issued = run.live.cli(root, &format!("group token {name}"))?.required()?;
    run.live.allow_join();
    let mut node = run.live.new_node(Site::DEFAULT)?;
    node.start(Some(issued["token"].as_str().context("`group token` printed no token")?))?;
    run.live.admit(node, &name, Site::DEFAULT)?;
    run.live.wait(|live| {
        let groups = live.document_at(root, "groups")?;
        let is_active = items(&groups["groups"]).iter().all(|group| group["state"] == "active");
        Ok(Check::Recovery.that(is_active, "a group does not become active", groups.to_string()))
    })??;
    run.live.require(&format!("location add {name} --groups {name} --replace"))?;
    storage::set_up(run, &name)
}

/// Removes the newest group, which must be refused while it holds a bucket.
pub(super) fn remove_group(run: &mut Run, step: &Step) -> Result<()> {
    let name = run.live.groups().pop().context("there is no group")?;
    if run.memory.movers.contains(&name) {
        return Ok(());
    }
    let is_in_layout = run.live.groups().len() <= run.layout.number("groups");
    let is_in_use = name == ROOT
        || (is_in_layout && run.layout.has("shards"))
        || run.model.buckets.values().any(|bucket| bucket.location.as_ref() == Some(&name));
    let mut leaving = Vec::new();
    if !is_in_use {
        // Its ledger and its waiting events go with it.
        audit::events(run)?;
        let checked = run.receipts.check_ledgers(&mut run.live)?;
        run.note(&name, checked);
        run.live.require(&format!("location remove {name}"))?;
        leaving.extend(run.live.members.extract_if(.., |member| member.group == name));
        // The ID of an erasure names its group, which can no longer be asked.
        run.memory.erasures.clear();
        run.live.vaults.retain(|vault| vault.0 != name);
    }
    let ran = operate(run, step, &format!("group remove {name}"))?;
    let is_gone = !has_group(&mut run.live, &name)?;
    conclude(run, step, &ran, Verdict::only_if(!is_in_use), is_gone);
    drop(leaving);
    Ok(())
}

fn has_group(live: &mut Deployment, name: &str) -> Result<bool> {
    Ok(texts(&live.document_at(live.serving_in(ROOT)?, "groups")?["groups"], "name").iter().any(|other| other == name))
}
