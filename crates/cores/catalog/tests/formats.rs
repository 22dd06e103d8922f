//! The vectors of `docs/internals/formats/commands.md` and `docs/internals/formats/catalog.md`, computed and compared: documents
//! and code cannot drift apart.

use catalog::digest::StateDigest;
use catalog::rows::body_key;
use catalog::testing::MemoryState;
use catalog::{execute, query};
use types::attributes::*;
use types::command::*;
use types::lifecycle::*;
use types::notify::{self, Notify};
use types::object::*;
use types::outcome::{Aborted, Changed, DeleteResult, Part, Written};
use types::state::Table;
use types::transaction::{Compare, Operation, Transact};
use types::{CommandId, Incarnation, Op, OrderKey, Outcome, Refusal, ReplicaId, Timestamp};

use crate::common::ops;
use crate::documented;

const COMMANDS: &str = include_str!("../../../../docs/internals/formats/commands.md");
const NOTIFICATIONS: &str = include_str!("../../../../docs/internals/formats/notifications.md");
const REPLICATION: &str = include_str!("../../../../docs/internals/formats/replication.md");
const CATALOG: &str = include_str!("../../../../docs/internals/formats/catalog.md");

const NOW: Timestamp = Timestamp(1_700_000_000_000_000_123);

fn command(op: Op) -> Command {
    let request = Some(RequestToken { id: "call-1".to_owned(), digest: [0x22; 32] });
    Command {
        salt: [0x11; 32],
        principal: "AKIA".to_owned(),
        request,
        op,
        judged: Vec::new(),
        logic: 0,
        forwarded: None,
        deadline: None,
        in_flight: None,
        accepted: None,
    }
}

fn put() -> PutObject {
    PutObject {
        checksum: Some(ops::checksum(ChecksumAlgorithm::Crc32, ChecksumKind::FullObject, &[1, 2, 3, 4])),
        metadata: Metadata {
            content_type: Some("text/plain".to_owned()),
            user: vec![("a".to_owned(), "b".to_owned())],
            ..Metadata::default()
        },
        condition: ops::if_absent(),
        ..ops::put_object("photos", "a\0b", "hello")
    }
}

fn copy() -> CopyObject {
    let mut copy = ops::copy_object("from", "to");
    copy.source.version = Some(VersionSelector::Null);
    copy
}

/// What a key is sealed with is not the state machine's business: any bytes will do.
fn sealed_key() -> SealedKey {
    SealedKey(bytes::Bytes::from_static(&[0x88; 4]))
}

fn copy_encrypted() -> CopyObject {
    let plain = put();
    let anew = EncryptedBody { body: plain.body, digest: plain.digest, md5: plain.md5, sealed_key: sealed_key() };
    CopyObject {
        checksum: plain.checksum,
        expect: Some([0x33; 32]),
        encrypted: true,
        anew: Some(Box::new(anew)),
        ..copy()
    }
}

fn lock_rule() -> Op {
    let default = Some(DefaultRetention { mode: RetentionMode::Governance, period: RetentionPeriod::Years(1) });
    let change = BucketChange::Lock(LockRule { default });
    Op::ConfigureBucket(ConfigureBucket { bucket: "photos".to_owned(), change })
}

fn change() -> ChangeObject {
    ChangeObject {
        bucket: "photos".to_owned(),
        key: "key".to_owned(),
        version: Some(VersionSelector::Id(order(4))),
        change: ObjectChange::Retention {
            retention: Some(Retention { mode: RetentionMode::Compliance, until_ms: 1_800_000_000_000 }),
            bypass: true,
        },
    }
}

/// The row of this kind after a bucket with object lock got a tagged object that is held, and its rule.
fn locked(tag: u8) -> String {
    let mut state = MemoryState::default();
    let attributes = Attributes { tags: ops::tags(&[("a", "b")]), legal_hold: Some(true), ..Attributes::default() };
    let put = PutObject { attributes, ..ops::put_object("photos", "key", "hello") };
    for (counter, op) in (1..).zip([ops::create_locked_bucket("photos"), lock_rule(), Op::PutObject(put)]) {
        let at = order(counter);
        let command = Command { request: None, ..command(op) };
        let done = execute(&state, at.timestamp, at.id, &command).unwrap();
        assert!(!matches!(done.outcome, Outcome::Refused(_)), "{counter}: {:?}", done.outcome);
        state.apply(&done.writes);
    }
    let (_, value) = state.rows[&Table::Catalog].iter().find(|(key, _)| key[0] == tag).unwrap();
    hex(value)
}

