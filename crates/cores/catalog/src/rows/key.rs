//! Keys of the rows. Byte order is listing order; `docs/internals/formats/catalog.md` has every layout.
//!
//! A bucket name holds no NUL, so a NUL ends it. An object key may hold any character, NUL too: it either
//! comes last, or is escaped (`00` becomes `00 ff`) and ended by `00 00`, which keeps the order.

pub(crate) mod groups;
pub(crate) mod history;
pub(crate) mod moves;
mod names;

pub(crate) use names::{foreign, read_object, read_upload};

use types::attributes::DocumentKind;
use types::object::PlacementId;
use types::state::ReadError;
use types::{OrderKey, ReplicaId, Slot};

use names::{StackKey, escape_onto, escaped, in_bucket, read_escaped, text};

const GENESIS: u8 = b'g';
const NODE: u8 = b'n';
const EPOCH: u8 = b'e';
const ZONE: u8 = b'z';
const STORAGE: u8 = b'V';
const RULE: u8 = b'P';
const TOKEN: u8 = b't';
const MAINTENANCE: u8 = b'm';
const QKD: u8 = b'D';
const REVOKED_TOKEN: u8 = b'y';
const ERASING: u8 = b'q';
const ERASURE: u8 = b'x';
const BUCKET: u8 = b'b';
const DOCUMENT: u8 = b'f';
const LIFECYCLE: u8 = b'l';
const ACCESS_KEY: u8 = b'k';
const LIMITED_KEY: u8 = b'K';
const DISABLED_KEY: u8 = b'd';
const RETIRED_SECRET: u8 = b'J';
const RETAINED_QUOTA: u8 = b'Q';
const ROLE: u8 = b'R';
const KMS_KEY: u8 = b'W';
const ROTATION: u8 = b'C';
const OBJECT: u8 = b'o';
const VERSION: u8 = b'v';
const UPLOAD: u8 = b'u';
const PART: u8 = b'p';
const INDEX: u8 = b'i';
const REFERENCE: u8 = b'r';
const WINDOW: u8 = b'w';
const SHARED_WINDOW: u8 = b's';
const FORWARDED: u8 = b'f';
const COMPLETED: u8 = b'c';
const CHANGED: u8 = b'm';
const ERASED: u8 = b'e';

/// Length of a key in [`types::state::Table::Bodies`]: the order key of the write, then the part number (0 for what is no
/// part).
pub const BODY_KEY_LEN: usize = OrderKey::LEN + 2;

/// The key in [`types::state::Table::Bodies`] of the inline bytes that `order` wrote.
#[must_use]
pub fn body_key(order: OrderKey, number: u16) -> [u8; BODY_KEY_LEN] {
    let mut key = [0; BODY_KEY_LEN];
    key[..OrderKey::LEN].copy_from_slice(&order.to_bytes());
    key[OrderKey::LEN..].copy_from_slice(&number.to_be_bytes());
    key
}

fn named(tag: u8, name: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + name.len());
    key.push(tag);
    key.extend_from_slice(name.as_bytes());
    key
}

pub(crate) fn genesis() -> Vec<u8> {
    vec![GENESIS]
}

pub(crate) fn node(replica: ReplicaId) -> Vec<u8> {
    [&[NODE][..], &replica.0.to_be_bytes()].concat()
}

pub(crate) fn all_nodes() -> Vec<u8> {
    vec![NODE]
}

pub(crate) fn epoch() -> Vec<u8> {
    vec![EPOCH]
}

pub(crate) fn zone(zone: &str) -> Vec<u8> {
    named(ZONE, zone)
}

pub(crate) fn all_zones() -> Vec<u8> {
    vec![ZONE]
}

pub(crate) fn storage() -> Vec<u8> {
    vec![STORAGE]
}

/// The totals of the ledger's archive.
pub(crate) const ARCHIVE: &[u8] = b"Le";
/// Sorts before the objects, so that a backup reads it first.
pub(crate) const LOST_CHUNKS: &[u8] = b"Lc";
/// The last restore or rescue.
pub(crate) const TAKEOVER: &[u8] = b"Lt";
pub(crate) const ALL_SEGMENTS: &[u8] = b"Ls";
pub(crate) const ALL_INHERITED: &[u8] = b"Li";

