//! Whether a command keeps the rules that need no state. Commands come from other nodes, so whatever a
//! gateway has checked is checked again; what fails is refused as [`Refusal::Invalid`] and changes nothing.

use types::Refusal;
use types::attributes::{Attributes, BucketChange, ObjectChange};
use types::command::{
    AdmitNode, Command, CompleteUpload, Condition, CopyObject, Genesis, Holders, Op, PutObject, PutZone, Versioning,
};
use types::limits::{
    BUCKET_DOCUMENT_LEN_MAX, DELETE_ITEMS_MAX, EPOCH_LEN_MAX, ERASE_ENTRIES_MAX, ETAG_LEN_MAX, INLINE_BODY_LEN_MAX,
    JUDGED_MAX, MEMBERS_MAX, PARTS_MAX, REQUEST_ID_LEN_MAX, RETENTION_DAYS_MAX, SEALED_LEN_MAX, TEXT_LEN_MAX,
    TRANSACTION_COMPARES_MAX, TRANSACTION_LEN_MAX, TRANSACTION_OPERATIONS_MAX, ZONE_LEN_MAX,
};
use types::object::Body;
use types::transaction::{Operation, Transact};

use super::seen_tags;
use crate::check::{self, Checked, ensure};
use crate::{lifecycle, logic, ops};

/// Checks all but the items of a `DeleteObjects`, which stand or fall one by one ([`check::delete_item`]).
pub(super) fn command(command: &Command) -> Checked {
    ensure(command.principal.len() <= logic::principal_len_max(command), "the principal is too long")?;
    if let Some(request) = &command.request {
        ensure((1..=REQUEST_ID_LEN_MAX).contains(&request.id.len()), "the request id is empty or too long")?;
    }
    let buckets = || command.judged.iter().filter(|judged| !judged.is_identity());
    ensure(buckets().count() <= JUDGED_MAX, "the command was judged by too many buckets")?;
    ensure(buckets().all(|judged| check::is_bucket_name(&judged.bucket)), "it was judged by what is no bucket")?;
    // A session depends on its role, and on the access key that assumed the role.
    ensure(command.judged.len() - buckets().count() <= 2, "the command names more than two identities")?;
    seen_tags::check(command)?;
    match &command.op {
        Op::Genesis(genesis) => first_configuration(genesis),
        Op::CreateBucket(create) => {
            check::bucket_name(&create.bucket)?;
            ensure(create.unreachable.len() <= types::groups::GROUPS_MAX, "a cluster has at most 64 groups")?;
            ensure(create.region.as_ref().is_none_or(|region| region.len() <= TEXT_LEN_MAX), "the region is too long")
        }
        Op::DeleteBucket(_) => Ok(()),
        Op::SetVersioning(set) => ensure(set.versioning != Versioning::Off, "versioning cannot be turned off again"),
        Op::PutObject(request) => put(request),
        Op::DeleteObjects(delete) => ensure(
            (1..=DELETE_ITEMS_MAX).contains(&delete.items.len()),
            "between 1 and 1000 keys can be deleted at once",
        ),
        Op::CopyObject(request) => copy(request),
        Op::CreateUpload(create) => {
            check::key(&create.key)?;
            check::metadata(&create.metadata)?;
            attributes(&create.attributes)?;
            create.checksum.map_or(Ok(()), |(algorithm, kind)| check::multipart_checksum(algorithm, kind))
        }
        Op::UploadPart(part) => {
            check::key(&part.key)?;
            check::part_number(part.number)?;
            check::body(&part.body, part.len, &part.digest)?;
            check::sealed_key(part.sealed_key.as_ref())?;
            check::whole_checksum(part.checksum.as_ref())
        }
        Op::CompleteUpload(request) => complete(request),
        Op::AbortUpload(abort) => check::key(&abort.key),
        Op::Autopilot(op) => ops::autopilot::check(op),
        Op::History(op) => ops::history::check(op),
        Op::Group(op) => ops::groups::check(op),
        Op::Notify(op) => ops::notify::check(op),
        Op::PutAccessKey(put) => {
            check::access_key(&put.access_key)?;
            ensure((1..=SEALED_LEN_MAX).contains(&put.sealed.len()), "the sealed secret is empty or too long")?;
            ensure(put.description.len() <= TEXT_LEN_MAX, "the description is too long")
        }
        Op::DeleteAccessKey(delete) => check::access_key(&delete.access_key),
        // `ops::identity` checks each change before it reads a row.
        Op::ChangeIdentity(_) => Ok(()),
        Op::PutNode(put) => check::node(put),
        Op::AdmitNode(admit) => newcomer(admit),
        Op::Barrier | Op::Operate(_) | Op::Batch(_) => Ok(()),
        Op::BeginEpoch(begin) => {
            ensure((1..=EPOCH_LEN_MAX).contains(&begin.membership.len()), "the epoch is empty or too long")?;
            ensure((1..=MEMBERS_MAX).contains(&begin.members.len()), "a group has between 1 and 32 members")
        }
        Op::PutZone(put) => zone(put),
        Op::ConfigureStorage(configure) => ops::storage::check(configure, command.logic),
        Op::ConfigureBucket(configure) => bucket_change(&configure.change),
        Op::ChangeObject(change) => {
            check::key(&change.key)?;
            object_change(&change.change)
        }
        Op::Transact(transact) => transaction(transact),
        Op::Erase(erase) => {
            check::key(&erase.key)?;
            let Some(told) = &erase.told else { return Ok(()) };
            ensure(told.entries.len() <= ERASE_ENTRIES_MAX, "at most 1000 entries can be forgotten at once")?;
            ensure(told.entries.is_sorted_by(|a, b| a < b), "the entries to forget are not in rising order")
        }
    }
}

