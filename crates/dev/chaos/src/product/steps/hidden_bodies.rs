//! Bodies that are intact but out of reach. The product must call them neither lost nor deleted.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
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

/// Acts while no file with a body of the group can be opened. See [`Plan::needs_permissions`](crate::product::Plan::needs_permissions).
pub(super) fn while_unreadable<T>(
    live: &mut Deployment,
    group: &str,
    act: impl FnOnce(&mut Deployment) -> Result<T>,
) -> Result<T> {
    // Garbage collection may delete a file at any time. Its open handle then stays valid.
    let files = Vec::from_iter(end::bodies(live, group).into_iter().filter_map(|path| File::open(path).ok()));
    let modes = files.iter().map(|file| Ok(file.metadata()?.permissions())).collect::<Result<Vec<_>>>()?;
    files.iter().try_for_each(|file| file.set_permissions(Permissions::from_mode(0o000)))?;
    let result = act(live);
    files.iter().zip(modes).try_for_each(|(file, mode)| file.set_permissions(mode))?;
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
