//! Erasure: removes everything readable about an object from the data directories of all members, while every proof
//! stays valid.
//!
//! A command removes the object (`catalog`). One member then searches the ledger for the object's entries and
//! proposes that they be forgotten (`search.rs`). Each member forgets them (`forget.rs`), however late it learns of
//! that, and reports its progress.

mod batch;
mod error;
mod forget;
mod journals;
mod search;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use catalog::{groups, query};
use futures::future::join_all;
use parking_lot::Mutex;
use types::groups::Profile;
use types::state::{ReadError, StateRead};
use types::{GroupId, OrderKey, ReplicaId, Timestamp};

use crate::blobs::vaults::Vaults;
use crate::error::WriteError;
use crate::group::cluster::{CALL_TIMEOUT, error_of};
use crate::group::handle::Group;
use crate::net::groups::Call;
use crate::net::requests::Request;
pub(crate) use crate::net::responses::Progress;
use error::Unfinished;

/// How long a member may take to say how far it is.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How far an erasure is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Erasure {
    /// Entries of the ledger that told of the object; `None` while it is still looked through for them.
    pub entries: Option<u64>,
    /// What the members say.
    pub members: Vec<Standing>,
}

/// How far a member is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Standing {
    /// The member.
    pub replica: ReplicaId,
    /// Whether nothing readable is left in its folder; else what it waits for.
    pub done: Result<(), String>,
}

impl Erasure {
    /// Whether nothing readable is left at any member.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.entries.is_some() && self.members.iter().all(|member| member.done.is_ok())
    }
}

impl Progress {
    /// Whether everything that belongs to an erasure is forgotten. `must_list`: this member is the one that always lists the vaults.
    fn has_forgotten(self, told: &All, vaults: &Vaults, must_list: bool) -> Result<(), Unfinished> {
        if self.done < told.last {
            return Err(self.waits_for.map_or(Unfinished::NotBegun, Unfinished::Waiting));
        }
        if let Some(vault) = self.inherited.into_iter().flatten().find(|name| vaults.named(name).is_some()) {
            return Err(Unfinished::Inherited(vault));
        }
        if told.bodies_until > Timestamp::ZERO && self.unused_since <= told.bodies_until {
            return Err(Unfinished::UnreferencedBody);
        }
        // What its predecessor found in the vaults has left the group with that member.
        if must_list && self.has_listed == Some(false) && !vaults.handles.is_empty() {
            return Err(Unfinished::NotListed);
        }
        Ok(())
    }
}

/// Starts the tasks; they end with the node.
pub(crate) fn spawn(group: &Arc<Group>, erasure: &Arc<Mutex<Progress>>) {
    search::spawn(group, erasure.clone());
    forget::spawn(group, erasure.clone());
}

/// In the root: the groups whose ledgers may name objects of a bucket with this name, by the local state.
pub(crate) async fn groups_of(group: &Group, bucket: &str) -> Result<Vec<GroupId>, WriteError> {
    group.cluster.ensure_unmoved(bucket)?;
    let skipped = group.state.read_shared(|rows| groups::recovery::skipped(rows)).map_err(WriteError::unreadable)?;
    if let Some(Profile { name, .. }) = skipped.first() {
        return Err(WriteError::NotReady(format!(
            "the restored root has continued without the group {name}, which may have the object; start or restore \
             that group, or give it up with `entangle group remove {name} --lost`"
        )));
    }
    let recorded = group.state.read_shared(|rows| groups::erasure_groups(rows, bucket));
    let mut owners = recorded.map_err(WriteError::unreadable)?;
    let rows = group.state.read_shared(|rows| groups::groups(rows)).map_err(WriteError::unreadable)?;
    let first_added = rows.iter().filter(|row| row.profile.group != GroupId::ROOT).map(|row| row.profile.added).min();
    if !owners.contains(&GroupId::ROOT)
        && let Some(added) = first_added
        && group.ledger.has_early_bucket(bucket, added.timestamp).await?
    {
        owners.insert(0, GroupId::ROOT);
    }
    let removed = group.state.read_shared(|rows| groups::owners_with_unknown_heirs(rows, bucket));
    let removed = removed.map_err(WriteError::unreadable)?;
    // Only the groups themselves know what they have inherited since the backup of a restored root.
    if !removed.is_empty() && group.cluster.logic() >= catalog::LOGIC_WITH_HEIRS {
        for row in &rows {
            let id = row.profile.group;
            if row.is_following() && !owners.contains(&id) {
                let called = Box::pin(group.cluster.call::<Vec<GroupId>>(id, &Call::Inherited, CALL_TIMEOUT)).await;
                let inherited = called.map_err(|failure| error_of(id, failure))?;
                owners.extend(removed.iter().any(|owner| inherited.contains(owner)).then_some(id));
            }
        }
    }
    Ok(owners)
}

