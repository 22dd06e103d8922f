//! Records the group's policy for its members in the catalog. `placement::policy` decides its contents.

use catalog::query;
use dace::Membership;
use placement::policy;
use placement::sites::Sites;
use types::state::ReadError;
use types::storage::{ConfigureStorage, MemberPolicy};
use types::versions::LOGIC_WITH_MEMBER_POLICY;
use types::{Op, Outcome, ReplicaId};

use super::{Change, execute_patiently};
use crate::blobs::roster::read_sites;
use crate::error::{ChangeError, WriteError};
use crate::group::handle::Group;

/// A record is computed again if another change of the storage settings has overtaken it.
const ATTEMPTS_MAX: usize = 5;

/// The failures to tolerate, if an operator has set them. Below cluster version 9, a change of members forgets them.
pub(crate) fn chosen_faults(group: &Group, membership: &Membership) -> Result<Option<u32>, ReadError> {
    if group.cluster.logic() < LOGIC_WITH_MEMBER_POLICY {
        return Ok(None);
    }
    Ok(policy::chosen_faults(&group.state.read(|rows| read_sites(rows, membership))?))
}

/// Records what must stay as it is under the members `before` a change.
pub(super) async fn preserve(group: &Group, before: &Membership, change: Change) -> Result<(), ChangeError> {
    record(group, before, |policy, sites| match change {
        Change::Add(node) | Change::AddArbiter(node) => policy::admit(policy, sites, node, None),
        Change::Replace(old, new) => policy::admit(policy, sites, new, Some(old)),
        _ => {}
    })
    .await
}

/// Records the failures that an operator has just set.
pub(super) async fn choose_faults(group: &Group, membership: &Membership) -> Result<(), ChangeError> {
    record(group, membership, |policy, _| policy.faults = Some(membership.f).filter(|f| *f > 0)).await
}

/// Records new weights, if the present ones are far from these capacities of all full members.
pub(crate) async fn reweigh(
    group: &Group,
    membership: &Membership,
    capacities: &[(ReplicaId, u64)],
) -> Result<(), ChangeError> {
    record(group, membership, |policy, sites| _ = policy::reweigh(policy, sites, capacities)).await
}

/// Does nothing below cluster version 9, or if the policy is recorded already.
async fn record(
    group: &Group,
    membership: &Membership,
    edit: impl Fn(&mut MemberPolicy, &Sites),
) -> Result<(), ChangeError> {
    if group.cluster.logic() < LOGIC_WITH_MEMBER_POLICY {
        return Ok(());
    }
    for _ in 0..ATTEMPTS_MAX {
        group.reads.catch_up_shared().await?;
        // The generation is read first, so a change between the two reads makes the command fail.
        let (storage, sites) =
            group.state.read(|rows| Ok::<_, ReadError>((query::storage(rows)?, read_sites(rows, membership)?)))?;
        let mut policy = policy::current(&sites, storage.codes());
        edit(&mut policy, &sites);
        if sites.policy.as_ref() == Some(&policy) {
            return Ok(());
        }
        let set = ConfigureStorage::SetMemberPolicy { policy: Box::new(policy), generation: storage.generation };
        if Box::pin(execute_patiently(group, Op::ConfigureStorage(set))).await? == Outcome::Done {
            return Ok(());
        }
    }
    Err(WriteError::SlowDown("the storage settings keep changing").into())
}
