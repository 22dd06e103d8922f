//! Whether a command keeps the rules that need no state. Commands come from other nodes, so whatever a
//! gateway has checked is checked again; what fails is refused as [`Refusal::Invalid`] and changes nothing.

use types::Refusal;
use types::attributes::{Attributes, BucketChange, ObjectChange, Retention};
use types::command::{
    AdmitNode, Command, CompleteUpload, Condition, CopyObject, EtagMatch, Genesis, Holders, Op, PutNode, PutObject,
    PutZone, Versioning,
};
use types::limits::{
    ACCESS_KEY_LEN_MAX, BUCKET_DOCUMENT_LEN_MAX, BUCKET_NAME_LEN_MAX, CHUNK_LEN, DELETE_ITEMS_MAX, EPOCH_LEN_MAX,
    ERASE_ENTRIES_MAX, ETAG_LEN_MAX, ETAGS_MAX, INLINE_BODY_LEN_MAX, JUDGED_MAX, KEY_LEN_MAX, LIFECYCLE_KEEP_MAX,
    MEMBERS_MAX, OBJECT_TAGS_MAX, PARTS_MAX, PUT_LEN_MAX, REQUEST_ID_LEN_MAX, RETAIN_UNTIL_MS_MAX, RETENTION_DAYS_MAX,
    SEALED_KEY_LEN_MAX, SEALED_LEN_MAX, SYSTEM_METADATA_LEN_MAX, TAG_KEY_CHARS_MAX, TAG_VALUE_CHARS_MAX, TEXT_LEN_MAX,
    TRANSACTION_COMPARES_MAX, TRANSACTION_LEN_MAX, TRANSACTION_OPERATIONS_MAX, USER_METADATA_LEN_MAX, ZONE_LEN_MAX,
};
use types::object::{Body, Checksum, ChecksumAlgorithm, ChecksumKind, Metadata, Placement, SealedKey};
use types::transaction::{Operation, Transact};

use crate::logic::principal_len_max;
use crate::{content, import, lifecycle};

type Checked = Result<(), Refusal>;

/// The rule, or the refusal that names it.
pub(crate) fn ensure(holds: bool, rule: &str) -> Checked {
    if holds { Ok(()) } else { Err(Refusal::Invalid(rule.to_owned())) }
}

/// Checks all but the items of a `DeleteObjects`, which stand or fall one by one ([`delete_item`]).
pub(crate) fn command(command: &Command) -> Checked {
    ensure(command.principal.len() <= principal_len_max(command), "the principal is too long")?;
    if let Some(request) = &command.request {
        ensure((1..=REQUEST_ID_LEN_MAX).contains(&request.id.len()), "the request id is empty or too long")?;
    }
    let buckets = || command.judged.iter().filter(|judged| !judged.is_identity());
    ensure(buckets().count() <= JUDGED_MAX, "the command was judged by too many buckets")?;
    ensure(buckets().all(|judged| is_bucket_name(&judged.bucket)), "it was judged by what is no bucket")?;
    // A session depends on its role, and on the access key that assumed the role.
    ensure(command.judged.len() - buckets().count() <= 2, "the command names more than two identities")?;
    match &command.op {
        Op::Genesis(genesis) => first_configuration(genesis),
        Op::CreateBucket(create) => {
            bucket_name(&create.bucket)?;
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
            key(&create.key)?;
            metadata(&create.metadata)?;
            attributes(&create.attributes)?;
            create.checksum.map_or(Ok(()), |(algorithm, kind)| multipart_checksum(algorithm, kind))
        }
        Op::UploadPart(part) => {
            key(&part.key)?;
            part_number(part.number)?;
            body(&part.body, part.len, &part.digest)?;
            sealed_key(part.sealed_key.as_ref())?;
            whole_checksum(part.checksum.as_ref())
        }
        Op::CompleteUpload(request) => complete(request),
        Op::AbortUpload(abort) => key(&abort.key),
        Op::Autopilot(op) => crate::autopilot::check(op),
        Op::History(op) => crate::ops::history::check(op),
        Op::Group(op) => crate::ops::groups::check(op),
        Op::Notify(op) => crate::notify::check(op),
        Op::PutAccessKey(put) => {
            access_key(&put.access_key)?;
            ensure((1..=SEALED_LEN_MAX).contains(&put.sealed.len()), "the sealed secret is empty or too long")?;
            ensure(put.description.len() <= TEXT_LEN_MAX, "the description is too long")
        }
        Op::DeleteAccessKey(delete) => access_key(&delete.access_key),
        // `ops::identity` checks each change before it reads a row.
        Op::ChangeIdentity(_) => Ok(()),
        Op::PutNode(put) => node(put),
        Op::AdmitNode(admit) => newcomer(admit),
        Op::Barrier | Op::Operate(_) | Op::Batch(_) => Ok(()),
        Op::BeginEpoch(begin) => {
            ensure((1..=EPOCH_LEN_MAX).contains(&begin.membership.len()), "the epoch is empty or too long")?;
            ensure((1..=MEMBERS_MAX).contains(&begin.members.len()), "a group has between 1 and 32 members")
        }
        Op::PutZone(put) => zone(put),
        Op::ConfigureStorage(configure) => crate::ops::storage::check(configure, command.logic),
        Op::ConfigureBucket(configure) => bucket_change(&configure.change),
        Op::ChangeObject(change) => {
            key(&change.key)?;
            object_change(&change.change)
        }
        Op::Transact(transact) => transaction(transact),
        Op::Erase(erase) => {
            key(&erase.key)?;
            let Some(told) = &erase.told else { return Ok(()) };
            ensure(told.entries.len() <= ERASE_ENTRIES_MAX, "at most 1000 entries can be forgotten at once")?;
            ensure(told.entries.is_sorted_by(|a, b| a < b), "the entries to forget are not in rising order")
        }
    }
}

