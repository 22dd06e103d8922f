//! Backups that a move or a change of settings has overtaken.

use std::time::{Duration, Instant};

use anyhow::Result;
use client::Request;
use rustix::process::Signal;

use super::buckets::{self, nested};
use super::scratch::{SMALL, Scratch};
use super::{advice, backups, members, moves, storage};
use crate::product::audit;
use crate::product::deployment::cli::{items, texts};
use crate::product::deployment::s3::{content, delete, put};
use crate::product::deployment::{Deployment, ROOT};
use crate::product::memory::Backup;
use crate::product::model::access::ADMIN;
use crate::product::model::bucket::Versioning;
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::Run;

/// How long a write is repeated that the cluster may rightly refuse for good.
const WRITE_TRIED_FOR: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(500);

/// Backs up, moves a bucket, and then restores groups from a backup that disagrees with the cluster about that move.
pub(super) fn restore_after_move(run: &mut Run, step: &Step) -> Result<()> {
    let (groups, (_, source)) = (run.live.groups(), run.member(step));
    let Some(target) = groups.iter().rfind(|group| **group != source) else { return Ok(()) };
    storage::end_all_drains(run)?;
    audit::events(run)?;
    let mut scratch = Scratch::create(run, &source)?;
    let before = backups::fresh(run)?;
    moves::send(run, &scratch.name, target)?;
    run.meet(step);
    match step.get("restore") {
        "undone" if target != ROOT => repeat_undone_move(run, step, &before, scratch.clone(), target)?,
        "unheard" if target != ROOT => restore_without(run, step, &before, scratch.clone(), target)?,
        "target" => backups::replace_group(run, step, &before, target)?,
        "returned" if source != ROOT => {
            scratch.put(&mut run.live, "later", SMALL)?;
            moves::send(run, &scratch.name, &source)?;
            backups::replace_group(run, step, &before, &source)?;
            await_reports(&mut run.live)?;
            // The advice also offers the restored group's own rows, which lack the later object.
            let adopt = format!("group adopt {target} {}", scratch.name);
            let adopted = run.live.cli(run.live.serving_in(ROOT)?, &adopt)?;
            Check::Durability.that(
                adopted.is_ok(),
                "a backup passes for a bucket that has left and returned",
                adopted,
            )?;
            // Those rows are an orphan, which would block the move back.
            run.live.require(&format!("group purge {source} {}", scratch.name))?;
        }
        _ => {
            scratch.put(&mut run.live, "later", SMALL)?;
            backups::replace_group(run, step, &before, &source)?;
        }
    }
    await_reports(&mut run.live)?;
    await_current_health(&mut run.live)?;
    // A group that lacks the objects must not take the bucket for empty.
    let endpoint = run.live.next_endpoint();
    let deleted = run.live.attempt(&endpoint, ADMIN, &delete(&scratch.name), WRITE_TRIED_FOR);
    let what = "DeleteBucket deletes a bucket whose objects are in a spare copy";
    Check::Durability.that(!deleted.is_ok_and(|reply| reply.is_ok()), what, &scratch.name)?;
    advice::follow(run, ROOT, "a restore from before a move", &["healthy"])?;
    run.operated.insert(step.kind.name);
    scratch.finish(run, "a restore from before a move loses an object")
}

/// Restores the root from before a bucket of another group lost its lifecycle rule and got versioning. The old settings
/// must delete nothing, neither in that bucket nor in its next backup. A bucket that is newer than the backup must stay.
pub(super) fn restore_old_root(run: &mut Run, step: &Step) -> Result<()> {
    let Some(group) = run.live.groups()[1..].last().cloned() else { return Ok(()) };
    storage::end_all_drains(run)?;
    audit::events(run)?;
    // The control keeps its rule, and so shows when the rules have run.
    let (mut scratch, mut control) = (Scratch::create(run, &group)?, Scratch::create(run, &group)?);
    [&scratch, &control].iter().try_for_each(|bucket| run.live.must(&expiry(&bucket.name, Some(1))).map(drop))?;
    let before = backups::fresh(run)?;
    let newer = Scratch::create(run, &group)?;
    run.live.must(&expiry(&scratch.name, (step.get("rule") == "replaced").then_some(1000)))?;
    run.live.must(&buckets::versioning(&scratch.name, Versioning::Enabled))?;
    await_reports(&mut run.live)?;
    scratch.put(&mut run.live, "small", SMALL + 1)?;
    run.meet(step);
    backups::replace_group(run, step, &before, ROOT)?;
    await_reports(&mut run.live)?;
    scratch.put(&mut run.live, "small", SMALL + 2)?;
    newer.finish(run, "a restored root loses a bucket of a running group")?;

    let (copy, later) =
        (Scratch { name: format!("{}-restored", scratch.name), ..scratch.clone() }, backups::fresh(run)?);
    run.live.require(&format!(
        "bucket restore s3://{} --from {} --backup {}",
        scratch.name,
        backups::REPOSITORY,
        later.id
    ))?;
    for name in [&scratch.name, &copy.name] {
        let listed = run.live.versions(name, "small")?.remove("small").unwrap_or_default();
        run.note(
            name,
            Check::Durability.that(listed.len() == 3, "a restored root makes a bucket lose versions", listed),
        );
    }
    copy.finish(run, "a restored root makes a backup lose an object")?;

    buckets::skip_days(run)?;
    run.live.wait_for(run.live.host.timeout + buckets::LIFECYCLE_PAUSE, |live| {
        let left = live.objects(&control.name)?;
        Ok(Check::Recovery.that(left.is_empty(), "a lifecycle rule does not remove what is due", left))
    })??;
    control.objects.clear();
    control.finish(run, "")?;
    run.operated.insert(step.kind.name);
    scratch.finish(run, "a restored root revives a lifecycle rule")
}

