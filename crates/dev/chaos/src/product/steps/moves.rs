//! Moves, splits and drains. None of them may change what the model knows of any object.

use std::time::Duration;

use anyhow::Result;

use super::backups;
use super::history::snapshots;
use super::operate::{conclude, operate};
use crate::product::deployment::ROOT;
use crate::product::deployment::cli::{UNAVAILABLE, items, texts};
use crate::product::memory::Backup;
use crate::product::model::verdict::{Check, Verdict};
use crate::product::plan::Step;
use crate::product::run::Run;

/// The most backups during one move. The repository keeps as many.
const BACKUPS_MAX: usize = 3;
/// Long enough for a move to reach its handover without the victim.
const OUTAGE: Duration = Duration::from_secs(3);

/// Moves a bucket into the group of a node. With `cancel`, it first begins a move and gives it up.
pub(super) fn relocate(run: &mut Run, step: &Step) -> Result<()> {
    let Some(flags) = prepare(run)? else { return Ok(()) };
    let (name, (_, group)) = (run.bucket(step.get("bucket")), run.member(step));
    let line = format!("bucket move s3://{name} --location {group} {flags}");
    if step.has("rival") {
        move_to_all(run, &name, flags)?;
    }
    if step.has("cancel") && run.live.cli(run.live.serving_in(ROOT)?, &format!("{line} --no-wait --rate 4KiB"))?.is_ok()
    {
        run.live.require(&format!("bucket move s3://{name} --cancel"))?;
    }
    back_up_meanwhile(run, step, &line, &name)?;
    kill_meanwhile(run, step, &line)?;
    let (expected, ran) = (Verdict::surely_if(run.memory.forks == 0), operate(run, step, &line)?);
    settle(run)?;
    let has_moved = run.model.buckets[&name].location.as_ref() == Some(&group);
    conclude(run, step, &ran, expected, has_moved);
    Ok(())
}

/// Spreads a bucket over all groups.
pub(super) fn split(run: &mut Run, step: &Step) -> Result<()> {
    let Some(flags) = prepare(run)? else { return Ok(()) };
    let (name, groups) = (run.bucket(step.get("bucket")), run.live.groups());
    let (count, has_history) =
        (groups.len(), !snapshots(run, &name)?.is_empty() || run.model.buckets[&name].has_window);
    let location = format!("all{count}");
    run.live.require(&format!("location add {location} --groups {} --shards {count} --replace", groups.join(",")))?;
    let line = format!("bucket split s3://{name} --location {location} --yes {flags}");
    back_up_meanwhile(run, step, &line, &name)?;
    kill_meanwhile(run, step, &line)?;
    let ran = operate(run, step, &line)?;
    settle(run)?;
    // History that was given up may not be pruned yet.
    let is_plain = !run.operated.iter().any(|name| ["snapshot", "window", "fork"].contains(name));
    let is_split = run.model.buckets[&name].location.as_ref() == Some(&location);
    conclude(run, step, &ran, Verdict::only_if(!has_history).and(Verdict::surely_if(is_plain)), is_split);
    Ok(())
}

/// Moves the buckets of a group to the root, and then lets the group get new ones again.
pub(super) fn drain(run: &mut Run, step: &Step) -> Result<()> {
    let (_, group) = run.member(step);
    // The model has no name for a bucket that is in one group of a wider location.
    let is_possible = group != ROOT && run.model.buckets.values().all(|bucket| !bucket.is_sharded);
    let Some(flags) = prepare(run)?.filter(|_| is_possible) else { return Ok(()) };
    let ran = operate(run, step, &format!("group drain {group} --location {ROOT} {flags}"))?;
    settle(run)?;
    let is_empty = run.model.buckets.values().all(|bucket| bucket.location.as_ref() != Some(&group));
    conclude(run, step, &ran, Verdict::surely_if(run.memory.forks == 0), is_empty);
    run.live.require(&format!("group drain {group} --cancel")).map(drop)
}

/// Moves a bucket that the model does not hold.
pub(super) fn send(run: &mut Run, bucket: &str, group: &str) -> Result<()> {
    let flags = prepare(run)?.unwrap_or_default();
    run.live.require(&format!("bucket move s3://{bucket} --location {group} {flags}")).map(drop)
}

/// Gives the root a location of its name, as the other groups have.
pub(super) fn add_root_location(run: &mut Run) -> Result<()> {
    run.live.require(&format!("location add {ROOT} --groups {ROOT} --replace")).map(drop)
}

/// Orders a move to every group at once. The bucket must end where a command that succeeded has sent it.
fn move_to_all(run: &mut Run, name: &str, flags: &str) -> Result<()> {
    let (root, mut commands, mut granted) = (run.live.serving_in(ROOT)?, Vec::new(), Vec::new());
    for group in run.live.groups() {
        let line = format!("bucket move s3://{name} --location {group} --no-wait {flags}");
        commands.push((run.live.spawn(run.live.command(root, &line))?, group));
    }
    let mut is_unknown = false;
    for (running, group) in commands {
        let ran = run.live.finish(running)?;
        is_unknown |= ran.code == UNAVAILABLE;
        granted.extend(ran.is_ok().then_some(Some(group)));
    }
    if granted.is_empty() {
        granted.push(run.model.buckets[name].location.clone());
    }
    settle(run)?;
    let location = run.model.buckets[name].location.clone();
    let is_as_told = is_unknown || granted.contains(&location);
    run.note(name, Check::Outcome.that(is_as_told, "a bucket ends where no command sent it", (location, granted)));
    Ok(())
}