/// The copy of another group's ledger.
pub(crate) fn inherited(group: types::GroupId) -> Vec<u8> {
    [ALL_INHERITED, &group.0.to_be_bytes()].concat()
}

/// A segment of the ledger's archive, by the index after its last entry.
pub(crate) fn segment(end: u64) -> Vec<u8> {
    [ALL_SEGMENTS, &end.to_be_bytes()].concat()
}

/// The placement rule of a bucket.
pub(crate) fn rule(bucket: &str) -> Vec<u8> {
    named(RULE, bucket)
}

pub(crate) const fn all_rules() -> [u8; 1] {
    [RULE]
}

pub(crate) const fn all_uploads() -> [u8; 1] {
    [UPLOAD]
}

pub(crate) fn token(name: &[u8; 32]) -> Vec<u8> {
    [&[TOKEN][..], name].concat()
}

pub(crate) const STRICT: &[u8] = b"Ds";

pub(crate) fn qkd() -> Vec<u8> {
    vec![QKD]
}

pub(crate) fn maintenance() -> Vec<u8> {
    vec![MAINTENANCE]
}

pub(crate) fn revoked_token(id: u64) -> Vec<u8> {
    [&[REVOKED_TOKEN][..], &id.to_be_bytes()].concat()
}

pub(crate) fn all_revoked_tokens() -> Vec<u8> {
    vec![REVOKED_TOKEN]
}

pub(crate) fn all_tokens() -> Vec<u8> {
    vec![TOKEN]
}

pub(crate) fn bucket(name: &str) -> Vec<u8> {
    named(BUCKET, name)
}

/// A document of a bucket's configuration.
pub(crate) fn document(bucket: &str, kind: DocumentKind) -> Vec<u8> {
    let mut key = in_bucket(DOCUMENT, bucket, 1);
    key.push(kind as u8);
    key
}

pub(crate) fn lifecycle(bucket: &str) -> Vec<u8> {
    named(LIFECYCLE, bucket)
}

pub(crate) const fn all_lifecycles() -> [u8; 1] {
    [LIFECYCLE]
}

pub(crate) fn access_key(id: &str) -> Vec<u8> {
    named(ACCESS_KEY, id)
}

/// An access key that is not an administrator, or that expires.
pub(crate) fn limited_key(id: &str) -> Vec<u8> {
    named(LIMITED_KEY, id)
}

pub(crate) const fn all_limited_keys() -> [u8; 1] {
    [LIMITED_KEY]
}

/// An access key of any kind that is disabled.
pub(crate) fn disabled_key(id: &str) -> Vec<u8> {
    named(DISABLED_KEY, id)
}

pub(crate) const fn all_disabled_keys() -> [u8; 1] {
    [DISABLED_KEY]
}

pub(crate) fn all_retired_secrets() -> Vec<u8> {
    vec![RETIRED_SECRET]
}

/// The prefix of the secrets that an access key no longer has. An ID holds no NUL.
pub(crate) fn retired_secrets(id: &str) -> Vec<u8> {
    in_bucket(RETIRED_SECRET, id, OrderKey::LEN)
}

/// The secret that the command `order` took from an access key.
pub(crate) fn retired_secret(id: &str, order: OrderKey) -> Vec<u8> {
    let mut key = retired_secrets(id);
    key.extend(order.to_bytes());
    key
}

/// The quota of a deleted bucket.
pub(crate) fn retained_quota(bucket: &str) -> Vec<u8> {
    named(RETAINED_QUOTA, bucket)
}

pub(crate) const fn all_retained_quotas() -> [u8; 1] {
    [RETAINED_QUOTA]
}

/// With an empty name, the prefix of all.
pub(crate) fn kms_key(name: &str) -> Vec<u8> {
    named(KMS_KEY, name)
}

