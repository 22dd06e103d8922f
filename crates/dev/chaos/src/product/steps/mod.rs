//! Carries out the steps of a plan.

mod advice;
mod arbiters;
mod backups;
mod buckets;
mod busy_restores;
mod catch_up;
mod copy_checks;
mod delays;
mod end;
mod faults;
mod hidden_bodies;
mod history;
mod imports;
mod keys;
mod leaks;
mod losses;
mod members;
mod mirrors;
mod moves;
mod objects;
mod odd_keys;
mod operate;
mod races;
mod regions;
mod repeated_restores;
mod replication;
mod rescues;
mod scratch;
mod sealing;
mod sign_on;
mod stale_backups;
mod storage;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, bail};

use super::audit::{self, Depth};
use super::deployment::key_service::Outage;
use super::deployment::{ROOT, TRUSTED_PROXIES};
use super::kinds::{Class, REPLICATION};
use super::model::access::{ADMIN, GRANTS};
use super::model::sites::{Site, Sites};
use super::model::verdict::{Check, Violation};
use super::plan::Step;
use super::run::Run;
use crate::rig::clock;

/// A violation ends the run only if the state is unknown afterwards, or if its kind contains `until`.
pub(super) fn run_all(run: &mut Run, until: Option<&str>) {
    let mut all = || {
        set_up(run)?;
        while let Some((number, step)) = run.queue.pop_front() {
            run.position = format!("step {number} ({step})");
            run.live.trace(&run.position);
            perform(run, &step)?;
            run.live.check_alive()?;
            if step.kind.is_operator() {
                sealing::check(run);
                arbiters::check(run);
            }
            if until.is_some_and(|until| run.violations.keys().any(|kind| kind.contains(until))) {
                return Ok(());
            }
        }
        "the end".clone_into(&mut run.position);
        run.live.trace(&run.position);
        arbiters::check(run);
        end::check(run)
    };
    if let Err(error) = all() {
        let other = |error| Check::Recovery.violation("the run cannot continue", format!("{error:#}"));
        run.note("(ends the run)", Err(error.downcast::<Violation>().unwrap_or_else(other)));
    }
}

fn set_up(run: &mut Run) -> Result<()> {
    // Begin at 01:00 UTC, so that no midnight makes a lifecycle rule due by itself.
    let (day_s, now_s) = (buckets::DAY.as_secs(), SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs());
    clock::advance(Duration::from_secs(day_s - now_s % day_s + 3600))?;
    let layout = run.layout.clone();
    // Before the cluster gets its settings, so that the other store needs no key service.
    let store = run.uses(REPLICATION).then(|| run.live.beside("target")).transpose()?;
    let has_single_node = layout.number("members") == 1 || layout.number("groups") > 1;
    run.live.make.disks =
        if layout.has("code") && has_single_node { storage::CODE_DISKS } else { layout.number("disks") };
    run.live.balancers = layout.has("balancer").then(Default::default);
    sign_on::set_up(run);
    run.live.min_copies = layout.number("min-copies");
    let sites = Sites::of_layout(layout.number("members"), layout.number("regions"), layout.has("arbiter"));
    if layout.has("grown") {
        run.live.prepare_growth()?;
    }
    bootstrap(run, sites.0[0])?;
    run.live.grow(ROOT, &sites)?;
    storage::set_up(run, ROOT)?;
    if layout.has("grown") {
        run.live.fill_to_recipe()?;
    }
    (1..layout.number("groups")).try_for_each(|_| members::add_group(run, &layout))?;
    if layout.has("gateway") {
        run.live.start_gateway()?;
    }
    if layout.has("events") {
        run.live.require(&format!("target add {} {}", buckets::TARGET, run.webhook.url))?;
    }
    GRANTS.iter().try_for_each(|grant| keys::add(run, grant.0))?;
    for name in ["main", "side"] {
        run.model.create(name).has_object_lock = layout.get("locked") == name;
    }
    let groups = run.live.groups();
    run.model.bucket("main").location = groups[1..].last().cloned();
    if layout.has("shards") && groups.len() > 1 {
        run.live.require(&format!("location add wide --groups {} --shards {}", groups.join(","), groups.len()))?;
        let side = run.model.bucket("side");
        (side.location, side.is_sharded) = (Some("wide".to_owned()), true);
    }
    ["main", "side"].iter().try_for_each(|name| buckets::create(run, name, ADMIN))?;
    store.map_or(Ok(()), |store| replication::set_up(run, store))
}

/// Starts the first node with only the settings that the plan needs, so that other plans also run on earlier releases.
fn bootstrap(run: &mut Run, site: Site) -> Result<()> {
    let (has_kms, has_sealing) = (run.uses("kms"), run.uses("sealing"));
    run.live.make.can_delay_flushes |= run.uses("slow-disks");
    if run.uses("customer-keys") {
        run.live.make.environment.insert(TRUSTED_PROXIES, "127.0.0.1".to_owned());
    }
    if has_kms || has_sealing {
        run.live.start_key_service();
    }
    run.live.bootstrap(site)?;
    if has_kms {
        run.live.register_object_key()?;
    }
    if has_sealing { sealing::set_up(run) } else { Ok(()) }
}