fn order(counter: u64) -> OrderKey {
    let id = CommandId { replica: ReplicaId(1), incarnation: Incarnation(2), counter };
    OrderKey { timestamp: NOW.plus_ns(counter), id, item: 0 }
}

fn transact() -> Transact {
    let compare = |condition| Compare { bucket: "photos".to_owned(), key: "a".to_owned(), condition };
    let version = Condition { if_version: Some(order(4)), ..Condition::default() };
    let operations = vec![
        Operation::Put(ops::put_object("photos", "a", "hello")),
        Operation::Delete { bucket: "other".to_owned(), item: ops::item("b", None) },
        Operation::Copy(ops::copy_object("from", "to")),
    ];
    Transact { compares: vec![compare(ops::if_exists()), compare(version)], operations }
}

fn transacted() -> Outcome {
    let put = ops::put_object("photos", "a", "hello");
    let written = Written {
        order: order(7),
        version: None,
        null_version: false,
        etag: hex(&put.md5),
        checksum: None,
        modified_ms: order(7).timestamp.unix_ms(),
        source_version: None,
        parts: 0,
        len: put.len,
        encrypted: false,
    };
    let (refused, marker, removed) = (None, None, None);
    let order = OrderKey { item: 1, ..order(7) };
    let deleted = DeleteResult { order, refused, marker, removed, removed_marker: false, null_version: false };
    Outcome::Transacted(vec![Changed::Written(written), Changed::Deleted(deleted)])
}

fn told() -> Told {
    let bodies_until = order(7).timestamp;
    Told { erasure: order(3), entries: vec![1, 5], is_last: true, bodies_until, ..Told::default() }
}

/// Key and value of the row of this kind after an object was erased, or of a kind that is there only until then.
fn erased(tag: u8) -> (String, String) {
    let Op::UploadPart(part) = upload_ops(order(7))[1].clone() else { unreachable!() };
    let put = PutObject {
        body: part.body,
        len: part.len,
        digest: part.digest,
        md5: part.md5,
        ..ops::put_object("photos", "key", "")
    };
    let ops = [
        ops::create_bucket("photos"),
        Op::PutObject(put),
        ops::erase("photos", "key", None),
        ops::erase("photos", "key", Some(told())),
    ];
    let (mut state, mut found) = (MemoryState::default(), None);
    for (counter, op) in (1..).zip(ops) {
        let at = order(counter);
        let command = Command { request: None, ..command(op) };
        let done = execute(&state, at.timestamp, at.id, &command).unwrap();
        assert!(!matches!(done.outcome, Outcome::Refused(_)), "{counter}: {:?}", done.outcome);
        state.apply(&done.writes);
        let row = state.rows[&Table::Catalog].iter().find(|(key, _)| key[0] == tag);
        found = row.map(|(key, value)| (hex(key), hex(value))).or(found);
    }
    found.unwrap()
}

fn chunks() -> Vec<Chunk> {
    vec![Chunk { len: 4_194_304, digest: [0x33; 32] }, Chunk { len: 1, digest: [0x44; 32] }]
}

fn upload_ops(upload: OrderKey) -> [Op; 4] {
    let key = |op: Op| match op {
        Op::CreateUpload(op) => Op::CreateUpload(CreateUpload { bucket: "photos".to_owned(), ..op }),
        other => other,
    };
    let placement = Placement { id: PlacementId([0x55; 16]), placed_at: NOW, chunks: chunks() };
    let mut part = ops::small_part("key", upload, 1, "");
    part.bucket = "photos".to_owned();
    part.len = placement.len();
    part.digest = ops::content_digest(&placement.chunks);
    part.body = Body::Placed(placement);
    let mut tail = ops::small_part("key", upload, 2, "tail");
    tail.bucket = "photos".to_owned();
    let mut complete = ops::complete("key", upload, vec![ops::listed(&part)]);
    complete.bucket = "photos".to_owned();
    [key(ops::create_upload("key", None)), Op::UploadPart(part), Op::UploadPart(tail), Op::CompleteUpload(complete)]
}

fn configure(change: BucketChange) -> Op {
    Op::ConfigureBucket(ConfigureBucket { bucket: "photos".to_owned(), change })
}

