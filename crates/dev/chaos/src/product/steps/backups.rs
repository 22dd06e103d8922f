//! Backups, and the three ways to restore one.

use std::fs;
use std::time::SystemTime;

use anyhow::{Context as _, Result};

use super::keys::write_private;
use super::operate::{operate, operate_at};
use super::scratch::Scratch;
use super::{replication, sealing, storage};
use crate::product::audit::{self, Depth};
use crate::product::deployment::cli::{Ran, UNVERIFIED, texts};
use crate::product::deployment::s3::{delete, get};
use crate::product::deployment::{Deployment, Member, ROOT};
use crate::product::memory::Backup;
use crate::product::model::access::ADMIN;
use crate::product::model::backup::check_restored;
use crate::product::model::bucket::Bucket;
use crate::product::model::object::check_read;
use crate::product::model::sites::Site;
use crate::product::model::verdict::{Check, Checked};
use crate::product::plan::Step;
use crate::product::run::Run;
use crate::rig::node::Node;

pub(super) const REPOSITORY: &str = "../repository --key-file ../backup.key";

pub(super) fn back_up(run: &mut Run, step: &Step) -> Result<()> {
    write_key(run)?;
    let (keep, flag) = (step.number("keep"), if step.has("verify") { "--verify" } else { "" });
    let member = run.live.any_member();
    let (ran, states) = operate_at(run, step, member, &format!("backup --to {REPOSITORY} --keep {keep} {flag}"))?;
    Check::Backup.that(ran.is_ok(), "a backup fails", ran)?;
    let listing = run.live.require(&format!("restore --list --from {REPOSITORY}"))?;
    let mut kept = texts(&listing["backups"], "id");
    kept.retain(|id| listing["incomplete"][id].is_null());
    kept.sort();
    let (backups, groups) = (&mut run.memory.backups, run.live.groups());
    let known = backups.len();
    for id in &kept {
        if backups.iter().all(|backup| backup.id != *id) {
            backups.push(Backup { id: id.clone(), groups: groups.clone(), states: states.clone(), is_of_move: false });
        }
    }
    let has_newest = backups.len() > known && backups.iter().rev().take(keep).all(|backup| kept.contains(&backup.id));
    backups.retain(|backup| kept.contains(&backup.id));
    run.note("", Check::Backup.that(has_newest, "a backup that must be kept is not listed", listing.to_string()));
    Ok(())
}

/// A command that is killed while it deletes old backups blocks new ones for ten minutes. This lets that time pass.
pub(super) fn expire_prune_locks(run: &Run) -> Result<()> {
    let repository = run.directory.join("repository");
    let files = if repository.is_dir() { testkit::disk::files(&repository) } else { Vec::new() };
    for lock in files.iter().filter(|file| file.to_string_lossy().contains("locks/prune-")) {
        // The clock of this process is shifted, and that of the file system is not.
        fs::File::open(lock)?.set_modified(SystemTime::UNIX_EPOCH)?;
    }
    Ok(())
}

pub(super) fn write_key(run: &Run) -> Result<()> {
    write_private(run, "backup.key", &blake3::hash(b"backup").to_hex())
}

/// Backs up while a bucket moves. [`check_taken_in_move`] restores the result.
pub(super) fn take_in_move(run: &mut Run) -> Result<Backup> {
    back_up(run, &"backup keep=3 verify=yes".parse()?)?;
    let backup = run.memory.backups.last_mut().context("no backup is listed")?;
    backup.is_of_move = true;
    Ok(backup.clone())
}

/// Restores the bucket that was moving, and all groups as a second cluster.
pub(super) fn check_taken_in_move(run: &mut Run, backup: &Backup, bucket: &str) -> Result<()> {
    restore_into_live(run, backup, bucket, |run, line| run.live.cli(0, line))?;
    restore_beside(run, &"restore-drill".parse()?, backup)
}

/// Restores a bucket into the live cluster, compares it and deletes it.
pub(super) fn restore_bucket(run: &mut Run, step: &Step) -> Result<()> {
    let (name, mut backup) = (run.bucket(step.get("bucket")), choose(run, step)?);
    if !backup.states[0].buckets.contains_key(&name) {
        backup = fresh(run)?;
    }
    restore_into_live(run, &backup, &name, |run, line| operate(run, step, line))
}

/// Restores every bucket of every kept backup.
pub(super) fn check_all(run: &mut Run) -> Result<()> {
    for backup in run.memory.backups.clone() {
        for name in backup.states[0].buckets.keys() {
            restore_into_live(run, &backup, name, |run, line| run.live.cli(0, line))?;
        }
    }
    Ok(())
}

/// Restores all groups as a second cluster, which must leave the live one alone.
pub(super) fn drill(run: &mut Run, step: &Step) -> Result<()> {
    let backup = choose(run, step)?;
    restore_beside(run, step, &backup)
}

