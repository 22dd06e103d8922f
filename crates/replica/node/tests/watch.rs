//! Watchers are told every change once and in order, wherever they go on.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use node::watch::{Change, ChangeKind, Watch, WatchError, WatchFrom};
use node::{Change as Members, ChangeError, Node, WriteError};
use testkit::cluster::Group;
use testkit::requests::{config, create_bucket, delete, put, write};
use testkit::wait::within;
use tokio::sync::RwLock;
use tokio::sync::watch::{Receiver, channel};
use types::attributes::{ChangeObject, ObjectChange};
use types::command::{DeleteItem, DeleteObjects, SetVersioning, VersionSelector, Versioning};
use types::limits::WATCHERS_MAX;
use types::{Op, OrderKey, Outcome, ReplicaId};

const PATIENCE: Duration = Duration::from_secs(30);

async fn next(watch: &mut Watch) -> Vec<Arc<Change>> {
    watch.next(PATIENCE).await.unwrap()
}

/// The changes up to that of an order key.
async fn until(watch: &mut Watch, last: OrderKey) -> Vec<Arc<Change>> {
    let mut told: Vec<Arc<Change>> = Vec::new();
    while told.last().is_none_or(|change| change.order != last) {
        let more = next(watch).await;
        assert!(!more.is_empty(), "nothing comes after {:?}", told.last());
        told.extend(more);
    }
    told
}

async fn start(folder: &tempfile::TempDir) -> Node {
    let node = Node::start(config(folder)).unwrap();
    create_bucket(&node, "photos").await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_change_is_told_apart() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(&folder).await;
    let mut watch = node.watch("photos", "a", WatchFrom::Now).await.unwrap();
    let select = |order| Some(VersionSelector::Id(order));
    let remove = |order: OrderKey| {
        let item = DeleteItem { key: "a".to_owned(), version: select(order), ..DeleteItem::default() };
        write(&node, Op::DeleteObjects(DeleteObjects { bucket: "photos".to_owned(), items: vec![item] }))
    };
    put(&node, "photos", "a", b"one").await;
    put(&node, "photos", "b", b"of no interest").await;
    put(&node, "photos", "a", b"two").await;
    delete(&node, "photos", "a").await;
    delete(&node, "photos", "a").await;
    let versioning = SetVersioning { bucket: "photos".to_owned(), versioning: Versioning::Enabled };
    write(&node, Op::SetVersioning(versioning)).await;
    let three = put(&node, "photos", "a", b"three").await.order;
    let marker = delete(&node, "photos", "a").await.order;
    let four = put(&node, "photos", "a", b"four").await.order;
    remove(marker).await;
    remove(four).await;
    let change = ObjectChange::Tags(vec![("k".to_owned(), "v".to_owned())]);
    let tagged = ChangeObject { bucket: "photos".to_owned(), key: "a".to_owned(), version: None, change };
    write(&node, Op::ChangeObject(tagged)).await;
    let last = remove(three).await.order;

    let told = until(&mut watch, last).await;
    let null = Some(VersionSelector::Null);
    let expected = [
        (ChangeKind::Create, null, None),
        (ChangeKind::Overwrite, null, None),
        (ChangeKind::Delete, null, None),
        (ChangeKind::Create, select(three), None),
        (ChangeKind::DeleteMarker, select(marker), None),
        (ChangeKind::Create, select(four), None),
        (ChangeKind::Remove, select(marker), Some(select(four))),
        (ChangeKind::Remove, select(four), Some(select(three))),
        (ChangeKind::Attributes, select(three), None),
        (ChangeKind::Remove, select(three), Some(None)),
    ];
    let found: Vec<_> = told.iter().map(|change| (change.kind, change.version, change.left)).collect();
    assert_eq!(found, expected);
    assert_eq!((told[0].len, told[0].principal.as_str(), told[0].predecessor), (Some(3), "tester", None));
    assert_eq!(told[1].predecessor, Some(told[0].order));
    assert_eq!((told[6].was_marker, told[7].was_marker, told[8].attribute), (true, false, Some("tags")));

    // The whole history, from the disk of a node that was started again.
    node.shutdown().await;
    assert!(matches!(watch.next(PATIENCE).await, Err(WatchError::Node(WriteError::Stopping))));
    drop((watch, node));
    let node = Node::start(config(&folder)).unwrap();
    let mut watch = node.watch("photos", "", WatchFrom::Beginning).await.unwrap();
    let again = until(&mut watch, last).await;
    assert_eq!(again.iter().filter(|change| change.key == "a").cloned().collect::<Vec<_>>(), told);
    assert_eq!(again.len(), told.len() + 1);
    node.shutdown().await;
}