/// Row keys hold bucket names, so a name that no bucket can have is looked up nowhere.
pub(super) fn named_bucket(op: &Op) -> Result<(), Refusal> {
    let possible = match op {
        // Its own check says more of a name.
        Op::Genesis(_)
        | Op::CreateBucket(_)
        | Op::PutAccessKey(_)
        | Op::DeleteAccessKey(_)
        | Op::ChangeIdentity(_)
        | Op::PutNode(_)
        | Op::Operate(_)
        | Op::AdmitNode(_)
        | Op::Barrier
        | Op::BeginEpoch(_)
        | Op::ConfigureStorage(_)
        | Op::PutZone(_) => true,
        Op::ConfigureBucket(op) => check::is_bucket_name(&op.bucket),
        Op::ChangeObject(op) => check::is_bucket_name(&op.bucket),
        Op::Erase(op) => check::is_bucket_name(&op.bucket),
        Op::DeleteBucket(op) => check::is_bucket_name(&op.bucket),
        Op::SetVersioning(op) => check::is_bucket_name(&op.bucket),
        Op::PutObject(op) => check::is_bucket_name(&op.bucket),
        Op::DeleteObjects(op) => check::is_bucket_name(&op.bucket),
        Op::CopyObject(op) => check::is_bucket_name(&op.bucket) && check::is_bucket_name(&op.source.bucket),
        Op::CreateUpload(op) => check::is_bucket_name(&op.bucket),
        Op::Autopilot(_) | Op::Batch(_) | Op::Notify(_) | Op::History(_) | Op::Group(_) => true,
        Op::UploadPart(op) => check::is_bucket_name(&op.bucket),
        Op::CompleteUpload(op) => check::is_bucket_name(&op.bucket),
        Op::AbortUpload(op) => check::is_bucket_name(&op.bucket),
        Op::Transact(op) => op.keys().all(|(bucket, _)| check::is_bucket_name(bucket)),
    };
    if possible { Ok(()) } else { Err(Refusal::NoSuchBucket) }
}