/// Restores and starts all groups as a second cluster.
pub(super) fn start_copy(run: &mut Run, step: &Step, backup: &Backup) -> Result<Deployment> {
    let mut copy = run.live.beside(&format!("drill{}", run.model.serial()))?;
    backup.groups.iter().try_for_each(|group| add_to_copy(run, step, backup, group, &mut copy))?;
    copy.await_ready()?;
    Ok(copy)
}

/// Restores and starts one group of a second cluster. The root comes first.
pub(super) fn add_to_copy(
    run: &mut Run,
    step: &Step,
    backup: &Backup,
    group: &str,
    copy: &mut Deployment,
) -> Result<()> {
    let (mut node, token) =
        (copy.new_node(Site::DEFAULT)?, copy.members.first().map(|root| root.node.token()).transpose()?);
    restore_node(run, step, backup, group, (&node, Site::DEFAULT), token.as_deref())?;
    node.start(None)?;
    copy.members.push(Member { node, group: group.to_owned(), site: Site::DEFAULT });
    if group == ROOT {
        copy.document_at(0, "maintenance")?;
    }
    Ok(())
}

fn restore_beside(run: &mut Run, step: &Step, backup: &Backup) -> Result<()> {
    let mut copy = start_copy(run, step, backup)?;
    // The lifecycle rules of the backup may be due by now, and a copy in quarantine must not apply them.
    for name in backup.states[0].buckets.keys() {
        let checked = compare(&mut copy, backup, (name, name))?;
        run.note(name, checked);
    }
    replication::check_quarantine(run, &mut copy)?;
    audit::everything(run, Depth::Sample)
}

/// Loses all members of a group right after a backup, and restores the group.
pub(super) fn restore_group(run: &mut Run, step: &Step) -> Result<()> {
    let (_, group) = run.member(step);
    let scratch = (step.get("mounted") == "no").then(|| Scratch::create(run, &group)).transpose()?;
    let backup = fresh(run)?;
    replace_group(run, step, &backup, &group)?;
    let Some(scratch) = scratch else { return Ok(()) };
    let repository = run.directory.join("repository");
    run.live.wait(|_| {
        let mut locks = testkit::disk::files(&repository);
        locks.retain(|file| file.to_string_lossy().contains("locks/backup-restore-"));
        Ok(Check::Backup.that(locks.is_empty(), "a finished restore keeps its repository locked", locks))
    })??;
    scratch.finish(run, "a restore loses an object")
}

/// Restores a group in place of its members. With `alive`, the old members run until the restored node serves.
pub(super) fn replace_group(run: &mut Run, step: &Step, backup: &Backup, group: &str) -> Result<()> {
    let sites = run.live.sites(group);
    let site = sites.0[0];
    let (mut node, loses_seal) = (run.live.new_node(site)?, run.live.seal.is_some() && run.live.outage().is_some());
    let sponsor = run.live.groups().into_iter().find(|other| *other != group);
    let token = sponsor.map(|other| run.live.members[run.live.serving_in(&other)?].node.token()).transpose()?;
    restore_node(run, step, backup, group, (&node, site), token.as_deref())?;
    let had_gateway = run.live.gateway.take().is_some();
    let mut old: Vec<Member> = run.live.members.extract_if(.., |member| member.group == group).collect();
    if step.has("alive") {
        replication::allow_holding(run);
    } else {
        old.clear();
        replication::before_takeover(run, group)?;
    }
    if step.get("mounted") == "no" {
        start_unmounted(run, node, group, site)?;
    } else {
        node.start(None)?;
        run.live.admit(node, group, site)?;
    }
    drop(old);
    let member = run.live.serving_in(group)?;
    let status = run.live.document_at(member, "status")?;
    let is_recorded = status["takeover"]["backup"].is_string();
    run.note(
        group,
        Check::Recovery.that(is_recorded, "status names no backup after a restore", status["takeover"].to_string()),
    );
    if status["quarantined"] == true {
        run.live.require("cluster release")?;
    }
    if loses_seal {
        sealing::seal(run, &"seal-keys".parse()?)?;
    }
    run.live.grow(group, &sites)?;
    storage::fit_copies(run, group)?;
    run.live.wait(|live| {
        let restore = live.document_at(member, "status")?["health"]["restore"].take();
        Ok(Check::Recovery.that(restore.is_null(), "a restore onto a cluster does not end", restore.to_string()))
    })??;
    storage::remove_inherited_vaults(run, &step.plain(), member)?;
    if had_gateway { run.live.start_gateway() } else { Ok(()) }
}

/// Starts a restored node while its repository is an empty directory. Its bodies are then unavailable, but not lost.
fn start_unmounted(run: &mut Run, mut node: Node, group: &str, site: Site) -> Result<()> {
    let (path, aside) = (run.directory.join("repository"), run.directory.join("unmounted"));
    fs::rename(&path, &aside)?;
    fs::create_dir(&path)?;
    node.start(None)?;
    run.live.admit(node, group, site)?;
    let scrub = run.live.complete(run.live.command(run.live.serving_in(group)?, "scrub"))?;
    run.note("", Check::Backup.that(scrub.code != UNVERIFIED, "an unmounted repository makes objects lost", scrub));
    fs::remove_dir_all(&path)?;
    Ok(fs::rename(&aside, &path)?)
}

