//! What is said of a bucket beside its objects, who may do what with it, and that commands judged by old rules are refused.

use catalog::query;
use catalog::rows::BucketRow;
use types::attributes::{
    BucketChange, CannedAcl, ChangeObject, ConfigureBucket, Document, DocumentKind, ObjectChange, Ownership,
};
use types::command::{AccessVersion, Batch, CreateBucket, VersionSelector, Versioning};
use types::limits::{BUCKET_DOCUMENT_LEN_MAX, JUDGED_MAX};
use types::{Command, Op, Outcome, Refusal};

use crate::common::ops::{copy_object, create_bucket, delete, delete_bucket, enable, put, put_object, suspend};
use crate::common::{BUCKET, World, bytes, token};

fn say(bucket: &str, change: BucketChange) -> Op {
    Op::ConfigureBucket(ConfigureBucket { bucket: bucket.to_owned(), change })
}

fn put_document(bucket: &str, kind: DocumentKind, text: &str) -> Op {
    say(bucket, BucketChange::Document(kind, Some(Document(bytes(text)))))
}

fn remove_document(bucket: &str, kind: DocumentKind) -> Op {
    say(bucket, BucketChange::Document(kind, None))
}

fn set_acl(key: &str, version: Option<VersionSelector>, acl: CannedAcl) -> Op {
    let change = ObjectChange::Acl(acl);
    Op::ChangeObject(ChangeObject { bucket: BUCKET.to_owned(), key: key.to_owned(), version, change })
}

fn document(world: &World, kind: DocumentKind) -> Option<String> {
    let row = query::document(&world.state, BUCKET, kind).unwrap()?;
    Some(String::from_utf8(row.document.0.to_vec()).unwrap())
}

fn bucket(world: &World) -> BucketRow {
    query::bucket(&world.state, BUCKET).unwrap().unwrap()
}

/// What a gateway would say now that it judged by.
fn judged(world: &World) -> Vec<AccessVersion> {
    vec![AccessVersion::new(BUCKET.to_owned(), bucket(world).access())]
}

#[test]
fn documents_are_kept_apart_replaced_removed_and_go_with_their_bucket() {
    let mut world = World::new();
    for kind in DocumentKind::ALL {
        assert_eq!(document(&world, kind), None);
        assert_eq!(world.run(put_document(BUCKET, kind, &format!("{kind:?}"))), Outcome::Done);
    }
    for kind in DocumentKind::ALL {
        assert_eq!(document(&world, kind), Some(format!("{kind:?}")));
    }
    assert_eq!(world.run(put_document(BUCKET, DocumentKind::Cors, "other")), Outcome::Done);
    assert_eq!(document(&world, DocumentKind::Cors).unwrap(), "other");
    assert_eq!(world.run(remove_document(BUCKET, DocumentKind::Cors)), Outcome::Done);
    assert_eq!(world.run(remove_document(BUCKET, DocumentKind::Cors)), Outcome::Done, "there is none any more");
    assert_eq!(document(&world, DocumentKind::Cors), None);
    assert_eq!(document(&world, DocumentKind::Policy).unwrap(), "Policy");
    assert_eq!(world.run(delete_bucket(BUCKET)), Outcome::Done);
    assert_eq!(world.run(create_bucket(BUCKET)), Outcome::Done);
    assert_eq!(DocumentKind::ALL.map(|kind| document(&world, kind)), [const { None }; 5]);
    for change in [put_document("other", DocumentKind::Cors, "x"), say("no/bucket", BucketChange::Encrypted(true))] {
        assert_eq!(world.refused(change), Refusal::NoSuchBucket);
    }
    for text in [String::new(), "x".repeat(BUCKET_DOCUMENT_LEN_MAX + 1)] {
        assert!(matches!(world.refused(put_document(BUCKET, DocumentKind::Cors, &text)), Refusal::Invalid(_)));
    }
}