/// Suspends `backup --keep 1` while a bucket moves to a new group. The repository must still restore that bucket.
pub(super) fn overtake_backup(run: &mut Run, step: &Step) -> Result<()> {
    let known = run.live.groups();
    if known.len() < 2 {
        return Ok(());
    }
    let scratch = Scratch::create(run, ROOT)?;
    backups::write_key(run)?;
    let (root, repository) = (run.live.serving_in(ROOT)?, format!("../{} --key-file ../backup.key", scratch.name));
    let line = format!("backup --to {repository} --keep 1 --verify");
    run.live.cli(root, &line)?.required()?;
    let parts = run.directory.join(&scratch.name).join("groups");
    let (files, began) = (testkit::disk::files(&parts), Instant::now());
    let running = run.live.spawn(run.live.command(root, &line))?;
    while testkit::disk::files(&parts) == files && began.elapsed() < run.live.host.timeout {
        std::thread::sleep(Duration::from_millis(2));
    }
    running.signal(Signal::STOP)?;
    members::add_group(run, step)?;
    if let Some(newest) = run.live.groups().last() {
        moves::send(run, &scratch.name, newest)?;
    }
    running.signal(Signal::CONT)?;
    let backup = run.live.finish(running)?;
    let copy = Scratch { name: format!("{}-restored", scratch.name), ..scratch.clone() };
    let restore = run.live.cli(root, &format!("bucket restore s3://{} --from {repository}", scratch.name))?;
    let what = "a backup during a move deletes the bucket's only backup";
    Check::Backup.that(restore.is_ok(), what, (backup, restore))?;
    copy.finish(run, what)?;
    scratch.finish(run, "a move loses an object")
}

/// In a copy of the cluster from before the move, restores the target from after the move. Newer writes must stay.
fn repeat_undone_move(run: &mut Run, step: &Step, before: &Backup, mut scratch: Scratch, target: &str) -> Result<()> {
    let after = backups::fresh(run)?;
    let mut copy = backups::start_copy(run, step, before)?;
    scratch.put(&mut copy, "later", SMALL)?;
    copy.members.retain(|member| member.group != target);
    backups::add_to_copy(run, step, &after, target, &mut copy)?;
    copy.await_ready()?;
    await_reports(&mut copy)?;
    let checked = scratch.check(&mut copy, "a restored group repeats a move that was undone")?;
    run.note("", checked);
    Ok(())
}

/// Restores all groups but the target from before the move, as a copy, and the target later from after the move. Writes
/// that the source acknowledges in between must stay.
fn restore_without(run: &mut Run, step: &Step, before: &Backup, mut scratch: Scratch, target: &str) -> Result<()> {
    let after = backups::fresh(run)?;
    let mut copy = run.live.beside(&format!("drill{}", run.model.serial()))?;
    for group in before.groups.iter().filter(|group| *group != target) {
        backups::add_to_copy(run, step, before, group, &mut copy)?;
    }
    let (request, began) = (put(&scratch.path("later"), content(SMALL)), Instant::now());
    while began.elapsed() < WRITE_TRIED_FOR {
        let endpoint = copy.next_endpoint();
        if copy.attempt(&endpoint, ADMIN, &request, 4 * PAUSE).is_ok_and(|reply| reply.is_ok()) {
            scratch.objects.insert("later".to_owned(), SMALL);
            break;
        }
        std::thread::sleep(PAUSE);
    }
    backups::add_to_copy(run, step, &after, target, &mut copy)?;
    copy.await_ready()?;
    await_reports(&mut copy)?;
    let checked = scratch.check(&mut copy, "a restored group acknowledges writes to a bucket that has left it")?;
    run.note("", checked);
    Ok(())
}

/// Lets all objects of a bucket expire after so many days, or removes the rule.
fn expiry(bucket: &str, days: Option<u32>) -> Request {
    let rule =
        |days| format!("<ID>all</ID><Filter/><Status>Enabled</Status><Expiration><Days>{days}</Days></Expiration>");
    buckets::setting(bucket, "lifecycle", days.map(|days| nested("LifecycleConfiguration Rule", &rule(days))))
}

/// Waits until the root knows the present members, and each group has confirmed what the root has made of its report.
fn await_reports(live: &mut Deployment) -> Result<()> {
    Ok(live.wait(|live| {
        let listed = live.document_at(live.serving_in(ROOT)?, "groups")?;
        let have_reported = live.members.iter().filter(|member| member.group != ROOT).all(|member| {
            let mut confirmed = items(&listed["groups"]).iter().filter(|group| group["pending_changes"] == 0);
            confirmed.any(|group| texts(&group["members"], "name").contains(&member.node.name()))
        });
        Ok(Check::Recovery.that(have_reported, "a group does not report after a restore", listed.to_string()))
    })??)
}

/// The root polls the health of the other groups, and may still show that from before they have learnt of a move.
fn await_current_health(live: &mut Deployment) -> Result<()> {
    for group in live.groups() {
        // This route waits until the member has executed all that its group has confirmed.
        live.document_at(live.serving_in(&group)?, "maintenance")?;
        live.wait(|live| {
            let mut states = Vec::new();
            for asked in [group.as_str(), ROOT] {
                let health = live.document_at(live.serving_in(asked)?, "status")?["health"]["cluster"].take();
                let verdict = items(&health["groups"]).iter().find(|verdict| verdict["name"] == group.as_str());
                states.push(verdict.map(|verdict| verdict["state"].to_string()));
            }
            Ok(Check::Recovery.that(states[0] == states[1], "the root does not learn a group's health", &states))
        })??;
    }
    Ok(())
}