/// The nodes that may be asked. Whoever uses one holds its place, so that no folder is in use when its node is started again.
type Places = Arc<Vec<RwLock<Option<Node>>>>;

/// Writes and deletes objects until it is told to stop; gives the order key of each change.
async fn write_on(node: Node, number: usize, stop: Arc<AtomicBool>) -> Vec<OrderKey> {
    let mut orders = Vec::new();
    for round in 0.. {
        // Enough to be told of, however slow the machine is.
        if round >= 50 && stop.load(Ordering::SeqCst) {
            break;
        }
        let key = format!("{number}/{}", round % 5);
        let is_put = round % 10 < 5;
        let done = if is_put { put(&node, "photos", &key, b"x").await } else { delete(&node, "photos", &key).await };
        assert!(!matches!(done.outcome, Outcome::Refused(_)), "{:?}", done.outcome);
        orders.push(done.order);
    }
    orders
}

/// Goes from node to node after a few changes each, until it was told of the last one.
async fn wander(places: Places, mut steps: usize, last: Receiver<Option<OrderKey>>) -> Vec<Arc<Change>> {
    let (mut told, mut from): (Vec<Arc<Change>>, _) = (Vec::new(), WatchFrom::Beginning);
    while last.borrow().is_none_or(|last| told.last().is_none_or(|change| change.order < last)) {
        steps = (steps * 5 + 3) % (1 << 20);
        let place = places[steps / 7 % places.len()].read().await;
        let Some(node) = place.as_ref() else { continue };
        let Ok(mut watch) = node.watch("photos", "", from.clone()).await else { continue };
        let Ok(changes) = watch.next(Duration::from_millis(50)).await else { continue };
        // Often not all that came at once.
        let taken = changes.len().min(1 + steps % 40);
        told.extend(changes[..taken].iter().cloned());
        from = WatchFrom::Position(match changes[..taken].last() {
            Some(change) if taken < changes.len() => watch.position_behind(change),
            _ => watch.position(),
        });
    }
    told
}

/// Waits until the writers have added some more entries.
async fn ledger_grows(node: &Node) {
    let before = node.status().ledger.size;
    within(PATIENCE, async || (node.status().ledger.size >= before + 20).then_some(())).await;
}

