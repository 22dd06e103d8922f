//! Placements, leases, scrubs, and drains of disks and vaults.

use std::fs;

use anyhow::{Context as _, Result};

use super::operate::{conclude, insist, operate, operate_at};
use crate::product::deployment::Deployment;
use crate::product::deployment::ROOT;
use crate::product::deployment::cli::{items, texts};
use crate::product::deployment::s3::{Headers as _, put};
use crate::product::model::access::ADMIN;
use crate::product::model::verdict::{Check, Verdict};
use crate::product::plan::Step;
use crate::product::run::Run;

/// A single node needs this many disks for a 2+1 code.
pub(super) const CODE_DISKS: usize = 3;
const VAULTS: usize = 3;

/// Gives a new group the vaults and the default placement of the layout.
pub(super) fn set_up(run: &mut Run, group: &str) -> Result<()> {
    let can_code = run.live.size(group) > 1 || run.live.make.disks == CODE_DISKS;
    let kind = match (run.layout.has("vaults"), run.layout.has("code")) {
        (true, true) => "vault-code",
        (true, false) => "vault-copies",
        (false, true) if can_code => "code",
        (false, _) if run.live.min_copies == 1 => "copies",
        (false, _) => return Ok(()),
    };
    if run.layout.has("vaults") {
        (0..VAULTS).try_for_each(|_| add_vault(run, group))?;
    }
    let line = format!("bucket placement s3:// {}", placement_flags(run, group, kind));
    run.live.cli(run.live.serving_in(group)?, &line)?.required().map(drop)
}

pub(super) fn place(run: &mut Run, step: &Step) -> Result<()> {
    let (name, group) = bucket_and_group(run, step);
    // Each group has vaults of its own.
    let has_vaults = run.layout.has("vaults") && !run.model.buckets[&name].is_sharded;
    let kind = if has_vaults { step.get("to") } else { step.get("to").trim_start_matches("vault-") };
    let placement = |run: &mut Run| {
        anyhow::Ok(run.live.document_at(run.live.serving_in(&group)?, "storage")?["buckets"][&name].take())
    };
    let before = placement(run)?;
    let flags = placement_flags(run, &group, kind);
    let mut ran = operate(run, step, &format!("bucket placement s3://{name} {flags}"))?;
    // Each group of a sharded bucket reports its own outcome, and another one may be too small for the code.
    if kind == "code" && items(&ran.json["groups"]).iter().any(|part| part["name"] == group && part["ok"] == true) {
        ran.code = 0;
    }
    let after = placement(run)?;
    let is_as_asked = (after["data"].as_u64() > Some(1), !items(&after["vaults"]).is_empty())
        == (kind.ends_with("code"), kind.starts_with("vault"));
    let has_effect = if ran.is_ok() { is_as_asked } else { after != before };
    conclude(run, step, &ran, Verdict::surely_if(kind != "code"), has_effect);
    run.memory.has_plain_placement |= kind == "copies";
    let fragments: u64 = ["data", "parity"].into_iter().filter_map(|part| after[part].as_u64()).sum();
    run.memory.has_wide_code |= kind == "code" && fragments > run.live.make.disks as u64;
    Ok(())
}

/// Gives a bucket a number of copies on the members, which must be refused below the group's default.
pub(super) fn set_copies(run: &mut Run, step: &Step) -> Result<()> {
    let ((name, group), copies) = (bucket_and_group(run, step), step.number("copies"));
    // A group of one member would be degraded for good.
    if run.live.size(&group) == 1 || run.model.buckets[&name].is_sharded {
        return Ok(());
    }
    let placement = |live: &mut Deployment| {
        anyhow::Ok(live.document_at(live.serving_in(&group)?, "storage")?["buckets"][&name].take())
    };
    let (before, flags) = (placement(&mut run.live)?, placement_flags(run, &group, "copies"));
    let ran = operate(run, step, &format!("bucket placement s3://{name} {flags} --copies {copies}"))?;
    let after = placement(&mut run.live)?;
    let is_as_asked = after["data"] == 1 && after["parity"] == copies - 1 && items(&after["vaults"]).is_empty();
    let has_effect = if ran.is_ok() { is_as_asked } else { after != before };
    let expected = Verdict::only_if(copies >= run.live.sites(&group).default_copies());
    conclude(run, step, &ran, expected, has_effect);
    run.memory.needs_several_members |= has_effect;
    fit_copies(run, &group)
}

