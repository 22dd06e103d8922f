//! The engine `raft` behind the same door: what it shares with the other one is tested there, so this is about order, leaders, the log and
//! members.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use node::{Change, Engine, Node, NodeConfig, StartError, Wait, WriteError, WriteRequest};
use testkit::cluster::Group;
use testkit::requests::{self, bytes, create_bucket, if_absent, put, put_if, put_op};
use testkit::wait::within;
use tracing::{Event, Metadata, Subscriber, span};
use types::command::{Condition, Erase};
use types::{Op, Outcome, ReplicaId};

const PATIENCE: Duration = Duration::from_secs(30);

async fn start(nodes: u32, founders: u32, leader: Option<u32>, delay: Duration) -> Group {
    let mut group = Group::found(nodes, 1, delay);
    group.engine = Engine::Raft { leader: leader.map(ReplicaId) };
    group.founded_by(founders);
    for replica in 1..=nodes {
        group.start_node(replica);
    }
    for replica in 1..=founders {
        group.is_ready(replica).await;
    }
    group
}

/// What a linearizable GET gives.
async fn read(node: &Node, key: &str) -> Option<Vec<u8>> {
    within(PATIENCE, async || node.catch_up("photos", key).await.ok()).await;
    requests::read(node, "photos", key).await
}

/// The leader that a node knows, once it is this one, or any.
async fn leader(group: &Group, at: u32, wanted: Option<u32>) -> u32 {
    let node = group.node(at);
    let is_wanted = |leader: &u32| wanted.is_none_or(|wanted| wanted == *leader);
    within(PATIENCE, async || node.status().leader.filter(is_wanted)).await
}

/// Writes one key after the other at a node, each only if it is not there. A command that was executed twice would be refused the
/// second time, and one that was lost is not there in the end.
fn create_on(node: &Node, prefix: String, stop: &Arc<AtomicBool>) -> (Arc<AtomicU64>, tokio::task::JoinHandle<()>) {
    let written = Arc::new(AtomicU64::new(0));
    let (node, stop, counter) = (node.clone(), stop.clone(), written.clone());
    let task = tokio::spawn(async move {
        for round in 0.. {
            if stop.load(Ordering::SeqCst) {
                return;
            }
            let done = put_if(&node, "photos", &format!("{prefix} {round}"), &bytes(round, 300), if_absent()).await;
            assert!(!matches!(done.outcome, Outcome::Refused(_)), "{prefix} {round}: {:?}", done.outcome);
            counter.fetch_add(1, Ordering::SeqCst);
        }
    });
    (written, task)
}