async fn change(node: &Node, change: Members) {
    let began = std::time::Instant::now();
    while let Err(error) = node.change(change).await {
        // On a machine with much else to do, silence is taken for failure now and then.
        assert!(
            matches!(error, ChangeError::Refused(_) | ChangeError::Absent(_)) && began.elapsed() < PATIENCE,
            "{error}"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watchers_that_wander_are_told_every_change_once_while_members_stop_and_are_replaced() {
    let mut group = Group::start_with(4, 1, 0, Duration::from_millis(1)).await;
    create_bucket(group.node(1), "photos").await;
    for node in 2..=4 {
        assert_eq!(group.node(1).put_node("", group.entry_of(node)).await.unwrap(), Outcome::Done);
    }
    for node in [2, 3] {
        change(group.node(1), Members::Add(ReplicaId(node))).await;
        group.is_ready(node).await;
    }
    let places: Places = Arc::new((1..=3).map(|node| RwLock::new(Some(group.node(node).clone()))).collect());
    let (stop, (ended, last)) = (Arc::new(AtomicBool::new(false)), channel(None));
    let write = |node| tokio::spawn(write_on(group.node(node).clone(), node as usize, stop.clone()));
    let writers = [write(1), write(2)];
    let watchers: Vec<_> = (1..5).map(|steps| tokio::spawn(wander(places.clone(), steps, last.clone()))).collect();

    // The third node is stopped and started, and then another one takes its place.
    ledger_grows(group.node(1)).await;
    *places[2].write().await = None;
    group.stop_node(3).await;
    ledger_grows(group.node(1)).await;
    group.start_node(3);
    *places[2].write().await = Some(group.node(3).clone());
    group.is_ready(3).await;
    change(group.node(1), Members::Replace(ReplicaId(3), ReplicaId(4))).await;
    *places[2].write().await = Some(group.node(4).clone());
    group.is_ready(4).await;
    ledger_grows(group.node(1)).await;

    stop.store(true, Ordering::SeqCst);
    let mut written = Vec::new();
    for writer in writers {
        written.extend(writer.await.unwrap());
    }
    written.push(put(group.node(1), "photos", "last", b"x").await.order);
    ended.send_replace(written.last().copied());
    let mut all = Vec::new();
    for watcher in watchers {
        all.push(tokio::time::timeout(PATIENCE, watcher).await.expect("it is told everything").unwrap());
    }
    written.sort_unstable();
    let told: Vec<OrderKey> = all[0].iter().map(|change| change.order).collect();
    assert_eq!(told, written, "what was acknowledged, once and in order");
    assert!(told.len() > 100, "only {} changes", told.len());
    for other in &all[1..] {
        assert_eq!(other, &all[0]);
    }
    let mut current: HashMap<&str, OrderKey> = HashMap::new();
    for change in &all[0] {
        let before = match change.kind {
            ChangeKind::Delete => current.remove(change.key.as_str()),
            _ => current.insert(&change.key, change.order),
        };
        assert_eq!((change.predecessor, change.kind == ChangeKind::Create), (before, before.is_none()), "{change:?}");
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_from_a_node_that_is_ahead_waits_and_one_of_another_history_is_refused() {
    let group = Group::start(3, 1, Duration::from_millis(1)).await;
    create_bucket(group.node(1), "photos").await;
    let mut ahead = group.node(1).watch("photos", "", WatchFrom::Now).await.unwrap();
    let before = put(group.node(1), "photos", "before", b"x").await.order;
    let mut behind = group.node(3).watch("photos", "", WatchFrom::Beginning).await.unwrap();
    until(&mut behind, before).await;
    for other in [1, 2] {
        group.net.cut(other, 3);
    }
    let missed = put(group.node(1), "photos", "missed", b"x").await.order;
    until(&mut ahead, missed).await;
    let position = ahead.position();
    let mut watch = group.node(3).watch("photos", "", WatchFrom::Position(position.clone())).await.unwrap();
    assert_eq!(watch.next(Duration::from_millis(100)).await.unwrap(), []);
    assert_eq!(watch.position(), position, "it has not got there yet");
    for other in [1, 2] {
        group.net.mend(other, 3);
    }
    let after = put(group.node(1), "photos", "after", b"x").await.order;
    let told: Vec<OrderKey> = until(&mut watch, after).await.iter().map(|change| change.order).collect();
    assert_eq!(told, [after]);
    let told: Vec<OrderKey> = until(&mut behind, after).await.iter().map(|change| change.order).collect();
    assert_eq!(told, [missed, after]);

    // A group with the same name and another history, as after a restore from an older backup.
    let other = Group::start(3, 1, Duration::from_millis(1)).await;
    create_bucket(other.node(1), "photos").await;
    let watch =
        async |node: &Node, position: &str| node.watch("photos", "", WatchFrom::Position(position.to_owned())).await;
    let mut waits = watch(other.node(1), &position).await;
    for round in 0.. {
        let refused = match &mut waits {
            Ok(watch) => watch.next(Duration::from_millis(20)).await.err(),
            Err(error) => Some(std::mem::replace(error, WatchError::TooMany)),
        };
        if let Some(refused) = refused {
            assert!(matches!(refused, WatchError::OtherHistory), "{refused}");
            break;
        }
        assert!(round < 100, "it is never noticed");
        put(other.node(1), "photos", "key", b"x").await;
    }
    assert!(matches!(watch(other.node(1), &position).await, Err(WatchError::OtherHistory)));

    let folder = tempfile::tempdir().unwrap();
    let stranger = start(&folder).await;
    for bad in [position.as_str(), "nonsense", ""] {
        assert!(matches!(watch(&stranger, bad).await, Err(WatchError::Position(_))), "{bad}");
    }
    stranger.shutdown().await;
    group.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn as_many_watch_as_may_and_only_those_are_woken_whom_it_concerns() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(&folder).await;
    let mut watches = Vec::new();
    for number in 0..WATCHERS_MAX {
        watches.push(node.watch("photos", &format!("{number}/"), WatchFrom::Now).await.unwrap());
    }
    assert_eq!(node.status().watchers, WATCHERS_MAX as u64);
    assert!(matches!(node.watch("photos", "", WatchFrom::Now).await, Err(WatchError::TooMany)));
    watches.pop();
    let mut all = node.watch("photos", "", WatchFrom::Now).await.unwrap();
    let last = put(&node, "photos", "7/key", b"x").await.order;
    assert_eq!(until(&mut all, last).await.len(), 1);
    assert_eq!(next(&mut watches[7]).await.len(), 1);
    assert_eq!(watches[8].next(Duration::ZERO).await.unwrap(), []);
    drop((watches, all));
    assert_eq!(node.status().watchers, 0);
    node.shutdown().await;
}
