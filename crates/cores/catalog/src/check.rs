//! Checks of names, bodies and other values that need no state. Queries and commands share them.

use types::Refusal;
use types::attributes::Retention;
use types::command::{Condition, EtagMatch, PutNode};
use types::kms::{self, Envelope};
use types::limits::{
    ACCESS_KEY_LEN_MAX, BUCKET_NAME_LEN_MAX, CHUNK_LEN, ETAG_LEN_MAX, ETAGS_MAX, INLINE_BODY_LEN_MAX, KEY_LEN_MAX,
    LIFECYCLE_KEEP_MAX, OBJECT_TAGS_MAX, PARTS_MAX, PUT_LEN_MAX, RETAIN_UNTIL_MS_MAX, SEALED_KEY_LEN_MAX,
    SYSTEM_METADATA_LEN_MAX, TAG_KEY_CHARS_MAX, TAG_VALUE_CHARS_MAX, TEXT_LEN_MAX, USER_METADATA_LEN_MAX,
};
use types::object::{Body, Checksum, ChecksumAlgorithm, ChecksumKind, Metadata, Placement, SealedKey};

use crate::content;

pub(crate) type Checked = Result<(), Refusal>;

/// The rule, or the refusal that names it.
pub(crate) fn ensure(holds: bool, rule: &str) -> Checked {
    if holds { Ok(()) } else { Err(Refusal::Invalid(rule.to_owned())) }
}

/// Checks one item of a `DeleteObjects`.
pub(crate) fn delete_item(item: &types::command::DeleteItem) -> Checked {
    key(&item.key)?;
    ensure(item.source.as_deref().is_none_or(is_bucket_name), "the source of the fork is not a bucket name")?;
    if let Some(expired) = &item.expired {
        let plain = !item.bypass && item.condition == Condition::default();
        ensure(plain, "the lifecycle removes without a condition, and nothing that is locked")?;
        // The newest that a rule can keep, and the one above the version.
        let newer_max = usize::try_from(LIFECYCLE_KEEP_MAX).unwrap_or(usize::MAX).saturating_add(1);
        ensure(expired.newer.len() <= newer_max, "the lifecycle names too many newer versions")?;
    }
    condition(&item.condition)
}

pub(crate) fn node(put: &PutNode) -> Checked {
    ensure(put.member.replica.0 > 0, "nodes are numbered from 1")?;
    ensure((1..=TEXT_LEN_MAX).contains(&put.member.name.len()), "the name of the node is empty or too long")?;
    ensure(put.region.len() <= TEXT_LEN_MAX, "the region is too long")?;
    ensure(put.mesh.len() <= TEXT_LEN_MAX, "the address is too long")?;
    ensure(put.label.len() <= TEXT_LEN_MAX, "what the node is called is too long")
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

pub(crate) fn access_key(id: &str) -> Checked {
    let plain = id.bytes().all(|byte| byte.is_ascii_graphic());
    ensure((1..=ACCESS_KEY_LEN_MAX).contains(&id.len()) && plain, "an access key id has 1 to 128 visible characters")
}

/// Whether an access key could have this id at all.
pub(crate) fn is_access_key(id: &str) -> bool {
    access_key(id).is_ok()
}

pub(crate) fn part_number(number: u16) -> Checked {
    ensure((1..=PARTS_MAX).contains(&number), "a part number is between 1 and 10000")
}

/// Length and digest must be those of the bytes, or of the chunks.
pub(crate) fn body(body: &Body, len: u64, digest: &[u8; 32]) -> Checked {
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

pub(crate) fn checksum_value(checksum: &Checksum) -> Checked {
    ensure(checksum.value.len() == checksum.algorithm.value_len(), "a checksum has a wrong length")
}

pub(crate) fn whole_checksum(checksum: Option<&Checksum>) -> Checked {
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

pub(crate) fn metadata(metadata: &Metadata) -> Checked {
    let user = || metadata.user.iter().flat_map(|(name, value)| [name, value]);
    ensure(metadata.system().map(String::len).sum::<usize>() <= SYSTEM_METADATA_LEN_MAX, "the headers are too long")?;
    ensure(user().map(String::len).sum::<usize>() <= USER_METADATA_LEN_MAX, "the user metadata is too long")?;
    // A line break would let a stored header forge others in the answer.
    let clean = |text: &String| !text.chars().any(|c| c.is_control() && c != '\t');
    ensure(metadata.system().all(clean) && user().all(clean), "a header holds a control character")?;
    ensure(metadata.user.iter().all(|(name, _)| !name.is_empty()), "a user metadata name is empty")?;
    ensure(metadata.user.is_sorted_by(|a, b| a.0 < b.0), "user metadata names are not strictly rising")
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

pub(crate) fn sealed_key(key: Option<&SealedKey>) -> Checked {
    let fits = key.is_none_or(|key| (1..=SEALED_KEY_LEN_MAX).contains(&key.0.len()));
    ensure(fits, "the sealed key of the body is empty or too long")
}

pub(crate) fn envelope(Envelope { scope, wrapped, .. }: &Envelope) -> Checked {
    ensure(kms::is_key_name(&scope.name) && kms::is_key_name(scope.service_key()), kms::KEY_NAME_RULE)?;
    let context_len: usize = scope.context.iter().map(|(name, value)| name.len() + value.len() + 1).sum();
    ensure(
        is_bucket_name(&scope.bucket) && context_len <= kms::CONTEXT_LEN_MAX,
        "the encryption context is malformed",
    )?;
    ensure((1..=kms::WRAPPED_LEN_MAX).contains(&wrapped.len()), "the wrapped key is empty or too long")
}

/// A version must not name a KMS key while the cluster key alone opens its body.
pub(crate) fn locked_key(envelope: Option<&Envelope>, key: Option<&SealedKey>) -> Checked {
    ensure(envelope.is_none() || key.is_some_and(SealedKey::is_locked), "the body is not encrypted with its KMS key")
}

/// On what is written: times of the copy source have no place in it, and would be ignored silently.
pub(crate) fn condition(condition: &Condition) -> Checked {
    let no_times = condition.if_modified_since.is_none() && condition.if_unmodified_since.is_none();
    ensure(no_times, "a write has no condition on when its key was modified")?;
    entity_tags(condition)
}

pub(crate) fn source_condition(condition: &Condition) -> Checked {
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
