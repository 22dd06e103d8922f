//! Versions of the logic: which build may propose what, and from when on.

use types::Op;
use types::attributes::{
    Attributes, BucketChange, CannedAcl, ChangeObject, ConfigureBucket, DocumentKind, ObjectChange, Ownership,
    StorageClass,
};
use types::command::{Autopilot, Command, Condition, Operate, PutObject};
use types::groups::{GroupOp, MoveStep};
use types::history::Change;
use types::identity::IdentityChange;
use types::import::ImportChange;
use types::limits::{ACCESS_KEY_LEN_MAX, PRINCIPAL_LEN_MAX};
use types::object::Checksum;
use types::storage::{ConfigureStorage, Rule};
use types::transaction::Operation;
pub use types::versions::*;

/// What a command says of the version that its group goes by: nothing as long as an older build may execute it.
#[must_use]
pub fn logic_told(logic: u32) -> u32 {
    if logic < LOGIC_WITH_EFFECTS { 0 } else { logic.min(LOGIC_VERSION) }
}

/// Bytes that the principal of a command may have.
pub(crate) fn principal_len_max(command: &Command) -> usize {
    if command.logic >= LOGIC_WITH_IDENTITIES { PRINCIPAL_LEN_MAX } else { ACCESS_KEY_LEN_MAX }
}

