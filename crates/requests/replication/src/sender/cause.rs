//! Decides what a change in the ledger allows the sender to do to the copy.

use node::watch::{Change, ChangeKind};
use types::command::VersionSelector;
use types::fact::FactKind;
use types::replication::{Authority, Basis};

use crate::sync::Cause;

/// `None` for a change that cannot affect the copy. `has_same_name` says that the copy's bucket could be the source of an import.
pub(super) fn of(change: &Change, basis: &Basis, has_same_name: bool) -> Option<Cause> {
    let is_of_older_version = match (change.version, change.predecessor) {
        (Some(VersionSelector::Id(version)), Some(current)) => version != current,
        _ => false,
    };
    let is_write = matches!(change.kind, ChangeKind::Create | ChangeKind::Overwrite | ChangeKind::DeleteMarker);
    // The rules of that time may not have passed the deletion on.
    let is_before_rules = change.order.timestamp < basis.rules.timestamp;
    let authority = match change.kind {
        ChangeKind::Attributes if matches!(change.attribute, Some("retention" | "legal-hold" | "acl")) => return None,
        ChangeKind::Remove if is_of_older_version => return None,
        // A restore brings an old version back, and the copy may have kept a later one.
        ChangeKind::Create if change.is_import => Authority::Careful,
        ChangeKind::Create | ChangeKind::Overwrite | ChangeKind::Attributes => Authority::Normal,
        _ if is_before_rules => Authority::Careful,
        ChangeKind::DeleteMarker => Authority::Normal,
        _ if !basis.deletions || (change.is_import && has_same_name) => Authority::Careful,
        // An imported version that a client's removal uncovers is no longer the current one in the copy.
        ChangeKind::Remove if !(change.is_expiry || change.is_import) => Authority::Forced,
        ChangeKind::Delete | ChangeKind::Remove => Authority::Normal,
    };
    let sets_tags = change.kind == ChangeKind::Attributes;
    Some(Cause {
        written: is_write.then_some(change.order),
        // A rollback or the detaching of a fork creates keys whose objects the copy may have already.
        is_new: change.kind == ChangeKind::Create && change.operation != FactKind::Copy,
        sets_tags,
        is_indirect: change.is_expiry || change.is_import || sets_tags,
        // A deletion that is not passed on can leave the last copy of a version there.
        may_be_held: authority == Authority::Careful && change.kind != ChangeKind::Create,
        ..Cause::of(authority)
    })
}