/// A group is degraded while a bucket asks for more copies than it has full members, so such buckets get the default number.
pub(super) fn fit_copies(run: &mut Run, group: &str) -> Result<()> {
    if !run.memory.needs_several_members {
        return Ok(());
    }
    let (member, holders) = (run.live.serving_in(group)?, run.live.sites(group).holders() as u64);
    let (storage, flags) = (run.live.document_at(member, "storage")?, placement_flags(run, group, "copies"));
    for (name, rule) in storage["buckets"].as_object().into_iter().flatten() {
        if rule["data"] == 1 && items(&rule["vaults"]).is_empty() && rule["parity"].as_u64() >= Some(holders) {
            run.live.cli(member, &format!("bucket placement s3://{name} {flags}"))?;
        }
    }
    Ok(())
}

pub(super) fn lease(run: &mut Run, step: &Step) -> Result<()> {
    let (name, group) = bucket_and_group(run, step);
    let member = run.live.serving_in(&group)?;
    let (ran, _) = operate_at(run, step, member, &format!("cluster zone s3://{name} --leases everyone"))?;
    let is_listed = texts(&run.live.document_at(member, "zones")?["zones"], "zone").contains(&format!("{name}/"));
    conclude(run, step, &ran, Verdict::Accept, is_listed);
    Ok(())
}

pub(super) fn scrub(run: &mut Run, step: &Step) -> Result<()> {
    let ran = operate(run, step, "scrub")?;
    run.note("", Check::Durability.that(ran.is_ok(), "a scrub fails", ran));
    Ok(())
}

/// Fills the ledger with refused writes, which change no object, until a further segment is archived.
pub(super) fn archive_in(run: &mut Run, bucket: &str) -> Result<()> {
    let archived = |live: &mut Deployment| {
        let members = 0..live.members.len();
        let of = |member| Ok(live.document_at(member, "status")?["health"]["archive"]["entries"].as_u64());
        members.map(of).sum::<Result<Option<u64>>>()
    };
    // Release 0.3.0 has no archive.
    let Some(before) = archived(&mut run.live)? else { return Ok(()) };
    // A body over the inline limit would leave a chunk for each entry.
    let body = if run.memory.has_lowered_inline_limit { "" } else { "x" };
    let refused = put(&format!("{bucket}/padding"), body).with("if-match", "\"0\"");
    Ok(run.live.wait(|live| {
        (0..40).try_for_each(|_| live.send(ADMIN, &refused).map(drop))?;
        Ok(Check::Recovery.that(archived(live)? > Some(before), "the ledger is not archived", before))
    })??)
}

/// Begins a drain. With `wait`, the drained disk is removed and an empty one added, so whatever stayed on it is lost.
pub(super) fn drain_disk(run: &mut Run, step: &Step) -> Result<()> {
    let (member, _) = run.member(step);
    let Some(disk) = run.live.disk(member, step.number("disk")) else { return Ok(()) };
    if run.live.faults.iter().any(|fault| fault.member == member) {
        run.live.heal()?;
    }
    end_drains(run, member)?;
    let (ran, _) = operate_at(run, step, member, &format!("disk drain ~/{disk}"))?;
    let is_draining = !draining(run, member)?.is_empty();
    let is_cluster = run.live.size(&run.live.members[member].group) > 1;
    if !conclude(run, step, &ran, Verdict::surely_if(is_cluster), is_draining) || !step.has("wait") {
        return Ok(());
    }
    let drained = run.live.wait(|live| {
        let disks = live.document_at(member, "disks")?["disks"].take();
        let left = items(&disks).iter().find(|disk| disk["draining"] == true && disk["drained"] != true);
        Ok(Check::Recovery.that(left.is_none(), "a drain does not finish", left.map(ToString::to_string)))
    })?;
    if run.note(&disk, drained) {
        run.live.cli(member, &format!("disk remove ~/{disk}"))?.required()?;
        run.live.empty(&disk)?;
        run.live.cli(member, &format!("disk add ~/{disk}"))?.required()?;
    }
    Ok(())
}

/// A drain that was not awaited would keep the cluster degraded.
pub(super) fn end_all_drains(run: &mut Run) -> Result<()> {
    (0..run.live.members.len()).try_for_each(|member| end_drains(run, member))
}

fn end_drains(run: &mut Run, member: usize) -> Result<()> {
    draining(run, member)?
        .iter()
        .try_for_each(|disk| run.live.cli(member, &format!("disk add ~/{disk}"))?.required().map(drop))
}

