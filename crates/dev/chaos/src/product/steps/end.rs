//! What must hold after the last step: health returns, jobs finish, and deleted data gives its space back.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;

use super::{backups, buckets, copy_checks, history, moves, objects, sealing, storage};
use crate::product::audit::{self, Depth};
use crate::product::deployment::Deployment;
use crate::product::deployment::SEGMENT_ENTRIES;
use crate::product::deployment::cli::{items, texts};
use crate::product::memory::Erasure;
use crate::product::model::verdict::{Check, Checked};
use crate::product::run::Run;
use crate::rig::clock;

/// How long a collection gets before another is begun.
const COLLECTION_TIME: Duration = Duration::from_secs(5);
/// A body is collected two hours or more after its upload.
const GARBAGE_AGE: Duration = Duration::from_secs(3 * 3600);

pub(super) fn check(run: &mut Run) -> Result<()> {
    run.live.heal()?;
    sealing::return_to_service(&mut run.live)?;
    storage::end_all_drains(run)?;
    audit::await_rollbacks(run)?;
    health(run)?;
    run.memory.sources.clear();
    for (name, bucket) in run.model.buckets.clone().iter().filter(|(_, bucket)| bucket.has_window) {
        bucket.points.iter().filter(|point| point.is_time()).try_for_each(|point| audit::point(run, name, point))?;
        run.live.require(&format!("snapshot window s3://{name} --off"))?;
        run.model.bucket(name).points.retain(|point| !point.is_time());
    }
    buckets::skip_days(run)?;
    erasures(run)?;
    audit::everything(run, Depth::Full)?;
    audit::events(run)?;
    copy_checks::check_all(run)?;
    grown_objects(run)?;
    backups::check_all(run)?;
    let checked = run.receipts.check_ledgers(&mut run.live)?;
    run.note("", checked);
    let verified = run.receipts.verify_ledgers(&mut run.live)?;
    run.note("", verified);
    moves::purge_spare_copies(run)?;
    clock::advance(GARBAGE_AGE)?;
    delete_everything(run)?;
    space(run)
}

fn health(run: &mut Run) -> Result<()> {
    for group in run.live.groups() {
        let healthy = run.live.wait(|live| {
            let health = live.document_at(live.serving_in(&group)?, "status")?["health"].take();
            // Release 0.3.0 has no state.
            let is_healthy = health["cluster"]["state"].as_str().is_none_or(|state| state == "healthy")
                && ["under_replicated", "unavailable", "lost", "moving"].iter().all(|flaw| health["repair"][flaw] == 0);
            Ok(Check::Recovery.that(
                is_healthy,
                "health does not return",
                format!("{} {}", health["cluster"], health["repair"]),
            ))
        })?;
        run.note(&group, healthy);
    }
    Ok(())
}

/// The objects from before the first step are intact, unless a step has lost bodies on purpose.
fn grown_objects(run: &mut Run) -> Result<()> {
    if run.layout.has("grown") && !["lose-bodies", "lose-quorum"].iter().any(|loss| run.operated.contains(loss)) {
        let checked = run.live.check_grown_objects()?;
        run.note("", checked);
    }
    Ok(())
}

/// Each erasure becomes final, and then neither the ledger nor any file of a member names its key.
fn erasures(run: &mut Run) -> Result<()> {
    for Erasure { bucket, key, ids } in std::mem::take(&mut run.memory.erasures) {
        for id in ids {
            let is_final = await_collection(&mut run.live, |live| {
                let erasure = live.document(&format!("erasures/{id}"))?;
                Ok(Check::Recovery.that(
                    erasure["final"] == true,
                    "an erasure does not become final",
                    erasure.to_string(),
                ))
            })?;
            if !run.note(&key, is_final) {
                return Ok(());
            }
        }
        let log = run.live.require(&format!("ledger log --bucket {bucket}/{key}"))?;
        let is_named = texts(&log["entries"], "key").contains(&key);
        run.note(&key, Check::Access.that(!is_named, "the ledger names an erased key", log.to_string()));
        if !run.model.copied.contains(&key) {
            let paths = run.live.groups().into_iter().flat_map(|group| directories(&run.live, &group));
            let files: Vec<_> = paths.flat_map(|path| testkit::disk::find(&path, &[&key])).collect();
            run.note(&key, Check::Access.that(files.is_empty(), "a file names an erased key", files));
        }
    }
    Ok(())
}

