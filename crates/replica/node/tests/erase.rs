//! Erasure: nothing readable of an object is left in any data folder, and everything that was proved still is.

use std::path::Path;
use std::time::Duration;

use ledger::policy::Policy;
use ledger::receipt::Receipt;
use md5::{Digest as _, Md5};
use node::{Change, Erasure, Node, Wait, WriteError, WriteRequest, Written};
use recovery::verify::verify;
use testkit::cluster::Group;
use testkit::disk::find;
use testkit::requests::{self, bytes, config, create_bucket, delete, place, put, read, write};
use testkit::wait::within;
use types::attributes::Attributes;
use types::command::{Condition, CreateBucket, Erase, EtagMatch, PutObject, RequestToken, Told};
use types::object::Metadata;
use types::transaction::{Compare, Operation, Transact};
use types::{Op, OrderKey, Outcome, Refusal};

const PATIENCE: Duration = Duration::from_secs(60);
const BUCKET: &str = "photos";
const KEY: &str = "a-key-that-tells/of-somebody";

/// An answer that could be guessed, so its digest tells as much as itself.
const SHORT: &[u8] = b"she said yes, and nobody is to know";

fn long() -> Vec<u8> {
    b"a body that is too long for a command".repeat(8_000)
}

/// What must not be found: the name, bodies, their digests and ETags, metadata and tags.
fn traces() -> Vec<Vec<u8>> {
    let mut traces = vec![KEY.into(), SHORT.to_vec(), b"a body that is too long".to_vec()];
    traces.extend([&b"metadata-of-hers"[..], b"tag-of-hers", b"call-of-hers"].map(<[u8]>::to_vec));
    let digest = blake3::hash(SHORT);
    traces.push(digest.as_bytes().to_vec());
    for body in [SHORT, &long()] {
        let md5 = Md5::digest(body);
        traces.push(md5.iter().map(|byte| format!("{byte:02x}")).collect::<String>().into_bytes());
        traces.push(md5.to_vec());
    }
    traces
}

async fn put_telling(node: &Node, body: &[u8]) -> Written {
    let placed = place(node.place().unwrap(), body).await;
    let metadata = Metadata { user: vec![("note".to_owned(), "metadata-of-hers".to_owned())], ..Metadata::default() };
    let tags = vec![("tag".to_owned(), "tag-of-hers".to_owned())];
    let op = Op::PutObject(PutObject {
        bucket: BUCKET.to_owned(),
        key: KEY.to_owned(),
        body: placed.body,
        len: placed.len,
        digest: placed.digest,
        md5: Md5::digest(body).into(),
        metadata,
        attributes: Attributes { tags, ..Attributes::default() },
        ..PutObject::default()
    });
    within(PATIENCE, async || {
        // It is remembered for retries.
        let request = Some(RequestToken { id: format!("call-of-hers-{}", body.len()), digest: [7; 32] });
        let (principal, op, judged) = ("tester".to_owned(), op.clone(), Vec::new());
        match node.write(WriteRequest { principal, request, op, wait: Wait::Included, judged }).await {
            Err(WriteError::NoQuorum { .. } | WriteError::NotReady(_)) => None,
            written => Some(written.unwrap()),
        }
    })
    .await
}

/// An object of which all parts of a data folder have something: written twice, the second time into the vault.
async fn tell(node: &Node) -> Vec<Written> {
    vec![put_telling(node, SHORT).await, put_telling(node, &long()).await]
}

async fn erase(node: &Node) -> OrderKey {
    let op = Op::Erase(Erase { bucket: BUCKET.to_owned(), key: KEY.to_owned(), told: None, spans_forks: false });
    let written = write(node, op).await;
    assert_eq!(written.outcome, Outcome::Done);
    written.order
}

async fn standing(node: &Node, erasure: OrderKey) -> Erasure {
    node.erasure(erasure).await.unwrap().expect("it was begun")
}

