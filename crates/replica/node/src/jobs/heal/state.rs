//! Repairs the state. Damaged inline bodies are fetched one by one, and those in pack files are replaced in place. Any other
//! damage needs a rewrite of the rows. Rows change, and must all be of one cut, so they come from a snapshot of another member.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use catalog::query::{self, InlineBody};
use store::state::{FjallState, State as _};
use tokio::runtime::Handle;
use types::Timestamp;
use types::state::{Table, Write};

use super::{Meter, NAMED_MAX, Pass, is_single_node};
use crate::blobs::metadata::Supplied;
use crate::group::handle::Group;
use crate::host::lifetime::{Stopping, blocking};
use crate::jobs::rewrite::{self, Batch, RewriteError, copy_table};
use crate::net::repair::inline_loss;
use crate::replica::check::{BODIES_NAMED_MAX, DamagedBody, StateDamage, check_state, inline_body};
use crate::replica::seal::CopyView;

pub(super) async fn heal(pass: &mut Pass) -> Result<(), Stopping> {
    let mut damage = check(pass).await?;
    let mut found = places(&damage);
    pass.report.lost_bodies = Some(Vec::new());
    if found == 0 {
        return Ok(());
    }
    pass.report.damaged += found;
    damage = repair_all_packed(pass, damage, &mut found).await?;
    let (group, supplied) = (pass.group.clone(), pass.supplied.clone());
    let is_single = is_single_node(&group);
    // If the list cannot be read, every loss is reported and nothing more is dropped.
    let accepted = group.state.read(|rows| query::accepted_losses(rows)).unwrap_or_default();
    let is_accepted = |damaged: &DamagedBody| accepted.contains(&inline_loss(&damaged.body.key));
    let rewritten = if !is_single && (damage.catalog.is_some() || damage.retries.is_some()) {
        let runtime = Handle::current();
        Some(
            rewrite::rewrite(&group, move |group: &Group, from: &CopyView, copy: &FjallState| {
                from_peer(group, from, copy, &runtime)
            })
            .await,
        )
    } else {
        let (asking, offered) = (group.clone(), supplied.clone());
        let is_given_up = |damaged: &DamagedBody| !supplied.bodies.is_empty() || is_accepted(damaged);
        let droppable = damage.bodies.iter().filter(|damaged| may_drop(damaged, is_given_up(damaged)));
        let droppable: BTreeSet<Vec<u8>> = droppable.map(|damaged| damaged.body.key.to_vec()).collect();
        let (is_useful, droppable, checked) =
            blocking(move || (is_copy_useful(&asking, &offered, &damage, &droppable), droppable, damage)).await?;
        damage = checked;
        let fill = move |group: &Group, from: &CopyView, copy: &FjallState| {
            with_spares(group, from, copy, &supplied, &droppable)
        };
        if is_useful { Some(rewrite::rewrite(&group, fill).await) } else { None }
    };
    match rewritten {
        Some(Ok(_)) => {
            rewrite::start_removal(&group);
            damage = check(pass).await?;
            damage = repair_all_packed(pass, damage, &mut found).await?;
        }
        Some(Err(error)) => pass.report.problems.push(format!("the state was not repaired: {error}")),
        None => {}
    }
    pass.report.repaired += found.saturating_sub(places(&damage));
    let lost = damage.bodies.iter().filter(|damaged| damaged.read_failure.is_none());
    pass.report.lost_bodies =
        damage.catalog.is_none().then(|| lost.map(|damaged| inline_loss(&damaged.body.key)).collect());
    for DamagedBody { owner, body, .. } in
        damage.bodies.extract_if(.., |damaged| damaged.is_missing && is_accepted(damaged))
    {
        pass.report.damaged = pass.report.damaged.saturating_sub(1);
        let version = owner.version();
        pass.report.accepted.get_or_insert_default().push((owner.bucket, owner.key, version));
        pass.needs.bodies.push(body.key);
    }
    report(pass, damage);
    Ok(())
}

async fn check(pass: &mut Pass) -> Result<StateDamage, Stopping> {
    let group = pass.group.clone();
    let check = move || {
        let mut meter = Meter::new(&group);
        (check_state(&group.state.stored_owned(), &mut |len| meter.add(len)), meter.bytes)
    };
    let (damage, bytes) = blocking(check).await?;
    pass.report.bytes += bytes;
    Ok(damage)
}

