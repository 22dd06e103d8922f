//! The commands, one file each.

mod absent_members;
mod audit;
mod autopilot;
mod backup;
mod backup_key;
mod backup_record;
pub(crate) mod backup_schedule;
mod bench;
mod bucket;
mod bucket_show;
mod ca;
mod check;
mod cluster;
mod cluster_status;
mod completions;
mod delete_bucket;
mod demo;
mod disks;
mod doctor;
mod drill;
mod effects;
mod erase;
mod every_group;
mod evidence;
mod folder;
mod gateway;
mod gateway_status;
mod groups;
mod health;
mod import;
mod jobs;
mod join;
mod keys;
mod kit;
mod kme;
mod kms_keys;
mod ledger;
mod ledger_rebuild;
mod locations;
mod login;
mod man;
mod member_health;
mod members;
mod mesh;
mod moves;
mod operate;
mod plan;
mod policy;
mod polling;
mod qkd;
mod race;
mod receipt;
mod recover_key;
mod release;
mod replication;
mod rescue;
mod restore;
mod restore_bucket;
mod retention;
mod rights;
mod roles;
mod salvage;
mod scrub;
mod seal;
mod serve;
mod snapshot;
mod space;
mod status;
mod status_backups;
mod status_links;
mod storage;
mod targets;
mod trust;
mod up;
mod upgrade;
mod uploads;
mod version;
mod watch;
mod witness;
mod zones;

use crate::cli::{BackupCommand, ClusterCommand, Command, LedgerCommand, MeshCommand, ReceiptCommand};
use crate::console::{Console, Report};
use crate::settings::Environment;

