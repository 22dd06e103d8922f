//! Encryption at rest: where bodies have to be encrypted, none that is not comes in, whoever sends it.

use bytes::Bytes;
use catalog::query;
use types::attributes::{BucketChange, ConfigureBucket};
use types::command::{CopyObject, CreateUpload, PutObject, UploadPart};
use types::object::*;
use types::{Command, Op, Outcome, Refusal};

use crate::common::ops::*;
use crate::common::{BUCKET, World, token};

fn sealed_key() -> Option<SealedKey> {
    Some(SealedKey(Bytes::from_static(b"sealed")))
}

fn demand(bucket: &str, is_demanded: bool) -> Op {
    let change = BucketChange::Encrypted(is_demanded);
    Op::ConfigureBucket(ConfigureBucket { bucket: bucket.to_owned(), change })
}

/// The state machine has no keys: what is encrypted is what has a sealed key.
fn put_encrypted(key: &str, body: &str) -> Op {
    Op::PutObject(PutObject { sealed_key: sealed_key(), ..put_object(BUCKET, key, body) })
}

fn row(world: &World, key: &str) -> catalog::rows::ObjectRow {
    query::object(&world.state, BUCKET, key, None).unwrap().unwrap()
}

/// A copy that brings `body` as the encrypted bytes of a source that has the bytes `of`.
fn copy_anew(from: &str, to: &str, of: &str, body: &str) -> CopyObject {
    let anew = EncryptedBody {
        body: Body::Inline(Bytes::copy_from_slice(body.as_bytes())),
        digest: *blake3::hash(body.as_bytes()).as_bytes(),
        md5: md5_of(of.as_bytes()),
        sealed_key: sealed_key().unwrap(),
    };
    let sum = checksum(ChecksumAlgorithm::Crc32, ChecksumKind::FullObject, &[1, 2, 3, 4]);
    CopyObject {
        expect: Some(*blake3::hash(of.as_bytes()).as_bytes()),
        checksum: Some(sum),
        anew: Some(Box::new(anew)),
        ..copy_object(from, to)
    }
}

#[test]
fn a_bucket_that_demands_encryption_takes_no_plain_body() {
    let mut world = World::new();
    world.written(put("before", "x"));
    assert_eq!(world.run(demand(BUCKET, true)), Outcome::Done);
    assert!(query::bucket(&world.state, BUCKET).unwrap().unwrap().encrypted);
    assert_eq!(world.refused(put("key", "x")), Refusal::NotEncrypted);
    assert!(world.written(put_encrypted("key", "x")).encrypted);
    assert!(row(&world, "key").encrypted);
    assert!(!row(&world, "before").encrypted, "what was there stays as it is");
    assert_eq!(world.run(demand(BUCKET, false)), Outcome::Done);
    assert!(!world.written(put("key", "x")).encrypted);
    assert_eq!(world.refused(demand("nowhere", true)), Refusal::NoSuchBucket);
}

#[test]
fn conditions_are_judged_before_encryption() {
    let mut world = World::new();
    world.written(put("key", "x"));
    world.run(demand(BUCKET, true));
    assert_eq!(world.refused(put_if("key", "y", if_absent())), Refusal::PreconditionFailed);
}

#[test]
fn a_refusal_for_a_plain_body_is_not_the_answer_to_its_retry() {
    let mut world = World::new();
    world.run(demand(BUCKET, true));
    let once = token("call", 1);
    assert_eq!(world.call(put("key", "x"), once.clone()), Outcome::Refused(Refusal::NotEncrypted));
    assert!(matches!(world.call(put_encrypted("key", "x"), once), Outcome::Written(_)));
}

#[test]
fn parts_are_encrypted_if_the_bucket_or_the_client_wanted_it_at_the_start() {
    for (of_bucket, of_client, needs) in [(false, false, false), (true, false, true), (false, true, true)] {
        let mut world = World::new();
        world.run(demand(BUCKET, of_bucket));
        let create = CreateUpload {
            bucket: BUCKET.to_owned(),
            key: "key".to_owned(),
            encrypted: of_client,
            ..CreateUpload::default()
        };
        let upload = world.start(Op::CreateUpload(create));
        // What is said later is for uploads that begin later.
        world.run(demand(BUCKET, !of_bucket));
        let plain = small_part("key", upload, 1, "part");
        let encrypted = UploadPart { sealed_key: sealed_key(), ..plain.clone() };
        if needs {
            assert_eq!(world.refused(Op::UploadPart(plain.clone())), Refusal::NotEncrypted);
            assert!(matches!(world.run(Op::UploadPart(encrypted)), Outcome::PartStored(_)));
        } else {
            assert!(matches!(world.run(Op::UploadPart(plain.clone())), Outcome::PartStored(_)));
        }
        let written = world.written(Op::CompleteUpload(complete("key", upload, vec![listed(&plain)])));
        assert_eq!(written.encrypted, needs);
        let segments = query::layout(&world.state, &row(&world, "key"), 0..4).unwrap();
        assert_eq!(segments[0].sealed_key, sealed_key().filter(|_| needs), "a part has a key of its own");
    }
}

#[test]
fn a_copy_shares_encrypted_bytes_and_their_key() {
    let mut world = World::new();
    world.written(put_encrypted("from", "x"));
    for encrypted in [false, true] {
        let copied = world.written(Op::CopyObject(CopyObject { encrypted, ..copy_object("from", "to") }));
        assert!(copied.encrypted, "nothing is ever decrypted by a copy");
        assert_eq!(row(&world, "to").sealed_key, sealed_key());
    }
    world.run(demand(BUCKET, true));
    world.written(Op::CopyObject(copy_object("from", "to")));
}