fn delete_everything(run: &mut Run) -> Result<()> {
    if run.layout.has("grown") {
        run.live.delete_grown_objects()?;
    }
    let names = Vec::from_iter(run.model.buckets.keys().cloned());
    for name in &names {
        objects::empty(run, name)?;
        if run.model.buckets[name].base.is_some() {
            run.live.require(&format!("snapshot detach s3://{name} --drop"))?;
        }
    }
    for name in &names {
        for snapshot in history::snapshots(run, name)? {
            run.live.require(&format!("snapshot delete s3://{name} {snapshot}"))?;
        }
    }
    Ok(())
}

fn space(run: &mut Run) -> Result<()> {
    let pruned = run.live.wait(|live| {
        let usage = live.document("usage")?;
        let used = items(&usage["buckets"]).iter().find(|bucket| bucket["bytes"] != 0 || bucket["retained_bytes"] != 0);
        Ok(Check::Recovery.that(used.is_none(), "an emptied bucket keeps bytes", used.map(ToString::to_string)))
    })?;
    if !run.note("", pruned) {
        return Ok(());
    }
    let collected = await_collection(&mut run.live, |live| {
        // Only the archive stays, with one body for each segment that is not lost.
        let mut segments = 0;
        for group in live.groups() {
            let archive = live.document_at(live.serving_in(&group)?, "status")?["health"]["archive"].take();
            segments += archive["entries"].as_u64().unwrap_or(0).saturating_sub(run.receipts.lost_entries(&group))
                / SEGMENT_ENTRIES;
        }
        let files = live.groups().into_iter().flat_map(|group| bodies(live, &group));
        let left: BTreeMap<_, _> = files.map(|file| (placement_of(&file), file)).collect();
        Ok(Check::Recovery.that(left.len() as u64 == segments, "deleted data keeps its space", (segments, left)))
    })?;
    run.note("", collected);
    Ok(())
}

/// Waits for something that may need a garbage collection. Release 0.3.0 collects only every ten minutes, and for each
/// erasure, so there a key that never existed is erased now and then.
fn await_collection(live: &mut Deployment, check: impl Fn(&mut Deployment) -> Result<Checked>) -> Result<Checked> {
    let is_forced = live.document("status")?["version"] == "0.3.0";
    let (mut due, mut pause) = (Instant::now(), COLLECTION_TIME);
    live.wait(|live| {
        let checked = check(live)?;
        if is_forced && checked.is_err() && Instant::now() >= due {
            live.cli(0, "erase s3://main/nothing --no-wait")?;
            live.cli(0, "erase s3://side/nothing --no-wait")?;
            (due, pause) = (Instant::now() + pause, pause * 2);
        }
        Ok(checked)
    })
}

/// The files of a group's large bodies and archive segments.
pub(super) fn bodies(live: &Deployment, group: &str) -> Vec<PathBuf> {
    bodies_below(live, directories(live, group))
}

/// Those in the data directory and on the disks of one member.
pub(super) fn bodies_at(live: &Deployment, member: usize) -> Vec<PathBuf> {
    let node = &live.members[member].node;
    bodies_below(live, node.disks().chain([node.folder().join(node.name())]))
}

fn bodies_below(live: &Deployment, directories: impl IntoIterator<Item = PathBuf>) -> Vec<PathBuf> {
    let files = directories.into_iter().flat_map(|path| testkit::disk::files(&path));
    files.filter(|file| is_body(file.strip_prefix(&live.make.folder).unwrap_or(file))).collect()
}

/// Chunks, shards and pieces lie in a vault, below a directory that is named by two hex digits.
fn is_body(file: &Path) -> bool {
    let mut below = file.iter().map(|name| name.as_encoded_bytes()).skip_while(|name| !name.starts_with(b"vault"));
    below.any(|name| name.len() == 2 && name.iter().all(u8::is_ascii_hexdigit))
}

/// The placement ID in the name of a body's file or, in an external vault, of its directory.
pub(super) fn placement_of(file: &Path) -> String {
    let path = file.to_string_lossy();
    path.rsplit(['/', '-']).find(|part| part.len() == 32).unwrap_or(&path).to_owned()
}

/// The data directories and disks of a group's members, and its vaults.
fn directories(live: &Deployment, group: &str) -> Vec<PathBuf> {
    let nodes = live.members.iter().filter(|member| member.group == group).map(|member| &member.node);
    let own = nodes.flat_map(|node| node.disks().chain([node.folder().join(node.name())]));
    own.chain(live.vaults_of(group).iter().map(|vault| live.vault_path(vault))).collect()
}
