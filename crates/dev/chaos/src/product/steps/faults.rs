//! Chooses faults, up to what the cluster's status says that it tolerates.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use serde_json::{Value as Json, json};
use testkit::flushes::HUNG;

use super::storage::CODE_DISKS;
use super::{operate, replication, sealing};
use crate::product::audit::{self, Depth};
use crate::product::deployment::Deployment;
use crate::product::deployment::cli::items;
use crate::product::deployment::faults::{Damage, Fault, Storage};
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::Run;

pub(super) fn perform(run: &mut Run, step: &Step) -> Result<()> {
    let (member, group) = run.member(step);
    let in_cluster = |damage| (run.live.size(&group) > 2).then_some(damage);
    let (disk, vault) =
        (run.live.disk(member, step.number("disk")), run.live.vaults_of(&group).into_iter().nth(step.number("disk")));
    let delay = humantime::parse_duration(step.get("flush")).unwrap_or(HUNG);
    let slow = |name| Damage::Slow(Storage::Directory(name), delay);
    let (damage, figure) = match step.kind.name {
        "heal" => {
            run.live.end_outage();
            replication::end_outage(run)?;
            return run.live.heal();
        }
        "key-outage" => return audit::everything(run, Depth::Sample),
        "start-without-key-service" => return sealing::start_without_service(run, step),
        "reboot" => {
            run.live.reboot(|live| move_disks(live, step.get("disks")))?;
            return audit::everything(run, Depth::Sample);
        }
        "flip-bit" => return flip_bit(run, step),
        "kill" => (in_cluster(Damage::Killed), "members"),
        "partition" => (in_cluster(Damage::Partitioned), "members"),
        "wrong-clock" => (in_cluster(Damage::WrongClock(step.get("seconds").parse()?)), "members"),
        "fill-disks" => (Some(Damage::Full { is_alone: run.live.size(&group) == 1 }), "members"),
        "lose-disk" => (disk.map(Damage::LostDisk), "disks"),
        "lose-vault" => (vault.map(Damage::LostVault), "vaults"),
        "slow-member" if delay == HUNG => (in_cluster(Damage::Slow(Storage::All, delay)), "members"),
        "slow-member" => (Some(Damage::Slow(Storage::All, delay)), "members"),
        "slow-disk" => (disk.map(slow), "disks"),
        "slow-vault" => (vault.map(slow), "vaults"),
        other => bail!("the step {other} is not implemented"),
    };
    let Some(damage) = damage else { return Ok(()) };
    // The figures do not add up, so every fault of the group counts against each of them.
    let faults = || run.live.faults.iter().filter(|fault| run.live.members[fault.member].group == group);
    let tolerated = run.memory.tolerances.get(&group).and_then(|figures| figures[figure].as_u64());
    if faults().any(|fault| fault.member == member || tolerated <= Some(faults().count() as u64)) {
        run.live.heal()?;
    }
    if run.live.faults.iter().all(|fault| run.live.members[fault.member].group != group) {
        let figures = tolerance(run, member, &group)?;
        // Full and slow disks lose nothing, so even a single node must keep serving reads.
        let is_harmless = delay < HUNG || damage == (Damage::Full { is_alone: true });
        if figures[figure].as_u64() < Some(1) && !is_harmless {
            return Ok(());
        }
        run.memory.tolerances.insert(group, figures);
    }
    run.live.inject(Fault { member, damage })?;
    operate::overlap(run, step)?;
    audit::everything(run, Depth::Sample)?;
    if run.live.faults.contains(&Fault { member, damage: Damage::Slow(Storage::All, HUNG) }) {
        let (endpoint, what) = (run.live.members[member].node.endpoint(), "a member with a hung disk stays ready");
        let checked = run.live.wait(|live| Ok(Check::Outcome.that(!live.is_ready(&endpoint), what, &endpoint)))?;
        run.note("", checked);
    }
    Ok(())
}