pub(crate) fn role(name: &str) -> Vec<u8> {
    named(ROLE, name)
}

pub(crate) const fn all_roles() -> [u8; 1] {
    [ROLE]
}

pub(crate) fn rotation() -> Vec<u8> {
    vec![ROTATION]
}

pub(crate) fn object(bucket: &str, object: &str) -> Vec<u8> {
    let mut key = in_bucket(OBJECT, bucket, object.len());
    key.extend_from_slice(object.as_bytes());
    key
}

/// The same bytes as [`object`], usually without an allocation.
pub(crate) fn object_on_stack(bucket: &str, object: &str) -> StackKey {
    StackKey::new(OBJECT, bucket, object)
}

/// Current rows whose object key starts with `prefix`.
pub(crate) fn objects(bucket: &str, prefix: &str) -> Vec<u8> {
    object(bucket, prefix)
}

/// Noncurrent versions of one object key, newest first.
pub(crate) fn versions_of(bucket: &str, object: &str) -> Vec<u8> {
    escaped(VERSION, bucket, object)
}

pub(crate) fn version(bucket: &str, object: &str, order: OrderKey) -> Vec<u8> {
    let mut key = escaped(VERSION, bucket, object);
    key.extend(order.to_bytes().map(|byte| !byte));
    key
}

/// Noncurrent versions whose object key starts with `prefix`.
pub(crate) fn versions(bucket: &str, prefix: &str) -> Vec<u8> {
    let mut key = in_bucket(VERSION, bucket, prefix.len());
    escape_onto(&mut key, prefix);
    key
}

/// Uploads of one object key, oldest first.
pub(crate) fn uploads_of(bucket: &str, object: &str) -> Vec<u8> {
    escaped(UPLOAD, bucket, object)
}

pub(crate) fn upload(bucket: &str, object: &str, upload: OrderKey) -> Vec<u8> {
    let mut key = escaped(UPLOAD, bucket, object);
    key.extend_from_slice(&upload.to_bytes());
    key
}

/// Uploads whose object key starts with `prefix`.
pub(crate) fn uploads(bucket: &str, prefix: &str) -> Vec<u8> {
    let mut key = in_bucket(UPLOAD, bucket, prefix.len());
    escape_onto(&mut key, prefix);
    key
}

/// Parts under one holder: an upload, or the object that a copy made.
pub(crate) fn parts(holder: OrderKey) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + OrderKey::LEN + 2);
    key.push(PART);
    key.extend_from_slice(&holder.to_bytes());
    key
}

pub(crate) fn part(holder: OrderKey, number: u16) -> Vec<u8> {
    let mut key = parts(holder);
    key.extend_from_slice(&number.to_be_bytes());
    key
}

pub(crate) fn part_index(holder: OrderKey) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + OrderKey::LEN);
    key.push(INDEX);
    key.extend_from_slice(&holder.to_bytes());
    key
}

/// References to one placement.
pub(crate) fn references(placement: PlacementId) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + 16 + BODY_KEY_LEN);
    key.push(REFERENCE);
    key.extend_from_slice(&placement.0);
    key
}

pub(crate) fn reference(placement: PlacementId, order: OrderKey, number: u16) -> Vec<u8> {
    let mut key = references(placement);
    key.extend_from_slice(&body_key(order, number));
    key
}

/// The retry window of an object key.
pub(crate) fn window(bucket: &str, object: &str) -> Vec<u8> {
    let mut key = in_bucket(WINDOW, bucket, object.len());
    key.extend_from_slice(object.as_bytes());
    key
}

/// The change marker of an object key.
pub(crate) fn changed(bucket: &str, object: &str) -> impl AsRef<[u8]> + use<> {
    StackKey::new(CHANGED, bucket, object)
}

/// The change marker of the erasures in a slot.
pub(crate) fn erased(slot: Slot) -> [u8; 3] {
    let [high, low] = slot.0.to_be_bytes();
    [ERASED, high, low]
}

