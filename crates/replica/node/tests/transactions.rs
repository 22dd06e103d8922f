//! Transactions at several members at once: each is done as a whole, in one order with all others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use node::{Change, Node, WriteError};
use testkit::cluster::Group;
use testkit::requests::{self, create_bucket, put, put_op};
use testkit::wait::within;
use types::command::{Condition, Holders, PutZone};
use types::outcome::{Aborted, Changed, Part};
use types::transaction::{Compare, Operation, Transact};
use types::{Op, OrderKey, Outcome, Refusal, ReplicaId};

const PATIENCE: Duration = Duration::from_secs(20);
const ACCOUNTS: u64 = 4;
const EACH: u64 = 100;

async fn group() -> Group {
    let group = Group::start(3, 1, Duration::from_millis(2)).await;
    create_bucket(group.node(1), "bank").await;
    group.node(1).change(Change::Upgrade).await.unwrap();
    for replica in 1..=3 {
        let node = group.node(replica);
        within(PATIENCE, async || (node.membership().epoch.0 > 1 && node.ready().is_ok()).then_some(())).await;
    }
    group
}

async fn write(node: &Node, key: &str, amount: u64) -> Operation {
    match put_op(node, "bank", key, amount.to_string().as_bytes(), Condition::default()).await {
        Op::PutObject(put) => Operation::Put(put),
        other => panic!("{other:?}"),
    }
}

fn is_version(key: &str, order: OrderKey) -> Compare {
    let condition = Condition { if_version: Some(order), ..Condition::default() };
    Compare { bucket: "bank".to_owned(), key: key.to_owned(), condition }
}

/// The version of an account, and what is on it.
async fn account(node: &Node, key: &str) -> (OrderKey, u64) {
    // What passes on a machine with much else to do is asked again.
    while node.catch_up("bank", key).await.is_err() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let object = node.object("bank", key, None).unwrap().unwrap();
    let amount = core::str::from_utf8(&object.inline().unwrap()).unwrap().parse().unwrap();
    (object.row.order, amount)
}

/// Moves one from an account to the next one, if nobody else has changed them meanwhile.
async fn transfer(node: &Node, from: u64) -> bool {
    let (from, to) = (format!("account {from}"), format!("account {}", (from + 1) % ACCOUNTS));
    let ((from_order, from_amount), (to_order, to_amount)) = (account(node, &from).await, account(node, &to).await);
    if from_amount == 0 {
        return false;
    }
    let compares = vec![is_version(&from, from_order), is_version(&to, to_order)];
    let operations = vec![write(node, &from, from_amount - 1).await, write(node, &to, to_amount + 1).await];
    match requests::write(node, Op::Transact(Transact { compares, operations })).await.outcome {
        Outcome::Transacted(changes) => {
            assert!(matches!(&changes[..], [Changed::Written(_), Changed::Written(_)]), "{changes:?}");
            true
        }
        Outcome::Aborted(Aborted { part: Part::Compare(_), refusal: Refusal::PreconditionFailed }) => false,
        other => panic!("{other:?}"),
    }
}

/// What is on all accounts at one instant.
async fn sum(node: &Node) -> u64 {
    let view = within(PATIENCE, async || match node.read_caught_up(Some("bank")).await {
        Ok(view) => Some(view),
        Err(WriteError::NoQuorum { .. } | WriteError::NotReady(_)) => None,
        Err(other) => panic!("{other}"),
    })
    .await;
    let amount = |number| {
        let row = catalog::query::object(&view, "bank", &format!("account {number}"), None).unwrap().unwrap();
        let body = catalog::query::inline_body(&view, &row.body_key().unwrap()).unwrap();
        core::str::from_utf8(&body).unwrap().parse::<u64>().unwrap()
    };
    (0..ACCOUNTS).map(amount).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn transfers_at_all_members_neither_make_nor_lose_anything() {
    let group = group().await;
    for number in 0..ACCOUNTS {
        put(group.node(1), "bank", &format!("account {number}"), EACH.to_string().as_bytes()).await;
    }
    let stop = Arc::new(AtomicBool::new(false));
    let tellers = (0..6_u64).map(|teller| {
        let (node, stop) = (group.node(1 + (teller % 3) as u32).clone(), stop.clone());
        tokio::spawn(async move {
            let mut done = 0;
            for round in teller.. {
                if stop.load(Ordering::Relaxed) {
                    break;
                }
                done += u32::from(transfer(&node, round % ACCOUNTS).await);
            }
            done
        })
    });
    let tellers: Vec<_> = tellers.collect();
    for round in 0..30 {
        assert_eq!(sum(group.node(1 + round % 3)).await, ACCOUNTS * EACH, "look {round}");
    }
    stop.store(true, Ordering::Relaxed);
    let mut done = 0;
    for teller in tellers {
        done += teller.await.unwrap();
    }
    assert!(done >= 10, "only {done} transfers");
    assert_eq!(sum(group.node(2)).await, ACCOUNTS * EACH);
    group.have_one_ledger().await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_home_of_what_it_writes_first_coordinates_it() {
    let group = group().await;
    let zone = PutZone { zone: "bank/".to_owned(), holders: Holders::Nobody, home: Some(ReplicaId(2)) };
    assert_eq!(group.node(1).put_zone("", zone).await.unwrap(), Outcome::Done);
    let node = group.node(3);
    // A home is a preference: it has to be known here, and nobody may suspect it.
    let written = within(PATIENCE, async || {
        let operations = vec![write(node, "a", 1).await, write(node, "b", 2).await];
        let written = requests::write(node, Op::Transact(Transact { compares: Vec::new(), operations })).await;
        Some(written).filter(|written| written.order.id.replica == ReplicaId(2))
    });
    let written = written.await;
    let Outcome::Transacted(changes) = &written.outcome else { panic!("{written:?}") };
    assert!(matches!(&changes[1], Changed::Written(of) if of.order.id.replica == ReplicaId(2)), "{changes:?}");
    assert!(written.receipt.is_some());
    assert!(node.status().counters.forwarded_writes > 0);
    assert_eq!((account(node, "a").await.1, account(node, "b").await.1), (1, 2));
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_of_an_older_logic_takes_none() {
    let group = Group::start(3, 1, Duration::ZERO).await;
    create_bucket(group.node(1), "bank").await;
    let operations = vec![write(group.node(1), "a", 1).await];
    let op = Op::Transact(Transact { compares: Vec::new(), operations });
    let request = node::WriteRequest {
        principal: String::new(),
        request: None,
        op,
        wait: node::Wait::Commit,
        judged: Vec::new(),
    };
    let refused = group.node(1).write(request).await;
    assert!(matches!(refused, Err(WriteError::Outdated { needed: 3, .. })), "{refused:?}");
    group.stop().await;
}