fn put(put: &PutObject) -> Checked {
    check::key(&put.key)?;
    check::body(&put.body, put.len, &put.digest)?;
    check::whole_checksum(put.checksum.as_ref())?;
    check::metadata(&put.metadata)?;
    attributes(&put.attributes)?;
    check::sealed_key(put.sealed_key.as_ref())?;
    check::locked_key(put.attributes.kms.as_deref(), put.sealed_key.as_ref())?;
    check::condition(&put.condition)
}

fn transaction(transact: &Transact) -> Checked {
    ensure(transact.compares.len() <= TRANSACTION_COMPARES_MAX, "a transaction has at most 128 compares")?;
    let count = (1..=TRANSACTION_OPERATIONS_MAX).contains(&transact.operations.len());
    ensure(count, "a transaction has between 1 and 128 operations")?;
    for compare in &transact.compares {
        check::key(&compare.key)?;
        check::condition(&compare.condition)?;
    }
    let mut len = 0;
    for operation in &transact.operations {
        let conditions = match operation {
            Operation::Put(request) => {
                put(request)?;
                ensure(request.attributes.imported.is_none(), "a transaction cannot import")?;
                if let Body::Inline(bytes) = &request.body {
                    len += bytes.len();
                }
                [Some(&request.condition), None]
            }
            Operation::Delete { item, .. } => {
                check::delete_item(item)?;
                ensure(item.expired.is_none(), "the lifecycle has no part in transactions")?;
                [Some(&item.condition), None]
            }
            Operation::Copy(request) => {
                copy(request)?;
                [Some(&request.condition), Some(&request.source.condition)]
            }
        };
        let is_free = conditions.into_iter().flatten().all(|condition| *condition == Condition::default());
        ensure(is_free, "the conditions of a transaction are its compares")?;
    }
    ensure(len <= TRANSACTION_LEN_MAX, "the bodies of a transaction are over 1 MiB together")
}

fn first_configuration(genesis: &Genesis) -> Checked {
    ensure((1..=TEXT_LEN_MAX).contains(&genesis.origin.len()), "the origin is empty or too long")?;
    ensure((1..=MEMBERS_MAX).contains(&genesis.members.len()), "a group has between 1 and 32 members")?;
    ensure(genesis.members.is_sorted_by(|a, b| a.replica < b.replica), "the members are not in rising order")?;
    let named = genesis.members.iter().all(|member| (1..=TEXT_LEN_MAX).contains(&member.name.len()));
    ensure(named, "the name of a member is empty or too long")?;
    let quorum = usize::try_from(genesis.quorum).unwrap_or(usize::MAX);
    ensure((1..=genesis.members.len()).contains(&quorum), "the quorum is not between 1 and the number of members")
}

fn zone(put: &PutZone) -> Checked {
    ensure(put.zone.len() <= ZONE_LEN_MAX, "a zone has at most 1088 bytes")?;
    ensure(put.home.is_none_or(|home| home.0 > 0), "nodes are numbered from 1")?;
    let Holders::These(these) = &put.holders else { return Ok(()) };
    ensure((1..=MEMBERS_MAX).contains(&these.len()), "between 1 and 32 members hold a lease, or nobody, or everyone")?;
    ensure(these.is_sorted_by(|a, b| a < b), "the holders are not in rising order")
}

fn newcomer(admit: &AdmitNode) -> Checked {
    ensure(admit.region.len() <= TEXT_LEN_MAX, "the region is too long")?;
    ensure(admit.mesh.len() <= TEXT_LEN_MAX, "the address is too long")?;
    ensure((1..=TEXT_LEN_MAX).contains(&admit.label.len()), "what the node is called is empty or too long")
}

fn attributes(attributes: &Attributes) -> Checked {
    check::tags(&attributes.tags)?;
    attributes.kms.as_deref().map_or(Ok(()), check::envelope)?;
    attributes.imported.as_deref().map_or(Ok(()), ops::import::check_imported)?;
    check::whole_checksum(attributes.customer_key.as_ref().and_then(|key| key.checksum.as_ref()))?;
    check::retention(attributes.retention)
}