/// How far the members are with an erasure, by the order key of the command that began it. `None`: that began none.
pub(crate) async fn status(
    group: &Group,
    own: &Mutex<Progress>,
    order: OrderKey,
) -> Result<Option<Erasure>, ReadError> {
    let membership = group.members.current();
    let (members, lister) = (membership.members.clone(), membership.holders().first().copied());
    let all = match group.state.read(|rows| told(rows, order))? {
        Told::All(all) => all,
        Told::Nothing if group.ledger.head().cut >= order.timestamp => return Ok(None),
        Told::Nothing | Told::Some => {
            let members = members.into_iter().map(|replica| async move {
                let failure = progress(group, own, replica).await.ok().and_then(|progress| progress.search_failure);
                Standing { replica, done: Err(failure.map_or(Unfinished::Searching, Unfinished::Search).to_string()) }
            });
            return Ok(Some(Erasure { entries: None, members: join_all(members).await }));
        }
    };
    let vaults = group.blobs.vaults()?;
    let asked: Vec<_> = members.iter().map(|replica| progress(group, own, *replica)).collect();
    let reports = join_all(asked).await;
    // Until then, the members that are behind are the ones to name.
    let must_settle = members.len() > 1
        && reports.iter().all(|report| report.as_ref().is_ok_and(|progress| progress.done >= all.last));
    let members = members.into_iter().zip(reports).map(|(replica, report)| {
        let done = report.and_then(|progress| {
            let is_settling = must_settle && progress.settled.is_some_and(|settled| settled < all.last);
            progress.has_forgotten(&all, &vaults, lister == Some(replica))?;
            if is_settling { Err(Unfinished::Settling) } else { Ok(()) }
        });
        Standing { replica, done: done.map_err(|error| error.to_string()) }
    });
    Ok(Some(Erasure { entries: Some(all.entries), members: members.collect() }))
}

/// What the state says of an erasure.
enum Told {
    Nothing,
    /// The ledger is still looked through.
    Some,
    All(All),
}

/// What belongs to an erasure.
#[derive(Default)]
struct All {
    entries: u64,
    /// The last command.
    last: OrderKey,
    bodies_until: Timestamp,
}

fn told(rows: &dyn StateRead, erasure: OrderKey) -> Result<Told, ReadError> {
    if query::erasing(rows, usize::MAX)?.iter().any(|erasing| erasing.erasure == erasure) {
        return Ok(Told::Some);
    }
    let (mut all, mut is_complete) = (All::default(), false);
    query::erasures(rows, erasure, |row| {
        if row.told.erasure == erasure {
            all.entries += row.told.entries.len() as u64;
            (all.last, all.bodies_until, is_complete) = (row.order, row.told.bodies_until, row.told.is_last);
        }
        // An erasure that reached forks has a last command for each bucket.
        ControlFlow::Continue(())
    })?;
    Ok(if is_complete { Told::All(all) } else { Told::Nothing })
}

async fn progress(group: &Group, own: &Mutex<Progress>, replica: ReplicaId) -> Result<Progress, Unfinished> {
    if replica == group.identity.replica {
        return Ok(own.lock().clone());
    }
    let link = group.links.link_to(replica).ok_or(Unfinished::Unreachable)?;
    Ok(Request::erased().send(link.as_ref(), REQUEST_TIMEOUT).await?)
}