async fn is_final(node: &Node, erasure: OrderKey) -> u64 {
    let mut last = None;
    let ended = tokio::time::timeout(PATIENCE, async {
        loop {
            let standing = standing(node, erasure).await;
            if standing.is_final() {
                return standing.entries.unwrap();
            }
            last = Some(standing);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    ended.await.unwrap_or_else(|_| panic!("it is not final: {last:?}"))
}

/// Returns when the background job has completed an erasure that began after every earlier write.
async fn erase_another_object(node: &Node) {
    put(node, BUCKET, "another", b"another").await;
    let op = Op::Erase(Erase { bucket: BUCKET.to_owned(), key: "another".to_owned(), told: None, spans_forks: false });
    is_final(node, write(node, op).await.order).await;
}

fn is_verified(data: &Path, keys: &Path) -> u64 {
    let report = verify(data, keys, &mut |_| {}).unwrap();
    assert!(report.findings.is_empty(), "{:?}", report.findings);
    report.side_records_erased
}

fn holds(written: &Written, policy: &str) {
    let policy = Policy::from_bytes(policy.as_bytes()).unwrap();
    Receipt::from_bytes(written.receipt.as_ref().unwrap()).unwrap().verify(&policy).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_readable_is_left_and_every_proof_holds() {
    let folder = tempfile::tempdir().unwrap();
    let (data, keys) = (folder.path().join("data"), folder.path().join("data-keys"));
    let node = Node::start(config(&folder)).unwrap();
    create_bucket(&node, BUCKET).await;
    put(&node, BUCKET, "kept", b"kept").await;
    put(&node, BUCKET, "kept-too", &bytes(1, 300_000)).await;
    let receipts = tell(&node).await;
    for (number, trace) in traces().iter().enumerate() {
        assert!(!find(&data, std::slice::from_ref(trace)).is_empty(), "trace {number} tests nothing");
    }
    let erasure = erase(&node).await;
    assert!(!standing(&node, erasure).await.is_final());
    // Two writes, and the removal of what was there.
    assert_eq!(is_final(&node, erasure).await, 3);
    assert_eq!(find(&data, &traces()), [], "while it runs");
    assert_eq!(read(&node, BUCKET, KEY).await, None);
    put(&node, BUCKET, "later", b"later").await;
    node.shutdown().await;
    drop(node);
    assert_eq!(find(&data, &traces()), []);
    assert_eq!(is_verified(&data, &keys), 3);

    let node = Node::start(config(&folder)).unwrap();
    assert_eq!(read(&node, BUCKET, "kept").await.unwrap(), b"kept");
    assert_eq!(read(&node, BUCKET, "kept-too").await.unwrap(), bytes(1, 300_000));
    assert_eq!(read(&node, BUCKET, "later").await.unwrap(), b"later");
    assert_eq!(is_final(&node, erasure).await, 3, "it is remembered");
    for receipt in &receipts {
        holds(receipt, &node.policy());
        let inclusion = node.inclusion(receipt.order).unwrap();
        inclusion.proof.verify(&inclusion.entry, &Policy::from_bytes(node.policy().as_bytes()).unwrap()).unwrap();
        assert!(node.side_record(&inclusion).unwrap().readable().is_none());
    }
    // The same name can be used again, and what is written then is not touched.
    put(&node, BUCKET, KEY, b"anew").await;
    erase_another_object(&node).await;
    assert_eq!(read(&node, BUCKET, KEY).await.unwrap(), b"anew");
    assert!(node.erasure(receipts[0].order).await.unwrap().is_none(), "a write is no erasure");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn erasures_that_wait_share_one_copy_of_the_state() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(config(&folder)).unwrap();
    create_bucket(&node, BUCKET).await;
    put(&node, BUCKET, "kept", b"kept").await;
    let keys: Vec<String> = (0..100).map(|number| format!("{KEY}/{number}")).collect();
    futures::future::join_all(keys.iter().map(|key| put(&node, BUCKET, key, SHORT))).await;
    let erase_key = |key: &String| {
        write(&node, Op::Erase(Erase { bucket: BUCKET.to_owned(), key: key.clone(), told: None, spans_forks: false }))
    };
    for written in futures::future::join_all(keys.iter().map(erase_key)).await {
        assert_eq!(is_final(&node, written.order).await, 2);
    }
    // Each copy of the state gets the next even number.
    let data = folder.path().join("data");
    assert_eq!(std::fs::read_to_string(data.join("state.current")).unwrap(), "2\n");
    assert_eq!(find(&data, &traces()), []);
    within(PATIENCE, async || (node.usage(BUCKET) == Some(node::Usage { objects: 1, bytes: 4 })).then_some(())).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_deleted_before_has_a_history_that_goes() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(config(&folder)).unwrap();
    create_bucket(&node, BUCKET).await;
    put_telling(&node, SHORT).await;
    delete(&node, BUCKET, KEY).await;
    let erasure = erase(&node).await;
    assert_eq!(is_final(&node, erasure).await, 2);
    node.shutdown().await;
    assert_eq!(find(&folder.path().join("data"), &traces()), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_locked_is_not_erased() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(config(&folder)).unwrap();
    let create = CreateBucket { bucket: BUCKET.to_owned(), lock: true, ..CreateBucket::default() };
    assert_eq!(write(&node, Op::CreateBucket(create)).await.outcome, Outcome::Done);
    let placed = place(node.place().unwrap(), SHORT).await;
    let attributes = Attributes { legal_hold: Some(true), ..Attributes::default() };
    let (bucket, key, md5) = (BUCKET.to_owned(), KEY.to_owned(), Md5::digest(SHORT).into());
    let (body, len, digest) = (placed.body, placed.len, placed.digest);
    let held = PutObject { bucket, key, body, len, digest, md5, attributes, ..PutObject::default() };
    write(&node, Op::PutObject(held)).await;
    let op = Op::Erase(Erase { bucket: BUCKET.to_owned(), key: KEY.to_owned(), told: None, spans_forks: false });
    let refused = write(&node, op).await;
    assert_eq!(refused.outcome, Outcome::Refused(Refusal::Locked));
    erase_another_object(&node).await;
    assert!(node.erasure(refused.order).await.unwrap().is_none());
    assert_eq!(read(&node, BUCKET, KEY).await.unwrap(), SHORT);
    node.shutdown().await;
}

/// The body was written over, so nothing says any more whose it was.
#[tokio::test(flavor = "multi_thread")]
async fn a_body_that_waits_to_be_removed_is_waited_for_however_often_it_is_erased() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(config(&folder)).unwrap();
    create_bucket(&node, BUCKET).await;
    // An upload whose command never comes.
    let _abandoned = place(node.place().unwrap(), &long()).await;
    put_telling(&node, SHORT).await;
    for _ in 0..2 {
        let erasure = erase(&node).await;
        let waits = within(PATIENCE, async || {
            let standing = standing(&node, erasure).await;
            assert!(!standing.is_final(), "{standing:?}");
            standing.members[0].done.clone().err().filter(|reason| reason.contains("two hours"))
        });
        waits.await;
    }
    node.shutdown().await;
}

/// Whoever orders that other entries be forgotten lies, or has a defect.
#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_takes_nothing_of_other_objects() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(config(&folder)).unwrap();
    create_bucket(&node, BUCKET).await;
    let kept = put_telling(&node, SHORT).await;
    let index = node.inclusion(kept.order).unwrap().proof.index;
    let pretended = within(PATIENCE, async || {
        let op =
            Op::Erase(Erase { bucket: BUCKET.to_owned(), key: "another".to_owned(), told: None, spans_forks: false });
        let erasure = write(&node, op.clone()).await.order;
        let Op::Erase(begun) = op else { unreachable!() };
        let told = Some(Told { erasure, entries: vec![index], is_last: true, ..Told::default() });
        // Refused where the node has found out first that there is nothing to forget.
        let ordered = write(&node, Op::Erase(Erase { told, ..begun })).await;
        (ordered.outcome == Outcome::Done).then_some(erasure)
    });
    is_final(&node, pretended.await).await;
    let inclusion = node.inclusion(kept.order).unwrap();
    assert!(node.side_record(&inclusion).unwrap().readable().is_some());
    node.shutdown().await;
}

/// It is not final before nobody may ask any more what the commands before it gave.
async fn waits_for_the_window(node: &Node, erasure: OrderKey) {
    let reason = within(PATIENCE, async || {
        let standing = standing(node, erasure).await;
        assert!(!standing.is_final());
        standing.members[0].done.clone().err().filter(|reason| reason.contains("15 minutes"))
    });
    reason.await;
}

async fn puts(node: &Node, keys: [&str; 2]) -> Vec<Operation> {
    let mut puts = Vec::new();
    for key in keys {
        let Op::PutObject(put) = requests::put_op(node, BUCKET, key, SHORT, Default::default()).await else { panic!() };
        puts.push(Operation::Put(put));
    }
    puts
}

/// The outcome of a transaction is kept under the name of its first key, with the ETags of all.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_transaction_is_remembered_by_is_waited_for() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(config(&folder)).unwrap();
    create_bucket(&node, BUCKET).await;
    let operations = puts(&node, ["first", KEY]).await;
    let request = WriteRequest {
        principal: "tester".to_owned(),
        request: Some(RequestToken { id: "call".to_owned(), digest: [1; 32] }),
        op: Op::Transact(Transact { compares: Vec::new(), operations }),
        wait: Wait::Commit,
        judged: Vec::new(),
    };
    node.write(request).await.unwrap();
    let erasure = erase(&node).await;
    waits_for_the_window(&node, erasure).await;
    node.shutdown().await;
}

/// Without a request token no outcome is kept. In the ledger such a transaction looks like a batch of puts.
#[tokio::test(flavor = "multi_thread")]
async fn puts_that_only_share_a_command_are_not_waited_for() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(config(&folder)).unwrap();
    create_bucket(&node, BUCKET).await;
    let operations = puts(&node, ["first", KEY]).await;
    write(&node, Op::Transact(Transact { compares: Vec::new(), operations })).await;
    let erasure = erase(&node).await;
    is_final(&node, erasure).await;
    node.shutdown().await;
    // The other put has the same body, so only the name must be gone.
    assert!(find(folder.path(), &[KEY]).is_empty());
}

/// One that came to nothing has an entry of one key, and is remembered there by a hash over what it asked for of all.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_transaction_in_vain_is_remembered_by_is_waited_for() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(config(&folder)).unwrap();
    create_bucket(&node, BUCKET).await;
    let condition = Condition { if_match: Some(EtagMatch::Any), ..Condition::default() };
    let compare = Compare { bucket: BUCKET.to_owned(), key: "first".to_owned(), condition };
    let operations = puts(&node, ["first", KEY]).await;
    let transact = async |call: &str, operations| {
        let request = WriteRequest {
            principal: "tester".to_owned(),
            request: Some(RequestToken { id: call.to_owned(), digest: *blake3::hash(SHORT).as_bytes() }),
            op: Op::Transact(Transact { compares: vec![compare.clone()], operations }),
            wait: Wait::Commit,
            judged: Vec::new(),
        };
        let written = node.write(request).await.unwrap();
        assert!(matches!(written.outcome, Outcome::Aborted(_)), "{written:?}");
    };
    let later = puts(&node, ["first", "second"]).await;
    transact("before", operations).await;
    let erasure = erase(&node).await;
    // One behind the erasure is kept in the same place, and hides nothing.
    transact("behind", later).await;
    waits_for_the_window(&node, erasure).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_away_erases_when_it_comes_back() {
    let mut group = Group::start(3, 1, Duration::from_millis(1)).await;
    create_bucket(group.node(1), BUCKET).await;
    within(PATIENCE, async || match group.node(1).change(Change::Upgrade).await {
        Ok(_) | Err(node::ChangeError::Upgraded(_)) => Some(()),
        Err(_) => None,
    })
    .await;
    for replica in 1..=3 {
        let follows = async || group.node(replica).policy().contains("quorum epoch-2").then_some(());
        within(PATIENCE, follows).await;
    }
    let receipts = tell(group.node(2)).await;
    put(group.node(2), BUCKET, "kept", b"kept").await;
    group.have_one_ledger().await;
    group.stop_node(3).await;
    let folders = [1, 2, 3].map(|replica| group.folder().join(replica.to_string()));
    for folder in &folders {
        assert!(!find(folder, &traces()).is_empty(), "{}", folder.display());
    }
    let erasure = erase(group.node(2)).await;
    let waits = within(PATIENCE, async || {
        let standing = standing(group.node(2), erasure).await;
        let done: Vec<bool> = standing.members.iter().map(|member| member.done.is_ok()).collect();
        (done == [true, true, false]).then_some(standing)
    })
    .await;
    assert!(!waits.is_final(), "{waits:?}");
    for folder in &folders[..2] {
        assert_eq!(find(folder, &traces()), []);
    }
    group.start_node(3);
    group.is_ready(3).await;
    assert_eq!(is_final(group.node(1), erasure).await, 3);
    group.have_one_ledger().await;
    let policy = group.node(3).policy();
    assert_eq!(read(group.node(3), BUCKET, "kept").await.unwrap(), b"kept");
    for replica in 1..=3 {
        group.stop_node(replica).await;
    }
    for (folder, replica) in folders.iter().zip(1..) {
        assert_eq!(find(folder, &traces()), []);
        let keys = group.folder().join(format!("{replica}-keys"));
        assert_eq!(is_verified(folder, &keys), 3);
    }
    receipts.iter().for_each(|receipt| holds(receipt, &policy));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_writer_does_not_bring_the_command_back_after_a_state_transfer() {
    let mut group = Group::start(5, 2, Duration::from_millis(1)).await;
    create_bucket(group.node(1), BUCKET).await;
    within(PATIENCE, async || {
        matches!(group.node(1).change(Change::Upgrade).await, Ok(_) | Err(node::ChangeError::Upgraded(_))).then_some(())
    })
    .await;
    for replica in 1..=5 {
        within(PATIENCE, async || group.node(replica).policy().contains("quorum epoch-2").then_some(())).await;
    }
    group.have_one_ledger().await;
    group.stop_node(5).await;
    put_telling(group.node(4), SHORT).await;
    group.stop_node(4).await;
    let erasure = erase(group.node(1)).await;
    for (purged, returning) in [(3, 5), (4, 4)] {
        within(PATIENCE, async || {
            let members = standing(group.node(1), erasure).await.members;
            (members.iter().filter(|member| member.done.is_ok()).count() == purged).then_some(())
        })
        .await;
        group.start_node(returning);
        group.is_ready(returning).await;
    }
    is_final(group.node(1), erasure).await;
    for replica in 1..=5 {
        group.stop_node(replica).await;
        assert_eq!(find(&group.folder().join(replica.to_string()), &traces()), []);
    }
}