/// Changes a bit in the state or the ledger of a stopped member. It must start, respond correctly, and be repaired by a scrub.
fn flip_bit(run: &mut Run, step: &Step) -> Result<()> {
    let (member, group) = run.member(step);
    if run.live.size(&group) < 3 {
        return Ok(());
    }
    run.live.heal()?;
    run.live.kill(member)?;
    let node = &run.live.members[member].node;
    let (data, mut files) = (node.folder().join(node.name()), Vec::new());
    for entry in fs::read_dir(&data)? {
        let path = entry?.path();
        if path.is_dir() && path.strip_prefix(&data)?.to_string_lossy().starts_with(step.get("in")) {
            written_files(&path, &mut files)?;
        }
    }
    files.sort();
    let choice = blake3::hash(format!("{} {}", step.get("place"), run.model.serial()).as_bytes());
    let choice = usize::from_le_bytes(choice.as_bytes()[..size_of::<usize>()].try_into()?);
    let (path, len) = files.get(choice % files.len().max(1)).context("the member has no files")?;
    let (offset, bit, mut byte) = (((choice >> 16) % len) as u64, (choice >> 12) % 8, [0]);
    run.live.trace(&format!("  bit {bit} flips at {offset} in {}", path.display()));
    let file = fs::File::options().read(true).write(true).open(path)?;
    file.read_exact_at(&mut byte, offset)?;
    file.write_all_at(&[byte[0] ^ (1 << bit)], offset)?;
    run.live.members[member].node.start(None)?;
    run.live.await_ready()?;
    audit::everything(run, Depth::Sample)?;
    tolerance(run, member, &group).map(drop)
}

/// The files below a directory, each with its length without the zeros at its end.
fn written_files(directory: &Path, found: &mut Vec<(PathBuf, usize)>) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            written_files(&path, found)?;
        } else if let Some(last) = fs::read(&path)?.iter().rposition(|byte| *byte != 0) {
            found.push((path, last + 1));
        }
    }
    Ok(())
}

/// The figures of a group without faults. The scrub ends the time in which earlier damage may be undetected.
pub(super) fn tolerance(run: &mut Run, member: usize, group: &str) -> Result<Json> {
    let flag = if run.live.groups().len() > 1 { format!("--group {group}") } else { String::new() };
    let scrubbed = run.live.cli(member, &format!("scrub {flag}"))?;
    run.note("", Check::Durability.that(scrubbed.is_ok(), "a scrub fails", scrubbed));
    let is_coded = run.layout.has("code") && run.live.make.disks == CODE_DISKS && !run.memory.has_plain_placement;
    let mut figures = Json::Null;
    run.live.wait(|live| {
        let health = live.document_at(member, "status")?["health"].take();
        figures = match items(&health["cluster"]["groups"]).iter().find(|verdict| verdict["name"] == group) {
            Some(verdict) => verdict["tolerates"].clone(),
            // Release 0.3.0 reports only the members. The rest is what its manual says of the placements.
            None => {
                let members = health["failures_tolerated"].as_u64();
                json!({ "members": members, "disks": members.max(Some(is_coded.into())), "vaults": 1 })
            }
        };
        Ok(Check::Recovery.that(!figures.is_null(), "health stays unknown", health["cluster"].to_string()))
    })??;
    run.live.trace(&format!("  {group} tolerates {figures}"));
    Ok(figures)
}

/// What can happen to the disks of a stopped machine without any loss of data.
fn move_disks(live: &Deployment, how: &str) -> Result<()> {
    for node in live.members.iter().map(|member| &member.node) {
        match (how, &node.disks().collect::<Vec<_>>()[..]) {
            ("reordered", [first, .., last]) => {
                let aside = first.with_extension("aside");
                [(first, &aside), (last, first), (&aside, last)]
                    .iter()
                    .try_for_each(|(from, to)| fs::rename(from, to))?;
            }
            ("copied", disks) => {
                disks
                    .iter()
                    .chain([&node.folder().join(node.name())])
                    .try_for_each(|disk| drop_empty_directories(disk))?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Many tools that copy files leave out empty directories.
fn drop_empty_directories(disk: &Path) -> Result<()> {
    for entry in fs::read_dir(disk.join("vault"))? {
        // Fails for all that is not an empty directory.
        let _ = fs::remove_dir(entry?.path());
    }
    Ok(())
}
