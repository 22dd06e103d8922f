//! `bucket restore` into a bucket that is in use. It may add what is missing, and must leave all else as it is.

use anyhow::Result;
use client::List;

use super::backups::{self, REPOSITORY};
use super::buckets::{nested, setting};
use super::objects::legal_hold;
use super::scratch::Scratch;
use crate::product::deployment::Deployment;
use crate::product::deployment::cli::UNVERIFIED;
use crate::product::deployment::s3::{delete, get, once};
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::Run;

/// What can happen to a key before the backup: `p` is a put, and `d` a deletion.
const HISTORIES: [&str; 4] = ["p", "pp", "pd", "pdp"];
/// What can happen to it afterwards: also `u`, which removes the newest version or marker, and `x`, which removes all.
const CHANGES: [&str; 5] = ["", "p", "d", "u", "x"];
/// The key with a legal hold.
const HELD: &str = "held";

/// Backs up a key for each pair of a history and a change. Makes the changes in the source or in a restored copy, and
/// restores the backup into that bucket.
pub(super) fn restore_again(run: &mut Run, step: &Step) -> Result<()> {
    let keys =
        HISTORIES.iter().flat_map(|history| CHANGES.map(|change| (format!("{history}-{change}"), *history, change)));
    let (keys, (_, group)) = (Vec::from_iter(keys), run.member(step));
    let mut source = Scratch::versioned(run, &group)?;
    keys.iter().try_for_each(|(key, history, _)| apply(run, &mut source, key, history))?;
    if step.has("locks") {
        enable_locks(&mut run.live, &source.name)?;
        apply(run, &mut source, HELD, "p")?;
        run.live.must(&legal_hold(&source.path(HELD), true))?;
    }
    let (backup, backed_up) = (backups::fresh(run)?, source.objects.clone());
    run.meet(step);
    let mut target = source.clone();
    if step.get("into") != "source" {
        target.name += "-copy";
    }
    let line = format!(
        "bucket restore s3://{} --from {REPOSITORY} --backup {} --into {}",
        source.name, backup.id, target.name
    );
    if target.name != source.name {
        run.live.require(&line)?;
    }
    keys.iter().try_for_each(|(key, _, change)| apply(run, &mut target, key, change))?;
    target.objects = run.live.objects(&target.name)?;
    if step.has("locks") {
        enable_locks(&mut run.live, &target.name)?;
    }

    let (merge, locks) =
        (if step.get("into") == "copy" { "" } else { "--merge" }, if step.has("locks") { "--with-locks" } else { "" });
    let member = run.live.any_member();
    let ran = run.live.cli(member, &format!("{line} {merge} {locks}"))?;
    run.note("", Check::Backup.that(ran.is_ok() || ran.code == UNVERIFIED, "a kept backup does not restore", &ran));
    let now = run.live.objects(&target.name)?;
    let emptied = keys.iter().filter(|(_, _, change)| *change == "x");
    let wrong = Vec::from_iter(emptied.filter(|(key, ..)| now.get(key) != backed_up.get(key)));
    run.note("", Check::Backup.that(wrong.is_empty(), "a restore leaves out a missing object", (wrong, &ran)));
    let hidden = Vec::from_iter(backed_up.keys().filter(|key| !merge.is_empty() && !now.contains_key(*key)));
    run.note("", Check::Backup.that(hidden.is_empty(), "a merge leaves out a deleted object", (hidden, &ran)));
    if step.has("locks") {
        let is_held = run.live.must(&get(&target.path(HELD)))?.read().is_some_and(|read| read.lock.is_held);
        run.note(HELD, Check::Backup.that(is_held || !ran.is_ok(), "a restore succeeds without its locks", &ran));
        [&source, &target].iter().try_for_each(|bucket| release(&mut run.live, &bucket.name))?;
    }
    run.operated.insert(step.kind.name);
    if target.name != source.name {
        source.finish(run, "a restore changes its source")?;
    }
    target.finish(run, "a restore hides or replaces a live object")
}

/// Carries out the letters of a history or a change. `u` and `x` do not update the objects of `bucket`.
fn apply(run: &mut Run, bucket: &mut Scratch, key: &str, letters: &str) -> Result<()> {
    for letter in letters.chars() {
        match letter {
            'p' => bucket.put(&mut run.live, key, run.model.serial())?,
            'd' => bucket.delete(&mut run.live, key)?,
            _ => {
                let versions = run.live.versions(&bucket.name, key)?.remove(key).unwrap_or_default();
                for version in versions.iter().filter(|version| letter == 'x' || version.is_latest) {
                    run.live.must(&once(delete(&bucket.path(key)).query("versionId", &version.id)))?;
                }
            }
        }
    }
    Ok(())
}

pub(super) fn enable_locks(live: &mut Deployment, bucket: &str) -> Result<()> {
    live.must(&setting(bucket, "object-lock", Some(nested("ObjectLockConfiguration ObjectLockEnabled", "Enabled"))))
        .map(drop)
}

/// Ends the legal holds, so that the bucket can be deleted.
fn release(live: &mut Deployment, bucket: &str) -> Result<()> {
    for version in live.list(&List::versions(bucket).prefix(HELD))? {
        let request = legal_hold(&format!("{bucket}/{HELD}"), false);
        live.must(&request.query("versionId", version.version_id.unwrap_or_default()))?;
    }
    Ok(())
}