/// If the step names a victim: begins a move, and kills that node for a while.
fn kill_meanwhile(run: &mut Run, step: &Step, line: &str) -> Result<()> {
    let root = run.live.serving_in(ROOT)?;
    if step.get("victim") == "no" || !run.live.cli(root, &format!("{line} --no-wait --rate 128KiB"))?.is_ok() {
        return Ok(());
    }
    let member = step.number("victim") % run.live.members.len();
    run.live.trace(&format!("  {} is killed", run.live.members[member].node.name()));
    run.live.kill(member)?;
    std::thread::sleep(OUTAGE);
    run.live.members[member].node.start(None)?;
    run.live.await_ready()
}

/// If the step asks for it: begins a move, backs up again and again while it runs, and restores each backup.
fn back_up_meanwhile(run: &mut Run, step: &Step, line: &str, bucket: &str) -> Result<()> {
    let (root, rate) = (run.live.serving_in(ROOT)?, if step.get("backup") == "slow" { "--rate 128KiB" } else { "" });
    if step.get("backup") == "no" || !run.live.cli(root, &format!("{line} --no-wait {rate}"))?.is_ok() {
        return Ok(());
    }
    std::thread::sleep(Duration::from_millis(step.number("backup") as u64));
    let mut taken: Vec<Backup> = Vec::new();
    while taken.len() < BACKUPS_MAX {
        let listed = run.live.document("moves")?;
        let Some(state) = texts(&listed["moves"], "state").into_iter().find(|state| state != "failed") else { break };
        run.coverage.meet("backup", &format!("move-{state}"));
        taken.push(backups::take_in_move(run)?);
    }
    taken.iter().try_for_each(|backup| backups::check_taken_in_move(run, backup, bucket))
}

/// Returns the flags for a move; `None` with a single group.
fn prepare(run: &mut Run) -> Result<Option<&'static str>> {
    if run.live.groups().len() < 2 {
        return Ok(None);
    }
    run.memory.movers.extend(run.live.groups());
    add_root_location(run)?;
    // Each group has vaults of its own, and a code that is forced on too few disks leaves the group degraded.
    let drops_placement = run.layout.has("vaults") || run.memory.has_wide_code || run.memory.needs_several_members;
    // A group may have fewer members than the others. Release 0.4.0 does not check that.
    Ok(Some(match (run.live.document("status")?["version"] == "0.4.0", drops_placement) {
        (true, true) => "--default-placement",
        (true, false) => "",
        (false, true) => "--force --default-placement",
        (false, false) => "--force",
    }))
}

/// Waits until nothing moves, and tells the model where the buckets are.
fn settle(run: &mut Run) -> Result<()> {
    run.live.wait(|live| {
        let listed = live.document("moves")?;
        let has_ended = items(&listed["moves"]).iter().all(|found| found["state"] == "failed");
        Ok(Check::Recovery.that(has_ended, "a move does not end", listed.to_string()))
    })??;
    for name in run.model.buckets.keys().cloned().collect::<Vec<_>>() {
        let (found, bucket) = (run.live.document(&format!("bucket-groups/{name}"))?, run.model.bucket(&name));
        bucket.location = found["location"].as_str().map(str::to_owned);
        bucket.is_sharded = texts(&found["groups"], "name").len() > 1;
    }
    // The model does not know the locks and the retained snapshots in a spare copy, which can hold up an erasure.
    if run.operated.contains(&"snapshot") || run.model.buckets.values().any(|bucket| bucket.has_object_lock) {
        purge_spare_copies(run)?;
    }
    Ok(())
}

/// Gives up the copies that former groups keep until the next backup, and waits until their rows are gone.
pub(super) fn purge_spare_copies(run: &mut Run) -> Result<()> {
    if run.memory.movers.is_empty() {
        return Ok(());
    }
    Ok(run.live.wait(|live| {
        let listed = live.document("moves")?;
        for copy in items(&listed["copies"]) {
            let (group, bucket) = (&copy["group"]["id"], copy["bucket"].as_str().unwrap_or_default());
            let (root, line) = (live.serving_in(ROOT)?, format!("group purge {group} {bucket}"));
            // A step may have removed a lock or a locked version from the bucket since the handover.
            if live.cli(root, &line)?.json.to_string().contains("--bypass-locks") {
                live.cli(root, &format!("{line} --bypass-locks"))?;
            }
        }
        let is_gone = items(&listed["copies"]).is_empty()
            && items(&listed["moves"]).iter().all(|found| found["state"] == "failed");
        Ok(Check::Recovery.that(is_gone, "a spare copy stays", listed.to_string()))
    })??)
}
