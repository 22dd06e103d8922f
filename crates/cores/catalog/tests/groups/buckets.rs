//! Ownership of keys, and the deletion of a bucket across groups.

use types::attributes::{BucketChange, ObjectChange, Quota};
use types::fact::FactKind;
use types::transaction::{Compare, Operation, Transact};

use super::*;
use crate::common::token;

#[test]
fn only_the_owner_of_a_key_executes_its_commands() {
    let mut cluster = Cluster::with_bucket("both");
    let (own, foreign, upload) = (cluster.key_in(EU), cluster.key_in(US), OrderKey::default());
    cluster.at(EU).written(ops::put(&own, "body"));
    let transact = |compared: &str, written: &str| {
        let compares = vec![Compare { bucket: BUCKET.into(), key: compared.into(), condition: Default::default() }];
        Op::Transact(Transact { compares, operations: vec![Operation::Put(ops::put_object(BUCKET, written, ""))] })
    };
    let part = ops::small_part(&foreign, upload, 1, "");
    for op in [
        ops::put(&foreign, "body"),
        ops::delete_all(BUCKET, vec![ops::item(&own, None), ops::item(&foreign, None)]),
        Op::CopyObject(ops::copy_object(&own, &foreign)),
        Op::CopyObject(ops::copy_object(&foreign, &own)),
        ops::create_upload(&foreign, None),
        Op::CompleteUpload(ops::complete(&foreign, upload, vec![ops::listed(&part)])),
        Op::UploadPart(part),
        ops::abort(&foreign, upload),
        ops::change(&foreign, None, ObjectChange::Tags(Vec::new())),
        transact(&own, &foreign),
        transact(&foreign, &own),
        Op::PutObject(ops::put_object("unknown", &own, "")),
    ] {
        assert_eq!(cluster.refused(EU, op), Refusal::WrongGroup);
        let facts = cluster.at(EU).last.take().unwrap().facts;
        assert!(matches!(&facts[..], [fact] if fact.key.is_empty() && fact.detail.digest.is_none()), "{facts:?}");
    }
    assert_eq!(cluster.refused(ROOT, ops::put(&own, "body")), Refusal::WrongGroup);
    assert_eq!(cluster.refused(ROOT, Op::PutObject(ops::put_object("unknown", &own, ""))), Refusal::NoSuchBucket);
}

#[test]
fn the_retry_of_a_misrouted_write_is_executed() {
    let mut cluster = Cluster::new();
    cluster.done(ROOT, create(BUCKET, "eu"));
    let put = |cluster: &mut Cluster| cluster.at(EU).call(ops::put("key", "body"), token("call", 1));
    assert_eq!(put(&mut cluster), Outcome::Refused(Refusal::WrongGroup));
    cluster.sync(EU);
    assert!(matches!(put(&mut cluster), Outcome::Written(_)));
}

#[test]
fn one_shard_with_objects_reopens_the_others() {
    let mut cluster = Cluster::with_bucket("both");
    let (in_eu, in_us) = (cluster.key_in(EU), cluster.key_in(US));
    let upload = cluster.at(EU).upload(&in_eu);
    cluster.at(US).written(ops::put(&in_us, "body"));
    let task = cluster.begin(ops::delete_bucket(BUCKET));
    assert_eq!(cluster.at(ROOT).last.take().unwrap().facts[0].kind, FactKind::BucketConfigure);
    cluster.sync(EU);
    assert_eq!(cluster.refused(EU, ops::put(&in_eu, "body")), because(GroupRefusal::Closing));
    assert_eq!(groups::task(cluster.state(ROOT), task).unwrap(), TaskStatus::Waiting(vec![cluster.row(US).profile]));
    assert_eq!(cluster.finish(ops::delete_bucket(BUCKET)), Outcome::Refused(Refusal::BucketNotEmpty));
    cluster.at(EU).run(Op::UploadPart(ops::small_part(&in_eu, upload, 1, "part")));
    assert!(query::upload(cluster.state(EU), BUCKET, &in_eu, upload).unwrap().is_some());

    cluster.at(US).delete(&in_us, None);
    assert_eq!(cluster.finish(ops::delete_bucket(BUCKET)), Outcome::Done);
    for group in [ROOT, EU, US] {
        assert_eq!((cluster.bucket(group, BUCKET), cluster.row(group).buckets), (None, 0));
    }
    assert!(query::upload(cluster.state(EU), BUCKET, &in_eu, upload).unwrap().is_none());
    assert!(cluster.report(EU).verdicts.is_empty());
}

