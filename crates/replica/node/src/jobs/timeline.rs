//! Samples the node's timeline every minute, and saves it, so that the console's graphs survive a restart.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use super::job::{JobError, Next, Schedule};
use super::runner;
use crate::group::handle::Group;
use crate::host::folder::{TIMELINE, write_durably};
use crate::host::lifetime::blocking;
use crate::host::{Host, clock};

const SAMPLE_EVERY: Duration = Duration::from_secs(60);
const SAVE_EVERY: Duration = Duration::from_secs(300);

/// Sampling and saving are separate jobs, so that a slow disk leaves no gap in the graphs.
pub(super) fn spawn(group: &Arc<Group>) {
    match std::fs::read(group.host.config.data.join(TIMELINE)) {
        Ok(bytes) => group.host.metrics.timeline.load(&String::from_utf8_lossy(&bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(%error, "the timeline cannot be read; the console's graphs start empty"),
    }
    runner::repeat(group, "timeline", Schedule::every(SAMPLE_EVERY).unscaled(), |group| async move {
        sample(&group.host, group.blobs.used_len());
        Ok(Next::Done)
    });
    runner::repeat(group, "timeline-save", Schedule::every(SAVE_EVERY).unscaled(), |group| async move {
        let saved = blocking(move || save(&group.host)).await?;
        saved.map(|()| Next::Done).map_err(|error| JobError::unsaved(&format!("the file `{TIMELINE}`"), &error))
    });
}

/// For a shutdown. Blocks.
pub(crate) fn finish(host: &Host) {
    // At a repeated shutdown, the data directory may already belong to another node.
    if !host.holds_folder() || host.metrics.timeline.is_empty() {
        return;
    }
    sample(host, None);
    if let Err(error) = save(host) {
        tracing::warn!(%error, "the timeline could not be saved");
    }
}

fn sample(host: &Host, used: Option<[u64; 2]>) {
    host.metrics.timeline.take_sample(clock::now().wall_ns / 1_000_000, host.space.free(), used);
}

fn save(host: &Host) -> io::Result<()> {
    write_durably(&host.config.data.join(TIMELINE), host.metrics.timeline.to_text().as_bytes())
}
