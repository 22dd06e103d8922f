//! Encrypted bodies: what is on the disks of a node, what other members have, and what is found when it is changed.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use md5::{Digest as _, Md5};
use node::{Change, Node, keys_beside};
use recovery::backup::{backup, restore};
use recovery::verify::verify;
use testkit::cluster::Group;
use testkit::disk::{files, find_in};
use testkit::requests::{self, bytes, create_bucket, place, put, put_encrypted, read, write};
use types::attributes::{BucketChange, ConfigureBucket};
use types::command::{CompleteUpload, CompletedPart, Condition, CreateUpload, UploadPart};
use types::{Op, Outcome, Refusal};

/// Bytes of a piece of text that is looked for.
const NEEDLE_LEN: usize = 16;

/// Pieces of bytes from their beginning, their end, and around the ends of chunks.
fn needles(bytes: &[u8]) -> Vec<&[u8]> {
    let last = bytes.len() - NEEDLE_LEN;
    let places = [0, 100, 300_000, (4 << 20) - NEEDLE_LEN, 4 << 20, last];
    places.into_iter().filter(|place| *place <= last).map(|place| &bytes[place..place + NEEDLE_LEN]).collect()
}

/// Which of these are in some file, as they are.
fn found<'n>(files: &[PathBuf], needles: &[&'n [u8]]) -> Vec<&'n [u8]> {
    let mut found: Vec<_> = files.iter().flat_map(|file| find_in(file, needles)).map(|index| needles[index]).collect();
    found.sort_unstable();
    found.dedup();
    found
}

