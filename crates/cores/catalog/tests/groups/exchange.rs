//! Copied rows: deliveries, confirmations, full copies and their limits.

use catalog::notify;
use types::attributes::{BucketChange, Document, DocumentKind, Quota};
use types::command::{AccessVersion, Operate};
use types::groups::{Delivery, OUTBOX_MAX, Phase, Value};
use types::history::{Change, Point};
use types::identity::{IdentityChange, Role, Rotation, RotationStage};
use types::notify::{Notify, Progress, Rule, Target};
use types::state::Table;

use super::*;

fn identity(change: IdentityChange) -> Op {
    Op::ChangeIdentity(Box::new(change))
}

fn role() -> Op {
    identity(IdentityChange::PutRole(Role { name: "reader".into(), session_s_max: 900, ..Role::default() }))
}

fn target() -> Op {
    let target = Target {
        name: "hook".into(),
        address: String::new(),
        buckets: Vec::new(),
        sealed: "SEALED".into(),
        store: None,
    };
    Op::Notify(Box::new(Notify::PutTarget { target, start: Cursor { index: 99, ..LEDGER_END }, replaces: false }))
}

fn document(kind: DocumentKind, len: usize) -> BucketChange {
    BucketChange::Document(kind, Some(Document(vec![b'x'; len].into())))
}

fn changes() -> Vec<Op> {
    vec![
        ops::put_key("other"),
        role(),
        identity(IdentityChange::Rotate(Rotation { commitment: [1; 32], stage: RotationStage::Prepared })),
        Op::Operate(Operate::RevokeGatewayToken(7)),
        target(),
        ops::configure(document(DocumentKind::Policy, 2)),
        ops::configure(BucketChange::Quota(Quota { bytes: Some(5), objects: None })),
    ]
}

fn copied(state: &MemoryState) -> Vec<(&bytes::Bytes, &bytes::Bytes)> {
    let rows = state.rows[&Table::Catalog].iter();
    rows.filter(|(key, _)| b"kKdRCyfl".contains(&key[0]) || key.starts_with(b"Nt")).collect()
}

fn altered(op: &Op, alter: impl FnOnce(&mut Delivery)) -> Op {
    let mut op = op.clone();
    if let Op::Group(group) = &mut op
        && let GroupOp::Deliver { delivery, .. } = &mut **group
    {
        alter(delivery);
    }
    op
}

#[test]
fn the_outbox_and_a_full_copy_give_the_same_rows() {
    let mut cluster = Cluster::with_bucket("both");
    changes().into_iter().for_each(|op| cluster.done(ROOT, op));
    cluster.done(ROOT, GroupOp::Resync(US));
    for group in [EU, US] {
        assert_eq!(cluster.sync(group), 1);
        assert_eq!(copied(cluster.state(group)), copied(cluster.state(ROOT)));
        let [own, root] = [group, ROOT].map(|group| cluster.bucket(group, BUCKET).unwrap());
        assert_eq!(BucketRow { hosting: None, ..own }, BucketRow { hosting: None, ..root });
        let recorded = cluster.at(group).last.take().unwrap().facts.remove(0).detail.configuration.unwrap();
        assert!(!recorded.windows(6).any(|window| window == b"SEALED"), "the ledger has a secret");
    }
}

#[test]
fn only_the_root_changes_copied_rows() {
    let mut cluster = Cluster::with_bucket("eu");
    let fork = Change::Fork { source: BUCKET.into(), at: Point::Snapshot("one".into()) }.of("fork");
    let others = [ops::create_bucket("new"), ops::delete_bucket(BUCKET), ops::enable(BUCKET), fork, add("asia", 1)];
    for op in changes().into_iter().chain(others).chain([ops::delete_key("admin")]) {
        assert!(groups::is_root_only(&op));
        assert_eq!(cluster.refused(EU, op), Refusal::WrongGroup);
    }
    assert_eq!(cluster.refused(ROOT, GroupOp::Suspend), Refusal::WrongGroup);
}

#[test]
fn a_revocation_and_its_retry_wait_for_every_group() {
    let mut cluster = Cluster::with_bucket("eu");
    cluster.done(ROOT, ops::put_key("other"));
    assert_eq!(cluster.awaited(&ops::put_key("other")), (vec!["eu".into(), "us".into()], false));
    cluster.sync_all();
    let version = query::access_key(cluster.state(EU), "other").unwrap().unwrap().order;
    cluster.at(EU).judged = vec![AccessVersion::key("other", version)];
    cluster.at(EU).written(ops::put("key", "allowed"));
    let judged = std::mem::take(&mut cluster.at(EU).judged);

    let revoke = ops::delete_key("other");
    cluster.done(ROOT, revoke.clone());
    assert_eq!(groups::oldest_pending(cluster.state(ROOT), US).unwrap(), Some(cluster.at(ROOT).now));
    cluster.sync(EU);
    assert_eq!(cluster.refused(ROOT, revoke.clone()), Refusal::NoSuchAccessKey);
    assert_eq!(cluster.awaited(&revoke), (vec!["us".into()], true));
    let policy = ops::configure(document(DocumentKind::Policy, 2));
    cluster.done(ROOT, policy.clone());
    assert_eq!(cluster.awaited(&policy), (vec!["eu".into()], true));
    cluster.sync_all();
    assert_eq!(cluster.awaited(&revoke), (vec![], false));
    cluster.at(EU).judged = judged;
    assert_eq!(cluster.refused(EU, ops::put("key", "revoked")), Refusal::AccessChanged);
}