/// Replaces the oldest vault of a group with a new one, and deletes its directory.
pub(super) fn drain_vault(run: &mut Run, step: &Step) -> Result<()> {
    let (member, group) = run.member(step);
    let Some(old) = run.live.vaults_of(&group).into_iter().next() else { return Ok(()) };
    add_vault(run, &group)?;
    let storage = run.live.document_at(member, "storage")?;
    let buckets = storage["buckets"].as_object().into_iter().flatten().map(|(name, rule)| (name.as_str(), rule));
    for (name, rule) in
        buckets.chain([("", &storage["default"])]).filter(|(_, rule)| !items(&rule["vaults"]).is_empty())
    {
        let flags = placement_flags(run, &group, if rule["data"] == 1 { "vault-copies" } else { "vault-code" });
        let flags = if name.is_empty() || run.model.buckets.contains_key(name) { &flags } else { "--reset" };
        run.live.cli(member, &format!("bucket placement s3://{name} {flags}"))?.required()?;
    }
    remove_vault(run, step, member, &old)?;
    run.live.vaults.retain(|vault| vault.1 != old);
    Ok(fs::remove_dir_all(run.live.vault_path(&old))?)
}

/// After a restore or a rescue, removes the folders of the lost group once the bodies are in new ones.
pub(super) fn remove_inherited_vaults(run: &mut Run, step: &Step, member: usize) -> Result<()> {
    if !run.layout.has("vaults") {
        return Ok(());
    }
    run.live.wait(|live| {
        let states = texts(&live.document_at(member, "storage")?["health"]["vaults"], "state");
        Ok(Check::Recovery.that(states.contains(&"inherited".into()), "a restored group keeps its old folders", states))
    })??;
    let storage = run.live.document_at(member, "storage")?;
    for vault in items(&storage["health"]["vaults"]).iter().filter(|vault| vault["state"] == "inherited") {
        let field = |name: &str| vault[name].as_str().with_context(|| format!("a vault has no {name}"));
        remove_vault(run, step, member, field("name")?)?;
        let directory = field("url")?.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        fs::remove_dir_all(run.live.vault_path(&format!("{directory}/{}", field("folder")?)))?;
    }
    Ok(())
}

fn remove_vault(run: &mut Run, step: &Step, member: usize, name: &str) -> Result<()> {
    insist(run, step, member, &format!("vault remove {name}"), |live, _| {
        Ok(texts(&live.document_at(member, "storage")?["health"]["vaults"], "name").iter().all(|other| other != name))
    })
}

fn add_vault(run: &mut Run, group: &str) -> Result<()> {
    let name = format!("vault{}", run.model.serial());
    fs::create_dir(run.live.vault_path(&name))?;
    run.live.cli(run.live.serving_in(group)?, &format!("vault add {name} ~/{name} --region {name}"))?.required()?;
    run.live.vaults.push((group.to_owned(), name));
    Ok(())
}

/// The directory names of a member's draining disks.
fn draining(run: &mut Run, member: usize) -> Result<Vec<String>> {
    let disks = run.live.document_at(member, "disks")?;
    let draining = items(&disks["disks"]).iter().filter(|disk| disk["draining"] == true);
    Ok(draining.filter_map(|disk| disk["path"].as_str()?.rsplit('/').next()).map(str::to_owned).collect())
}

/// Also records the code that the flags may put in use.
fn placement_flags(run: &mut Run, group: &str, kind: &str) -> String {
    let vaults = run.live.vaults_of(group).join(",");
    let members = if run.live.min_copies == 1 { "--members --min-copies 1" } else { "--members" };
    match kind {
        "vault-copies" => format!("--vaults {vaults} --copies 2"),
        "vault-code" => format!("--vaults {vaults} --code 2+1"),
        "code" => {
            let code = run.live.sites(group).code();
            run.memory.has_member_code = true;
            run.memory.needs_several_members |= code == "2+2";
            format!("{members} --code {code}")
        }
        _ => members.to_owned(),
    }
}

/// The step's bucket, and a group that holds it. Every group has a location of its name.
fn bucket_and_group(run: &Run, step: &Step) -> (String, String) {
    let name = run.bucket(step.get("bucket"));
    let bucket = &run.model.buckets[&name];
    (name, bucket.location.clone().filter(|_| !bucket.is_sharded).unwrap_or(ROOT.to_owned()))
}
