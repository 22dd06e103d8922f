//! From the policy of the root to the first policy of another group: the entry of the root's ledger that names the group's first
//! member (`docs/internals/formats/evidence.md`).

use types::fact::FactKind;
use types::groups::{Founding, GroupOp};
use types::{GroupId, Op};

use crate::entry::Entry;
use crate::handover::{applied, disclosed};
use crate::origin;
use crate::policy::{self, Policy, PolicyError};
use crate::receipt::{Level, Receipt, VerifyError};
use crate::side::SideRecord;

/// Why a receipt does not show who founded a group.
#[derive(Debug, thiserror::Error)]
pub enum FoundingError {
    /// The trusted policy is not that of the root.
    #[error("the trust file is not that of an epoch of the root group")]
    NotRoot,
    /// The receipt does not hold.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// It proves something else.
    #[error("the receipt is not that of the group's founding")]
    OtherEntry,
    /// The founder makes no policy.
    #[error("the founder does not form a valid trust file: {0}")]
    Policy(#[from] PolicyError),
}

/// The policy of the epoch in which a group was founded or restored. What `root` asks of witnesses outside the cluster, it asks too.
pub fn first_policy(receipt: &Receipt, root: &Policy, group: GroupId) -> Result<Policy, FoundingError> {
    // Any group can execute a command that looks like a founding, but only the root's ledger decides.
    let members = policy::epoch_of(root).and_then(|(_, members)| policy::asking(root, &members));
    let members = members.filter(|_| origin::group_of_policy(root) == Some(GroupId::ROOT));
    let verified = receipt.verify(&members.ok_or(FoundingError::NotRoot)?)?;
    let Level::Included { origin: log, .. } = verified.level else { return Err(FoundingError::OtherEntry) };
    let is_meant = |found: &Founding| found.group == group && GroupId::of(found.founder.member.replica) == group;
    let founding = disclosed(receipt, founding_in).filter(|found| is_meant(found) && group != GroupId::ROOT);
    let (founding, log) = founding.zip(origin::of_sibling(&log, group)).ok_or(FoundingError::OtherEntry)?;
    let founder = founding.founder.member;
    let first = policy::of_epoch(&log, std::slice::from_ref(&founder), (founding.epoch, &[founder.replica]), 1)?;
    Ok(policy::with_rules_of(&first, root)?)
}

fn founding_in(entry: &Entry, side: &SideRecord) -> Option<Founding> {
    let Op::Group(op) = applied(entry, side, FactKind::BucketConfigure)? else { return None };
    let GroupOp::Found(founding) = *op else { return None };
    Some(founding)
}