fn put(put: &PutObject) -> Checked {
    key(&put.key)?;
    body(&put.body, put.len, &put.digest)?;
    whole_checksum(put.checksum.as_ref())?;
    metadata(&put.metadata)?;
    attributes(&put.attributes)?;
    sealed_key(put.sealed_key.as_ref())?;
    condition(&put.condition)
}

fn transaction(transact: &Transact) -> Checked {
    ensure(transact.compares.len() <= TRANSACTION_COMPARES_MAX, "a transaction has at most 128 compares")?;
    let count = (1..=TRANSACTION_OPERATIONS_MAX).contains(&transact.operations.len());
    ensure(count, "a transaction has between 1 and 128 operations")?;
    for compare in &transact.compares {
        key(&compare.key)?;
        condition(&compare.condition)?;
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
                delete_item(item)?;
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

/// Checks one item of a `DeleteObjects`.
pub(crate) fn delete_item(item: &types::command::DeleteItem) -> Checked {
    key(&item.key)?;
    if let Some(expired) = &item.expired {
        let plain = !item.bypass && item.condition == Condition::default();
        ensure(plain, "the lifecycle removes without a condition, and nothing that is locked")?;
        // The newest that a rule can keep, and the one above the version.
        let newer_max = usize::try_from(LIFECYCLE_KEEP_MAX).unwrap_or(usize::MAX).saturating_add(1);
        ensure(expired.newer.len() <= newer_max, "the lifecycle names too many newer versions")?;
    }
    condition(&item.condition)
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

pub(crate) fn node(put: &PutNode) -> Checked {
    ensure(put.member.replica.0 > 0, "nodes are numbered from 1")?;
    ensure((1..=TEXT_LEN_MAX).contains(&put.member.name.len()), "the name of the node is empty or too long")?;
    ensure(put.region.len() <= TEXT_LEN_MAX, "the region is too long")?;
    ensure(put.mesh.len() <= TEXT_LEN_MAX, "the address is too long")?;
    ensure(put.label.len() <= TEXT_LEN_MAX, "what the node is called is too long")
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

/// What any name must keep, so that rows cannot be confused; AWS's further rules are the gateway's.
pub(crate) fn bucket_name(name: &str) -> Checked {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'.' || byte == b'-';
    ensure(
        (3..=BUCKET_NAME_LEN_MAX).contains(&name.len()) && name.bytes().all(allowed),
        "a bucket name has 3 to 63 lower-case letters, digits, dots and hyphens",
    )
}

/// Whether rows may be looked up by this name at all: no bucket has another.
#[must_use]
pub fn is_bucket_name(name: &str) -> bool {
    bucket_name(name).is_ok()
}

pub(crate) fn key(key: &str) -> Checked {
    ensure((1..=KEY_LEN_MAX).contains(&key.len()), "a key has 1 to 1024 bytes")
}

fn access_key(id: &str) -> Checked {
    let plain = id.bytes().all(|byte| byte.is_ascii_graphic());
    ensure((1..=ACCESS_KEY_LEN_MAX).contains(&id.len()) && plain, "an access key id has 1 to 128 visible characters")
}

/// Whether an access key could have this id at all.
pub(crate) fn is_access_key(id: &str) -> bool {
    access_key(id).is_ok()
}

fn part_number(number: u16) -> Checked {
    ensure((1..=PARTS_MAX).contains(&number), "a part number is between 1 and 10000")
}

/// Length and digest must be those of the bytes, or of the chunks.
fn body(body: &Body, len: u64, digest: &[u8; 32]) -> Checked {
    match body {
        Body::Inline(bytes) => {
            ensure(bytes.len() <= INLINE_BODY_LEN_MAX, "the inline body is too long")?;
            ensure(bytes.len() as u64 == len, "the length is not that of the body")?;
            ensure(blake3::hash(bytes).as_bytes() == digest, "the digest is not that of the body")
        }
        Body::Placed(placement) => {
            chunks(placement)?;
            ensure(placement.len() == len, "the length is not that of the chunks")?;
            ensure(len <= PUT_LEN_MAX, "the body is over 5 GiB")?;
            ensure(content::digest(placement.chunks.iter().copied()) == *digest, "the digest is not that of the chunks")
        }
    }
}

fn chunks(placement: &Placement) -> Checked {
    let full = |len: u32| usize::try_from(len).is_ok_and(|len| len == CHUNK_LEN);
    let Some((last, before)) = placement.chunks.split_last() else {
        return Err(Refusal::Invalid("a placed body has no chunk".to_owned()));
    };
    let fits = (1..=CHUNK_LEN).contains(&usize::try_from(last.len).unwrap_or(usize::MAX));
    ensure(fits && before.iter().all(|chunk| full(chunk.len)), "a chunk has a wrong length")
}

fn checksum_value(checksum: &Checksum) -> Checked {
    ensure(checksum.value.len() == checksum.algorithm.value_len(), "a checksum has a wrong length")
}

fn whole_checksum(checksum: Option<&Checksum>) -> Checked {
    let Some(checksum) = checksum else { return Ok(()) };
    ensure(checksum.kind == ChecksumKind::FullObject, "only a multipart object has a composite checksum")?;
    checksum_value(checksum)
}

/// AWS: a CRC of parts can be combined into that of the whole, a hash cannot; CRC-64 is of the whole only.
pub(crate) fn multipart_checksum(algorithm: ChecksumAlgorithm, kind: ChecksumKind) -> Checked {
    let fits = match kind {
        ChecksumKind::FullObject => algorithm.is_crc(),
        ChecksumKind::Composite => algorithm != ChecksumAlgorithm::Crc64Nvme,
    };
    ensure(fits, "this checksum algorithm is not of this kind in a multipart upload")
}

fn metadata(metadata: &Metadata) -> Checked {
    let user = || metadata.user.iter().flat_map(|(name, value)| [name, value]);
    ensure(metadata.system().map(String::len).sum::<usize>() <= SYSTEM_METADATA_LEN_MAX, "the headers are too long")?;
    ensure(user().map(String::len).sum::<usize>() <= USER_METADATA_LEN_MAX, "the user metadata is too long")?;
    // A line break would let a stored header forge others in the answer.
    let clean = |text: &String| !text.chars().any(|c| c.is_control() && c != '\t');
    ensure(metadata.system().all(clean) && user().all(clean), "a header holds a control character")?;
    ensure(metadata.user.iter().all(|(name, _)| !name.is_empty()), "a user metadata name is empty")?;
    ensure(metadata.user.is_sorted_by(|a, b| a.0 < b.0), "user metadata names are not strictly rising")
}

fn attributes(attributes: &Attributes) -> Checked {
    tags(&attributes.tags)?;
    attributes.imported.as_deref().map_or(Ok(()), import::check_imported)?;
    whole_checksum(attributes.customer_key.as_ref().and_then(|key| key.checksum.as_ref()))?;
    retention(attributes.retention)
}

pub(crate) fn retention(retention: Option<Retention>) -> Checked {
    let fits = retention.is_none_or(|retention| retention.until_ms <= RETAIN_UNTIL_MS_MAX);
    ensure(fits, "an object is kept until the year 9999 at the latest")
}

/// The tags of an object. What S3 allows in them beside their length is the gateway's to check.
pub(crate) fn tags(tags: &[(String, String)]) -> Checked {
    ensure(tags.len() <= OBJECT_TAGS_MAX, "an object has at most 10 tags")?;
    ensure(tags.is_sorted_by(|a, b| a.0 < b.0), "the keys of tags are not strictly rising")?;
    let fits = |(key, value): &(String, String)| {
        (1..=TAG_KEY_CHARS_MAX).contains(&key.chars().count()) && value.chars().count() <= TAG_VALUE_CHARS_MAX
    };
    ensure(tags.iter().all(fits), "a tag has a key of 1 to 128 characters and a value of at most 256")
}

fn sealed_key(key: Option<&SealedKey>) -> Checked {
    let fits = key.is_none_or(|key| (1..=SEALED_KEY_LEN_MAX).contains(&key.0.len()));
    ensure(fits, "the sealed key of the body is empty or too long")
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
        BucketChange::InlineLimit(len) => {
            ensure(len.is_none_or(|len| len as usize <= INLINE_BODY_LEN_MAX), "the inline limit is over 128 KiB")
        }
        BucketChange::Document(_, Some(document)) => {
            ensure((1..=BUCKET_DOCUMENT_LEN_MAX).contains(&document.0.len()), "the document is empty or too long")
        }
        BucketChange::Lifecycle(Some(rules)) => lifecycle::check(rules),
        BucketChange::Notifications(rules) => crate::notify::check_rules(rules),
        BucketChange::Lock(rule) => {
            let fits = rule.default.is_none_or(|default| (1..=RETENTION_DAYS_MAX).contains(&default.period.days()));
            ensure(fits, "a default retention is between a day and 100 years long")
        }
    }
}

fn object_change(change: &ObjectChange) -> Checked {
    match change {
        ObjectChange::Tags(given) => tags(given),
        ObjectChange::Retention { retention: given, .. } => retention(*given),
        ObjectChange::LegalHold(_) | ObjectChange::Acl(_) => Ok(()),
        ObjectChange::Import(change) => import::check_change(change),
    }
}

/// On what is written: times of the copy source have no place in it, and would be ignored silently.
fn condition(condition: &Condition) -> Checked {
    let no_times = condition.if_modified_since.is_none() && condition.if_unmodified_since.is_none();
    ensure(no_times, "a write has no condition on when its key was modified")?;
    entity_tags(condition)
}

fn source_condition(condition: &Condition) -> Checked {
    let no_others = condition.if_size.is_none() && condition.if_modified_at.is_none() && condition.if_version.is_none();
    ensure(no_others, "the source of a copy has conditions on tags and times only")?;
    entity_tags(condition)
}

fn entity_tags(condition: &Condition) -> Checked {
    for tags in [&condition.if_match, &condition.if_none_match].into_iter().flatten() {
        if let EtagMatch::OneOf(tags) = tags {
            ensure((1..=ETAGS_MAX).contains(&tags.len()), "a condition names between 1 and 64 entity tags")?;
            ensure(tags.iter().all(|tag| tag.len() <= ETAG_LEN_MAX), "an entity tag is too long")?;
        }
    }
    Ok(())
}

fn copy(copy: &CopyObject) -> Checked {
    key(&copy.key)?;
    key(&copy.source.key)?;
    copy.metadata.as_ref().map_or(Ok(()), metadata)?;
    attributes(&copy.attributes)?;
    ensure(copy.attributes.imported.is_none(), "a copy cannot import")?;
    ensure(copy.attributes.customer_key.is_none(), "a copy that shares its body cannot have a customer's key")?;
    ensure(
        copy.replaces_tags || copy.attributes.tags.is_empty(),
        "tags are given, and those of the source are to be copied",
    )?;
    condition(&copy.condition)?;
    source_condition(&copy.source.condition)?;
    whole_checksum(copy.checksum.as_ref())?;
    ensure(copy.checksum.is_none() || copy.expect.is_some(), "a computed checksum names the content it is of")?;
    let Some(anew) = &copy.anew else { return Ok(()) };
    body(&anew.body, anew.body.len(), &anew.digest)?;
    sealed_key(Some(&anew.sealed_key))?;
    ensure(copy.checksum.is_some(), "a body that was written anew has a checksum, and names the content it is of")
}

fn complete(complete: &CompleteUpload) -> Checked {
    key(&complete.key)?;
    condition(&complete.condition)?;
    ensure((1..=usize::from(PARTS_MAX)).contains(&complete.parts.len()), "an upload has between 1 and 10000 parts")?;
    for part in &complete.parts {
        part_number(part.number)?;
        ensure(part.etag.len() <= ETAG_LEN_MAX, "an entity tag is too long")?;
        part.checksum.as_ref().map_or(Ok(()), checksum_value)?;
    }
    complete.checksum.as_ref().map_or(Ok(()), checksum_value)
}