/// Uploads an object of one part, with encrypted parts.
pub(crate) async fn upload(node: &Node, key: &str, bytes: &[u8]) {
    let (bucket, key) = ("photos".to_owned(), key.to_owned());
    let create = CreateUpload { bucket: bucket.clone(), key: key.clone(), encrypted: true, ..CreateUpload::default() };
    let Outcome::UploadCreated(upload) = write(node, Op::CreateUpload(create)).await.outcome else {
        panic!("no upload")
    };
    let placed = place(node.place_encrypted().unwrap(), bytes).await;
    let part = UploadPart {
        bucket: bucket.clone(),
        key: key.clone(),
        upload,
        number: 1,
        body: placed.body,
        len: placed.len,
        digest: placed.digest,
        md5: Md5::digest(bytes).into(),
        sealed_key: placed.sealed_key,
        ..UploadPart::default()
    };
    let Outcome::PartStored(etag) = write(node, Op::UploadPart(part)).await.outcome else { panic!("no part") };
    let parts = vec![CompletedPart { number: 1, etag, checksum: None }];
    let (condition, checksum, len) = (Condition::default(), None, None);
    let complete = CompleteUpload { bucket, key, upload, parts, condition, checksum, len };
    let outcome = write(node, Op::CompleteUpload(complete)).await.outcome;
    assert!(matches!(&outcome, Outcome::Written(written) if written.encrypted), "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_plain_byte_of_an_encrypted_object_is_on_the_disk_nor_in_a_backup() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let config = || node::NodeConfig { keys: keys_beside(&data), ..requests::config(&folder) };
    let node = Node::start(config()).unwrap();
    create_bucket(&node, "photos").await;
    let secrets = [700, 100_000, 300_000, 9 << 20].map(|len| (format!("secret {len}"), bytes(len as u64, len)));
    for (key, secret) in &secrets {
        put_encrypted(&node, "photos", key, secret).await;
    }
    let parts = bytes(1, 6 << 20);
    upload(&node, "parts", &parts).await;
    // What is found of these shows that the search finds.
    let open = [700, 9 << 20].map(|len| bytes(1 + len as u64, len));
    put(&node, "photos", "open 0", &open[0]).await;
    let last = put(&node, "photos", "open 1", &open[1]).await;
    node.included(last.order).await;

    let hidden: Vec<&[u8]> = secrets.iter().flat_map(|(_, secret)| needles(secret)).chain(needles(&parts)).collect();
    let shown: Vec<&[u8]> = open.iter().flat_map(|open| needles(open)).collect();
    let looks_right = |files: Vec<PathBuf>, when: &str| {
        assert_eq!(found(&files, &hidden), Vec::<&[u8]>::new(), "{when}");
        assert_eq!(found(&files, &shown).len(), shown.len(), "{when}: the search finds what is there");
    };
    looks_right(files(&data), "while it runs");
    node.shutdown().await;
    drop(node);
    looks_right(files(&data), "when it has stopped");

    let (file, keys) = (folder.path().join("backup"), keys_beside(&data));
    backup(&data, &keys, &file, &mut |_| {}).unwrap();
    looks_right(vec![file.clone()], "in a backup");
    let restored = folder.path().join("restored");
    restore(&file, &restored, &keys, &mut |_| {}).unwrap();
    let node = Node::start(node::NodeConfig { keys, data: restored, ..config() }).unwrap();
    for (key, secret) in &secrets {
        assert!(read(&node, "photos", key).await.as_ref() == Some(secret), "{key} is another one after the restore");
    }
    assert!(read(&node, "photos", "parts").await.unwrap() == parts);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_byte_of_an_encrypted_object_is_found_and_never_given() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let node = Node::start(requests::config(&folder)).unwrap();
    create_bucket(&node, "photos").await;
    put_encrypted(&node, "photos", "large", &bytes(1, 300_000)).await;
    node.shutdown().await;
    drop(node);
    assert_eq!(verify(&data, &keys_beside(&data), &mut |_| {}).unwrap().findings, []);
    let chunk = files(&data.join("vault")).into_iter().find(|path| fs::metadata(path).unwrap().len() == 300_000);
    let chunk = chunk.unwrap();
    let mut changed = fs::read(&chunk).unwrap();
    changed[1000] ^= 1;
    fs::write(&chunk, changed).unwrap();
    assert_eq!(verify(&data, &keys_beside(&data), &mut |_| {}).unwrap().findings.len(), 1);
    let node = Node::start(requests::config(&folder)).unwrap();
    let object = node.object("photos", "large", None).unwrap().unwrap();
    let given = futures::StreamExt::next(&mut node.body(&object, 0..10)).await.unwrap();
    assert!(given.is_err());
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_read_what_another_one_encrypted_and_have_no_plain_byte_of_it() {
    let mut group = Group::start(3, 1, Duration::ZERO).await;
    group.node(1).change(Change::Upgrade).await.unwrap();
    create_bucket(group.node(1), "photos").await;
    let (large, small) = (bytes(7, 9 << 20), bytes(8, 1000));
    put_encrypted(group.node(1), "photos", "large", &large).await;
    put_encrypted(group.node(1), "photos", "small", &small).await;
    group.stop_node(1).await;
    for reader in [2, 3] {
        let node = group.node(reader);
        for (key, whole) in [("large", &large), ("small", &small)] {
            node.catch_up("photos", key).await.unwrap();
            assert!(read(node, "photos", key).await.as_ref() == Some(whole), "{key} at {reader}");
        }
        let object = node.object("photos", "large", None).unwrap().unwrap();
        let range = (4 << 20) - 5..(4 << 20) + 21;
        let pieces: Vec<bytes::Bytes> =
            futures::TryStreamExt::try_collect(node.body(&object, range.clone())).await.unwrap();
        assert_eq!(pieces.concat(), large[range.start as usize..range.end as usize]);
    }
    let hidden = [needles(&large), needles(&small)].concat();
    for member in 1..=3 {
        let files = files(&group.folder().join(member.to_string()));
        assert_eq!(found(&files, &hidden), Vec::<&[u8]>::new(), "at {member}");
    }
    group.start_node(1);
    group.is_ready(1).await;
    group.have_one_ledger().await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_demands_encryption_does_so_at_all_members_at_once() {
    let group = Group::start(3, 1, Duration::from_millis(5)).await;
    group.node(1).change(Change::Upgrade).await.unwrap();
    create_bucket(group.node(1), "photos").await;
    for round in 0..10 {
        for is_demanded in [true, false] {
            let change = BucketChange::Encrypted(is_demanded);
            let configure = Op::ConfigureBucket(ConfigureBucket { bucket: "photos".to_owned(), change });
            assert_eq!(write(group.node(1 + round % 3), configure).await.outcome, Outcome::Done);
            for member in 1..=3 {
                let outcome = put(group.node(member), "photos", "key", b"plain").await.outcome;
                assert_eq!(outcome == Outcome::Refused(Refusal::NotEncrypted), is_demanded, "at {member}: {outcome:?}");
            }
        }
    }
    group.stop().await;
}