/// The version that a group must go by before this may be proposed: older builds would execute it in another way, or not at all.
#[must_use]
pub fn logic_needed(op: &Op) -> u32 {
    if op.deletions().any(|(_, item)| item.source.is_some()) {
        return LOGIC_WITH_UNSETTLED_DELETES;
    }
    if let Some(needed) = needed_by_import(op).max(uses_kms(op).then_some(LOGIC_WITH_SSE_KMS)) {
        return needed;
    }
    if matches!(op, Op::PutObject(put) if put.source.is_some()) {
        return LOGIC_WITH_SOURCE_READS;
    }
    if matches!(op, Op::CreateBucket(create) if !create.unreachable.is_empty()) {
        return LOGIC_WITH_ROUTE_CHOICE;
    }
    if has_additional_checksum(op)
        || matches!(op, Op::ConfigureBucket(ConfigureBucket { change: BucketChange::Inert(..), .. }))
    {
        return LOGIC_WITH_MORE_CHECKSUMS;
    }
    if is_extended(op) {
        return LOGIC_WITH_EXTENDED_S3;
    }
    let plain = |attributes: &Attributes| *attributes == Attributes::default();
    let unversioned = |condition: &Condition| condition.if_version.is_none();
    let is_old = match op {
        Op::AdmitNode(admit) if admit.succeeds.is_some() => return LOGIC_WITH_REUSED_NAMES,
        Op::PutZone(_) | Op::AdmitNode(_) | Op::Barrier => return 2,
        Op::ChangeIdentity(change) if matches!(&**change, IdentityChange::PutKey(put) if put.implies_rights) => {
            return LOGIC_WITH_STRICT_EXECUTION;
        }
        Op::Operate(Operate::SetStrict(_)) => return LOGIC_WITH_STRICT_MODE,
        Op::Operate(Operate::ForgetNode(_)) => return LOGIC_WITH_FORGOTTEN_NODES,
        Op::Operate(_) => return LOGIC_WITH_OPERATIONS,
        Op::Batch(batch) if batch.puts().count() < batch.commands().len() => {
            return LOGIC_WITH_BATCHED_DELETES;
        }
        Op::Batch(_) => return LOGIC_WITH_BATCHES,
        Op::ConfigureBucket(ConfigureBucket { change: BucketChange::Replication(_), .. }) => {
            return LOGIC_WITH_REPLICATION;
        }
        Op::Notify(op) if op.concerns_store() => return LOGIC_WITH_REPLICATION,
        Op::Notify(_)
        | Op::ConfigureBucket(ConfigureBucket {
            change: BucketChange::Notifications(_) | BucketChange::Document(DocumentKind::Website, _),
            ..
        }) => return LOGIC_WITH_EVENTS_AND_WEBSITES,
        Op::History(op) if matches!(op.change, Change::RollbackWithAcls { .. } | Change::DiscardFormerWindow) => {
            return LOGIC_WITH_REVERSIBLE_HISTORY;
        }
        Op::History(_) => return LOGIC_WITH_HISTORY,
        Op::Group(op) if matches!(**op, GroupOp::Schedule(_)) => return LOGIC_WITH_BACKUP_SCHEDULES,
        Op::Group(op) if recovers_root(op) => return LOGIC_WITH_ROOT_RECOVERY,
        Op::Group(op)
            if matches!(**op, GroupOp::Rejoin { .. } | GroupOp::Adopt(_) | GroupOp::Quarantine | GroupOp::Release) =>
        {
            return LOGIC_WITH_GENERATIONS;
        }
        Op::Group(op) if brings_counted_copies(op) => return LOGIC_WITH_SITES,
        Op::Group(op) if uses_kept_copy(op) => return LOGIC_WITH_KEPT_COPIES,
        Op::Group(op) if matches!(**op, GroupOp::Move { .. } | GroupOp::Drain { .. }) => return LOGIC_WITH_MOVES,
        Op::Group(op) if matches!(**op, GroupOp::Retire { .. } | GroupOp::Disinherit { .. }) => {
            return LOGIC_WITH_HEIRS;
        }
        Op::Group(op) if matches!(**op, GroupOp::BeginBackup(_) | GroupOp::CompleteBackup(..)) => {
            return LOGIC_WITH_BACKUP_RECORDS;
        }
        Op::ConfigureStorage(ConfigureStorage::SetMemberPolicy { .. }) => return LOGIC_WITH_MEMBER_POLICY,
        Op::ConfigureStorage(ConfigureStorage::RecordTakeover(_)) => return LOGIC_WITH_TAKEOVER_RECORDS,
        Op::ConfigureStorage(ConfigureStorage::SetInlineLimit(_)) => return LOGIC_WITH_SITES,
        Op::ConfigureStorage(ConfigureStorage::SetRule { rule: Some(rule), .. }) if counts_copies(rule) => {
            return LOGIC_WITH_SITES;
        }
        Op::ConfigureStorage(ConfigureStorage::SetLostChunks(_)) => return LOGIC_WITH_LOST_CHUNKS,
        Op::ConfigureStorage(ConfigureStorage::InheritLedger { .. } | ConfigureStorage::InheritSegment { .. }) => {
            return LOGIC_WITH_HEIRS;
        }
        Op::Group(_) => return LOGIC_WITH_GROUPS,
        Op::Erase(erase) if erase.spans_forks => return LOGIC_WITH_FORK_ERASURE,
        Op::Erase(_) => return LOGIC_WITH_ERASURE,
        Op::ChangeIdentity(change) if matches!(&**change, IdentityChange::PutKey(put) if put.disabled) => {
            return LOGIC_WITH_KEY_STATE;
        }
        Op::ChangeIdentity(change) if trusts_claims(change) => return LOGIC_WITH_CLAIMS,
        Op::ChangeIdentity(_) | Op::ConfigureBucket(ConfigureBucket { change: BucketChange::Quota(_), .. }) => {
            return LOGIC_WITH_IDENTITIES;
        }
        Op::ConfigureStorage(ConfigureStorage::SetRule { rule: Some(rule), .. }) if rule.member_code().is_some() => {
            return LOGIC_WITH_MEMBER_CODES;
        }
        Op::ConfigureStorage(ConfigureStorage::AcceptLoss { .. }) => return LOGIC_WITH_LEDGER_GAPS,
        Op::ConfigureStorage(ConfigureStorage::Archive { segment, .. }) if segment.names_len.is_some() => {
            return LOGIC_WITH_LEDGER_GAPS;
        }
        Op::ConfigureStorage(
            ConfigureStorage::Archive { .. } | ConfigureStorage::SetRetention(_) | ConfigureStorage::SetBackupSource(_),
        ) => return LOGIC_WITH_ARCHIVE,
        Op::ConfigureStorage(_) => return LOGIC_WITH_VAULTS,
        Op::ConfigureBucket(ConfigureBucket { change: BucketChange::InlineLimit(_), .. }) => {
            return LOGIC_WITH_INLINE_LIMITS;
        }
        Op::ConfigureBucket(ConfigureBucket { change: BucketChange::IgnoreLeadingSlash(_), .. }) => {
            return LOGIC_WITH_LEADING_SLASHES;
        }
        Op::ConfigureBucket(_) | Op::ChangeObject(_) | Op::Transact(_) => false,
        Op::CreateBucket(create) => {
            !create.lock && create.acl == CannedAcl::Private && create.ownership == Ownership::Unsaid
        }
        Op::PutObject(put) => plain(&put.attributes) && put.sealed_key.is_none() && unversioned(&put.condition),
        Op::DeleteObjects(delete) => {
            delete.items.iter().all(|item| !item.bypass && item.expired.is_none() && unversioned(&item.condition))
        }
        Op::CopyObject(copy) => {
            let shares = !copy.encrypted && copy.anew.is_none();
            plain(&copy.attributes) && !copy.replaces_tags && shares && unversioned(&copy.condition)
        }
        Op::CreateUpload(create) => plain(&create.attributes) && !create.encrypted,
        Op::UploadPart(part) => part.sealed_key.is_none(),
        Op::Autopilot(Autopilot::Record(decisions)) if decisions.iter().any(|it| it.bucket.is_empty()) => {
            return LOGIC_WITH_RANGE_SETS;
        }
        Op::Autopilot(_) => return LOGIC_WITH_AUTOPILOT,
        Op::CompleteUpload(complete) => unversioned(&complete.condition),
        Op::AbortUpload(abort) => !abort.expired,
        Op::Genesis(_)
        | Op::DeleteBucket(_)
        | Op::SetVersioning(_)
        | Op::PutAccessKey(_)
        | Op::DeleteAccessKey(_)
        | Op::PutNode(_)
        | Op::BeginEpoch(_) => true,
    };
    if is_old { 1 } else { LOGIC_WITH_ATTRIBUTES }
}

