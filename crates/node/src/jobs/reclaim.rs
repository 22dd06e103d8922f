//! Returns the disk space of deleted small objects. Their bodies are rows of the state store, which compacts only while
//! it is written to, and a full disk refuses the writes that would trigger that.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::background::{AtWork, Background};
use crate::config::Engine;
use crate::group::handle::Group;
use crate::group::inbox::Event;
use crate::host::clock::poll_pause;
use crate::host::lifetime::blocking;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// With free space on the disk, a compaction waits until deletions have paused for this long.
const QUIET_FOR: Duration = Duration::from_secs(10);
/// If deletions do not pause, it waits this long.
const DELAY_MAX: Duration = Duration::from_secs(180);
/// The pause after a compaction, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 2;
/// The pause after a failed compaction.
const RETRY_AFTER: Duration = Duration::from_secs(10);

pub(super) fn spawn(group: &Arc<Group>) {
    tokio::spawn(run(Background::of(group)));
}

async fn run(background: Background) {
    let (mut pause, mut seen_len, mut was_full, mut has_failed) = (CHECK_EVERY, 0, false, false);
    let (mut changed_at, mut clean_at) = (Instant::now(), Instant::now());
    loop {
        poll_pause(std::mem::replace(&mut pause, CHECK_EVERY)).await;
        let Some(group) = background.begin() else { return };
        let (garbage, is_full) = (group.state.stored().garbage(), group.host.has_space().is_err());
        if std::mem::replace(&mut seen_len, garbage.len) != garbage.len {
            changed_at = Instant::now();
        }
        if !garbage.is_worthwhile {
            clean_at = Instant::now();
        }
        if is_full && !was_full {
            trim_journal(&group);
        }
        was_full = is_full;
        let has_waited = changed_at.elapsed() >= QUIET_FOR || clean_at.elapsed() >= DELAY_MAX;
        let is_due = if is_full { garbage.len > 0 } else { garbage.is_worthwhile && has_waited };
        if !is_due {
            continue;
        }
        trim_journal(&group);
        let began = Instant::now();
        let reclaim = move || {
            let outcome = group.state.stored_owned().reclaim(is_full, &|| group.host.running().is_ok());
            group.host.space.measure();
            outcome
        };
        let Ok(outcome) = blocking(reclaim).await else { return };
        if let (Err(error), false) = (&outcome, has_failed) {
            tracing::warn!(%error, "cannot compact the state to free the space of deleted objects; delete more or add space");
        }
        has_failed = outcome.is_err();
        pause = (began.elapsed() * PAUSE_FACTOR).max(if has_failed { RETRY_AFTER } else { CHECK_EVERY });
        clean_at = Instant::now();
    }
}

/// Requests a checkpoint, after which the journal drops its copies of small bodies.
fn trim_journal(group: &AtWork) {
    if group.host.config.engine == Engine::Dace {
        group.inbox.tell(Event::Store);
    }
}