#[test]
fn what_is_said_of_a_bucket_leaves_the_rest_as_it_was() {
    let mut world = World::versioned();
    let before = bucket(&world);
    // Fields in the middle of the row say nothing, those behind them do.
    assert_eq!(world.run(say(BUCKET, BucketChange::Ownership(Ownership::Writer))), Outcome::Done);
    let changed = Some(world.last.as_ref().unwrap().facts[0].order);
    let expected = BucketRow { ownership: Ownership::Writer, access_changed: changed, ..before };
    assert_eq!(bucket(&world), expected);
    assert_eq!(world.run(say(BUCKET, BucketChange::Acl(CannedAcl::PublicReadWrite))), Outcome::Done);
    assert_eq!(world.run(say(BUCKET, BucketChange::Ownership(Ownership::Unsaid))), Outcome::Done);
    assert_eq!(world.run(suspend(BUCKET)), Outcome::Done);
    let now = bucket(&world);
    assert_eq!(
        (now.acl, now.ownership, now.versioning),
        (CannedAcl::PublicReadWrite, Ownership::Unsaid, Versioning::Suspended)
    );
    let open = CreateBucket {
        bucket: "open".to_owned(),
        acl: CannedAcl::PublicRead,
        ownership: Ownership::Preferred,
        ..CreateBucket::default()
    };
    assert_eq!(world.run(Op::CreateBucket(open)), Outcome::Done);
    let made = query::bucket(&world.state, "open").unwrap().unwrap();
    assert_eq!((made.acl, made.ownership, made.access()), (CannedAcl::PublicRead, Ownership::Preferred, made.created));
}

#[test]
fn only_what_can_open_or_close_a_bucket_changes_its_rules_of_access() {
    let mut world = World::versioned();
    assert_eq!(bucket(&world).access(), bucket(&world).created);
    for (op, changes) in [
        (put_document(BUCKET, DocumentKind::Policy, "{}"), true),
        (put_document(BUCKET, DocumentKind::Policy, "{}"), true),
        (remove_document(BUCKET, DocumentKind::Policy), true),
        (put_document(BUCKET, DocumentKind::PublicAccessBlock, "x"), true),
        (say(BUCKET, BucketChange::Acl(CannedAcl::PublicRead)), true),
        (say(BUCKET, BucketChange::Ownership(Ownership::Enforced)), true),
        (put_document(BUCKET, DocumentKind::Cors, "x"), false),
        (put_document(BUCKET, DocumentKind::Tagging, "x"), false),
        (say(BUCKET, BucketChange::Lifecycle(None)), false),
        (say(BUCKET, BucketChange::Encrypted(true)), false),
        (enable(BUCKET), false),
    ] {
        let before = bucket(&world).access();
        assert_eq!(world.run(op.clone()), Outcome::Done);
        assert_eq!(bucket(&world).access() != before, changes, "{op:?}");
    }
}

#[test]
fn a_command_judged_by_rules_that_have_changed_is_refused_and_can_be_judged_again() {
    let mut world = World::new();
    world.judged = judged(&world);
    world.written(put("key", "1"));
    assert_eq!(world.run(put_document(BUCKET, DocumentKind::Policy, "{}")), Outcome::Done);
    let call = token("call", 1);
    assert_eq!(world.call(put("key", "2"), call.clone()), Outcome::Refused(Refusal::AccessChanged));
    assert_eq!(world.refused(delete(BUCKET, "key", None)), Refusal::AccessChanged);
    assert_eq!(world.read("key").unwrap(), "1");
    // The refusal was not kept for the retry, which is the same call.
    world.judged = judged(&world);
    assert!(matches!(world.call(put("key", "2"), call.clone()), Outcome::Written(_)));
    assert_eq!(world.read("key").unwrap(), "2");
    // Nor is what was kept told to who may not ask any more.
    world.judged = Vec::new();
    assert_eq!(world.run(say(BUCKET, BucketChange::Acl(CannedAcl::PublicRead))), Outcome::Done);
    world.judged = vec![AccessVersion::new(BUCKET.to_owned(), bucket(&world).created)];
    assert_eq!(world.call(put("key", "2"), call.clone()), Outcome::Refused(Refusal::AccessChanged));
    world.judged = judged(&world);
    assert!(matches!(world.call(put("key", "2"), call), Outcome::Written(_)));
    assert!(world.last.as_ref().unwrap().original().is_some(), "this one is a retry");
}