/// A part is left out, because its upload has needed the version already.
fn uses_kms(op: &Op) -> bool {
    match op {
        Op::PutObject(put) => put.attributes.kms.is_some(),
        Op::CopyObject(copy) => copy.attributes.kms.is_some(),
        Op::CreateUpload(create) => create.attributes.kms.is_some(),
        Op::Transact(transact) => transact.operations.iter().any(|operation| match operation {
            Operation::Put(put) => put.attributes.kms.is_some(),
            Operation::Copy(copy) => copy.attributes.kms.is_some(),
            Operation::Delete { .. } => false,
        }),
        Op::ConfigureBucket(configure) => matches!(configure.change, BucketChange::KmsKey(_)),
        Op::ChangeIdentity(change) => {
            matches!(**change, IdentityChange::PutKmsKey(_) | IdentityChange::DeleteKmsKey(_))
        }
        _ => false,
    }
}

fn recovers_root(op: &GroupOp) -> bool {
    match op {
        GroupOp::Adopt(adoption) => adoption.offer.is_some(),
        GroupOp::Deliver { delivery, .. } => {
            let is_secret =
                |item: &types::groups::Item| matches!(item.subject, types::groups::Subject::RetiredSecret(..));
            delivery.stamp.is_some() || delivery.items.iter().any(is_secret)
        }
        op => matches!(op, GroupOp::Pledge(_) | GroupOp::Skip(_)),
    }
}

fn uses_kept_copy(op: &GroupOp) -> bool {
    use MoveStep::{Adopt, Cede, Discard, Inherit, Introduce, Keep, Orphan, Purge, Yield};
    let GroupOp::Move { step, .. } = op else { return false };
    matches!(
        step,
        Inherit { .. } | Introduce { .. } | Discard(_) | Cede(..) | Adopt | Orphan(_) | Yield(..) | Purge { .. } | Keep
    )
}

fn trusts_claims(change: &IdentityChange) -> bool {
    matches!(change, IdentityChange::PutRole(role) if role.web_identity.as_ref().is_some_and(|web| web.claims.is_some()))
}