/// A check ends at its limit, so it is repeated for as long as it reaches that and a repair makes space for more. Adds the
/// further damage to `found`.
async fn repair_all_packed(pass: &mut Pass, mut damage: StateDamage, found: &mut u64) -> Result<StateDamage, Stopping> {
    loop {
        let named = damage.bodies.len();
        damage = repair_packed(pass, damage).await?;
        if named < BODIES_NAMED_MAX || damage.bodies.len() == named {
            return Ok(damage);
        }
        let left = places(&damage);
        damage = check(pass).await?;
        let further = places(&damage).saturating_sub(left);
        *found += further;
        pass.report.damaged += further;
    }
}

/// Replaces the packed bodies of which there is a good copy. Returns the damage that remains.
async fn repair_packed(pass: &mut Pass, mut damage: StateDamage) -> Result<StateDamage, Stopping> {
    let (group, supplied) = (pass.group.clone(), pass.supplied.clone());
    let repair = move || {
        let (state, mut failure) = (group.state.stored_owned(), None);
        if !state.has_packs() || damage.bodies.is_empty() || state.has_damaged_index() {
            return (damage, failure);
        }
        let is_intact = |body| matches!(inline_body(state.as_ref(), body), Ok(Some(_)));
        damage.bodies.retain(|DamagedBody { body, is_missing, .. }| {
            if *is_missing || failure.is_some() || group.host.advance().is_err() {
                return true;
            }
            // The repair of another key with the same bytes may have repaired this one.
            if !is_intact(*body)
                && let Some(bytes) = spare(&group, &supplied, *body)
            {
                failure = replace_packed(&group, &state, &bytes).err();
            }
            !is_intact(*body)
        });
        (damage, failure)
    };
    let (damage, failure) = blocking(repair).await?;
    pass.report.problems.extend(failure.map(|error| format!("a pack file was not repaired: {error}")));
    Ok(damage)
}

fn replace_packed(group: &Group, state: &FjallState, bytes: &[u8]) -> Result<(), RewriteError> {
    group.host.space.measure();
    let admitted = group.host.space.account().admit_before_freeing(bytes.len() as u64);
    admitted.map_err(|error| RewriteError::Source(error.to_string()))?;
    Ok(state.repair_packed(bytes).and_then(|_| state.sync())?)
}

/// A damaged file counts by itself only if no damaged row explains it.
fn places(damage: &StateDamage) -> u64 {
    let rows = damage.bodies.len() + damage.catalog.iter().count() + damage.retries.iter().count();
    rows.max(damage.files.iter().count()) as u64
}

fn report(pass: &mut Pass, damage: StateDamage) {
    let is_explained = damage.catalog.is_some() || !damage.bodies.is_empty();
    if damage.catalog.is_some() && !damage.are_files_unreadable && is_single_node(&pass.group) {
        pass.report.problems.push("the catalog of a single node cannot be repaired; run `entangle restore --from URL --key-file FILE --data NEW`".to_owned());
    }
    if let Some(summary) = damage.summary().filter(|_| damage.catalog.is_some() || !is_explained) {
        pass.report.problems.push(summary);
        if damage.are_files_unreadable {
            pass.next_is_unreadable();
        }
        pass.unrepaired("the state".to_owned());
    }
    if let Some(failure) = damage.bodies.iter().find_map(|damaged| damaged.read_failure.as_ref()) {
        pass.report.problems.push(format!(
            "small objects cannot be read, and may be intact: {failure}; check the disk and the permissions of the data directory"
        ));
    }
    for damaged in damage.bodies.into_iter().take(NAMED_MAX) {
        if damaged.read_failure.is_some() {
            pass.next_is_unreadable();
        }
        let owner = damaged.owner;
        pass.report.unrepaired.push((owner.bucket.clone(), owner.key.clone(), owner.version(), owner.is_upload));
        pass.needs.bodies.push(damaged.body.key);
    }
}

