//! In the root: tells each group who the root's members are. A group learns that from its polls too, unless all the members
//! that it knows are gone, as after a restore of the root.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::groups;
use catalog::rows::GroupRow;
use futures::future::join_all;
use types::GroupId;
use types::groups::{GroupInfo, GroupState, Term};

use super::rescued;
use crate::group::cluster::CALL_TIMEOUT;
use crate::group::handle::Group;
use crate::jobs::background::AtWork;
use crate::jobs::job::{Job, Next, Schedule, Step};
use crate::jobs::runner;
use crate::net::groups::{Call, Heard};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The member that was told may fail before it has saved the map or told its peers.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

pub(super) fn spawn(group: &Arc<Group>) {
    let new = || Announcer { told: BTreeMap::new(), repeated: Instant::now(), has_warned: false };
    runner::start(group, "group-announce", Schedule::every(CHECK_INTERVAL).on_duty().cancellable(), new);
}

struct Announcer {
    told: BTreeMap<GroupId, (GroupInfo, Term)>,
    repeated: Instant,
    has_warned: bool,
}

impl Job for Announcer {
    async fn step(&mut self, group: &AtWork) -> Step {
        let Self { told, repeated, has_warned } = self;
        let Some(root) = group.cluster.map().group(GroupId::ROOT).cloned() else { return Ok(Next::Done) };
        let rows = group.state.read_shared(|rows| groups::groups(rows))?;
        if repeated.elapsed() >= REPEAT_INTERVAL {
            (*told, *repeated) = (BTreeMap::new(), Instant::now());
        }
        let mut calls = Vec::new();
        for row in rows.iter().filter(|row| matches!(row.state, GroupState::Forming | GroupState::Complete)) {
            let (to, news) = (row.profile.group, (root.clone(), row.outbox.term));
            // Until the group has a delivery of this term, a replaced root that still runs can draw it back.
            if to != GroupId::ROOT && (told.get(&to) != Some(&news) || !row.outbox.is_term_confirmed) {
                calls.push(announce(group, to, news));
            }
        }
        let responses = join_all(calls).await.into_iter().flatten();
        let (refused, accepted): (Vec<_>, Vec<_>) = responses.partition(|(_, _, heard)| heard.has_root == Some(true));
        told.extend(accepted.into_iter().map(|(to, news, _)| (to, news)));
        let Some((to, ..)) = refused.first() else { return Ok(Next::Done) };
        // Groups that already follow this root cannot return to the old one.
        if !rows.iter().any(|row| row.is_following() && (row.outbox.is_term_confirmed || has_pledged(row))) {
            rescued::cut_off(group).await;
            told.clear();
        } else if !std::mem::replace(has_warned, true) {
            tracing::error!(group = %to, "a group still follows the root that this rescued root replaces; stop the old root's members");
        }
        Ok(Next::Done)
    }
}

/// A rescued root asks every group for its rows, and a group sends them only after its pledge.
fn has_pledged(row: &GroupRow) -> bool {
    row.is_unheard && row.owes_rows.is_none() && row.outbox.stamp.is_some()
}

async fn announce(group: &Group, to: GroupId, news: (GroupInfo, Term)) -> Option<(GroupId, (GroupInfo, Term), Heard)> {
    let call = Call::Announce(Box::new(news.0.clone()), news.1, rescued::flag(group));
    group.cluster.call(to, &call, CALL_TIMEOUT).await.ok().map(|heard| (to, news, heard))
}
