//! Observes and words the health of the cluster (`docs/health.md`). `placement::health` computes the figures and decides.
//!
//! | file | purpose |
//! | --- | --- |
//! | `model.rs` | the members, disks and vaults as the core `placement` sees them |
//! | `promise.rs` | the placements in use |
//! | `facts.rs` | everything that this node has observed of its group |
//! | `verdict.rs` | the state, the figures and all problems of this group |
//! | `members.rs` | the problems of members, their disks and their jobs |
//! | `lag.rs` | the problem of a member that is far behind |
//! | `objects.rs` | the problems of stored objects and of vaults |
//! | `regions.rs` | what the loss of each region would cost |
//! | `relays.rs` | which members depend on a relay, or have no link |
//! | `keys.rs` | the problems of seals and KMS keys |
//! | `default_keys.rs` | the buckets that cannot use their default KMS key |
//! | `needed_keys.rs` | the stored versions whose KMS key a member cannot use |
//! | `moves.rs` | what restores and moves have left for an administrator |
//! | `backups.rs` | the tasks of the backup schedule that have failed or are overdue |
//! | `space.rs` | which members are full, and whether repair has space |
//! | `runbooks.rs` | the page of the manual for each problem |
//! | `groups.rs` | the health of the other groups, and of the cluster |
//! | `permit.rs` | whether a member may be stopped |
//! | `survey.rs` | whether the group can give or take a bucket |
//! | `guards.rs` | whether a drain or a change of members lowers a figure for good |

pub(crate) mod backups;
mod default_keys;
mod facts;
pub(crate) mod groups;
pub(crate) mod guards;
mod keys;
mod lag;
mod members;
pub(crate) mod model;
mod moves;
mod needed_keys;
mod objects;
pub(crate) mod permit;
pub(super) mod promise;
mod regions;
mod relays;
mod runbooks;
mod space;
pub(crate) mod survey;
mod verdict;

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::group::handle::Group;
use crate::group::repair::pulse;
use crate::host::lifetime::blocking;

/// Between two requests to a member or a group.
const ASK_EVERY: Duration = Duration::from_secs(3);
/// The same while a reachable member has not reported that it is ready.
const TICK: Duration = Duration::from_millis(500);

/// Keeps the observations current until the node stops.
pub(super) fn spawn(group: &Arc<Group>) {
    let every = |interval| Schedule::every(interval).cancellable().unscaled();
    let saved_ms = group.host.last_backup.unix_ms();
    runner::start(group, "member-health", every(TICK), move || MemberPolls { asked_at: Instant::now(), saved_ms });
    runner::repeat(group, "group-health", every(ASK_EVERY), groups::refresh_all);
}

struct MemberPolls {
    asked_at: Instant,
    /// The time of the last backup, as the data directory has it.
    saved_ms: Option<u64>,
}

impl Job for MemberPolls {
    async fn step(&mut self, group: &AtWork) -> Step {
        let (pulses, membership) = (pulse::recent(group), group.members.current());
        let is_starting = membership
            .members
            .iter()
            .any(|member| group.links.is_up(*member) && pulses.get(member).is_none_or(|pulse| pulse.reason.is_some()));
        if is_starting || self.asked_at.elapsed() >= ASK_EVERY {
            self.asked_at = Instant::now();
            pulse::refresh(group).await;
        }
        let (host, backup_ms) = (group.host.clone(), group.host.last_backup.unix_ms());
        if self.saved_ms != backup_ms {
            let saved = blocking(move || host.last_backup.save()).await?;
            saved.map_err(|error| JobError::unsaved("the time of the last backup", &error))?;
            self.saved_ms = backup_ms;
        }
        Ok(Next::Done)
    }
}