#[test]
fn each_put_of_a_batch_is_checked_against_its_own_bucket_and_access_version() {
    let mut world = World::new();
    let stale = judged(&world);
    for op in [put_document(BUCKET, DocumentKind::Policy, "{}"), create_bucket("versioned"), enable("versioned")] {
        assert_eq!(world.run(op), Outcome::Done);
    }
    let current = judged(&world);
    let puts = [
        (BUCKET, "first", &current),
        (BUCKET, "stale", &stale),
        ("versioned", "second", &current),
        ("missing", "lost", &current),
        (BUCKET, "stale", &stale),
        (BUCKET, "third", &current),
    ];
    let commands = puts.map(|(bucket, key, judged)| Command {
        salt: [3; 32],
        principal: world.principal.clone(),
        request: None,
        op: Op::PutObject(put_object(bucket, key, key)),
        judged: judged.clone(),
        logic: world.logic,
        forwarded: None,
        deadline: None,
        in_flight: None,
        accepted: None,
    });
    let Outcome::Batch(outcomes) = world.run(Batch::command(commands.into()).op) else { panic!("not a batch") };
    let is_versioned = |outcome: &Outcome| match outcome {
        Outcome::Written(written) => Ok(written.version.is_some()),
        Outcome::Refused(refusal) => Err(refusal.clone()),
        other => panic!("{other:?}"),
    };
    let changed = || Err(Refusal::AccessChanged);
    let expected = [Ok(false), changed(), Ok(true), Err(Refusal::NoSuchBucket), changed(), Ok(false)];
    assert_eq!(outcomes.iter().map(is_versioned).collect::<Vec<_>>(), expected);
    assert_eq!([world.read("first").unwrap(), world.read("third").unwrap()], ["first", "third"]);
}

#[test]
fn a_bucket_made_anew_is_judged_anew() {
    let mut world = World::new();
    world.judged = judged(&world);
    assert_eq!(world.run(delete_bucket(BUCKET)), Outcome::Done);
    assert_eq!(world.refused(put("key", "x")), Refusal::NoSuchBucket, "the operation says what is missing");
    assert_eq!(world.run(create_bucket(BUCKET)), Outcome::Done);
    assert_eq!(world.refused(put("key", "x")), Refusal::AccessChanged);
    world.judged = judged(&world);
    world.written(put("key", "x"));
}

#[test]
fn what_a_command_was_judged_by_is_bounded() {
    let mut world = World::new();
    let one = judged(&world).remove(0);
    world.judged = vec![one.clone(); JUDGED_MAX];
    world.written(put("key", "x"));
    world.judged.push(one.clone());
    assert!(matches!(world.refused(put("key", "x")), Refusal::Invalid(_)));
    world.judged = vec![AccessVersion { bucket: "a\0b".to_owned(), ..one }];
    assert!(matches!(world.refused(put("key", "x")), Refusal::Invalid(_)));
}

#[test]
fn an_acl_is_of_one_version_and_changes_nothing_else() {
    let mut world = World::versioned();
    let old = world.written(put("key", "old")).version.unwrap();
    let new = world.written(put("key", "new")).version.unwrap();
    let row = |world: &World, version| query::object(&world.state, BUCKET, "key", version).unwrap().unwrap();
    let before = row(&world, None);
    let changed = |order| Outcome::Changed(VersionSelector::Id(order));
    assert_eq!(world.run(set_acl("key", None, CannedAcl::PublicReadWrite)), changed(new));
    let mut expected = before;
    expected.attributes.acl = CannedAcl::PublicRead;
    assert_eq!(row(&world, None), expected, "nobody writes to an object itself");
    let id = |order| Some(VersionSelector::Id(order));
    assert_eq!(row(&world, id(old)).attributes.acl, CannedAcl::Private);
    assert_eq!(world.run(set_acl("key", id(old), CannedAcl::PublicRead)), changed(old));
    assert_eq!(world.run(set_acl("key", id(new), CannedAcl::Private)), changed(new));
    let acls = [id(old), id(new), None].map(|version| row(&world, version).attributes.acl);
    assert_eq!(acls, [CannedAcl::PublicRead, CannedAcl::Private, CannedAcl::Private]);
    assert_eq!(world.read("key").unwrap(), "new");
    let marker = world.delete("key", None).marker.unwrap();
    for (key, version, refusal) in [
        ("key", None, Refusal::NoSuchKey),
        ("none", None, Refusal::NoSuchKey),
        ("key", id(marker), Refusal::DeleteMarker),
        ("none", id(old), Refusal::NoSuchVersion),
        ("key", Some(VersionSelector::Null), Refusal::NoSuchVersion),
    ] {
        assert_eq!(world.refused(set_acl(key, version, CannedAcl::PublicRead)), refusal);
    }
}

#[test]
fn a_copy_has_the_acl_that_it_is_given_and_not_that_of_its_source() {
    let mut world = World::new();
    world.written(put("from", "x"));
    assert_eq!(world.run(set_acl("from", None, CannedAcl::PublicRead)), Outcome::Changed(VersionSelector::Null));
    world.written(Op::CopyObject(copy_object("from", "to")));
    let acl = |world: &World, key| query::object(&world.state, BUCKET, key, None).unwrap().unwrap().attributes.acl;
    assert_eq!(acl(&world, "to"), CannedAcl::Private);
    let mut open = copy_object("to", "open");
    open.attributes.acl = CannedAcl::PublicRead;
    world.written(Op::CopyObject(open));
    assert_eq!(acl(&world, "open"), CannedAcl::PublicRead);
    // An overwrite begins anew.
    world.written(put("open", "y"));
    assert_eq!(acl(&world, "open"), CannedAcl::Private);
}

