//! What a rescue does with the writes that the survivors had not decided.

use std::fs;
use std::time::Duration;

use ledger::tile::TilePath;
use recovery::rescue::{Rescue, RescueError, rescue};
use recovery::salvage::{ClusterLedger, FetchError, Salvage, salvage};
use testkit::cluster::Group;
use testkit::disk::{copy_folder, files};
use testkit::in_flight;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::{LIMIT, within};
use tokio::runtime::Handle;

use crate::rescue::{of, start};

/// A group of three with a bucket. A checkpoint would trim its journals.
pub(crate) async fn without_checkpoints(delay: Duration) -> Group {
    let mut group = Group::found(3, 1, delay);
    group.first_checkpoint_after = Some(Duration::from_secs(3_600));
    (1..=3).for_each(|replica| group.start_node(replica));
    for replica in 1..=3 {
        group.is_ready(replica).await;
    }
    create_bucket(group.node(1), "photos").await;
    group
}

pub(crate) async fn distant_group() -> Group {
    let group = without_checkpoints(Duration::from_millis(20)).await;
    group.node(1).change(node::Change::Upgrade).await.unwrap();
    group.have_one_ledger().await;
    group
}

/// A stopped group with an acknowledged `photos/key`, and an undecided write over it.
async fn stopped_with_undecided_put(overwrite: Option<&[u8]>) -> Group {
    let start = async || {
        let group = distant_group().await;
        put(group.node(1), "photos", "key", b"acknowledged").await;
        group.have_one_ledger().await;
        group
    };
    let mut group = in_flight::undecided_put(start, overwrite).await;
    for replica in 1..=3 {
        group.stop_node(replica).await;
    }
    group
}

/// Rescues a member of such a group, checks that the object is named, and returns its contents.
async fn rescued_object(group: &Group, survivor: u32, also: u32) -> Vec<u8> {
    let wanted = Rescue { also: vec![group.folder().join(also.to_string())], ..of(group, survivor) };
    let made = rescue(&wanted, &mut |_| {}).unwrap();
    assert!(made.doubtful == 1 && made.doubtful_objects.iter().eq(["s3://photos/key"]), "{made:?}");
    let node = start(group.folder(), 3, 4);
    let found = requests::read(&node, "photos", "key").await.unwrap();
    node.shutdown().await;
    drop(node);
    [&wanted.data, &wanted.keys].into_iter().for_each(|folder| fs::remove_dir_all(folder).unwrap());
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undecided_write_takes_effect_only_if_its_body_survives_and_no_holder_was_late() {
    let group = stopped_with_undecided_put(None).await;
    assert_eq!(rescued_object(&group, 2, 3).await, b"acknowledged");
    assert_eq!(rescued_object(&group, 3, 2).await, b"acknowledged");
    // One of the two was to hold the body, and knows that it was late.
    let mut found = [rescued_object(&group, 2, 1).await, rescued_object(&group, 3, 1).await];
    found.sort_by_key(Vec::len);
    assert!(found[0] == b"acknowledged" && found[1] == in_flight::body());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_body_does_not_decide_a_write() {
    let group = stopped_with_undecided_put(None).await;
    let copies = group.folder().join("copies");
    fs::create_dir(&copies).unwrap();
    copy_folder(&group.folder().join("1/vault"), &copies.join("vault"));
    let is_body = |file: &&std::path::PathBuf| fs::metadata(file).unwrap().len() >= in_flight::body().len() as u64;
    for file in files(&copies).iter().filter(is_body) {
        fs::remove_file(file).unwrap();
        std::os::unix::fs::symlink(file, file).unwrap();
    }
    let mut refusals = 0;
    for survivor in [2, 3] {
        let wanted = Rescue { also: vec![copies.clone()], ..of(&group, survivor) };
        if let Err(refused) = rescue(&wanted, &mut |_| {}) {
            assert!(matches!(refused, RescueError::Unreadable(_)), "{refused}");
            let made = rescue(&Rescue { without_bodies: true, ..wanted.clone() }, &mut |_| {}).unwrap();
            assert!(made.unreadable.len() == 1 && made.doubtful_objects.iter().eq(["s3://photos/key"]), "{made:?}");
            refusals += 1;
        }
        [&wanted.data, &wanted.keys].into_iter().for_each(|folder| fs::remove_dir_all(folder).unwrap());
    }
    assert_eq!(refusals, 1, "the other survivor knows that the write was late");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_waited_for_its_body_does_not_replace_a_later_one() {
    let group = stopped_with_undecided_put(Some(b"later")).await;
    for survivor in [2, 3] {
        assert!(rescued_object(&group, survivor, 1).await == b"later", "from member {survivor}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_salvage_names_an_undecided_write_whose_body_is_missing() {
    let group = stopped_with_undecided_put(None).await;
    rescue(&of(&group, 2), &mut |_| {}).unwrap();
    let node = start(group.folder(), 3, 4);
    put(&node, "photos", "after", b"rescued").await;
    let size = within(LIMIT, async || Some(node.status().ledger.size).filter(|size| *size > 0)).await;
    let Rescue { from, from_keys, group: config, .. } = of(&group, 3);
    let wanted = Salvage { from, from_keys, also: Vec::new(), scratch: group.folder().to_owned(), to: None };
    let tile = |path: &TilePath| node.tile(&path.to_string()).map_err(FetchError::from);
    let ledger = ClusterLedger { size, tile: &tile };
    let found = tokio::task::block_in_place(|| salvage(&wanted, &config, &ledger, &Handle::current())).unwrap();
    assert!(found.doubtful_objects.iter().eq(["s3://photos/key"]), "{found:?}");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_has_the_writes_whose_bodies_were_in_flight_to_other_members() {
    let mut group = distant_group().await;
    // With these earlier states, the rescue must take the writes from the journals.
    for replica in [2, 3] {
        group.stop_node(replica).await;
        let folder = group.folder();
        copy_folder(&folder.join(format!("{replica}/state")), &folder.join(format!("{replica}-state")));
        group.start_node(replica);
        group.is_ready(replica).await;
    }
    let (node, mut count) = (group.node(1), 0);
    testkit::wait::until(async || {
        put(node, "photos", &format!("key {count}"), &bytes(count, 200 << 10)).await;
        count += 1;
        node.status().counters.overlapped_writes >= 8
    })
    .await;
    group.have_one_ledger().await;
    for replica in 1..=3 {
        group.stop_node(replica).await;
    }
    // Each body is on only one of these two.
    for (survivor, other) in [(2, 3), (3, 2)] {
        let wanted = Rescue { also: vec![group.folder().join(other.to_string())], ..of(&group, survivor) };
        fs::remove_dir_all(wanted.from.join("state")).unwrap();
        fs::rename(group.folder().join(format!("{survivor}-state")), wanted.from.join("state")).unwrap();
        let made = rescue(&wanted, &mut |_| {}).unwrap();
        assert!(made.taken_up >= count && made.is_continuous && made.missing.is_empty(), "{made:?}");
        let node = start(group.folder(), 3, 4);
        for key in 0..count {
            assert_eq!(requests::read(&node, "photos", &format!("key {key}")).await, Some(bytes(key, 200 << 10)));
        }
        node.shutdown().await;
        drop(node);
        fs::remove_dir_all(&wanted.data).unwrap();
        fs::remove_dir_all(&wanted.keys).unwrap();
    }
}