/// Whether a command names a checksum algorithm that builds before [`LOGIC_WITH_MORE_CHECKSUMS`] cannot decode.
fn has_additional_checksum(op: &Op) -> bool {
    let is_new = |checksum: Option<&Checksum>| checksum.is_some_and(|checksum| checksum.algorithm.is_additional());
    let of_put = |put: &PutObject| {
        is_new(put.checksum.as_ref())
            || is_new(put.attributes.customer_key.as_ref().and_then(|key| key.checksum.as_ref()))
    };
    match op {
        Op::PutObject(put) => of_put(put),
        Op::CopyObject(copy) => is_new(copy.checksum.as_ref()),
        Op::CreateUpload(create) => create.checksum.is_some_and(|(algorithm, _)| algorithm.is_additional()),
        Op::UploadPart(part) => is_new(part.checksum.as_ref()),
        Op::CompleteUpload(complete) => {
            is_new(complete.checksum.as_ref()) || complete.parts.iter().any(|part| is_new(part.checksum.as_ref()))
        }
        Op::Transact(transact) => transact.operations.iter().any(|operation| match operation {
            Operation::Put(put) => of_put(put),
            Operation::Copy(copy) => is_new(copy.checksum.as_ref()),
            Operation::Delete { .. } => false,
        }),
        _ => false,
    }
}

/// Whether a command uses something that [`LOGIC_WITH_EXTENDED_S3`] added.
fn is_extended(op: &Op) -> bool {
    let acl = |acl: CannedAcl| matches!(acl, CannedAcl::AuthenticatedRead | CannedAcl::ObjectPublicReadWrite);
    let attributes = |given: &Attributes| {
        acl(given.acl) || given.storage_class != StorageClass::Standard || given.customer_key.is_some()
    };
    match op {
        Op::CreateBucket(create) => acl(create.acl),
        Op::ConfigureBucket(configure) => matches!(configure.change, BucketChange::Acl(given) if acl(given)),
        Op::ChangeObject(change) => matches!(change.change, ObjectChange::Acl(given) if acl(given)),
        Op::PutObject(put) => attributes(&put.attributes),
        Op::CopyObject(copy) => attributes(&copy.attributes),
        Op::CreateUpload(create) => attributes(&create.attributes),
        Op::UploadPart(part) => part.salt.is_some(),
        Op::Transact(transact) => transact.operations.iter().any(|operation| match operation {
            Operation::Put(put) => attributes(&put.attributes),
            Operation::Copy(copy) => attributes(&copy.attributes),
            Operation::Delete { .. } => false,
        }),
        _ => false,
    }
}

/// The cluster version that an operation needs, if it is part of an import.
fn needed_by_import(op: &Op) -> Option<u32> {
    let imported = match op {
        Op::PutObject(put) => put.attributes.imported.as_deref()?,
        Op::CreateUpload(create) => create.attributes.imported.as_deref()?,
        Op::ChangeObject(ChangeObject { change: ObjectChange::Import(change), .. }) => match &**change {
            ImportChange::Marker(imported) => imported,
            ImportChange::Update { .. } | ImportChange::Remove(_) => return Some(LOGIC_WITH_IMPORTS),
        },
        _ => return None,
    };
    if imported.revives {
        return Some(LOGIC_WITH_REVIVALS);
    }
    Some(if imported.source.is_some() { LOGIC_WITH_SOURCES } else { LOGIC_WITH_IMPORTS })
}

fn counts_copies(rule: &Rule) -> bool {
    rule.member_copies().is_some() || rule.min_copies.is_some()
}

/// The source of a move may be upgraded before its target, whose older members would store the rule without `min_copies`.
fn brings_counted_copies(op: &GroupOp) -> bool {
    matches!(op, GroupOp::Move { step: MoveStep::Open { rule: Some(rule), .. }, .. } if counts_copies(rule))
}

#[cfg(test)]
mod tests {
    use types::{OrderKey, ReplicaId};

    use super::*;

    #[test]
    fn a_move_brings_a_number_of_copies_only_to_an_upgraded_group() {
        let needed = |rule| {
            let step = MoveStep::Open { id: OrderKey::default(), founder: ReplicaId(1), rule: Some(rule) };
            logic_needed(&GroupOp::Move { bucket: "photos".to_owned(), step }.into())
        };
        assert_eq!(needed(Rule::MEMBERS), LOGIC_WITH_MOVES);
        assert_eq!(needed(Rule { parity: 2, ..Rule::MEMBERS }), LOGIC_WITH_SITES);
        assert_eq!(needed(Rule { min_copies: Some(1), ..Rule::MEMBERS }), LOGIC_WITH_SITES);
    }
}