#[test]
fn inert_settings_and_additional_checksums_wait_for_version_6() {
    use types::attributes::InertSetting;
    use types::object::{ChecksumAlgorithm, ChecksumKind};

    let inert = say(BUCKET, BucketChange::Inert(InertSetting::BucketKey, true));
    assert_eq!(catalog::logic_needed(&inert), 6);
    for (algorithm, needed) in [(ChecksumAlgorithm::Sha256, 1), (ChecksumAlgorithm::Sha512, 6)] {
        let upload = crate::common::ops::create_upload("k", Some((algorithm, ChecksumKind::Composite)));
        assert_eq!(catalog::logic_needed(&upload), needed);
    }
}

#[test]
fn an_inline_limit_can_only_be_lower_than_the_default_and_waits_for_version_6() {
    let (mut world, limit) = (World::new(), |len| say(BUCKET, BucketChange::InlineLimit(len)));
    let before = bucket(&world);
    assert_eq!(catalog::logic_needed(&limit(None)), 6);
    assert_eq!(world.run(limit(Some(2))), Outcome::Done);
    assert!(matches!(world.refused(limit(Some(128 * 1024 + 1))), Refusal::Invalid(_)));
    assert_eq!(bucket(&world).inline_limit, Some(2));
    // A node may have proposed this before it knew the limit.
    world.written(put("longer", "than the limit"));
    assert_eq!(world.run(limit(None)), Outcome::Done);
    assert_eq!(bucket(&world), before);
    assert_eq!(before.inline_limit, None);
}

#[test]
fn numbers_of_copies_and_the_default_inline_limit_are_checked_and_wait_for_version_8() {
    use types::storage::{ConfigureStorage, Rule};
    let copies = |parity, min_copies| {
        let rule = Some(Rule { parity, min_copies, ..Rule::MEMBERS });
        Op::ConfigureStorage(ConfigureStorage::SetRule { bucket: None, rule, force: false })
    };
    let (mut world, limit) = (World::new(), |len| Op::ConfigureStorage(ConfigureStorage::SetInlineLimit(Some(len))));
    for op in [copies(2, None), copies(0, Some(1)), limit(0)] {
        assert_eq!(catalog::logic_needed(&op), 8);
        assert_eq!(world.run(op), Outcome::Done);
    }
    for op in [copies(16, None), copies(0, Some(0)), copies(1, Some(3)), limit(128 * 1024 + 1)] {
        assert!(matches!(world.refused(op), Refusal::Invalid(_)));
    }
}

#[test]
fn the_policy_for_members_is_checked_and_waits_for_version_9() {
    use types::storage::{ConfigureStorage, MemberPolicy, MemberShare};
    let policy = |weight| {
        let shares = vec![MemberShare { weight, ..MemberShare::full(types::ReplicaId(1)) }];
        MemberPolicy { shares, ..MemberPolicy::default() }
    };
    let set = |weight, generation| {
        Op::ConfigureStorage(ConfigureStorage::SetMemberPolicy { policy: Box::new(policy(weight)), generation })
    };
    let mut world = World::new();
    let first = query::storage(&world.state).unwrap().generation;
    assert_eq!(catalog::logic_needed(&set(500, first)), 9);
    assert_eq!(world.run(set(500, first)), Outcome::Done);
    // The first was computed from the settings before that change.
    for op in [set(250, first), set(0, first + 1), set(1001, first + 1)] {
        assert!(matches!(world.refused(op), Refusal::Invalid(_)));
    }
    let recorded = query::storage(&world.state).unwrap().member_policy;
    assert_eq!(recorded.map(|(policy, _)| policy), Some(policy(500)));
}

#[test]
fn ignoring_leading_slashes_waits_for_version_7() {
    let (mut world, ignore) = (World::new(), say(BUCKET, BucketChange::IgnoreLeadingSlash(true)));
    assert_eq!(catalog::logic_needed(&ignore), 7);
    let access = bucket(&world).access();
    assert_eq!(world.run(ignore), Outcome::Done);
    assert_ne!(bucket(&world).access(), access);
    assert_eq!(bucket(&world).ignores_leading_slash, Some(true));
}
