//! `entangle disk`, and the table of disks in `entangle status`.

use std::time::Duration;

use api::disks::{Disk, DiskChange, DiskPath, DiskRemoval, DiskState, Disks};
use client::Parsed;

use super::serve::absolute;
use crate::cli::{DiskArgs, DiskCommand};
use crate::console::{Align, Console, Report, Style, bytes, count, escaped, table};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::Environment;

const POLL_EVERY: Duration = Duration::from_millis(300);
/// A node waits for a directory that hangs before it refuses it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) async fn run(command: &DiskCommand, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let path = |args: &DiskArgs| absolute(&args.path).display().to_string();
    let (remote, change) = match command {
        DiskCommand::List(args) => (&args.remote, None),
        DiskCommand::Add(args) => (&args.remote, Some(DiskChange::Add(DiskPath { path: path(args) }))),
        DiskCommand::Drain(args) => (&args.disk.remote, Some(DiskChange::Drain(DiskPath { path: path(&args.disk) }))),
        DiskCommand::Replace(args) => (&args.remote, Some(DiskChange::Replace(DiskPath { path: path(args) }))),
        DiskCommand::Remove(args) => {
            let removal = DiskRemoval { path: path(&args.disk), force: Some(args.force) };
            (&args.disk.remote, Some(DiskChange::Remove(removal)))
        }
    };
    let remote = Remote::open_for(remote, environment, CHANGE_TIMEOUT)?;
    let mut disks = match &change {
        Some(change) if matches!(command, DiskCommand::Drain(args) if args.force) => {
            remote.request(|api| api.force_disk_change(change)).await?
        }
        Some(change) => remote.request(|api| api.change_disk(change)).await?,
        None => remote.request(|api| api.disks()).await?,
    };
    if matches!(command, DiskCommand::Drain(args) if args.wait) {
        disks = await_drains(&remote, disks, console).await?;
    }
    let text = match describe(&disks.disks, console.style) {
        text if text.is_empty() => "This node has no disks. It keeps large objects in its data directory.".to_owned(),
        text => text,
    };
    Ok(Report::done(disks.into_json(), text))
}

/// Waits for the drains that are running. Fails if one is blocked by a disk that cannot be read.
async fn await_drains(remote: &Remote, mut disks: Parsed<Disks>, console: Console) -> Result<Parsed<Disks>, Failure> {
    let mut progress = Progress::new(&console);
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
        disks = remote.request(|api| api.disks()).await?;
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