async fn go_on(written: &AtomicU64) {
    let before = written.load(Ordering::SeqCst);
    within(PATIENCE, async || (written.load(Ordering::SeqCst) > before + 10).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_written_at_one_node_is_read_at_all_others_at_once() {
    let group = start(3, 3, Some(2), Duration::from_millis(5)).await;
    assert_eq!(create_bucket(group.node(1), "photos").await, Outcome::Done);
    for round in 0..10 {
        for writer in 1..=3 {
            let (key, value) = (format!("key {writer}"), bytes(round * 10 + u64::from(writer), 1000));
            put(group.node(writer), "photos", &key, &value).await;
            for reader in 1..=3 {
                assert_eq!(read(group.node(reader), &key).await, Some(value.clone()), "{key} at {reader}");
            }
        }
    }
    assert_eq!(leader(&group, 1, Some(2)).await, 2, "who is to lead does");
    // Who waits for the log gets its word: a quorum has signed it.
    let node = group.node(3);
    let op = put_op(node, "photos", "included", b"a cat", Condition::default()).await;
    let request =
        WriteRequest { principal: "tester".to_owned(), request: None, op, wait: Wait::Included, judged: Vec::new() };
    let receipt = node.write(request).await.unwrap().receipt.expect("it is in the log");
    let policy = ledger::policy::Policy::from_bytes(group.node(1).policy().as_bytes()).unwrap();
    ledger::receipt::Receipt::from_bytes(&receipt).unwrap().verify(&policy).unwrap();
    group.have_one_ledger().await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_is_lost_and_every_write_is_executed_once() {
    let mut group = start(3, 3, None, Duration::from_millis(1)).await;
    create_bucket(group.node(1), "photos").await;
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers: Vec<_> = (1..=3).map(|at| create_on(group.node(at), format!("at {at}"), &stop)).collect();
    for (written, _) in &writers {
        go_on(written).await;
    }
    // Nobody hears the leader, and it hears nobody: what it took up alone comes to nothing.
    let first = leader(&group, 1, None).await;
    let others: Vec<u32> = (1..=3).filter(|at| *at != first).collect();
    for other in &others {
        group.net.cut(first, *other);
        group.net.cut(*other, first);
    }
    let at = others[0];
    let second = within(PATIENCE, async || group.node(at).status().leader.filter(|leader| *leader != first)).await;
    for other in &others {
        go_on(&writers[*other as usize - 1].0).await;
    }
    for other in &others {
        group.net.mend(first, *other);
        group.net.mend(*other, first);
    }
    for (written, _) in &writers {
        go_on(written).await;
    }
    // The next one ends. Its clients go with it.
    let (gone, task) = writers.remove(second as usize - 1);
    let acknowledged = gone.load(Ordering::SeqCst);
    task.abort();
    group.stop_node(second).await;
    for (written, _) in &writers {
        go_on(written).await;
    }
    group.start_node(second);
    group.is_ready(second).await;
    stop.store(true, Ordering::SeqCst);
    for (_, task) in writers.iter_mut() {
        task.await.unwrap();
    }
    for round in 0..acknowledged {
        assert_eq!(read(group.node(at), &format!("at {second} {round}")).await, Some(bytes(round, 300)));
    }
    group.have_one_ledger().await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "bounds wall time; .ci/long runs it"]
async fn nobody_hands_over_to_a_member_that_is_silent() {
    let group = start(3, 3, Some(1), Duration::from_millis(1)).await;
    create_bucket(group.node(1), "photos").await;
    leader(&group, 2, Some(1)).await;
    let ways = [(1, 2), (2, 1), (1, 3), (3, 1)];
    for (from, to) in ways {
        group.net.cut(from, to);
    }
    // For longer than between two attempts to hand over. A machine that stalls may cause an election, but not each time.
    let is_undisturbed = async || {
        put(group.node(2), "photos", "cat", b"first").await;
        let second = leader(&group, 2, None).await;
        for round in 0..40 {
            let began = Instant::now();
            put(group.node(2), "photos", "cat", &bytes(round, 10)).await;
            if group.node(2).status().leader != Some(second) || began.elapsed() > Duration::from_secs(1) {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        true
    };
    assert!(is_undisturbed().await || is_undisturbed().await || is_undisturbed().await);
    for (from, to) in ways {
        group.net.mend(from, to);
    }
    leader(&group, 2, Some(1)).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_stop_and_start_again_and_one_comes_back_from_behind_the_log() {
    let mut group = Group::found(3, 1, Duration::ZERO);
    group.engine = Engine::Raft { leader: None };
    group.checkpoint_len = 1 << 20;
    for round in 0..3u64 {
        for replica in 1..=3 {
            group.start_node(replica);
        }
        for replica in 1..=3 {
            group.is_ready(replica).await;
        }
        if round == 0 {
            create_bucket(group.node(1), "photos").await;
        }
        for key in 0..10u64 {
            put(group.node(1 + (key % 3) as u32), "photos", &format!("{round}/{key}"), &bytes(round + key, 500)).await;
        }
        for earlier in 0..=round {
            for key in 0..10u64 {
                let found = read(group.node(1 + ((key + 1) % 3) as u32), &format!("{earlier}/{key}")).await;
                assert_eq!(found, Some(bytes(earlier + key, 500)), "{earlier}/{key}");
            }
        }
        for replica in 1..=3 {
            group.stop_node(replica).await;
        }
    }
    for replica in 1..=2 {
        group.start_node(replica);
    }
    group.is_ready(1).await;
    // Several stored states later the log does not lead to the third any more. It is purged in the background: maybe not yet.
    for absence in 1.. {
        for round in 0..60u64 {
            put(group.node(1), "photos", &format!("long {round}"), &bytes(absence + round, 120_000)).await;
        }
        group.start_node(3);
        group.is_ready(3).await;
        assert_eq!(read(group.node(3), "long 59").await, Some(bytes(absence + 59, 120_000)));
        if group.node(3).status().counters.installed_states > 0 || absence == 5 {
            break;
        }
        group.stop_node(3).await;
    }
    assert_eq!(read(group.node(3), "0/0").await, Some(bytes(0, 500)));
    assert!(group.node(3).status().counters.installed_states > 0, "it has the state of the leader");
    put(group.node(3), "photos", "after", b"2").await;
    group.have_one_ledger().await;
    group.stop_node(3).await;
    group.start_node(3);
    group.is_ready(3).await;
    assert_eq!(read(group.node(3), "after").await, Some(b"2".to_vec()));
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_becomes_three_and_each_can_be_replaced() {
    let mut group = start(5, 1, None, Duration::from_millis(1)).await;
    create_bucket(group.node(1), "photos").await;
    put(group.node(1), "photos", "first", b"of all").await;
    for node in 2..=5 {
        assert_eq!(group.node(1).put_node("", group.entry_of(node)).await.unwrap(), Outcome::Done);
    }
    // The second one is asked at a follower.
    for (at, node) in [(1, 2), (2, 3)] {
        group.node(at).change(Change::Add(ReplicaId(node))).await.unwrap();
        group.is_ready(node).await;
        assert_eq!(read(group.node(node), "first").await, Some(b"of all".to_vec()), "at {node}");
    }
    assert_eq!(group.node(3).membership().members, [1, 2, 3].map(ReplicaId));
    assert_eq!(group.node(3).membership().f, 1);
    group.have_one_ledger_of(&[1, 2, 3]).await;
    // The leader leaves, and hears of it.
    let first = leader(&group, 2, None).await;
    let stays = if first == 2 { 3 } else { 2 };
    group.node(stays).change(Change::Replace(ReplicaId(first), ReplicaId(4))).await.unwrap();
    let reason = tokio::time::timeout(PATIENCE, group.node(first).failed()).await.unwrap();
    assert_eq!(reason, node::StopReason::Removed);
    group.stop_node(first).await;
    group.is_ready(4).await;
    put(group.node(4), "photos", "second", b"one").await;
    // A follower is lost, and another one takes its place.
    let second = within(PATIENCE, async || group.node(stays).status().leader.filter(|leader| *leader != first)).await;
    let lost = *[2, 3, 4].iter().find(|node| ![second, first].contains(node)).unwrap();
    group.stop_node(lost).await;
    group.node(second).change(Change::Replace(ReplicaId(lost), ReplicaId(5))).await.unwrap();
    group.is_ready(5).await;
    assert_eq!(read(group.node(5), "second").await, Some(b"one".to_vec()));
    let members: Vec<u32> = group.node(5).membership().members.iter().map(|member| member.0).collect();
    group.have_one_ledger_of(&members).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_is_ready_as_soon_as_its_group_has_grown() {
    let group = start(2, 1, None, Duration::ZERO).await;
    let node = group.node(1);
    assert_eq!(node.put_node("", group.entry_of(2)).await.unwrap(), Outcome::Done);
    let mut memberships = node.memberships();
    let grown = async {
        memberships.wait_for(|membership| membership.members.len() == 2).await.unwrap();
        node.ready().unwrap();
    };
    tokio::join!(grown, async { node.change(Change::Add(ReplicaId(2))).await.unwrap() });
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_left_alone_refuses_and_serves_again_with_company() {
    for stays in 1..=2 {
        let mut group = start(2, 2, Some(1), Duration::ZERO).await;
        create_bucket(group.node(1), "photos").await;
        leader(&group, stays, Some(1)).await;
        group.stop_node(3 - stays).await;
        let refused = within(PATIENCE, async || group.node(stays).ready().err()).await;
        assert!(matches!(refused, WriteError::NoQuorum { reachable: 1, members: 2, needed: 2 }), "{refused}");
        group.start_node(3 - stays);
        group.is_ready(stays).await;
        put(group.node(stays), "photos", "cat", b"a cat").await;
        group.stop().await;
    }
}

/// A log that is slow to say that an epoch begins, on threads of one name. The state has the epoch then, and it is not made known yet.
struct SlowLog(Arc<AtomicU64>);

const SLOW_THREADS: &str = "slow log";

impl Subscriber for SlowLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().ends_with("raft::machine") && metadata.fields().field("epoch").is_some()
    }

    fn event(&self, _: &Event<'_>) {
        if std::thread::current().name() == Some(SLOW_THREADS) {
            self.0.fetch_add(1, Ordering::SeqCst);
            // The loop looks several times meanwhile.
            tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(400)));
        }
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[test]
fn a_node_that_is_added_does_not_take_itself_for_removed() {
    let delays = Arc::new(AtomicU64::new(0));
    tracing::subscriber::set_global_default(SlowLog(delays.clone())).unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().thread_name(SLOW_THREADS).enable_all().build().unwrap();
    runtime.block_on(async {
        let group = start(3, 1, None, Duration::ZERO).await;
        create_bucket(group.node(1), "photos").await;
        for node in 2..=3 {
            assert_eq!(group.node(1).put_node("", group.entry_of(node)).await.unwrap(), Outcome::Done);
            group.node(1).change(Change::Add(ReplicaId(node))).await.unwrap();
            group.is_ready(node).await;
            put(group.node(node), "photos", "cat", b"a cat").await;
        }
        group.stop().await;
    });
    assert!(delays.load(Ordering::SeqCst) > 0, "no epoch was held up");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_stays_with_the_engine_that_filled_it() {
    let folder = tempfile::tempdir().unwrap();
    for (name, engine, other) in
        [("r", Engine::Raft { leader: None }, Engine::Dace), ("d", Engine::Dace, Engine::Raft { leader: None })]
    {
        let config = NodeConfig { reserve_len: 0, engine, ..NodeConfig::new(folder.path().join(name)) };
        let node = Node::start(config.clone()).unwrap();
        create_bucket(&node, "photos").await;
        node.shutdown().await;
        drop(node);
        let refused = Node::start(NodeConfig { engine: other, ..config.clone() }).err();
        assert!(matches!(refused, Some(StartError::Engine { .. })), "{refused:?}");
        let node = Node::start(config).unwrap();
        assert!(node.bucket("photos").unwrap().is_some(), "a lone node has everything when it has started");
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn its_keys_serve_one_folder_and_it_begins_no_erasure() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig { engine: Engine::Raft { leader: None }, ..requests::config(&folder) };
    let node = Node::start(config.clone()).unwrap();
    assert!(Node::start(NodeConfig { data: folder.path().join("other"), ..config }).is_err());
    create_bucket(&node, "photos").await;
    let op = Op::Erase(Erase { bucket: "photos".to_owned(), key: "cat".to_owned(), told: None, spans_forks: false });
    let request = WriteRequest { principal: String::new(), request: None, op, wait: Wait::Commit, judged: Vec::new() };
    assert!(matches!(node.write(request).await, Err(WriteError::NoErasure)));
    node.shutdown().await;
}
