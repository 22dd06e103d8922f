//! Bodies that are intact but out of reach. The product must call them neither lost nor deleted.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::end;
use super::scratch::Scratch;
use crate::product::deployment::cli::UNVERIFIED;
use crate::product::deployment::s3::content;
use crate::product::deployment::{Deployment, ROOT};
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::Run;

/// How long an erasure gets to become final too early.
const ERASURE_WATCHED_FOR: Duration = Duration::from_secs(4);

/// Scrubs while the bodies of a member's group are unmounted, and again while they are unreadable.
pub(super) fn scrub(run: &mut Run, member: usize) -> Result<()> {
    let group = run.live.members[member].group.clone();
    let scrub = |live: &mut Deployment| live.complete(live.command(member, "scrub"));
    let ran = while_unmounted(&mut run.live, &group, scrub)?;
    run.note("", Check::Durability.that(ran.code != UNVERIFIED, "a scrub calls unmounted bodies lost", ran));
    let ran = while_unreadable(&mut run.live, &group, scrub)?;
    run.note("", Check::Durability.that(ran.code != UNVERIFIED, "a scrub calls unreadable bodies lost", ran));
    Ok(())
}

/// Erases a large object while its body is unmounted. If the erasure is final, no file may have that body.
pub(super) fn erase(run: &mut Run, step: &Step) -> Result<()> {
    run.meet(step);
    let mut scratch = Scratch::create(run, ROOT)?;
    let body = content(scratch.objects.remove("large").context("the bucket has no large object")?);
    let is_final = while_unmounted(&mut run.live, ROOT, |live| {
        let erased = live.require(&format!("erase s3://{} --no-wait", scratch.path("large")))?;
        let route = format!("erasures/{}", erased["erasure"].as_str().context("the erasure has no ID")?);
        let is_final =
            |live: &mut Deployment| Ok(Check::Recovery.that(live.document(&route)?["final"] == true, "", ()));
        Ok(live.wait_for(ERASURE_WATCHED_FOR, is_final)?.is_ok())
    })?;
    let mut files = end::bodies(&run.live, ROOT);
    files
        .retain(|file| is_final && fs::read(file).is_ok_and(|bytes| bytes.windows(32).any(|part| *part == body[..32])));
    run.note("", Check::Access.that(files.is_empty(), "a final erasure leaves an unmounted body", files));
    run.operated.insert(step.kind.name);
    scratch.finish(run, "an erasure removes another object")
}

/// Acts while no file with a body of the group can be opened.
pub(super) fn while_unreadable<T>(
    live: &mut Deployment,
    group: &str,
    act: impl FnOnce(&mut Deployment) -> Result<T>,
) -> Result<T> {
    let (aside, mut hidden) = (tempfile::tempdir_in(&live.make.folder)?, Vec::new());
    for (number, file) in end::bodies(live, group).into_iter().enumerate() {
        let (kept, link) = (aside.path().join(number.to_string()), aside.path().join("link"));
        // Garbage collection may have deleted the file meanwhile.
        if fs::hard_link(&file, &kept).is_ok() {
            // Permissions do not stop root, but a link to itself does. The rename leaves no moment without the name.
            symlink(&file, &link).and_then(|()| fs::rename(&link, &file))?;
            hidden.push((kept, file));
        }
    }
    let result = act(live);
    hidden.iter().filter(|(_, file)| file.is_symlink()).try_for_each(|(kept, file)| fs::rename(kept, file))?;
    result
}

/// Acts while the chunk stores in the data directories of the group are empty mount points.
fn while_unmounted<T>(live: &mut Deployment, group: &str, act: impl FnOnce(&mut Deployment) -> Result<T>) -> Result<T> {
    let members = live.members.iter().filter(|member| member.group == group);
    let stores = members.map(|member| member.node.folder().join(member.node.name()).join("vault"));
    let stores = Vec::from_iter(stores.filter(|store| store.is_dir()));
    for store in &stores {
        fs::rename(store, store.with_file_name("unmounted")).and_then(|()| fs::create_dir(store))?;
    }
    let result = act(live);
    stores.iter().try_for_each(|store| fs::rename(store.with_file_name("unmounted"), store))?;
    result
}
