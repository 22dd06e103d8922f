//! More members are lost for good than may fail: what one of them has left becomes the first node of the group that goes on.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use catalog::rows::body_key;
use ledger::policy::Policy;
use ledger::receipt::{Proof, Receipt};
use node::keys::Keys;
use node::{GroupConfig, Node, NodeConfig};
use recovery::rescue::{Rescue, RescueError, rescue};
use store::journal::{Journal, JournalOptions};
use store::state::{FjallOptions, FjallState, State as _, StateBatch};
use testkit::cluster::{self, Group};
use testkit::disk::{self, files};
use testkit::requests::{self, bytes, create_bucket, delete, put};
use testkit::wait::LIMIT;
use types::command::{Condition, CopyObject, Member, Source};
use types::limits::WRITE_DEADLINE_NS;
use types::sign::Signer as _;
use types::state::{Table, Write};
use types::{Op, Outcome, ReplicaId};

use crate::rescue_undecided::{distant_group, without_checkpoints};

/// What to make of the folder of a member, in `new` beside it.
pub(crate) fn of(group: &Group, replica: u32) -> Rescue {
    let folder = group.folder();
    let keys = folder.join("new-keys");
    fs::create_dir_all(&keys).unwrap();
    fs::copy(folder.join("1-keys/cluster.key"), keys.join("cluster.key")).unwrap();
    Keys::open(&keys, true).unwrap();
    Rescue {
        disks: Vec::new(),
        from: folder.join(replica.to_string()),
        from_keys: folder.join(format!("{replica}-keys")),
        group: group_of(folder, group.nodes.len() as u32, replica),
        also: Vec::new(),
        data: folder.join("new"),
        keys,
        region: "elsewhere".to_owned(),
        mesh: "new:9700".to_owned(),
        label: "new".to_owned(),
        without_bodies: false,
        replica_above: 0,
    }
}

/// The group as it was founded, for one of its nodes.
fn group_of(folder: &Path, founders: u32, replica: u32) -> GroupConfig {
    let member = |founder: u32| {
        let key = Keys::open(&folder.join(format!("{founder}-keys")), false).unwrap().node.public_key();
        Member { replica: ReplicaId(founder), name: node::name_of(cluster::cluster(), ReplicaId(founder)), key }
    };
    let members = (1..=founders).map(member).collect();
    GroupConfig { cluster: cluster::cluster(), replica: ReplicaId(replica), members, faults: 1 }
}

pub(crate) fn start(folder: &Path, founders: u32, replica: u32) -> Node {
    let mut config = NodeConfig::new(folder.join("new"));
    config.reserve_len = 0;
    config.group = Some(group_of(folder, founders, replica));
    Node::start(config).unwrap()
}

/// Objects small and large, written at all members; all but the last member are lost then. Gives the commit receipts.
async fn filled_and_lost(members: u32, faults: u32) -> (Group, Vec<Receipt>) {
    let mut group = Group::found(members, faults, Duration::ZERO);
    // A checkpoint would trim the journals.
    group.first_checkpoint_after = Some(Duration::from_secs(3_600));
    for replica in 1..=members {
        group.start_node(replica);
    }
    for replica in 1..=members {
        group.is_ready(replica).await;
    }
    create_bucket(group.node(1), "photos").await;
    let mut receipts = Vec::new();
    for round in 0..40u64 {
        let at = group.node(1 + (round % u64::from(members)) as u32);
        let written = put(at, "photos", &format!("key {}", round % 30), &bytes(round, 700)).await;
        let receipt = Receipt::from_bytes(&written.receipt.unwrap()).unwrap();
        // A write whose votes arrive late gets an inclusion receipt, which needs the trust file of its own epoch.
        if matches!(receipt.proof, Proof::Included(_)) {
            receipt.verify(&Policy::from_bytes(at.policy().as_bytes()).unwrap()).unwrap();
        } else {
            receipts.push(receipt);
        }
    }
    delete(group.node(2), "photos", "key 29").await;
    put(group.node(members), "photos", "large", &bytes(7, 5 << 20)).await;
    for replica in 1..=members {
        group.stop_node(replica).await;
    }
    (group, receipts)
}