#[test]
fn a_late_repeated_or_malformed_delivery_changes_nothing() {
    let mut cluster = Cluster::new();
    cluster.done(ROOT, ops::put_key("other"));
    let late = cluster.fetch(EU).unwrap();
    assert_eq!(cluster.refused(US, late.clone()), Refusal::WrongGroup);
    cluster.invalid(EU, altered(&late, |delivery| delivery.items[0].rows[0] = Value("junk".into())), "malformed row");
    cluster.invalid(EU, altered(&late, |delivery| delivery.items[0].rows.truncate(1)), "wrong number");
    cluster.done(ROOT, ops::delete_key("other"));
    let newer = cluster.fetch(EU).unwrap();
    cluster.done(EU, newer.clone());
    let skipping = altered(&late, |delivery| delivery.sequence += 5);
    for op in [late, newer, skipping] {
        assert_eq!(cluster.refused(EU, op), because(GroupRefusal::OutOfOrder));
    }
    assert!(!cluster.has_key(EU, "other"));
}

#[test]
fn a_group_behind_its_outbox_copies_everything_in_pages() {
    let mut cluster = Cluster::single();
    cluster.start("eu");
    cluster.bulk(ROOT, (0..1300).map(|number| ops::put_key(&format!("key-{number:04}"))));
    assert_eq!(cluster.sync(EU), 6);

    // More subjects vanish than one page is compared with, and the entries that say so are overwritten.
    cluster.bulk(ROOT, (0..1200).map(|number| ops::delete_key(&format!("key-{number:04}"))));
    cluster.bulk(ROOT, (0..OUTBOX_MAX).map(|_| role()));
    let entries = cluster.state(ROOT).rows[&Table::Catalog].keys().filter(|key| key.starts_with(b"Xo")).count();
    assert_eq!(entries as u64, OUTBOX_MAX);
    let first = cluster.fetch(EU).unwrap();
    cluster.done(EU, first);
    assert!(matches!(cluster.standing(EU).position.phase, Phase::After(_)) && !cluster.standing(EU).is_stale);
    cluster.fetch(EU);
    assert!(cluster.row(EU).outbox.pending() > OUTBOX_MAX, "a partial copy confirms nothing");
    cluster.done(ROOT, ops::put_key("during"));
    cluster.sync(EU);
    assert_eq!(copied(cluster.state(EU)), copied(cluster.state(ROOT)));
    assert_eq!(cluster.row(EU).outbox.pending(), 0);
}

#[test]
fn the_largest_bucket_fits_a_delivery_of_its_own() {
    let mut cluster = Cluster::with_bucket("eu");
    cluster.done(ROOT, ops::put_key("before"));
    cluster.bulk(ROOT, DocumentKind::ALL.map(|kind| ops::configure(document(kind, 512 * 1024))));
    cluster.done(ROOT, ops::put_key("after"));
    assert_eq!(cluster.sync(EU), 3);
    assert_eq!(copied(cluster.state(EU)), copied(cluster.state(ROOT)));
}

#[test]
fn notifications_follow_the_ledger_of_each_group() {
    let mut cluster = Cluster::with_bucket("eu");
    let rules = vec![Rule { target: "hook".into(), events: vec!["s3:ObjectCreated:*".into()], ..Rule::default() }];
    cluster.done(ROOT, target());
    cluster.done(ROOT, ops::configure(BucketChange::Notifications(rules.clone())));
    let before = cluster.at(EU).written(ops::put("key", "before")).order;
    cluster.sync(EU);
    let after = cluster.at(EU).written(ops::put("key", "after")).order;
    let sets = notify::rules(cluster.state(EU), BUCKET).unwrap();
    assert_eq!((sets.at(before), sets.at(after)), (&[][..], &rules[..]));
    let cursor = |cluster: &Cluster| notify::progress(cluster.state(EU), "hook").unwrap().map(|row| row.cursor.index);
    assert_eq!(cursor(&cluster), Some(LEDGER_END.index));

    let progress = Progress { cursor: Cursor { index: 20, ..LEDGER_END }, ..Progress::default() };
    cluster.done(EU, Op::Notify(Box::new(Notify::Advance("hook".into(), progress))));
    cluster.done(ROOT, GroupOp::Resync(EU));
    cluster.sync(EU);
    assert_eq!((cursor(&cluster), notify::rules(cluster.state(EU), BUCKET).unwrap()), (Some(20), sets));
    cluster.done(ROOT, Op::Notify(Box::new(Notify::DeleteTarget("hook".into()))));
    cluster.sync(EU);
    assert_eq!(cursor(&cluster), None);
}

#[test]
fn a_new_group_starts_with_the_default_inline_limit_of_the_root() {
    let limit = |len| Op::ConfigureStorage(types::storage::ConfigureStorage::SetInlineLimit(len));
    let mut cluster = Cluster::single();
    cluster.done(ROOT, limit(Some(0)));
    let group = cluster.start("eu");
    cluster.sync(group);
    assert_eq!(query::storage(cluster.state(group)).unwrap().inline_limit, Some(0));

    cluster.done(group, limit(None));
    cluster.done(ROOT, ops::put_key("other"));
    cluster.sync(group);
    assert_eq!(query::storage(cluster.state(group)).unwrap().inline_limit, None);
}
