//! Which log a policy, or a signed file, belongs to. A cluster has one log and one policy for each group.

pub use ::verify::checkpoint::group_of;
use types::{ClusterId, GroupId};

use crate::checkpoint::origin_of;
use crate::evidence::Part;
use crate::handover::Handover;
use crate::policy::Policy;

/// The origins of a policy's logs. Those that Entangle writes have one, repeated for each member.
pub fn of_policy(policy: &Policy) -> impl Iterator<Item = &str> {
    policy.logs().iter().map(|log| log.key.name())
}

/// The group of a policy's logs.
#[must_use]
pub fn group_of_policy(policy: &Policy) -> Option<GroupId> {
    of_policy(policy).find_map(group_of).map(GroupId)
}

/// Whether a policy has the logs of several groups, and therefore accepts none of them.
#[must_use]
pub fn mixes_groups(policy: &Policy) -> bool {
    group_of_policy(policy).is_some_and(|group| !policy.covers(group.0))
}

/// The origin of another group's log in the same cluster.
#[must_use]
pub fn of_sibling(origin: &str, group: GroupId) -> Option<String> {
    group_of(origin)?;
    Some(format!("{}/{group}", origin.rsplit_once('/')?.0))
}

/// The log that a receipt, proof, history, handover, checkpoint or evidence claims to belong to. Nothing is verified: the result
/// only selects the policy.
#[must_use]
pub fn claimed_by(file: &[u8]) -> Option<String> {
    if Handover::is_one(file) {
        return Some(Handover::from_bytes(file).ok()?.checkpoint().ok()?.checkpoint().origin.clone());
    }
    let journal = match Part::all_of(file).ok()?.into_iter().next()? {
        Part::Checkpoint(signed) => return Some(signed.checkpoint().origin.clone()),
        Part::Proof(proof) => return proof.checkpoint.lines().next().map(str::to_owned),
        Part::Commit(commit) => commit.vouchers.first()?.head,
        Part::Records(voucher) => voucher.head,
    };
    // A batch head begins with the cluster and the group.
    let (cluster, rest) = journal.split_first_chunk()?;
    Some(origin_of(ClusterId(*cluster), GroupId(u32::from_be_bytes(*rest.first_chunk()?))))
}