fn lifecycle() -> Op {
    let old = LifecycleRule {
        id: "old".to_owned(),
        enabled: true,
        filter: Filter { form: FilterForm::Prefix, prefix: Some("logs/".to_owned()), ..Filter::default() },
        expiration: Some(Expiration::Days(30)),
        noncurrent: Some(NoncurrentExpiration { days: 7, keep: Some(3) }),
        abort_days: Some(2),
    };
    let tags = ops::tags(&[("a", "b")]);
    let tagged = LifecycleRule {
        id: "tagged".to_owned(),
        filter: Filter { form: FilterForm::And, tags, longer_than: Some(10), ..Filter::default() },
        expiration: Some(Expiration::Date(1_800_057_600_000)),
        ..LifecycleRule::default()
    };
    configure(BucketChange::Lifecycle(Some(Lifecycle { rules: vec![old, tagged] })))
}

fn expire() -> Op {
    let expired = Some(Expired { newer: vec![order(5)] });
    let item = DeleteItem { expired, ..ops::item("key", Some(VersionSelector::Id(order(4)))) };
    ops::delete_all("photos", vec![item])
}

/// The row of the bucket after everyone was let in.
fn open_bucket() -> String {
    let mut state = MemoryState::default();
    let create =
        CreateBucket { bucket: "photos".to_owned(), ownership: Ownership::Preferred, ..CreateBucket::default() };
    let open = configure(BucketChange::Acl(CannedAcl::PublicRead));
    for (counter, op) in (1..).zip([Op::CreateBucket(create), open]) {
        let at = order(counter);
        let command = Command { request: None, ..command(op) };
        state.apply(&execute(&state, at.timestamp, at.id, &command).unwrap().writes);
    }
    hex(state.rows[&Table::Catalog].values().next().unwrap())
}

/// A state with a row of every kind; counters of commands are those in the document.
fn state() -> MemoryState {
    let mut state = MemoryState::default();
    let genesis = Genesis {
        cluster: types::ClusterId([0x66; 16]),
        origin: "example.org/log".to_owned(),
        members: vec![Member { replica: ReplicaId(1), name: "node-1".to_owned(), key: [0x77; 32] }],
        quorum: 1,
    };
    let mut ops = vec![
        Op::Genesis(genesis),
        ops::create_bucket("photos"),
        ops::enable("photos"),
        Op::PutObject(put()),
        Op::PutObject(PutObject { condition: Condition::default(), ..put() }),
        ops::put_key("AKIA"),
    ];
    ops.extend(upload_ops(order(7)));
    ops.extend(upload_ops(order(11)).into_iter().take(1));
    ops.push(configure(BucketChange::Document(DocumentKind::Cors, Some(Document("<x/>".into())))));
    ops.push(lifecycle());
    for (counter, op) in (1..).zip(ops) {
        let mut command = command(op);
        command.request = (counter == 5).then(|| command.request.unwrap());
        let at = order(counter);
        let done = execute(&state, at.timestamp, at.id, &command).unwrap();
        assert!(!matches!(done.outcome, Outcome::Refused(_)), "{counter}: {:?}", done.outcome);
        state.apply(&done.writes);
    }
    state
}

/// The row of a table whose key starts so.
fn row(table: Table, tag: &str) -> (String, String) {
    let state = state();
    let (key, value) = state.rows[&table].iter().find(|(key, _)| key.starts_with(tag.as_bytes())).unwrap();
    (hex(key), hex(value))
}