/// The retry window of what `*` commands name: a bucket or an access key.
pub(crate) fn shared_window(kind: u8, name: &str) -> Vec<u8> {
    let mut key = vec![SHARED_WINDOW, kind];
    key.extend_from_slice(name.as_bytes());
    key
}

/// The marker of a forwarded command that was executed.
pub(crate) fn forwarded(nonce: &[u8; 16]) -> Vec<u8> {
    [&[FORWARDED], &nonce[..]].concat()
}

/// An object that is being erased, by the command that began it.
pub(crate) fn erasing(bucket: &str, object: &str, erasure: OrderKey) -> Vec<u8> {
    let mut key = escaped(ERASING, bucket, object);
    key.extend_from_slice(&erasure.to_bytes());
    key
}

pub(crate) const fn all_erasing() -> [u8; 1] {
    [ERASING]
}

/// What every member forgets, oldest first.
pub(crate) fn erasure(order: OrderKey) -> Vec<u8> {
    [&[ERASURE][..], &order.to_bytes()].concat()
}

pub(crate) const fn all_erasures() -> [u8; 1] {
    [ERASURE]
}

/// Markers of the completed uploads of one object key.
pub(crate) fn completions_of(bucket: &str, object: &str) -> Vec<u8> {
    escaped(COMPLETED, bucket, object)
}

/// The marker of a completed upload.
pub(crate) fn completed(bucket: &str, object: &str, upload: OrderKey) -> Vec<u8> {
    let mut key = escaped(COMPLETED, bucket, object);
    key.extend_from_slice(&upload.to_bytes());
    key
}

/// All buckets, all access keys, all references: for scans.
pub(crate) const fn all_buckets() -> [u8; 1] {
    [BUCKET]
}

pub(crate) const fn all_access_keys() -> [u8; 1] {
    [ACCESS_KEY]
}

pub(crate) const fn all_references() -> [u8; 1] {
    [REFERENCE]
}

pub(crate) const fn all_objects() -> [u8; 1] {
    [OBJECT]
}

pub(crate) const fn all_versions() -> [u8; 1] {
    [VERSION]
}

pub(crate) const fn all_parts() -> [u8; 1] {
    [PART]
}

/// The smallest key above all that start with `prefix`; empty (no bound) when there is none.
pub(crate) fn successor(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            break;
        }
    }
    end
}

/// The name in the key of a bucket row or of an access key row.
pub(crate) fn read_named(key: &[u8]) -> Result<String, ReadError> {
    text(key.get(1..).ok_or_else(|| foreign(key))?.to_vec(), key)
}

/// Bucket, object key and order in the key of a noncurrent row.
pub(crate) fn read_version(key: &[u8]) -> Result<(String, String, OrderKey), ReadError> {
    let (bucket, object, order) = read_escaped(key)?;
    Ok((bucket, object, OrderKey::from_bytes(&order.map(|byte| !byte))))
}

/// Bucket, object key and erasure in the key of an object that is being erased.
pub(crate) fn read_erasing(key: &[u8]) -> Result<(String, String, OrderKey), ReadError> {
    read_upload(key)
}

/// Holder and number in the key of a part row.
pub(crate) fn read_part(key: &[u8]) -> Result<(OrderKey, u16), ReadError> {
    let rest: &[u8; BODY_KEY_LEN] = key.get(1..).and_then(|rest| rest.try_into().ok()).ok_or_else(|| foreign(key))?;
    Ok(read_body_key(rest))
}

/// The inverse of [`body_key`].
pub(crate) fn read_body_key(key: &[u8; BODY_KEY_LEN]) -> (OrderKey, u16) {
    let mut order = [0; OrderKey::LEN];
    order.copy_from_slice(&key[..OrderKey::LEN]);
    (OrderKey::from_bytes(&order), u16::from_be_bytes([key[OrderKey::LEN], key[OrderKey::LEN + 1]]))
}

