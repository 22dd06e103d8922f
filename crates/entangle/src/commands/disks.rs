//! `entangle disk`, and the table of disks in `entangle status`.

use std::time::Duration;

use api::disks::{Disk, DiskChange, DiskPath, DiskRemoval, DiskState, Disks};
use api::status::Status;
use client::Parsed;

use super::serve::absolute;
use crate::cli::{DiskArgs, DiskCommand};
use crate::console::{Align, Console, Report, Style, bytes, count, escaped, table};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::{Remote, node_name};
use crate::settings::Environment;

const POLL_EVERY: Duration = Duration::from_millis(300);
/// A node waits for a directory that hangs before it refuses it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) async fn run(command: &DiskCommand, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let path = |args: &DiskArgs| absolute(&args.path).display().to_string();
    let (disk, change) = match command {
        DiskCommand::List(args) => {
            let remote = Remote::open(&args.remote, environment)?.at_node(&args.node).await?;
            let status = remote.request(|api| api.status()).await?;
            return Ok(report(&status, list(&remote, status.replica).await?, console.style));
        }
        DiskCommand::Add(args) => (args, DiskChange::Add(DiskPath { path: path(args) })),
        DiskCommand::Drain(args) => (&args.disk, DiskChange::Drain(DiskPath { path: path(&args.disk) })),
        DiskCommand::Replace(args) => (args, DiskChange::Replace(DiskPath { path: path(args) })),
        DiskCommand::Remove(args) => {
            (&args.disk, DiskChange::Remove(DiskRemoval { path: path(&args.disk), force: Some(args.force) }))
        }
    };
    let remote = Remote::open_for(&disk.remote, environment, CHANGE_TIMEOUT)?.at_node(&disk.node).await?;
    let status = remote.request(|api| api.status()).await?;
    // Members usually have the same mount points, so the change would succeed at whichever of them received it.
    if disk.node.node.is_none() && status.mesh.is_some() && !remote.reaches_only(status.replica, false).await? {
        let endpoint = remote.client.endpoint();
        return Err(
            Failure::usage(format!("{endpoint} leads to several nodes; name the disk's node with --node")).into()
        );
    }
    let changed = if matches!(command, DiskCommand::Drain(args) if args.force) {
        remote.request(|api| api.force_disk_change(&change)).await?
    } else {
        remote.request(|api| api.change_disk(&change)).await?
    };
    let mut disks = expect_node(changed, status.replica)?;
    if matches!(command, DiskCommand::Drain(args) if args.wait) {
        disks = await_drains(&remote, disks, console).await?;
    }
    Ok(report(&status, disks, console.style))
}

fn report(status: &Status, disks: Parsed<Disks>, style: Style) -> Report {
    let name = node_name(status);
    let text = match describe(&disks.disks, style) {
        table if table.is_empty() => format!("Node {name} has no disks. It keeps large objects in its data directory."),
        table => format!("Disks of node {name}\n{table}"),
    };
    Report::done(disks.into_json(), text)
}

async fn list(remote: &Remote, replica: u32) -> Result<Parsed<Disks>, Failure> {
    expect_node(remote.at_replica(replica).request(|api| api.disks()).await?, replica)
}

/// A node of release 0.4.0 or earlier serves a request for another member itself.
fn expect_node(disks: Parsed<Disks>, replica: u32) -> Result<Parsed<Disks>, Failure> {
    if disks.replica == replica {
        return Ok(disks);
    }
    Err(Failure::failed(format!(
        "node {} has served a request for node {replica}; check the disks of both, with their own addresses in --endpoint",
        disks.replica
    )))
}

/// Waits for the drains that are running. Fails if one is blocked by a disk that cannot be read.
async fn await_drains(remote: &Remote, mut disks: Parsed<Disks>, console: Console) -> Result<Parsed<Disks>, Failure> {
    let (mut progress, replica) = (Progress::new(&console), disks.replica);
    while let Some(disk) = disks.disks.iter().find(|disk| disk.draining && !disk.drained) {
        let path = escaped(&disk.path);
        if !matches!(disk.state, DiskState::Online | DiskState::Full | DiskState::Failing) {
            let advice = "bring it back, or run `entangle disk remove --force`";
            return Err(Failure::new(
                Exit::Unavailable,
                format!("{path} is {} and cannot be drained; {advice}", disk.state),
            ));
        }
        let trouble = disk.drain_trouble.as_deref().map(|trouble| format!("; {}", escaped(trouble)));
        let left = disk.stored_bytes.map_or("?".to_owned(), bytes);
        progress.say(format!("draining {path}: {left} left{}", trouble.unwrap_or_default()));
        tokio::time::sleep(POLL_EVERY).await;
        let before = std::mem::replace(&mut disks, list(remote, replica).await?);
        let was_draining = |path: &str| before.disks.iter().any(|disk| disk.path == path && disk.draining);
        if let Some(disk) = disks.disks.iter().find(|disk| !disk.draining && !disk.drained && was_draining(&disk.path))
        {
            return Err(Failure::failed(format!(
                "the drain of {} was cancelled, and the disk is in use",
                escaped(&disk.path)
            )));
        }
    }
    Ok(disks)
}

/// One row for each disk, and below them what is wrong. Empty without disks.
pub(super) fn describe(disks: &[Disk], style: Style) -> String {
    if disks.is_empty() {
        return String::new();
    }
    let (mut rows, mut notes) = (Vec::new(), String::new());
    for disk in disks {
        let path = escaped(&disk.path);
        let mut note = |text: String| notes.push_str(&format!("  {}: {}\n", style.bad(&path), escaped(&text)));
        match (&disk.trouble, &disk.state) {
            (Some(trouble), DiskState::Missing) => note(format!("{trouble}; mount it, or run `entangle disk replace`")),
            (Some(trouble), _) => note(trouble.clone()),
            (None, _) => {}
        }
        if let Some(trouble) = &disk.drain_trouble {
            note(format!("the drain is waiting: {trouble}"));
        }
        if let Some(other) = &disk.shares_file_system_with {
            note(format!("it is on the same file system as {other}"));
        }
        let drain = if disk.drained {
            ", drained"
        } else if disk.draining {
            ", draining"
        } else {
            ""
        };
        let stored = disk.stored_bytes.map_or("-".to_owned(), bytes);
        let (free, total) = (bytes(disk.free_bytes), bytes(disk.total_bytes));
        rows.push([path, format!("{}{drain}", disk.state), stored, free, total, count(disk.errors)]);
    }
    format!("\n{}{notes}", table(style, Align::Right, ["disk", "state", "stored", "free", "size", "errors"], rows))
}
