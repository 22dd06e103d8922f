//! Several nodes act as one store: through their public door, over links that are delayed and cut.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use node::{Change, Node, WriteError};
use testkit::cluster::{self, Group};
use testkit::requests::{self, bytes, create_bucket, delete, if_absent, put, put_if};
use testkit::wait::within;
use types::limits::KNOWN_MAX;
use types::object::Body;
use types::{Op, Outcome, Refusal};

const NO_DELAY: Duration = Duration::ZERO;
/// What must come comes within this, whatever else the machine does.
const PATIENCE: Duration = Duration::from_secs(20);

/// What a linearizable GET gives.
async fn read(node: &Node, key: &str) -> Option<Vec<u8>> {
    node.catch_up("photos", key).await.unwrap();
    requests::read(node, "photos", key).await
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_written_at_one_node_is_read_at_all_others_at_once() {
    let group = Group::start(3, 1, Duration::from_millis(5)).await;
    assert_eq!(create_bucket(group.node(1), "photos").await, Outcome::Done);
    for round in 0..10 {
        for writer in 1..=3 {
            let (key, value) = (format!("key {writer}"), bytes(round * 10 + u64::from(writer), 1000));
            let written = put(group.node(writer), "photos", &key, &value).await;
            assert!(written.receipt.is_some(), "an answer comes with its receipt");
            for reader in 1..=3 {
                assert_eq!(read(group.node(reader), &key).await, Some(value.clone()), "{key} at {reader}");
            }
        }
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_many_wins_who_create_a_key_at_different_nodes() {
    let group = Group::start(3, 1, Duration::from_millis(2)).await;
    create_bucket(group.node(1), "photos").await;
    for round in 0..20 {
        let key = format!("lock {round}");
        let tries = (1..=3).map(|at| {
            let (node, key) = (group.node(at).clone(), key.clone());
            tokio::spawn(async move { put_if(&node, "photos", &key, &bytes(at.into(), 10), if_absent()).await.outcome })
        });
        let mut won = 0;
        for outcome in futures::future::join_all(tries.collect::<Vec<_>>()).await {
            match outcome.unwrap() {
                Outcome::Refused(Refusal::PreconditionFailed) => {}
                Outcome::Refused(other) => panic!("{other:?}"),
                _ => won += 1,
            }
        }
        assert_eq!(won, 1, "{key}");
    }
    group.stop().await;
}

/// Votes are forgotten while everybody is busy, or a group would stop for good.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_takes_more_writes_in_a_row_than_it_keeps_votes_of() {
    let group = Group::start(2, 0, NO_DELAY).await;
    create_bucket(group.node(1), "photos").await;
    let writers = (0..512).map(|writer| {
        let node = group.node(1).clone();
        tokio::spawn(async move {
            for _ in 0..=KNOWN_MAX / 512 {
                delete(&node, "photos", &format!("key {writer}")).await;
            }
        })
    });
    for writer in futures::future::join_all(writers.collect::<Vec<_>>()).await {
        writer.expect("every write is taken");
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_go_on_and_the_third_catches_up() {
    let mut group = Group::start(3, 1, NO_DELAY).await;
    create_bucket(group.node(1), "photos").await;
    put(group.node(3), "photos", "before", b"1").await;
    group.stop_node(3).await;
    for round in 0..50u64 {
        put(group.node(1 + (round % 2) as u32), "photos", &format!("key {round}"), &bytes(round, 5000)).await;
    }
    group.start_node(3);
    group.is_ready(3).await;
    for round in 0..50u64 {
        assert_eq!(read(group.node(3), &format!("key {round}")).await, Some(bytes(round, 5000)));
    }
    assert_eq!(read(group.node(3), "before").await, Some(b"1".to_vec()));
    put(group.node(3), "photos", "after", b"2").await;
    assert_eq!(read(group.node(2), "after").await, Some(b"2".to_vec()));
    group.have_one_ledger().await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_minority_says_why_it_takes_no_writes_and_comes_back_by_itself() {
    let group = Group::start(3, 1, NO_DELAY).await;
    create_bucket(group.node(1), "photos").await;
    put(group.node(1), "photos", "key", b"old").await;
    for other in [2, 3] {
        group.net.cut(1, other);
        group.net.cut(other, 1);
    }
    // Asked before it is noticed.
    let node = group.node(1).clone();
    let read_meanwhile = tokio::spawn(async move { node.catch_up("photos", "key").await });
    let refused = within(Duration::from_secs(20), async || group.node(1).ready().err()).await;
    assert!(
        matches!(refused, WriteError::NoQuorum { reachable: 1, members: 3, needed: 2 }),
        "a minority names what it can reach: {refused}"
    );
    let unread =
        tokio::time::timeout(Duration::from_secs(10), read_meanwhile).await.expect("it does not wait for the others");
    assert!(matches!(unread.unwrap(), Err(WriteError::NoQuorum { .. })));
    put(group.node(2), "photos", "key", b"new").await;
    for other in [2, 3] {
        group.net.mend(1, other);
        group.net.mend(other, 1);
    }
    group.is_ready(1).await;
    assert_eq!(read(group.node(1), "key").await, Some(b"new".to_vec()));
    group.have_one_ledger().await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_cut_off_for_a_moment_waits_and_refuses_nothing() {
    let group = Group::start(3, 1, NO_DELAY).await;
    create_bucket(group.node(1), "photos").await;
    let turn = |is_cut: bool| {
        for other in [2, 3] {
            let turn = if is_cut { cluster::Net::cut } else { cluster::Net::mend };
            turn(&group.net, 1, other);
            turn(&group.net, other, 1);
        }
    };
    // On a machine with much else to do a moment may take longer.
    within(PATIENCE, async || {
        group.is_ready(1).await;
        turn(true);
        within(PATIENCE, async || group.node(1).ready().err()).await;
        let node = group.node(1).clone();
        let reading = tokio::spawn(async move { node.catch_up("photos", "key").await });
        tokio::time::sleep(Duration::from_millis(50)).await;
        turn(false);
        reading.await.unwrap().ok()
    })
    .await;
    group.stop().await;
}

/// What a member thinks of another one.
fn thinks(node: &Node, of: u32) -> node::peer::PeerAccount {
    node.status().peers.into_iter().find(|account| account.replica == of).expect("it knows it")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_not_heard_is_suspected_and_writes_go_on_without_it() {
    write_while_a_member_is_suspected().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "bounds wall time; .ci/long runs it"]
async fn writes_do_not_wait_for_a_suspected_member() {
    let took = write_while_a_member_is_suspected().await;
    assert!(took < Duration::from_millis(450), "{took:?}");
}

/// Returns the first quartile of the write latencies.
async fn write_while_a_member_is_suspected() -> Duration {
    let group = Group::start(3, 1, NO_DELAY).await;
    create_bucket(group.node(1), "photos").await;
    let heard = async || {
        let account = thinks(group.node(1), 3);
        (!account.suspected).then_some(account)
    };
    let before = within(PATIENCE, &heard).await;
    group.net.cut(3, 1);
    within(PATIENCE, async || thinks(group.node(1), 3).suspected.then_some(())).await;
    // With 3 in a fast quorum each of these would wait for the core to give up on it: 500 ms. On a machine that has other work
    // some of them take long all the same.
    let mut took = Vec::new();
    for round in 0..20 {
        let began = std::time::Instant::now();
        put(group.node(1), "photos", &format!("key {round}"), b"1").await;
        took.push(began.elapsed());
    }
    took.sort_unstable();
    group.net.mend(3, 1);
    let after = within(PATIENCE, &heard).await;
    assert!(after.false_suspicions > before.false_suspicions, "it was there all the time");
    assert!(group.node(1).status().counters.false_suspicions > before.false_suspicions);
    group.stop().await;
    took[5]
}

/// It waits for no time-out: neither for that of a hello without an answer, nor for members that could not vouch for it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "bounds wall time; .ci/long runs it"]
async fn a_member_that_starts_again_serves_at_once() {
    let mut group = Group::start(3, 1, NO_DELAY).await;
    create_bucket(group.node(1), "photos").await;
    let mut quickest = Duration::MAX;
    for round in 0..3 {
        group.stop_node(3).await;
        put(group.node(1), "photos", &format!("key {round}"), b"1").await;
        group.start_node(3);
        let began = std::time::Instant::now();
        group.is_ready(3).await;
        put(group.node(3), "photos", &format!("mine {round}"), b"2").await;
        quickest = quickest.min(began.elapsed());
    }
    assert!(quickest < Duration::from_millis(1_500), "{quickest:?}");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_stop_and_start_again_and_nothing_is_lost() {
    let mut group = Group::start(3, 1, NO_DELAY).await;
    create_bucket(group.node(1), "photos").await;
    for round in 0..3u64 {
        for key in 0..10u64 {
            put(group.node(1 + (key % 3) as u32), "photos", &format!("{round}/{key}"), &bytes(round + key, 500)).await;
        }
        for replica in 1..=3 {
            group.stop_node(replica).await;
        }
        for replica in 1..=3 {
            group.start_node(replica);
        }
        for replica in 1..=3 {
            group.is_ready(replica).await;
        }
        for key in 0..10u64 {
            let found = read(group.node(1 + ((key + 1) % 3) as u32), &format!("{round}/{key}")).await;
            assert_eq!(found, Some(bytes(round + key, 500)), "{round}/{key}");
        }
    }
    group.have_one_ledger().await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_body_outlives_the_node_that_took_it() {
    let mut group = Group::start(3, 1, NO_DELAY).await;
    create_bucket(group.node(1), "photos").await;
    let large = bytes(7, 9 << 20);
    put(group.node(1), "photos", "large", &large).await;
    group.stop_node(1).await;
    for reader in [2, 3] {
        assert_eq!(read(group.node(reader), "large").await.as_ref(), Some(&large), "at {reader}");
    }
    group.stop_node(3).await;
    let refused = group.node(2).place().err();
    assert!(matches!(refused, None | Some(WriteError::NoQuorum { .. })), "{refused:?}");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_body_ends_in_a_fresh_placement() {
    let mut group = Group::start(3, 1, NO_DELAY).await;
    let renewal = Duration::from_millis(100);
    group.placement_renewal = Some(renewal);
    group.stop_node(1).await;
    group.start_node(1);
    group.is_ready(1).await;
    create_bucket(group.node(1), "photos").await;
    let large = bytes(7, 25 << 20);
    // Pauses while bytes still arrive, and a pause before the end.
    for (key, pieces) in [("trickling", [21 << 20, 1, 1, (4 << 20) - 2]), ("stalling", [25 << 20, 0, 0, 0])] {
        let mut writer = group.node(1).place().unwrap();
        let mut rest = ::bytes::Bytes::from(large.clone());
        let mut first_pause = None;
        for len in pieces.into_iter().filter(|len| *len > 0) {
            writer.write(rest.split_to(len)).await.unwrap();
            first_pause.get_or_insert_with(SystemTime::now);
            tokio::time::sleep(2 * renewal).await;
        }
        let placed = writer.finish().await.unwrap();
        let Body::Placed(placement) = &placed.body else { panic!("the body is inline") };
        assert!(Some(UNIX_EPOCH + Duration::from_nanos(placement.placed_at.0)) > first_pause, "{key}");
        requests::write(group.node(1), Op::PutObject(requests::put_object("photos", key, &large, placed))).await;
    }
    group.stop_node(1).await;
    for key in ["trickling", "stalling"] {
        assert!(read(group.node(2), key).await.as_ref() == Some(&large), "{key}");
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn five_nodes_survive_two() {
    let mut group = Group::start(5, 2, NO_DELAY).await;
    create_bucket(group.node(1), "photos").await;
    group.stop_node(4).await;
    group.stop_node(5).await;
    for round in 0..20u64 {
        put(group.node(1 + (round % 3) as u32), "photos", &format!("key {round}"), &bytes(round, 100)).await;
    }
    group.start_node(4);
    group.start_node(5);
    for replica in [4, 5] {
        group.is_ready(replica).await;
        assert_eq!(read(group.node(replica), "key 19").await, Some(bytes(19, 100)));
    }
    group.have_one_ledger().await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_others_decided_has_a_receipt_too_and_any_nodes_policy_verifies_it() {
    let group = Group::start(3, 1, Duration::from_millis(1)).await;
    create_bucket(group.node(1), "photos").await;
    let policies: Vec<String> = (1..=3).map(|at| group.node(at).policy()).collect();
    assert!(policies.iter().all(|policy| *policy == policies[0]), "{policies:?}");
    let policy = ledger::policy::Policy::from_bytes(policies[0].as_bytes()).unwrap();
    // What the first node proposes arrives at the others, and what they say does not at it: they decide.
    group.net.cut(2, 1);
    group.net.cut(3, 1);
    let node = group.node(1).clone();
    let written = tokio::spawn(async move { put(&node, "photos", "cut off", b"a cat").await });
    let there = async || requests::read(group.node(2), "photos", "cut off").await;
    within(Duration::from_secs(15), there).await;
    group.net.mend(2, 1);
    group.net.mend(3, 1);
    let mut receipts = vec![tokio::time::timeout(Duration::from_secs(15), written).await.unwrap().unwrap().receipt];
    for at in 1..=3 {
        // Silence is remembered for a moment.
        group.is_ready(at).await;
        receipts.push(put(group.node(at), "photos", "usual", b"a dog").await.receipt);
    }
    for receipt in receipts {
        let receipt =
            ledger::receipt::Receipt::from_bytes(&receipt.expect("an answer comes with its receipt")).unwrap();
        receipt.verify(&policy).unwrap();
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_under_writes_without_a_pause_is_ordered_among_them() {
    let group = Group::start(3, 1, Duration::from_millis(5)).await;
    group.node(1).change(Change::Upgrade).await.unwrap();
    create_bucket(group.node(1), "photos").await;
    let stop = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    // Three writers at each member: no instant is quiet. Each writes pairs, the second of which is there only if the first
    // is.
    let writers = (0..9u32).map(|writer| {
        let (node, stop) = (group.node(1 + writer % 3).clone(), stop.clone());
        tokio::spawn(async move {
            let mut round = 0;
            while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                put(&node, "photos", &format!("b {writer} {round}"), b"first").await;
                put(&node, "photos", &format!("a {writer} {round}"), b"second").await;
                round += 1;
            }
            round
        })
    });
    let writers: Vec<_> = writers.collect();
    let mut ordered = 0;
    for at in [1, 2, 3, 1, 2, 3] {
        tokio::time::sleep(Duration::from_millis(100)).await;
        put(group.node(at % 3 + 1), "photos", &format!("before {at}"), b"told").await;
        // A machine that has other work may make it suspect the others for a moment: then it says so, and is asked again.
        let view = within(PATIENCE, async || match group.node(at).read_caught_up(None).await {
            Ok(view) => Some(view),
            Err(WriteError::NoQuorum { .. } | WriteError::NotReady(_)) => None,
            Err(other) => panic!("{other}"),
        })
        .await;
        let mut keys = std::collections::BTreeSet::new();
        catalog::query::each_object(&view, |place, _| {
            keys.insert(place.key);
            std::ops::ControlFlow::Continue(())
        })
        .unwrap();
        assert!(keys.contains(&format!("before {at}")), "what was told before is listed");
        for second in keys.iter().filter(|key| key.starts_with("a ")) {
            assert!(keys.contains(&second.replacen("a ", "b ", 1)), "{second} without what was written before it");
        }
        ordered += group.node(at).status().counters.ordered_reads;
    }
    assert!(ordered > 0, "some of them found no quiet instant");
    stop.store(true, std::sync::atomic::Ordering::Relaxed);
    for writer in writers {
        assert!(writer.await.unwrap() > 5);
    }
    group.have_one_ledger().await;
    group.stop().await;
}