async fn has_everything(node: &Node) {
    for key in 0..29u64 {
        let round = if key < 10 { key + 30 } else { key };
        assert_eq!(requests::read(node, "photos", &format!("key {key}")).await, Some(bytes(round, 700)), "key {key}");
    }
    assert_eq!(requests::read(node, "photos", "key 29").await, None);
    assert_eq!(requests::read(node, "photos", "large").await, Some(bytes(7, 5 << 20)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_goes_on_with_what_the_last_member_has() {
    let (group, receipts) = filled_and_lost(3, 1).await;
    let wanted = of(&group, 3);
    let made = rescue(&wanted, &mut |_| {}).unwrap();
    assert_eq!((made.replica, made.epoch, &made.members_before[..]), (4, 2, &[1, 2, 3][..]), "{made:?}");
    assert!(made.is_continuous && made.tree_size > made.signed_size && made.missing.is_empty(), "{made:?}");
    let node = start(group.folder(), 3, 4);
    assert!(node.ready().is_ok());
    has_everything(&node).await;
    // The ledger goes on from the old one: its new member signs what the old ones had signed.
    let policy = Policy::from_bytes(node.policy().as_bytes()).unwrap();
    let written = put(&node, "photos", "after", b"a dog").await;
    assert_eq!(written.order.id.replica, ReplicaId(4));
    assert!(!receipts.is_empty());
    for receipt in receipts.into_iter().chain([Receipt::from_bytes(&written.receipt.unwrap()).unwrap()]) {
        receipt.verify(&policy).unwrap();
    }
    node.shutdown().await;
    drop(node);
    let verified = recovery::verify::verify(&wanted.data, &wanted.keys, &mut |_| {}).unwrap();
    assert_eq!(verified.findings, []);
    let node = start(group.folder(), 3, 4);
    assert_eq!(requests::read(&node, "photos", "after").await, Some(b"a dog".to_vec()));
    node.shutdown().await;
    let again = rescue(&wanted, &mut |_| {}).unwrap_err();
    assert!(matches!(again, RescueError::NotEmpty(_)), "{again}");
}

/// As if nothing of it had been durable when the power went.
fn lose(folder: &Path, part: &str) {
    fs::remove_dir_all(folder.join(part)).unwrap();
    fs::create_dir(folder.join(part)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_stands_in_the_journal_alone_is_taken_up() {
    let (group, _) = filled_and_lost(3, 1).await;
    let wanted = of(&group, 3);
    lose(&wanted.from, "state");
    let made = rescue(&wanted, &mut |_| {}).unwrap();
    assert!(made.taken_up > 42 && made.is_continuous, "the ledger says where commands were ordered: {made:?}");
    fs::remove_dir_all(&wanted.data).unwrap();
    lose(&wanted.from, "ledger");
    let made = rescue(&wanted, &mut |_| {}).unwrap();
    assert!(made.taken_up > 42, "{made:?}");
    let node = start(group.folder(), 3, 4);
    has_everything(&node).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undecided_write_follows_a_ledger_that_is_ahead_of_the_state() {
    let mut group = without_checkpoints(Duration::ZERO).await;
    group.have_one_ledger().await;
    let (unheard, mark) = (group.node(3), "only member 3 has this");
    [1, 2].into_iter().for_each(|to| group.net.hold(3, to, true));
    let overtake = async {
        testkit::wait::until(async || !disk::find(&group.folder().join("3"), &[mark]).is_empty()).await;
        let later = put(group.node(1), "photos", "later", b"sealed").await;
        tokio::time::timeout(LIMIT, unheard.included(later.order)).await.unwrap();
    };
    tokio::select! {
        _ = put(unheard, "photos", "unheard", mark.as_bytes()) => panic!("the write has ended without votes"),
        () = overtake => {}
    }
    for replica in 1..=3 {
        group.stop_node(replica).await;
    }
    let wanted = of(&group, 3);
    lose(&wanted.from, "state");
    assert!(rescue(&wanted, &mut |_| {}).unwrap().is_continuous);
    let node = start(group.folder(), 3, 4);
    assert_eq!(requests::read(&node, "photos", "later").await.unwrap(), b"sealed");
    assert_eq!(requests::read(&node, "photos", "unheard").await.unwrap(), mark.as_bytes());
    node.shutdown().await;
}

/// Cuts a journal of one small segment back to before its first trim.
fn undo_trims(journal: &Path, wanted: &Rescue) {
    let (group, signer) = (&wanted.group, Keys::open(&wanted.from_keys, false).unwrap().node);
    let is_trimmed = || {
        let disk = node::stopped::open_disk(journal.to_owned()).unwrap();
        let (opened, _) =
            Journal::open(disk, JournalOptions::new(group.cluster, group.replica), signer.clone()).unwrap();
        opened.base(group.group()).is_some()
    };
    let segment = fs::File::options().read(true).write(true).open(&files(journal)[0]).unwrap();
    let mut start = vec![0; 1 << 20];
    segment.read_exact_at(&mut start, 0).unwrap();
    let mut sector = start.iter().rposition(|byte| *byte != 0).unwrap() as u64 / 512;
    while is_trimmed() {
        segment.write_all_at(&[0; 512], sector * 512).unwrap();
        sector -= 1;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_journals_of_two_epochs_are_executed_in_order() {
    let mut group = without_checkpoints(Duration::ZERO).await;
    for (round, member) in (0..).zip([1, 3, 2, 1, 3]) {
        put(group.node(member), "photos", "key", &bytes(round, 700)).await;
    }
    // The directory is to look as after a crash around the upgrade's checkpoint, before the first journal is deleted.
    let (journal, kept) = (group.folder().join("3/journal"), group.folder().join("kept"));
    let segment = files(&journal).remove(0);
    fs::hard_link(&segment, &kept).unwrap();
    group.node(3).change(node::Change::Upgrade).await.unwrap();
    group.have_one_ledger().await;
    for replica in 1..=3 {
        group.stop_node(replica).await;
    }
    let wanted = of(&group, 3);
    lose(&wanted.from, "journal");
    fs::rename(kept, segment).unwrap();
    assert!(rescue(&wanted, &mut |_| {}).unwrap().is_continuous, "after the checkpoint");
    fs::remove_dir_all(&wanted.data).unwrap();
    ["state", "ledger"].into_iter().for_each(|part| lose(&wanted.from, part));
    let over = wanted.from.join("epochs/over");
    if over.exists() {
        fs::remove_file(over).unwrap();
    }
    undo_trims(&journal, &wanted);
    undo_trims(&wanted.from.join("epochs/2/journal"), &wanted);
    assert_eq!(rescue(&wanted, &mut |_| {}).unwrap().epoch, 3);
    let node = start(group.folder(), 3, 4);
    assert_eq!(requests::read(&node, "photos", "key").await, Some(bytes(4, 700)));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_being_removed_is_rescued() {
    let mut group = without_checkpoints(Duration::ZERO).await;
    put(group.node(3), "photos", "key", b"before").await;
    // The directory is to look as before the other members had taken over, when it still had its journal.
    let (journal, kept) = (group.folder().join("3/journal"), group.folder().join("kept"));
    let segment = files(&journal).remove(0);
    fs::hard_link(&segment, &kept).unwrap();
    // A member that leaves may not learn how the change ended.
    let _ = group.node(3).change(node::Change::Remove(ReplicaId(3))).await;
    testkit::wait::until(async || !group.node(3).membership().has(ReplicaId(3))).await;
    for replica in 1..=3 {
        group.stop_node(replica).await;
    }
    let wanted = of(&group, 3);
    let _ = fs::remove_dir_all(wanted.from.join("epochs"));
    let _ = fs::remove_dir_all(&journal);
    fs::create_dir(&journal).unwrap();
    fs::rename(kept, segment).unwrap();
    for is_stored in [true, false] {
        if !is_stored {
            ["state", "ledger"].into_iter().for_each(|part| lose(&wanted.from, part));
            undo_trims(&journal, &wanted);
        }
        let made = rescue(&wanted, &mut |_| {}).unwrap();
        assert_eq!((made.replica, made.epoch), (4, 3), "{made:?}");
        let node = start(group.folder(), 3, 4);
        assert_eq!(requests::read(&node, "photos", "key").await.unwrap(), b"before");
        put(&node, "photos", "after", b"rescued").await;
        node.shutdown().await;
        drop(node);
        fs::remove_dir_all(&wanted.data).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_that_only_another_survivor_has_are_named() {
    let mut group = without_checkpoints(Duration::ZERO).await;
    put(group.node(3), "photos", "early", b"everybody has this").await;
    group.have_one_ledger().await;
    group.stop_node(3).await;
    put(group.node(1), "photos", "late", b"acknowledged").await;
    group.have_one_ledger_of(&[1, 2]).await;
    for replica in 1..=2 {
        group.stop_node(replica).await;
    }
    let folder = |replica: u32| group.folder().join(replica.to_string());
    let named = |survivor: u32, also: [u32; 2]| {
        let wanted = Rescue { also: also.map(folder).into(), ..of(&group, survivor) };
        let made = rescue(&wanted, &mut |_| {}).unwrap();
        fs::remove_dir_all(&wanted.data).unwrap();
        assert!(made.left_behind.iter().all(|left| left.error.is_none()), "{made:?}");
        made.left_behind.into_iter().flat_map(|left| left.objects).collect::<Vec<_>>()
    };
    assert_eq!(named(1, [2, 3]), [""; 0]);
    // One member has the write only in its journal, and the other only in its ledger.
    lose(&folder(1), "ledger");
    lose(&folder(2), "journal");
    assert_eq!(named(3, [1, 2]), ["s3://photos/late"; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_bodies_are_named_and_all_intact_bytes_are_kept() {
    let (group, _) = filled_and_lost(3, 1).await;
    let mut wanted = of(&group, 3);
    let state = FjallState::open(wanted.from.join("state"), FjallOptions::default()).unwrap();
    let writes = [("key 10", None), ("key 11", Some(vec![0; 700].into()))].map(|(key, value)| {
        let row = catalog::query::object(&state, "photos", key, None).unwrap().unwrap();
        Write { table: Table::Bodies, key: body_key(row.order, 0).to_vec().into(), value }
    });
    state.apply(StateBatch { writes: writes.into(), applied: state.applied().unwrap().unwrap() }).unwrap();
    state.sync().unwrap();
    drop(state);
    // The large object has a chunk of 4 MiB, and then one of 1 MiB.
    let chunks = |data: &Path, len_min: u64| {
        let is_long = |file: &std::path::PathBuf| fs::metadata(file).unwrap().len() >= len_min;
        files(&data.join("vault")).into_iter().filter(is_long).collect::<Vec<_>>()
    };
    fs::remove_file(&chunks(&wanted.from, 4 << 20)[0]).unwrap();

    let refused = rescue(&wanted, &mut |_| {}).unwrap_err();
    assert!(matches!(refused, RescueError::InlineBodies { count: 2, .. }), "{refused}");
    wanted.without_bodies = true;
    let made = rescue(&wanted, &mut |_| {}).unwrap();
    assert!(made.missing.iter().map(|lost| lost.key.as_str()).eq(["large", "key 10", "key 11"]), "{made:?}");
    assert_eq!(chunks(&wanted.data, 1 << 20).len(), 1);
    let node = start(group.folder(), 3, 4);
    assert_eq!(requests::read(&node, "photos", "key 12").await, Some(bytes(12, 700)));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_write_does_not_replace_a_newer_one() {
    let mut group = distant_group().await;
    group.net.hold(1, 2, true);
    group.net.hold(1, 3, true);
    let node = group.node(1).clone();
    let expired = tokio::spawn(async move { put(&node, "photos", "key", b"expired").await });
    tokio::time::sleep(Duration::from_nanos(WRITE_DEADLINE_NS) + Duration::from_secs(2)).await;
    expired.abort();
    put(group.node(2), "photos", "key", b"newer").await;
    group.have_one_ledger_of(&[2, 3]).await;
    group.stop_node(3).await;
    // The survivor votes for the expired write, and no decision follows.
    group.net.hold(2, 1, true);
    group.net.hold(1, 2, false);
    tokio::time::sleep(Duration::from_secs(1)).await;
    for replica in [2, 1] {
        group.stop_node(replica).await;
    }
    rescue(&of(&group, 2), &mut |_| {}).unwrap();
    let node = start(group.folder(), 3, 4);
    assert_eq!(requests::read(&node, "photos", "key").await.unwrap(), b"newer");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_five_are_enough_for_all_bodies_or_say_which_are_missing() {
    let (group, _) = filled_and_lost(5, 1).await;
    let large = bytes(7, 5 << 20);
    let has_large = |replica: u32| {
        let vault = group.folder().join(format!("{replica}/vault"));
        files(&vault).iter().any(|file| fs::metadata(file).unwrap().len() > 1 << 20)
    };
    let holders: Vec<u32> = (1..=5).filter(|replica| has_large(*replica)).collect();
    assert!((2..5).contains(&holders.len()), "{holders:?}");
    let without = (1..=5).find(|replica| !holders.contains(replica)).unwrap();
    let mut wanted = of(&group, without);
    let refused = rescue(&wanted, &mut |_| {}).unwrap_err();
    assert!(matches!(refused, RescueError::Bodies { count: 1, .. }), "{refused}");
    assert!(refused.to_string().contains("photos/large") && refused.to_string().contains("--also"), "{refused}");
    assert!(!wanted.data.exists(), "what was made is removed");
    wanted.also = vec![group.folder().join(holders[0].to_string())];
    let made = rescue(&wanted, &mut |_| {}).unwrap();
    assert_eq!((made.missing.len(), made.body_bytes > large.len() as u64), (0, true), "{made:?}");
    let node = start(group.folder(), 5, 6);
    has_everything(&node).await;
    assert_eq!(create_bucket(&node, "more").await, Outcome::Done);
    node.shutdown().await;
    fs::remove_dir_all(&wanted.data).unwrap();
    wanted.also.clear();
    wanted.without_bodies = true;
    let made = rescue(&wanted, &mut |_| {}).unwrap();
    assert_eq!(made.missing.len(), 1);
    assert_eq!((made.missing[0].key.as_str(), made.missing[0].len), ("large", 5 << 20));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_object_that_needs_a_lost_body_is_named() {
    let mut group = Group::found(3, 1, Duration::ZERO);
    for replica in 1..=3 {
        group.start_node(replica);
    }
    for replica in 1..=3 {
        group.is_ready(replica).await;
    }
    testkit::wait::eventually(async || match group.node(3).change(node::Change::Upgrade).await {
        Ok(_) | Err(node::ChangeError::Upgraded(_)) => Ok(()),
        Err(error) => Err(error),
    })
    .await;
    create_bucket(group.node(3), "photos").await;
    put(group.node(3), "photos", "large", &bytes(7, 200_000)).await;
    crate::encryption::upload(group.node(3), "multipart", &bytes(8, 200_000)).await;
    let bucket = "photos".to_owned();
    let source =
        Source { bucket: bucket.clone(), key: "large".to_owned(), version: None, condition: Condition::default() };
    let copy = CopyObject { source, bucket, key: "copy".to_owned(), ..CopyObject::default() };
    let copied = requests::write(group.node(3), Op::CopyObject(copy)).await.outcome;
    assert!(matches!(copied, Outcome::Written(_)), "{copied:?}");
    for replica in 1..=3 {
        group.stop_node(replica).await;
    }
    for path in crate::storage::chunks(&group, 3) {
        fs::remove_file(path).unwrap();
    }
    let made = rescue(&Rescue { without_bodies: true, ..of(&group, 3) }, &mut |_| {}).unwrap();
    let mut names: Vec<String> = made.missing.iter().map(|lost| format!("{}/{}", lost.bucket, lost.key)).collect();
    names.sort();
    assert_eq!(names, ["photos/copy", "photos/large", "photos/multipart"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn who_needs_no_rescue_is_told_so() {
    let (group, _) = filled_and_lost(3, 1).await;
    let mut wanted = of(&group, 3);
    rescue(&wanted, &mut |_| {}).unwrap();
    // What was made is the folder of the only member of its group.
    let (data, keys) = (group.folder().join("newer"), group.folder().join("newer-keys"));
    fs::rename(&wanted.keys, &keys).unwrap();
    wanted = Rescue { from: wanted.data.clone(), from_keys: keys, data, ..of(&group, 3) };
    wanted.group.replica = ReplicaId(4);
    let refused = rescue(&wanted, &mut |_| {}).unwrap_err();
    assert!(matches!(refused, RescueError::Alone(_)), "{refused}");
    // The keys of another member.
    let wanted = Rescue { from_keys: group.folder().join("2-keys"), data: wanted.data, ..of(&group, 3) };
    assert!(rescue(&wanted, &mut |_| {}).is_err());
    assert!(!wanted.data.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn coded_bodies_are_decoded_from_the_shards_of_several_directories() {
    let mut group = crate::shards::start(3, 3, node::StorageConfig::default()).await;
    crate::shards::set_code(group.node(1), "photos", 2, 1).await;
    crate::shards::put_coded(&group, 3).await;
    group.have_one_ledger().await;
    for replica in 1..=3 {
        group.stop_node(replica).await;
    }
    let (data, keys) = (group.folder().join("3"), group.folder().join("3-keys"));
    let report = recovery::verify::verify(&data, &keys, &mut |_| {}).unwrap();
    assert_eq!((report.findings, report.bodies_elsewhere), (vec![], 3));
    let mut wanted = of(&group, 3);
    assert!(matches!(rescue(&wanted, &mut |_| {}), Err(RescueError::Bodies { count: 3, .. })));
    wanted.also = vec![group.folder().join("2")];
    assert_eq!(rescue(&wanted, &mut |_| {}).unwrap().missing, []);
    let node = start(group.folder(), 3, 4);
    crate::storage::reads_all(&node, 3).await;
    node.shutdown().await;
}