/// Runs a command to its end. With `yes`, it does not ask before a change that cannot be undone.
pub(crate) async fn run(
    command: Command,
    yes: bool,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    // A node opens its own directory, with its flags, and the demo's keys are thrown away.
    if !matches!(command, Command::Serve(_) | Command::Up(_) | Command::Demo(_)) {
        crate::settings::kms::open_on_demand(environment.clone());
    }
    if !yes {
        Box::pin(effects::confirm(&command, console, environment)).await?;
    }
    match command {
        Command::Serve(args) => Box::pin(serve::run(&args, console, environment)).await,
        Command::Up(args) => Box::pin(up::run(&args, yes, console, environment)).await,
        Command::Gateway(args) => Box::pin(gateway::run(&args, console, environment)).await,
        Command::Demo(args) => Box::pin(demo::run(&args, console)).await,
        Command::Cluster(ClusterCommand::Init(args)) => cluster::run_init(&args, console, environment),
        Command::Cluster(ClusterCommand::Token(args)) => cluster::run_token(&args, console, environment),
        Command::Cluster(ClusterCommand::Fingerprint(args)) => cluster::run_fingerprint(&args, console, environment),
        Command::Cluster(ClusterCommand::Strict(args)) => operate::run_strict(&args, environment).await,
        Command::Cluster(ClusterCommand::Revoke(args)) => operate::run_revoke(&args, environment).await,
        Command::Cluster(ClusterCommand::Maintenance(command)) => operate::run_maintenance(&command, environment).await,
        Command::Cluster(ClusterCommand::Plan(args)) => Box::pin(plan::run(&args, console, environment)).await,
        Command::Cluster(ClusterCommand::Status(args)) => {
            Box::pin(cluster_status::run(&args, console, environment)).await
        }
        Command::Cluster(ClusterCommand::Nodes(args)) => members::run_nodes(&args, console, environment).await,
        Command::Cluster(ClusterCommand::Add(args)) => members::run_add(&args, console, environment).await,
        Command::Cluster(ClusterCommand::Remove(args)) => members::run_remove(&args, console, environment).await,
        Command::Cluster(ClusterCommand::Replace(args)) => members::run_replace(&args, console, environment).await,
        Command::Cluster(ClusterCommand::Upgrade(args)) => members::run_upgrade(&args, console, environment).await,
        Command::Cluster(ClusterCommand::Zones(args)) => Box::pin(zones::run_zones(&args, console, environment)).await,
        Command::Cluster(ClusterCommand::Zone(args)) => Box::pin(zones::run_zone(&args, console, environment)).await,
        Command::Cluster(ClusterCommand::Role(args)) => members::run_role(&args, console, environment).await,
        Command::Cluster(ClusterCommand::Faults(args)) => members::run_faults(&args, console, environment).await,
        Command::Cluster(ClusterCommand::Release(args)) => release::run(&args, console, environment).await,
        Command::Cluster(ClusterCommand::Rescue(args)) => rescue::run(args, console, environment).await,
        Command::Cluster(ClusterCommand::Salvage(args)) => salvage::run(args, console, environment).await,
        Command::Group(command) => Box::pin(groups::run(&command, console, environment)).await,
        Command::Location(command) => Box::pin(locations::run(&command, console, environment)).await,
        Command::Status(args) => Box::pin(status::run(&args, console, environment)).await,
        Command::Doctor(args) => Box::pin(doctor::run(&args, console, environment)).await,
        Command::Jobs(args) => jobs::run(&args, console, environment).await,
        Command::Scrub(args) => scrub::run(&args, console, environment).await,
        Command::Seal(command) => Box::pin(seal::run(&command, console, environment)).await,
        Command::Disk(command) => disks::run(&command, console, environment).await,
        Command::Vault(command) => storage::run_vault(&command, console, environment).await,
        Command::Mesh(MeshCommand::Status(args)) => mesh::run_status(&args, console, environment).await,
        Command::Mesh(MeshCommand::Qkd(args)) => qkd::run(&args, environment).await,
        Command::Mesh(MeshCommand::Explain(args)) => mesh::run_explain(&args, console, environment).await,
        Command::Autopilot(command) => Box::pin(autopilot::run(&command, console, environment)).await,
        Command::Kme(args) => Box::pin(kme::run(&args, console, environment)).await,
        Command::Watch(args) => Box::pin(watch::run(&args, console, environment)).await,
        Command::Replication(command) => Box::pin(replication::run(&command, console, environment)).await,
        Command::Target(command) => Box::pin(targets::run(&command, console, environment)).await,
        Command::Witness(args) => Box::pin(witness::run(&args, console, environment)).await,
        Command::Receipt(ReceiptCommand::Get(args)) => receipt::run_get(&args, environment).await,
        Command::Receipt(ReceiptCommand::Verify(args)) => receipt::run_verify(&args, console, environment),
        Command::Receipt(ReceiptCommand::Upgrade(args)) => upgrade::run(&args, console, environment).await,
        Command::Ledger(LedgerCommand::Verify(args)) => Box::pin(ledger::run_verify(&args, console, environment)).await,
        Command::Ledger(LedgerCommand::Checkpoint(args)) => ledger::run_checkpoint(&args, environment).await,
        Command::Ledger(LedgerCommand::Policy(args)) => Box::pin(policy::run(&args, environment)).await,
        Command::Ledger(LedgerCommand::Prove(args)) => evidence::run_prove(&args, environment).await,
        Command::Ledger(LedgerCommand::Evidence(args)) => evidence::run_evidence(&args, console, environment),
        Command::Erase(args) => erase::run(&args, console, environment).await,
        Command::Login(args) => Box::pin(login::run_login(&args, console, environment)).await,
        Command::Logout(args) => login::run_logout(&args, environment),
        Command::Ca(args) => Box::pin(ca::run(&args, console, environment)).await,
        Command::Keys(command) => Box::pin(keys::run(&command, console, environment)).await,
        Command::Kms(command) => Box::pin(kms_keys::run(&command, console, environment)).await,
        Command::Roles(command) => Box::pin(roles::run(&command, console, environment)).await,
        Command::Bucket(command) => Box::pin(bucket::run(&command, console, environment)).await,
        Command::Snapshot(command) => Box::pin(snapshot::run(&command, console, environment)).await,
        Command::Ledger(LedgerCommand::Retention(args)) => Box::pin(retention::run(&args, console, environment)).await,
        Command::Ledger(LedgerCommand::Rebuild(args)) => ledger_rebuild::run(args).await,
        Command::Ledger(LedgerCommand::Log(args)) => audit::run(&args, environment).await,
        Command::Cluster(ClusterCommand::RotateKeys(args)) => {
            keys::run_rotate_cluster(&args, console, environment).await
        }
        Command::Import(args) => Box::pin(import::run(&args, console, environment)).await,
        Command::Backup(BackupCommand::Take(args)) => Box::pin(backup::run_backup(*args, console, environment)).await,
        Command::Backup(BackupCommand::List(args)) => Box::pin(restore::run_list(&args, console)).await,
        Command::Backup(BackupCommand::Schedule(command)) => {
            Box::pin(backup_schedule::run(*command, console, environment)).await
        }
        Command::Restore(args) => Box::pin(restore::run(*args, yes, console, environment)).await,
        Command::Kit(command) => Box::pin(kit::run(&command, console, environment)).await,
        Command::Drill(args) => Box::pin(drill::run(&args, console, environment)).await,
        Command::Bench(args) => Box::pin(bench::run(&args, console, environment)).await,
        Command::Completions(args) => completions::run(&args),
        Command::Man(args) => man::run(&args),
        Command::Version => Ok(version::run()),
    }
}