/// Placement, and who refers to it, in the key of a reference row.
pub(crate) fn read_reference(key: &[u8]) -> Result<(PlacementId, OrderKey, u16), ReadError> {
    let placement: [u8; 16] = key.get(1..17).and_then(|id| id.try_into().ok()).ok_or_else(|| foreign(key))?;
    let holder: &[u8; BODY_KEY_LEN] = key.get(17..).and_then(|id| id.try_into().ok()).ok_or_else(|| foreign(key))?;
    let (order, number) = read_body_key(holder);
    Ok((PlacementId(placement), order, number))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use types::{CommandId, Timestamp};

    fn order(timestamp: u64) -> OrderKey {
        OrderKey { timestamp: Timestamp(timestamp), id: CommandId::default(), item: 3 }
    }

    fn text() -> impl Strategy<Value = String> {
        proptest::collection::vec(prop::sample::select(vec!['\0', '\u{1}', 'a', 'b', '/', 'ÿ', '\u{10ffff}']), 0..5)
            .prop_map(|chars| chars.into_iter().collect())
    }

    proptest! {
        #[test]
        fn rows_stand_in_the_order_of_their_keys(a in text(), b in text(), early in any::<u64>(), late in any::<u64>()) {
            prop_assert_eq!(object("bucket", &a).cmp(&object("bucket", &b)), a.as_bytes().cmp(b.as_bytes()));
            // Newest first below a key, oldest first for uploads.
            let by_version = (a.as_bytes(), late).cmp(&(b.as_bytes(), early));
            let (left, right) = (version("bucket", &a, order(early)), version("bucket", &b, order(late)));
            prop_assert_eq!(left.cmp(&right), if a == b { late.cmp(&early) } else { by_version });
            let (left, right) = (upload("bucket", &a, order(early)), upload("bucket", &b, order(late)));
            prop_assert_eq!(left.cmp(&right), (a.as_bytes(), early).cmp(&(b.as_bytes(), late)));
        }

        #[test]
        fn a_prefix_of_keys_is_a_prefix_of_rows(a in text(), b in text()) {
            let at = order(7);
            prop_assert_eq!(object("bucket", &a).starts_with(&objects("bucket", &b)), a.starts_with(&b));
            prop_assert_eq!(version("bucket", &a, at).starts_with(&versions("bucket", &b)), a.starts_with(&b));
            prop_assert_eq!(version("bucket", &a, at).starts_with(&versions_of("bucket", &b)), a == b);
            prop_assert_eq!(upload("bucket", &a, at).starts_with(&uploads("bucket", &b)), a.starts_with(&b));
        }

        #[test]
        fn what_is_in_a_key_is_read_from_it(name in text(), at in any::<u64>(), number in any::<u16>()) {
            let at = order(at);
            let bucket = "bucket".to_owned();
            prop_assert_eq!(read_object(&object("bucket", &name)).unwrap(), (bucket.clone(), name.clone()));
            let placed = read_version(&version("bucket", &name, at)).unwrap();
            prop_assert_eq!(placed, (bucket.clone(), name.clone(), at));
            prop_assert_eq!(read_upload(&upload("bucket", &name, at)).unwrap(), (bucket, name, at));
            prop_assert_eq!(read_part(&part(at, number)).unwrap(), (at, number));
            let id = PlacementId([9; 16]);
            prop_assert_eq!(read_reference(&reference(id, at, number)).unwrap(), (id, at, number));
        }

        #[test]
        fn no_key_makes_a_reader_panic(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let _ = (read_object(&bytes), read_version(&bytes), read_upload(&bytes), read_named(&bytes));
            let _ = (read_part(&bytes), read_reference(&bytes));
        }
    }

    #[test]
    fn a_key_on_the_stack_has_the_same_bytes_at_every_length() {
        for len in 0..300 {
            let name = "k".repeat(len);
            assert_eq!(object_on_stack("bucket", &name).as_ref(), object("bucket", &name).as_slice());
        }
    }

    #[test]
    fn the_successor_is_above_all_that_start_so() {
        assert_eq!(successor(b"a"), b"b");
        assert_eq!(successor(b"a\xff"), b"b");
        assert_eq!(successor(b"\xff\xff"), b"");
    }
}