#[test]
fn a_plain_source_is_copied_to_where_encryption_is_wanted_only_with_a_body_anew() {
    let mut world = World::new();
    world.written(put("from", "bytes"));
    let asked = CopyObject { encrypted: true, ..copy_object("from", "to") };
    assert_eq!(world.refused(Op::CopyObject(asked)), Refusal::NotEncrypted);
    world.run(demand(BUCKET, true));
    assert_eq!(world.refused(Op::CopyObject(copy_object("from", "to"))), Refusal::NotEncrypted);

    let copied = world.written(Op::CopyObject(copy_anew("from", "to", "bytes", "bYtEs")));
    assert_eq!((copied.etag.as_str(), copied.encrypted), (etag_of("bytes").as_str(), true));
    assert_eq!(world.read("to").unwrap(), "bYtEs");
    assert_eq!(world.last.as_ref().unwrap().facts[0].detail.digest, Some(row(&world, "to").digest));
    world.delete("to", None);
    assert_eq!(world.read("from").unwrap(), "bytes");
}

#[test]
fn a_body_anew_counts_for_the_source_that_was_read_alone() {
    let mut world = World::new();
    world.written(put("from", "bytes"));
    let copy = copy_anew("from", "to", "bytes", "bYtEs");
    world.written(put("from", "other"));
    assert_eq!(world.refused(Op::CopyObject(copy.clone())), Refusal::SourceChanged);
    world.written(put("from", "bytes"));
    for broken in [
        CopyObject { expect: None, ..copy.clone() },
        CopyObject { checksum: None, ..copy.clone() },
        copy_anew("from", "to", "bytes", "longer than that"),
    ] {
        assert!(matches!(world.refused(Op::CopyObject(broken)), Refusal::Invalid(_)));
    }
    let placement = placement(7, 300_000, world.now.minus_ns(7_200_000_000_000));
    let mut old = copy;
    let anew = old.anew.as_mut().unwrap();
    anew.digest = content_digest(&placement.chunks);
    anew.body = Body::Placed(placement);
    assert_eq!(world.refused(Op::CopyObject(old)), Refusal::PlacementTooOld);
}

#[test]
fn an_object_of_parts_is_in_one_piece_once_a_copy_has_encrypted_it() {
    let mut world = World::new();
    let upload = world.upload("from");
    let only = small_part("from", upload, 1, "bytes");
    world.run(Op::UploadPart(only.clone()));
    world.written(Op::CompleteUpload(complete("from", upload, vec![listed(&only)])));
    let itself = copy_anew("from", "from", "bytes", "bYtEs");
    let copied = world.written(Op::CopyObject(CopyObject { encrypted: true, ..itself }));
    assert_eq!((copied.parts, copied.etag), (0, etag_of("bytes")));
    assert_eq!(world.read("from").unwrap(), "bYtEs");
}

#[test]
fn a_copy_onto_itself_may_ask_for_encryption_and_nothing_else() {
    let mut world = World::new();
    world.written(put_encrypted("key", "x"));
    assert_eq!(world.refused(Op::CopyObject(copy_object("key", "key"))), Refusal::CopyOntoItself);
    world.written(Op::CopyObject(CopyObject { encrypted: true, ..copy_object("key", "key") }));
    assert_eq!(world.read("key").unwrap(), "x");
}

/// Fields that say nothing are left out, also in the middle of a record.
#[test]
fn what_encryption_adds_to_commands_is_read_as_it_was_written() {
    let mut part = small_part("key", World::new().upload("key"), 1, "part");
    part.sealed_key = sealed_key();
    for op in [put_encrypted("key", "x"), Op::UploadPart(part), Op::CopyObject(copy_anew("from", "to", "a", "b"))] {
        assert_eq!(catalog::logic_needed(&op), 3);
        let command = Command {
            salt: [0; 32],
            principal: String::new(),
            request: None,
            op,
            judged: Vec::new(),
            logic: 3,
            forwarded: None,
            deadline: None,
            in_flight: None,
            accepted: None,
        };
        assert_eq!(Command::from_bytes(&command.to_bytes().unwrap()).unwrap(), command);
    }
}

/// A member of an older build would serve the encrypted bytes as the object, and would drop a storage class.
#[test]
fn customer_keys_and_storage_classes_wait_for_version_5() {
    use types::attributes::{Attributes, CannedAcl, KeyCheck, StorageClass};
    let key = KeyCheck { salt: Salt([1; 16]), check: [2; 32], checksum: None };
    let put = |attributes| Op::PutObject(PutObject { attributes, ..put_object(BUCKET, "key", "x") });
    let keyed = put(Attributes { customer_key: Some(Box::new(key)), ..Attributes::default() });
    let mut world = World::new();
    let salted =
        Op::UploadPart(UploadPart { salt: Some(Salt([3; 16])), ..small_part("key", world.upload("key"), 1, "x") });
    for op in [
        keyed.clone(),
        salted.clone(),
        put(Attributes { storage_class: StorageClass::StandardIa, ..Attributes::default() }),
        put(Attributes { acl: CannedAcl::AuthenticatedRead, ..Attributes::default() }),
    ] {
        assert_eq!(catalog::logic_needed(&op), 5);
        let command = Command {
            salt: [0; 32],
            principal: String::new(),
            request: None,
            op,
            judged: Vec::new(),
            logic: 5,
            forwarded: None,
            deadline: None,
            in_flight: None,
            accepted: None,
        };
        assert_eq!(Command::from_bytes(&command.to_bytes().unwrap()).unwrap(), command);
    }
    assert!(matches!(world.refused(salted), Refusal::Invalid(_)), "its upload has no customer key");
    world.written(keyed);
    assert!(matches!(world.refused(Op::CopyObject(copy_object("key", "copy"))), Refusal::Invalid(_)));
}
