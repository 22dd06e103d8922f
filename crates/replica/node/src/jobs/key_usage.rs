//! Saves when access keys were last used, and copies those times from the other members, so that they outlive a member.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use types::{OrderKey, ReplicaId};

use super::job::{JobError, Next, Schedule, Step};
use super::runner;
use crate::group::handle::Group;
use crate::group::state::StateStore;
use crate::host::Host;
use crate::host::key_usage::Entries;
use crate::host::lifetime::blocking;
use crate::net::requests::Request;

const SAVE_EVERY: Duration = Duration::from_secs(60);
const COLLECT_EVERY: Duration = Duration::from_secs(600);
/// How long a member may take to respond, beyond two round trips.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for a suspected member, which must not delay a list of keys much.
const SUSPECT_TIMEOUT: Duration = Duration::from_millis(250);

pub(super) fn spawn(group: &Arc<Group>) {
    runner::repeat(group, "key-usage-save", Schedule::every(SAVE_EVERY), |group| async move {
        let saved = blocking(move || group.host.key_usage.save()).await?;
        saved.map(|()| Next::Done).map_err(|error| JobError::unsaved("the last use of access keys", &error))
    });
    runner::repeat(group, "key-usage-collect", Schedule::every(COLLECT_EVERY), |group| async move {
        collect(&group, None).await;
        blocking(move || forget_removed(&group.host, &group.state)).await?
    });
}

/// Merges the times of the other members, for all keys or one, into this node's. Returns the members whose times are missing.
pub(crate) async fn collect(group: &Group, only: Option<OrderKey>) -> Vec<ReplicaId> {
    let membership = group.members.current();
    let mut others = membership.members.clone();
    others.retain(|member| *member != group.identity.replica);
    if membership.logic < catalog::LOGIC_WITH_KEY_STATE {
        return others;
    }
    let mut requests = Vec::new();
    for member in &others {
        requests.push(ask(group, *member, only));
    }
    let mut missing = Vec::new();
    for (member, response) in others.iter().zip(join_all(requests).await) {
        match response {
            Some(entries) => group.host.key_usage.merge(&entries),
            None => missing.push(*member),
        }
    }
    missing
}

/// For a shutdown. Blocks.
pub(crate) fn save(group: &Group) {
    if let Err(error) = group.host.key_usage.save() {
        tracing::warn!(%error, "the last use of access keys could not be saved");
    }
}

async fn ask(group: &Group, member: ReplicaId, only: Option<OrderKey>) -> Option<Entries> {
    let link = group.links.link_to(member)?;
    let timeout = if group.links.is_up(member) { REQUEST_TIMEOUT } else { SUSPECT_TIMEOUT };
    let timeout = timeout + 2 * link.round_trip().unwrap_or_default();
    Request::key_usage(only).send(link.as_ref(), timeout).await.ok()
}

fn forget_removed(host: &Host, state: &StateStore) -> Step {
    let keys = state.read(|rows| catalog::query::access_keys(rows))?;
    host.key_usage.retain(&keys.iter().map(|(_, row)| row.created()).collect());
    Ok(Next::Done)
}
