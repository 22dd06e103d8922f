//! Returns the disk space of deleted rows of the state store, which compacts only while
//! it is written to, and a full disk refuses the writes that would trigger that.

use std::sync::Arc;
use std::time::{Duration, Instant};

use placement::space::Class;

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::config::Engine;
use crate::group::handle::Group;
use crate::group::inbox::Event;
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
/// The state store reports no progress while it compacts a table.
const STALLED_AFTER: Duration = Duration::from_secs(6 * 3600);

pub(super) fn spawn(group: &Arc<Group>) {
    let new = || Compaction {
        seen_len: 0,
        was_full: false,
        has_failed: false,
        changed_at: Instant::now(),
        clean_at: Instant::now(),
    };
    runner::start(group, "compact", Schedule::every(CHECK_EVERY).stalled_after(STALLED_AFTER), new);
}

struct Compaction {
    seen_len: u64,
    was_full: bool,
    has_failed: bool,
    changed_at: Instant,
    clean_at: Instant,
}

impl Job for Compaction {
    async fn step(&mut self, group: &AtWork) -> Step {
        let (garbage, is_full) = (group.state.stored().garbage(), group.host.admit(Class::Client, 0).is_err());
        if std::mem::replace(&mut self.seen_len, garbage.len) != garbage.len {
            self.changed_at = Instant::now();
        }
        if !garbage.is_worthwhile {
            self.clean_at = Instant::now();
        }
        if !std::mem::replace(&mut self.was_full, is_full) && is_full {
            trim_journal(group);
        }
        let has_waited = self.changed_at.elapsed() >= QUIET_FOR || self.clean_at.elapsed() >= DELAY_MAX;
        let is_due = if is_full { garbage.len > 0 } else { garbage.is_worthwhile && (has_waited || self.has_failed) };
        if !is_due {
            return Ok(Next::Done);
        }
        trim_journal(group);
        let (group, began) = (group.clone(), Instant::now());
        let reclaim = move || {
            let outcome = group.state.stored_owned().reclaim(is_full, &|| group.host.advance().is_ok());
            group.host.space.measure();
            outcome
        };
        let (outcome, pause) = (blocking(reclaim).await?, began.elapsed() * PAUSE_FACTOR);
        // Work that an open snapshot has stopped waits like new deletions.
        (self.has_failed, self.clean_at, self.changed_at) = (outcome.is_err(), Instant::now(), Instant::now());
        outcome.map(|_| Next::After(pause.max(CHECK_EVERY))).map_err(|error| {
            let text = format!("cannot compact the state; delete more objects or add space: {error}");
            JobError::failed(text).retry_after(pause.max(RETRY_AFTER))
        })
    }
}

/// Requests a checkpoint, after which the journal drops its copies of small bodies.
fn trim_journal(group: &AtWork) {
    if group.host.config.engine == Engine::Dace {
        group.inbox.tell(Event::Store);
    }
}
