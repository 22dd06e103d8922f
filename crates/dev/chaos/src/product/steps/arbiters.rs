//! Changes of roles, the default inline limit, and what an arbiter must not store.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;

use super::operate::{conclude, insist, operate, operate_at};
use super::scratch::{LARGE, Scratch};
use super::{end, storage};
use crate::product::deployment::cli::items;
use crate::product::deployment::s3::{content, put};
use crate::product::deployment::{Deployment, ROOT};
use crate::product::model::access::ADMIN;
use crate::product::model::sites::are_enough_holders;
use crate::product::model::verdict::{Check, Verdict};
use crate::product::plan::Step;
use crate::product::run::Run;

/// An arbiter has no chunk, except of bodies that existed when it was a full member.
pub(super) fn check(run: &mut Run) {
    let mut files = Vec::new();
    for member in (0..run.live.members.len()).filter(|member| run.live.members[*member].site.is_arbiter) {
        let older = run.memory.bodies_at_demotion.get(&run.live.members[member].node.number);
        let is_new = |file: &PathBuf| older.is_none_or(|older| !older.contains(&end::placement_of(file)));
        files.extend(end::bodies_at(&run.live, member).into_iter().filter(is_new));
    }
    run.note("", Check::Outcome.that(files.is_empty(), "an arbiter holds a chunk", files));
}

/// Gives a member the other role. With `swap`, the group's arbiter first becomes a full member.
pub(super) fn change_role(run: &mut Run, step: &Step) -> Result<()> {
    let (member, group) = run.member(step);
    storage::end_all_drains(run)?;
    if run.live.members[member].site.is_arbiter {
        return promote(run, step, member);
    }
    if let Some(arbiter) = run.live.arbiter_in(&group).filter(|_| step.has("swap")) {
        promote(run, step, arbiter)?;
    }
    let (left, size) = (run.live.sites(&group).holders() - 1, run.live.size(&group));
    if are_enough_holders(left, size) {
        return demote(run, step, member);
    }
    if left == 0 || (left == 1 && size > 2) {
        let line = format!("cluster role {} arbiter --force", run.live.members[member].node.name());
        let (ran, _) = operate_at(run, step, member, &line)?;
        let has_effect = is_listed_as_arbiter(&mut run.live, member)?;
        conclude(run, step, &ran, Verdict::Refuse, has_effect);
    }
    Ok(())
}

/// Sets the default inline limit of all groups. With 0, a small body must not reach an arbiter.
pub(super) fn set_inline_limit(run: &mut Run, step: &Step) -> Result<()> {
    let limit = step.get("to").parse::<u64>().ok();
    run.memory.has_lowered_inline_limit |= limit.is_some();
    let ran = operate(run, step, &format!("bucket inline-limit s3:// {}", step.get("to")))?;
    let mut is_set = true;
    for member in 0..run.live.members.len() {
        // This route waits until the member has executed all that its group has confirmed.
        run.live.document_at(member, "maintenance")?;
        is_set &= run.live.document_at(member, "storage")?["default_inline_limit"].as_u64() == limit;
    }
    conclude(run, step, &ran, Verdict::Accept, is_set);
    let Some(arbiter) = run.live.arbiter_in(ROOT).filter(|_| limit == Some(0)) else { return Ok(()) };
    let serial = run.model.serial();
    let scratch = Scratch::empty(run, ROOT, serial)?;
    let body = blake3::hash(scratch.name.as_bytes()).to_string();
    run.live.must(&put(&scratch.path("text"), body.clone()))?;
    run.live.document_at(arbiter, "maintenance")?;
    let node = &run.live.members[arbiter].node;
    let files = testkit::disk::find(&node.folder().join(node.name()), &[&body]);
    run.note("", Check::Outcome.that(files.is_empty(), "an arbiter holds a body over the inline limit", files));
    scratch.finish(run, "an inline limit loses an object")
}

fn promote(run: &mut Run, step: &Step, member: usize) -> Result<()> {
    let line = format!("cluster role {} full", run.live.members[member].node.name());
    insist(run, step, member, &line, |live, _| Ok(!is_listed_as_arbiter(live, member)?))?;
    run.live.members[member].site.is_arbiter = false;
    Ok(())
}

/// Adds `--force` if the refusal has a documented reason. With `wait`, a body that the member had must leave it.
fn demote(run: &mut Run, step: &Step, member: usize) -> Result<()> {
    let group = run.live.members[member].group.clone();
    let mut scratch = Scratch::create(run, &group)?;
    let held = write_at(&mut run.live, member, &mut scratch)?;
    let (sites, own) = (run.live.sites(&group), run.live.members[member].site.region);
    let leaves_one_region = sites.is_last_outside_one_region(own);
    let has_default_placements = !run.memory.has_member_code && !run.memory.needs_several_members;

    let line = format!("cluster role {} arbiter", run.live.members[member].node.name());
    insist(run, step, member, &line, |live, ran| {
        Ok(ran.json.to_string().contains("add a full member first") || is_listed_as_arbiter(live, member)?)
    })?;
    let is_accepted = is_listed_as_arbiter(&mut run.live, member)?;
    let expected = Verdict::only_if(!leaves_one_region).and(Verdict::surely_if(has_default_placements));
    run.note("", expected.check(step.kind.name, is_accepted, &sites.0));
    if !is_accepted {
        insist(run, step, member, &format!("{line} --force"), |live, _| is_listed_as_arbiter(live, member))?;
    }
    run.live.members[member].site.is_arbiter = true;
    storage::fit_copies(run, &group)?;
    let bodies = placements(&end::bodies(&run.live, &group));
    run.memory.bodies_at_demotion.insert(run.live.members[member].node.number, bodies);
    if step.has("wait") {
        let is_gone = run.live.wait(|live| {
            let left = &placements(&end::bodies_at(live, member)) & &held;
            Ok(Check::Recovery.that(left.is_empty(), "a new arbiter keeps its chunks", left))
        })?;
        run.note("", is_gone);
    }
    scratch.finish(run, "a change of role loses an object")
}

/// Writes a large object at a member, and returns the new bodies that the member then has. That of a failed write is left
/// out, because it may stay for hours.
fn write_at(live: &mut Deployment, member: usize, scratch: &mut Scratch) -> Result<BTreeSet<String>> {
    let before = placements(&end::bodies(live, &live.members[member].group));
    let (endpoint, timeout) = (live.members[member].node.endpoint(), live.host.timeout);
    let reply = live.attempt(&endpoint, ADMIN, &put(&scratch.path("local"), content(LARGE)), timeout);
    if !reply.is_ok_and(|reply| reply.is_ok()) {
        return scratch.put(live, "local", LARGE).map(|()| BTreeSet::new());
    }
    scratch.objects.insert("local".to_owned(), LARGE);
    Ok(&placements(&end::bodies_at(live, member)) - &before)
}

fn placements(files: &[PathBuf]) -> BTreeSet<String> {
    files.iter().map(PathBuf::as_path).map(end::placement_of).collect()
}

fn is_listed_as_arbiter(live: &mut Deployment, member: usize) -> Result<bool> {
    let (listed, name) = (live.document_at(member, "maintenance")?, live.members[member].node.name());
    let arbiters = items(&listed["arbiters"]);
    Ok(items(&listed["nodes"]).iter().any(|node| node["name"] == name.as_str() && arbiters.contains(&node["replica"])))
}