#[test]
fn the_verdict_on_a_cancelled_deletion_does_not_count_for_its_retry() {
    let mut cluster = Cluster::with_bucket("eu");
    let delete = |cluster: &mut Cluster| cluster.at(ROOT).call(ops::delete_bucket(BUCKET), token("call", 1));
    let Outcome::Pending(first) = delete(&mut cluster) else { panic!("no task") };
    let close = cluster.fetch(EU).unwrap();
    cluster.done(EU, close);
    let late = cluster.report(EU);
    cluster.done(ROOT, GroupOp::Cancel(first));
    assert_eq!(groups::task(cluster.state(ROOT), first).unwrap(), TaskStatus::Cancelled);
    cluster.sync(EU);
    cluster.at(EU).written(ops::put("key", "body"));

    let Outcome::Pending(second) = delete(&mut cluster) else { panic!("no task") };
    assert_ne!(first, second);
    cluster.done(ROOT, GroupOp::Confirm(late));
    cluster.sync(EU);
    let refused = TaskStatus::Finished(Outcome::Refused(Refusal::BucketNotEmpty));
    assert_eq!(groups::task(cluster.state(ROOT), second).unwrap(), refused);
    assert_eq!(delete(&mut cluster), Outcome::Pending(second));
}

#[test]
fn a_closed_shard_does_not_respond_for_the_next_bucket_of_its_name() {
    let mut cluster = Cluster::with_bucket("eu");
    let quota = Quota { bytes: Some(5), objects: None };
    cluster.done(ROOT, ops::configure(BucketChange::Quota(quota)));
    cluster.begin(ops::delete_bucket(BUCKET));
    let close = cluster.fetch(EU).unwrap();
    cluster.done(EU, close);
    cluster.fetch(EU);
    let facts = cluster.at(ROOT).last.take().unwrap().facts;
    assert_eq!((facts[1].kind, facts[1].bucket.as_str()), (FactKind::BucketDelete, BUCKET));
    cluster.at(ROOT).principal = "admin".to_owned();
    cluster.done(ROOT, create(BUCKET, "us"));
    cluster.sync(US);
    assert_eq!(cluster.bucket(US, BUCKET).unwrap().quota, quota, "the deleting key was no administrator");
    assert_eq!(cluster.refused(EU, ops::put("key", "body")), because(GroupRefusal::Closing));
    cluster.sync(EU);
    assert_eq!(cluster.refused(EU, ops::put("key", "body")), Refusal::WrongGroup);
    assert_eq!(groups::erasure_groups(cluster.state(ROOT), BUCKET).unwrap(), [EU, US]);
    cluster.done(EU, ops::erase(BUCKET, "key", None));
}

#[test]
fn the_root_can_hold_a_shard() {
    let mut cluster = Cluster::new();
    cluster.done(ROOT, put_location("mixed", &[ROOT, EU], 2));
    cluster.done(ROOT, create(BUCKET, "mixed"));
    let key = cluster.key_in(ROOT);
    cluster.at(ROOT).written(ops::put(&key, "body"));
    assert_eq!(cluster.refused(ROOT, ops::delete_bucket(BUCKET)), Refusal::BucketNotEmpty);
    cluster.at(ROOT).delete(&key, None);
    cluster.begin(ops::delete_bucket(BUCKET));
    assert_eq!(cluster.refused(ROOT, ops::put(&key, "body")), because(GroupRefusal::Closing));
    cluster.sync(EU);
    assert_eq!(cluster.bucket(ROOT, BUCKET), None);

    cluster.done(ROOT, put_location("home", &[ROOT], 1));
    cluster.done(ROOT, create("local", "home"));
    cluster.done(ROOT, ops::delete_bucket("local"));
    assert_eq!(cluster.row(ROOT).buckets, 0);
}