fn bucket_change(change: &BucketChange) -> Checked {
    match change {
        BucketChange::Document(_, None)
        | BucketChange::Lifecycle(None)
        | BucketChange::Encrypted(_)
        | BucketChange::Inert(..)
        | BucketChange::IgnoreLeadingSlash(_)
        | BucketChange::Acl(_)
        | BucketChange::Quota(_)
        | BucketChange::Ownership(_) => Ok(()),
        BucketChange::KmsKey(name) => ensure(types::kms::is_key_name(name), types::kms::KEY_NAME_RULE),
        BucketChange::InlineLimit(len) => {
            ensure(len.is_none_or(|len| len as usize <= INLINE_BODY_LEN_MAX), "the inline limit is over 128 KiB")
        }
        BucketChange::Document(_, Some(document)) => {
            ensure((1..=BUCKET_DOCUMENT_LEN_MAX).contains(&document.0.len()), "the document is empty or too long")
        }
        BucketChange::Lifecycle(Some(rules)) => lifecycle::check(rules),
        BucketChange::Notifications(rules) => ops::notify::check_rules(rules),
        BucketChange::Replication(rules) => rules.as_ref().map_or(Ok(()), ops::replication::check_rules),
        BucketChange::Lock(rule) => {
            let fits = rule.default.is_none_or(|default| (1..=RETENTION_DAYS_MAX).contains(&default.period.days()));
            ensure(fits, "a default retention is between a day and 100 years long")
        }
    }
}

fn object_change(change: &ObjectChange) -> Checked {
    match change {
        ObjectChange::Tags(given) => check::tags(given),
        ObjectChange::Retention { retention: given, .. } => check::retention(*given),
        ObjectChange::LegalHold(_) | ObjectChange::Acl(_) => Ok(()),
        ObjectChange::Import(change) => ops::import::check_change(change),
    }
}

fn copy(copy: &CopyObject) -> Checked {
    check::key(&copy.key)?;
    check::key(&copy.source.key)?;
    copy.metadata.as_ref().map_or(Ok(()), check::metadata)?;
    attributes(&copy.attributes)?;
    ensure(copy.attributes.imported.is_none(), "a copy cannot import")?;
    ensure(copy.attributes.customer_key.is_none(), "a copy that shares its body cannot have a customer's key")?;
    ensure(
        copy.replaces_tags || copy.attributes.tags.is_empty(),
        "tags are given, and those of the source are to be copied",
    )?;
    check::condition(&copy.condition)?;
    check::source_condition(&copy.source.condition)?;
    check::whole_checksum(copy.checksum.as_ref())?;
    ensure(copy.checksum.is_none() || copy.expect.is_some(), "a computed checksum names the content it is of")?;
    let Some(anew) = &copy.anew else { return Ok(()) };
    check::body(&anew.body, anew.body.len(), &anew.digest)?;
    check::sealed_key(Some(&anew.sealed_key))?;
    check::locked_key(copy.attributes.kms.as_deref(), Some(&anew.sealed_key))?;
    ensure(copy.checksum.is_some(), "a body that was written anew has a checksum, and names the content it is of")
}

fn complete(complete: &CompleteUpload) -> Checked {
    check::key(&complete.key)?;
    check::condition(&complete.condition)?;
    ensure((1..=usize::from(PARTS_MAX)).contains(&complete.parts.len()), "an upload has between 1 and 10000 parts")?;
    for part in &complete.parts {
        check::part_number(part.number)?;
        ensure(part.etag.len() <= ETAG_LEN_MAX, "an entity tag is too long")?;
        part.checksum.as_ref().map_or(Ok(()), check::checksum_value)?;
    }
    complete.checksum.as_ref().map_or(Ok(()), check::checksum_value)
}
