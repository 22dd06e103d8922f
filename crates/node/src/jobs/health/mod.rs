//! The one computation of health (`docs/health.md`): how many more members, regions, disks and vaults can fail.
//!
//! A figure is the lower of what the last pass has measured (`group::repair::census`) and what the placements guarantee for
//! objects written since, less everything that has failed since that pass began. It can be too low until the next pass ends.
//!
//! | file | purpose |
//! | --- | --- |
//! | `promise.rs` | what the placements guarantee |
//! | `verdict.rs` | the state and the figures of this group |
//! | `groups.rs` | those of the other groups, and of the cluster |
//! | `permit.rs` | whether a member may be stopped |
//! | `moves.rs` | what restores and moves have left for an administrator |
//! | `survey.rs` | whether the group can give or take a bucket |
//! | `guards.rs` | whether a drain or a replacement lowers a figure for good |

pub(crate) mod groups;
pub(crate) mod guards;
mod moves;
pub(crate) mod permit;
pub(super) mod promise;
pub(crate) mod survey;
mod verdict;

use std::time::{Duration, Instant};

use super::background::Background;
use crate::group::handle::Group;
use crate::group::repair::pulse;
use crate::host::clock::poll_pause;
use crate::host::lifetime::blocking;

/// Between two requests to a member or a group.
const ASK_EVERY: Duration = Duration::from_secs(3);
/// The same while a reachable member has not reported that it is ready.
const TICK: Duration = Duration::from_millis(500);

/// Keeps the observations current until the node stops.
pub(super) async fn run(background: Background) {
    let Some(group) = background.begin() else { return };
    let watch = async { tokio::join!(watch_members(&group), groups::watch(&group)) };
    // Its only error is that the node stops.
    let _ = group.host.lifetime.unless_stopped(Box::pin(watch)).await;
}

async fn watch_members(group: &Group) {
    let (mut asked_at, mut saved_ms) = (Instant::now(), group.host.last_backup.unix_ms());
    loop {
        poll_pause(TICK).await;
        let (pulses, membership) = (pulse::recent(group), group.members.current());
        let is_starting = membership
            .members
            .iter()
            .any(|member| group.links.is_up(*member) && pulses.get(member).is_none_or(|pulse| pulse.reason.is_some()));
        if is_starting || asked_at.elapsed() >= ASK_EVERY {
            asked_at = Instant::now();
            pulse::refresh(group).await;
        }
        let (host, backup_ms) = (group.host.clone(), group.host.last_backup.unix_ms());
        if std::mem::replace(&mut saved_ms, backup_ms) != backup_ms
            && let Ok(Err(error)) = blocking(move || host.last_backup.save()).await
        {
            tracing::warn!(%error, "the time of the last backup could not be saved");
        }
    }
}