fn digest() -> StateDigest {
    let mut digest = StateDigest::new();
    digest.add(b"key", b"value");
    digest.add(b"ke", b"yvalue");
    digest
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// What the code says of a vector of this name.
fn computed(name: &str) -> Option<String> {
    let encoded = |op| hex(&command(op).to_bytes().unwrap());
    if let Some((table, tag)) = name.strip_prefix("key ").map(|tag| (Table::Catalog, tag)) {
        return Some(row(table, tag).0);
    }
    if let Some(tag) = name.strip_prefix("value ") {
        return Some(row(Table::Catalog, tag).1);
    }
    if let Some(tag) = name.strip_prefix("retry-key ") {
        return Some(row(Table::Retry, tag).0);
    }
    if let Some(tag) = name.strip_prefix("retry-value ") {
        return Some(row(Table::Retry, tag).1);
    }
    Some(match name {
        "put-object" => encoded(Op::PutObject(put())),
        "named-logic" => hex(&Command { logic: 3, ..command(Op::Barrier) }.to_bytes().unwrap()),
        "accepted" => {
            let (deadline, accepted) = (Some(NOW.plus_ns(10_000_000_000)), Some(NOW));
            hex(&Command { logic: 9, deadline, accepted, request: None, ..command(Op::Barrier) }.to_bytes().unwrap())
        }
        "change-marker" => {
            let delete = Command {
                accepted: Some(NOW),
                request: None,
                ..command(ops::delete(crate::common::BUCKET, "key", None))
            };
            let state = crate::common::World::new().state;
            let done = execute(&state, NOW.plus_ns(700_000_000), crate::common::command_id(2), &delete).unwrap();
            hex(&[done.writes[0].key.clone(), done.writes[0].value.clone()?].concat())
        }
        "barrier" => encoded(Op::Barrier),
        "admit-node" => encoded(Op::AdmitNode(AdmitNode {
            token: [0x55; 32],
            expires_s: 1_800_003_600,
            identity: [0x66; 32],
            key: [0x77; 32],
            region: "us-east4".to_owned(),
            mesh: "a.example:9700".to_owned(),
            label: "node-a".to_owned(),
            succeeds: None,
        })),
        "create-bucket" => encoded(ops::create_bucket("photos")),
        "delete-objects" => encoded(ops::delete("photos", "key", Some(VersionSelector::Id(order(4))))),
        "copy-object" => encoded(Op::CopyObject(copy())),
        "put-encrypted" => encoded(Op::PutObject(PutObject { sealed_key: Some(sealed_key()), ..put() })),
        "copy-encrypted" => encoded(Op::CopyObject(copy_encrypted())),
        "upload-part" => encoded(upload_ops(order(7))[1].clone()),
        "complete-upload" => encoded(upload_ops(order(7))[3].clone()),
        "put-zone" => {
            let (zone, holders) = ("photos/".to_owned(), Holders::These(vec![ReplicaId(1), ReplicaId(3)]));
            encoded(Op::PutZone(PutZone { zone, holders, home: Some(ReplicaId(2)) }))
        }
        "put-policy" => encoded(configure(BucketChange::Document(DocumentKind::Policy, Some(Document("{}".into()))))),
        "judged" => {
            let judged = vec![AccessVersion::new("photos".to_owned(), order(3))];
            hex(&Command { judged, ..command(ops::delete("photos", "key", None)) }.to_bytes().unwrap())
        }
        "seen-tags" => hex(&minicbor::to_vec(SeenTags::new("key", None, &ops::tags(&[("a", "b")]))).unwrap()),
        "erase" => encoded(ops::erase("photos", "key", None)),
        "erase-told" => encoded(ops::erase("photos", "key", Some(told()))),
        "erasing-key" => erased(b'q').0,
        "erasing-value" => erased(b'q').1,
        "erasure-key" => erased(b'x').0,
        "erasure-value" => erased(b'x').1,
        "put-target" | "advance-target" | "put-rules" => encoded(notification(name)),
        "put-store" | "put-copy" | "record-copy" => encoded(copy_in_store(name)),
        "open-bucket" => open_bucket(),
        "transact" => encoded(Op::Transact(transact())),
        "outcome-transacted" => hex(&minicbor::to_vec(transacted()).unwrap()),
        "outcome-aborted" => {
            let aborted = Aborted { part: Part::Compare(1), refusal: Refusal::PreconditionFailed };
            hex(&minicbor::to_vec(Outcome::Aborted(aborted)).unwrap())
        }
        "configure-bucket" => encoded(lock_rule()),
        "put-lifecycle" => encoded(lifecycle()),
        "expire" => encoded(expire()),
        "expire-upload" => {
            let (bucket, key) = ("photos".to_owned(), "key".to_owned());
            encoded(Op::AbortUpload(AbortUpload { bucket, key, upload: order(7), expired: true }))
        }
        "change-object" => encoded(Op::ChangeObject(change())),
        "locked-bucket" => locked(b'b'),
        "locked-version" => locked(b'o'),
        "outcome-changed" => hex(&minicbor::to_vec(Outcome::Changed(VersionSelector::Id(order(4)))).unwrap()),
        "outcome-done" => hex(&minicbor::to_vec(Outcome::Done).unwrap()),
        "outcome-refused" => hex(&minicbor::to_vec(Outcome::Refused(Refusal::InvalidPart(7))).unwrap()),
        "outcome-admit" => hex(&minicbor::to_vec(Outcome::Admitted(ReplicaId(4))).unwrap()),
        "outcome-upload" => hex(&minicbor::to_vec(Outcome::UploadCreated(order(7))).unwrap()),
        "content-empty" => hex(blake3::hash(b"").as_bytes()),
        "content-inline" => hex(&put().digest),
        "content-one-chunk" => hex(&ops::content_digest(&chunks()[..1])),
        "content-two-chunks" => hex(&ops::content_digest(&chunks())),
        "body-key" => hex(&body_key(order(9), 2)),
        "digest-empty" => hex(&StateDigest::new().sha256()),
        "digest-lanes" => hex(&digest().to_bytes()[..32]),
        "digest" => hex(&digest().sha256()),
        "digest-of-state" => hex(&state().digest.sha256()),
        _ => return None,
    })
}

fn notification(vector: &str) -> Op {
    let (name, cursor) = ("hook".to_owned(), notify::Cursor { index: 5, timestamp: Timestamp(7) });
    Op::Notify(Box::new(match vector {
        "put-target" => {
            let target = notify::Target {
                name,
                address: "http://a".into(),
                buckets: vec![],
                sealed: "sealed".into(),
                store: None,
            };
            Notify::PutTarget { target, start: cursor, replaces: false }
        }
        "advance-target" => Notify::Advance(name, notify::Progress { cursor, delivered: 2, ..Default::default() }),
        _ => {
            let (id, events, prefix, arn) = ("r".into(), vec!["e".into()], "p/".into(), "a".into());
            let rule = notify::Rule { id, target: name, events, prefix, arn, ..Default::default() };
            return configure(BucketChange::Notifications(vec![rule]));
        }
    }))
}

fn copy_in_store(vector: &str) -> Op {
    use types::replication::{Authority, Configuration, Problem, Progress, Replicate, Rule, Step, Store};
    let (target, bucket) = ("copy".to_owned(), "photos".to_owned());
    Op::Notify(Box::new(match vector {
        "put-store" => {
            let store = Some(Box::new(Store { bucket: Some("b".into()), region: None, deletions: true }));
            let (address, sealed) = ("http://a".into(), "sealed".into());
            let target = notify::Target { name: target, address, buckets: vec![bucket], sealed, store };
            Notify::PutTarget { target, start: notify::Cursor::default(), replaces: false }
        }
        "record-copy" => {
            let (authority, since) = (Authority::Careful, Timestamp(7));
            let problems = vec![Problem { key: "k".into(), reason: "r".into(), is_held: true, authority, since }];
            let mut progress = Progress { token: 3, problems, ..Progress::default() };
            progress.compare(authority, since);
            Notify::Replicate(Replicate { bucket, target, step: Step::Record(1, Box::new(progress)) })
        }
        _ => {
            let (id, priority, prefix) = ("r".into(), Some(1), "p/".into());
            let rule = Rule { id, target, is_enabled: true, priority, prefix, delete_markers: true, ..Rule::default() };
            return configure(BucketChange::Replication(Some(Configuration {
                role: String::new(),
                rules: vec![rule],
            })));
        }
    }))
}

fn check(document: &str, at_least: usize) {
    let documented = documented::vectors(document);
    assert!(documented.len() >= at_least, "only {} vectors found", documented.len());
    let mut wrong = String::new();
    for (name, value) in documented {
        let computed = computed(&name).unwrap_or_else(|| panic!("the test does not know the vector {name}"));
        if computed != value {
            wrong.push_str(&format!("{name}  {computed}\n"));
        }
    }
    assert!(wrong.is_empty(), "the code says:\n{wrong}");
}

#[test]
fn the_commands_document_and_the_code_agree() {
    check(COMMANDS, 17);
}

#[test]
fn the_catalog_document_and_the_code_agree() {
    check(CATALOG, 22);
}

/// What the code itself computes of several chunks is what the document says of them.
#[test]
fn the_content_digest_of_two_chunks_is_accepted() {
    let state = state();
    let holder = query::object(&state, "photos", "key", None).unwrap().unwrap();
    assert_eq!(holder.digest, ops::content_digest(&chunks()));
}

#[test]
fn rows_of_another_version_or_with_bytes_left_over_are_refused() {
    let good = state();
    let (key, value) = good.rows[&Table::Catalog].iter().find(|(key, _)| key.starts_with(b"bphotos")).unwrap();
    let broken = |value: Vec<u8>| {
        let mut state = good.clone();
        let write = types::state::Write { table: Table::Catalog, key: key.clone(), value: Some(value.into()) };
        state.apply(&[write]);
        query::bucket(&state, "photos").is_err()
    };
    let mut other = value.to_vec();
    other[0] = 2;
    assert!(broken(other));
    assert!(broken([value.as_ref(), &[0]].concat()));
    assert!(broken(value[..value.len() - 1].to_vec()));
    assert!(broken(Vec::new()));
    assert!(!broken(value.to_vec()));
}

#[test]
fn the_notifications_document_and_the_code_agree() {
    check(NOTIFICATIONS, 3);
}

#[test]
fn the_replication_document_and_the_code_agree() {
    check(REPLICATION, 3);
}