fn perform(run: &mut Run, step: &Step) -> Result<()> {
    match step.get("outage") {
        "stopped" => run.live.begin_outage(Outage::Stopped)?,
        "disabled" => run.live.begin_outage(Outage::Disabled)?,
        _ => {}
    }
    match step.kind.class {
        Class::Application => return objects::perform(run, step),
        Class::Fault => {
            return match step.kind.name {
                "delay-writes" => delays::delay_writes(run, step),
                "overtake-writes" => delays::overtake_writes(run, step),
                "return-member" => catch_up::return_member(run, step),
                "return-under-writes" => catch_up::return_under_writes(run, step),
                "lag-member" => catch_up::lag_member(run, step),
                "target-outage" => replication::begin_outage(run, step),
                "kill-sender" => replication::kill_sender(run, step),
                _ => faults::perform(run, step),
            };
        }
        Class::CalmOperator => run.live.heal()?,
        Class::Setting | Class::Operator => {}
    }
    match step.kind.name {
        "versioning" => buckets::toggle_versioning(run, step),
        "default-encryption" | "default-retention" | "ignore-acls" | "lifecycle" | "policy" => {
            buckets::configure(run, step)
        }
        "recreate-bucket" => buckets::recreate(run, step),
        "read-events" => return audit::events(run),
        "check-copies" => return copy_checks::check_all(run),
        "race-copies" => return races::copies(run, step),
        "odd-keys" => odd_keys::list_and_delete(run, step),
        "mirror" => mirrors::follow(run, step),
        "skip-days" => buckets::skip_days(run),
        "snapshot" => history::snapshot(run, step),
        "delete-snapshot" => history::delete_snapshot(run, step),
        "window" => history::window(run, step),
        "rollback" => history::rollback(run, step),
        "restore-objects" => history::restore(run, step),
        "seal" => history::toggle_seal(run, step),
        "fork" => history::fork(run, step),
        "detach" => history::detach(run, step),
        "erase" => history::erase(run, step),
        "erase-unmounted" => hidden_bodies::erase(run, step),
        "import" => imports::import(run, step),
        "revoke" => keys::revoke(run, step),
        "leak-key" => leaks::leak(run, step),
        "sign-in" => sign_on::visit(run, step),
        "rotate-keys" => keys::rotate(run, step),
        "seal-keys" => sealing::seal(run, step),
        "unseal-keys" => sealing::unseal(run, step),
        "placement" => storage::place(run, step),
        "leases" => storage::lease(run, step),
        "scrub" => storage::scrub(run, step),
        "archive" => storage::archive_in(run, &run.bucket("main")),
        "drain-disk" => storage::drain_disk(run, step),
        "drain-vault" => storage::drain_vault(run, step),
        "maintenance" => members::maintain(run, step),
        "add-member" => members::add(run, step),
        "remove-member" => members::remove(run, step),
        "replace-member" => members::replace(run, step),
        "add-group" => members::add_group(run, step),
        "remove-group" => members::remove_group(run, step),
        "move" => moves::relocate(run, step),
        "split" => moves::split(run, step),
        "drain-group" => moves::drain(run, step),
        "backup" => backups::back_up(run, step),
        "restore-bucket" => backups::restore_bucket(run, step),
        "restore-drill" => backups::drill(run, step),
        "restore-group" => backups::restore_group(run, step),
        "restore-again" => repeated_restores::restore_again(run, step),
        "restore-busy" => busy_restores::restore_beside_client(run, step),
        "restore-old-root" => stale_backups::restore_old_root(run, step),
        "restore-after-move" => stale_backups::restore_after_move(run, step),
        "restore-behind-copy" => replication::restore_behind_copy(run, step),
        "overtake-backup" => stale_backups::overtake_backup(run, step),
        "lose-bodies" => losses::lose_bodies(run, step),
        "rot-journals" => losses::rot_journals(run, step),
        "lose-quorum" => rescues::lose_quorum(run, step),
        "rescue-copy" => rescues::serve_copy(run, step),
        "rescue-laggard" => rescues::rescue_laggard(run, step),
        "change-role" => arbiters::change_role(run, step),
        "inline-limit" => arbiters::set_inline_limit(run, step),
        "set-copies" => storage::set_copies(run, step),
        "cluster-plan" => regions::plan(run, step),
        "region-outage" => regions::begin_outage(run, step),
        "destroy-region" => regions::destroy(run, step),
        other => bail!("the step {other} is not implemented"),
    }?;
    match step.get("bucket") {
        "" => audit::everything(run, Depth::Sample),
        role => audit::bucket(run, &run.bucket(role)),
    }
}