/// Damaged bytes are dropped without a replacement only after an operator has supplied what a backup has, or has accepted
/// their loss. Bytes that could not be read are never dropped.
fn may_drop(damaged: &DamagedBody, is_given_up: bool) -> bool {
    damaged.is_missing || (damaged.read_failure.is_none() && is_given_up)
}

fn spare(group: &Group, supplied: &Supplied, body: InlineBody) -> Option<bytes::Bytes> {
    supplied.bodies.get(&body.digest).cloned().or_else(|| group.state.spares.inline_body(body))
}

/// Whether a local copy would have less damage, and lose nothing unasked.
fn is_copy_useful(group: &Group, supplied: &Supplied, damage: &StateDamage, droppable: &BTreeSet<Vec<u8>>) -> bool {
    // The copy finds the bodies that only a damaged index hides. It fails if another one would be lost.
    if damage.catalog.is_none() && group.state.stored().has_damaged_index() {
        return true;
    }
    let mut gains = damage.files.is_some() || damage.retries.is_some();
    for damaged in &damage.bodies {
        if spare(group, supplied, damaged.body).is_some() {
            gains = true;
        } else if droppable.contains(&damaged.body.key[..]) {
            gains |= !damaged.is_missing;
        } else {
            return false;
        }
    }
    gains && damage.catalog.is_none()
}

/// Adds the inline bodies that the catalog names and that the copy lacks, because a scan of their table ends at the first
/// damaged block.
fn with_spares(
    group: &Group,
    from: &CopyView,
    copy: &FjallState,
    supplied: &Supplied,
    droppable: &BTreeSet<Vec<u8>>,
) -> Result<Timestamp, RewriteError> {
    copy_table(group, from, Table::Catalog, copy)?;
    // A single node has no other copy of the outcomes of the last minutes, and only retries need them.
    match copy_table(group, from, Table::Retry, copy) {
        Err(RewriteError::Read(_)) if is_single_node(group) => {}
        copied => copied?,
    }
    copy_usage(group, from, copy)?;
    match copy_table(group, from, Table::Bodies, copy) {
        Err(RewriteError::Read(_)) => {}
        copied => copied?,
    }
    let (view, mut batch, mut pushed) = (from.view.as_ref(), Batch::new(group, copy), Ok(()));
    query::each_inline_body(view, |_, body| {
        if matches!(inline_body(copy, body), Ok(Some(_))) {
            pushed = group.host.advance().map_err(|_| RewriteError::Stopping);
        } else {
            let own = inline_body(view, body);
            pushed = match (own.as_ref().ok().cloned().flatten().or_else(|| spare(group, supplied, body)), own) {
                (None, Err(error)) if !droppable.contains(&body.key[..]) => Err(error.into()),
                (value, _) => batch.push(Write { table: Table::Bodies, key: body.key.to_vec().into(), value }),
            };
        }
        if pushed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    pushed.and_then(|()| batch.flush())?;
    // Reading the damaged bodies of the copy is no reason for another check.
    let _ = copy.take_suspicion();
    Ok(from.marker.cut)
}

/// Begins with the rows that can be read here, so that only the others cross the network.
fn from_peer(group: &Group, from: &CopyView, copy: &FjallState, runtime: &Handle) -> Result<Timestamp, RewriteError> {
    for table in [Table::Catalog, Table::Bodies, Table::Retry] {
        match copy_table(group, from, table, copy) {
            Err(RewriteError::Read(_)) => {}
            copied => copied?,
        }
    }
    copy_usage(group, from, copy)?;
    let fetch = group.transfer.fetcher.fetch_rows(group.links.nearest_first(), copy, from.marker.cut);
    let fetched =
        runtime.block_on(group.host.lifetime.unless_stopped(Box::pin(fetch))).map_err(|_| RewriteError::Stopping)?;
    fetched.map_err(|error| RewriteError::Source(error.to_string()))
}

/// The ledger's table has only the usage of buckets left after a checkpoint, and that can be counted again.
fn copy_usage(group: &Group, from: &CopyView, copy: &FjallState) -> Result<(), RewriteError> {
    match copy_table(group, from, Table::Ledger, copy) {
        Err(RewriteError::Read(_)) => {
            group.state.overlay.usage().begin_count(|| ());
            Ok(())
        }
        copied => copied,
    }
}
