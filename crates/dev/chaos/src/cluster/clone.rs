//! The fault of a clone: a copy of a member's two directories is started after the member has moved on.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::Signal;

use crate::rig::node::Node;

/// Lets the threads of a process come to a halt after SIGSTOP.
const STOP_TIME: Duration = Duration::from_millis(100);

/// Copies `original`, lets the clients write for `lasts`, and starts the copy, which must be refused. With
/// `kills_original` the copy starts while the original is down; the caller starts that again.
pub(super) async fn start_clone(
    original: &mut Node,
    kills_original: bool,
    lasts: Duration,
    mesh_port: u16,
) -> anyhow::Result<()> {
    let (from, to) = (original.folder().to_owned(), original.folder().join("clone"));
    original.signal(Signal::STOP)?;
    tokio::time::sleep(STOP_TIME).await;
    let names = [original.name(), format!("{}-keys", original.name())];
    let copied =
        tokio::task::block_in_place(|| names.iter().try_for_each(|name| copy(&from.join(name), &to.join(name))));
    original.signal(Signal::CONT)?;
    copied.context("the copy of a member")?;
    tokio::time::sleep(lasts).await;
    if kills_original {
        original.kill().await?;
    }
    let mut clone = original.twin(&to, mesh_port);
    clone.ask("")?;
    clone.start(None)?;
    clone.refused().await?;
    fs::remove_dir_all(&to).context("the copy of a member")
}

fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()))?;
        } else {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}