fn restore_into_live(
    run: &mut Run,
    backup: &Backup,
    name: &str,
    command: impl Fn(&mut Run, &str) -> Result<Ran>,
) -> Result<()> {
    let (into, bucket) = (format!("restored{}", run.model.serial()), &backup.states[0].buckets[name]);
    let mut line = format!("bucket restore s3://{name} --from {REPOSITORY} --backup {} --into {into}", backup.id);
    let is_gone = !bucket.is_sharded && bucket.location.as_ref().is_some_and(|group| run.live.size(group) == 0);
    if is_gone || backup.is_of_move {
        run.live.require(&format!("location add spare --groups {ROOT} --replace"))?;
        line += " --location spare";
    }
    run.model.copied.extend(backup.states.iter().flat_map(|state| state.buckets[name].objects.keys().cloned()));
    let mut ran = command(run, &line)?;
    // CreateBucket sets the tags in a second write, so a crash can leave an empty bucket that lacks the restore's tag.
    let is_untagged = ran.is_retry && ran.json.to_string().contains(&format!("the bucket {into} exists"));
    if is_untagged && run.live.versions(&into, "")?.is_empty() {
        run.live.send(ADMIN, &delete(&into))?;
        let member = run.live.any_member();
        ran = run.live.cli(member, &line)?;
    }
    let skipped = texts(&ran.json["report"]["skipped_versions"], "reason");
    let is_done = ran.code == if skipped.is_empty() { 0 } else { UNVERIFIED };
    let is_whole = is_done && skipped.iter().all(|reason| reason == "customer_key");
    if run.note(name, Check::Backup.that(is_whole, "a kept backup does not restore", ran)) {
        let checked = compare(&mut run.live, backup, (name, &into))?;
        run.note(name, checked);
    }
    if run.live.exists(&into)? {
        run.live.purge(&into, "")?;
        run.live.send(ADMIN, &delete(&into))?;
    }
    Ok(())
}

fn restore_node(
    run: &mut Run,
    step: &Step,
    backup: &Backup,
    group: &str,
    (node, site): (&Node, Site),
    token: Option<&str>,
) -> Result<()> {
    let (name, directory) = (node.name(), node.folder().strip_prefix(&run.directory)?.display());
    let mut line = format!("restore --from {REPOSITORY} --backup {} --data ../{directory}/{name}", backup.id);
    line += &format!(" --name {name} --region {} --mesh {}", site.region, node.relay_address());
    if group != ROOT {
        line += &format!(" --group {group}");
    }
    if step.has("spread") || step.get("mounted") == "no" {
        line += &format!(" --members {}", run.live.sites(group).holders());
    }
    if let Some(token) = token {
        write_private(run, "token", token)?;
        line += " --join @../token";
    }
    let ran = operate(run, step, &line)?;
    // A restore that has finished refuses to run again. No node starts on one that has not.
    Ok(Check::Backup.that(ran.is_ok() || ran.is_retry, "a kept backup does not restore", ran)?)
}

fn compare(cluster: &mut Deployment, backup: &Backup, (name, restored): (&str, &str)) -> Result<Checked> {
    let mut states: Vec<Bucket> = backup.states.iter().map(|state| state.buckets[name].clone()).collect();
    let listing = cluster.versions(restored, "")?;
    if restored != name {
        states.iter_mut().for_each(Bucket::skip_customer_keys);
    }
    for (key, listed) in &listing {
        for entry in listed.iter().filter(|entry| entry.size.is_some()) {
            let request = get(&format!("{restored}/{key}"));
            let request = if entry.is_latest { request } else { request.query("versionId", &entry.id) };
            let read = cluster.send(ADMIN, &request)?.read();
            let mut versions =
                states.iter().flat_map(|state| state.versions(key)).filter(|version| version.size == entry.size);
            let is_known = versions.clone().next().is_some();
            if is_known && !versions.any(|version| check_read("", Some(version), read).is_ok()) {
                return Ok(Err(Check::Backup.violation("a restored version has changed", (key, entry, read))));
            }
        }
    }
    Ok(check_restored(&Vec::from_iter(&states), &listing))
}

fn choose(run: &mut Run, step: &Step) -> Result<Backup> {
    let backups = &run.memory.backups;
    let backup = if step.get("point") == "oldest" { backups.first() } else { backups.last() };
    backup.cloned().map_or_else(|| fresh(run), Ok)
}

pub(super) fn fresh(run: &mut Run) -> Result<Backup> {
    back_up(run, &"backup".parse()?)?;
    run.memory.backups.last().cloned().context("no backup is listed")
}
