//! The autopilot in a running group: it grants and moves leases, yields to operators, and forgets erased names.

use std::time::Duration;

use node::{AutopilotError, Change, Node};
use testkit::cluster::Group;
use testkit::disk::find;
use testkit::requests::{self, create_bucket, put, write};
use testkit::wait::within;
use types::Op;
use types::command::{AutopilotMode, Erase, Holders, PutZone};

const PATIENCE: Duration = Duration::from_secs(90);
const KEY: &str = "ada-lovelace/passport";

/// A group that began with three members, as one of an earlier release has, with one object.
async fn group() -> Group {
    let group = Group::start(3, 1, Duration::from_millis(15)).await;
    create_bucket(group.node(1), "people").await;
    put(group.node(1), "people", KEY, b"old").await;
    assert!(group.node(1).set_autopilot_mode("", AutopilotMode::Optimizer).await.is_err(), "the version is too old");
    group.node(1).change(Change::Upgrade).await.unwrap();
    for node in group.nodes.iter().flatten() {
        within(PATIENCE, async || (node.membership().epoch.0 > 1 && node.ready().is_ok()).then_some(())).await;
        assert_eq!(node.autopilot().mode, "off", "an upgrade does not turn it on");
    }
    assert!(matches!(group.node(2).autopilot_overview().await, Err(AutopilotError::Inactive)));
    within(PATIENCE, async || group.node(2).set_autopilot_mode("", AutopilotMode::Optimizer).await.ok()).await;
    group
}

async fn read_until_leased(node: &Node) {
    within(PATIENCE, async || {
        let _ = node.catch_up("people", KEY).await;
        let _ = node.catch_up("no-such-bucket", KEY).await;
        (node.autopilot().leases_held > 0).then_some(())
    })
    .await;
}

async fn until_unplaced(node: &Node) {
    within(PATIENCE, async || (node.autopilot().placements == 0).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_gets_a_lease_that_survives_the_pilot_and_yields_to_a_zone_set_by_hand() {
    let mut group = group().await;
    read_until_leased(group.node(3)).await;
    put(group.node(2), "people", KEY, b"new").await;
    within(PATIENCE, async || group.node(3).catch_up("people", KEY).await.ok()).await;
    assert_eq!(requests::read(group.node(3), "people", KEY).await.unwrap(), b"new");
    let first = within(PATIENCE, async || {
        group.node(2).autopilot_history().await.unwrap().into_iter().next().filter(|first| first.prefix.is_some())
    })
    .await;
    assert_eq!((first.prefix.as_deref(), first.reason, first.leases), (Some("people/"), "load", vec![3]));

    group.stop_node(1).await;
    within(PATIENCE, async || {
        let explained = group.node(3).autopilot_explanation("people/ada-lovelace/").await.ok()?;
        let _ = group.node(3).catch_up("people", KEY).await;
        (explained["choice"]["leases"][0] == 3 && group.node(2).autopilot().piloting.is_some()).then_some(())
    })
    .await;

    let zone = PutZone { zone: "people/".to_owned(), holders: Holders::Nobody, home: Some(group.node(2).replica()) };
    within(PATIENCE, async || group.node(2).put_zone("", zone.clone()).await.ok()).await;
    until_unplaced(group.node(3)).await;
    assert_eq!(group.node(3).autopilot().leases_held, 0);
    let history = group.node(2).autopilot_history().await.unwrap();
    assert!(history.iter().all(|decision| decision.bucket == "people"), "{history:?}");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_leaves_no_leased_directory_of_the_key_on_any_disk() {
    let group = group().await;
    read_until_leased(group.node(3)).await;
    let erase = Erase { bucket: "people".to_owned(), key: KEY.to_owned(), told: None, spans_forks: false };
    let order = write(group.node(2), Op::Erase(erase)).await.order;
    within(PATIENCE, async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        group.node(2).erasure(order).await.unwrap().filter(node::Erasure::is_final)
    })
    .await;
    assert_eq!(find(group.folder(), &[b"ada-lovelace".to_vec()]), []);
    let history = group.node(1).autopilot_history().await.unwrap();
    assert!(!history.is_empty() && !format!("{history:?}").contains("ada-lovelace"), "{history:?}");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn polling_a_directory_without_objects_leases_its_bucket() {
    let group = group().await;
    within(PATIENCE, async || {
        let _ = group.node(3).catch_up("people", "grace-hopper/passport").await;
        (group.node(3).autopilot().leases_held > 0).then_some(())
    })
    .await;
    let overview = within(PATIENCE, async || group.node(1).autopilot_overview().await.ok()).await.to_string();
    assert!(overview.contains("people/") && !overview.contains("grace-hopper"), "{overview}");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_learned_policy_measures_its_saving_and_the_next_pilot_continues_from_its_lesson() {
    let mut group = group().await;
    within(PATIENCE, async || group.node(2).set_autopilot_mode("", AutopilotMode::Learned).await.ok()).await;
    for node in group.nodes.iter().flatten() {
        within(PATIENCE, async || (node.autopilot().mode == "learned").then_some(())).await;
    }
    read_until_leased(group.node(3)).await;
    let first = within(PATIENCE, async || group.node(2).autopilot_history().await.unwrap().into_iter().next()).await;
    assert_eq!((first.reason, first.leases), ("load", vec![3]));
    assert!(first.model.is_some() && first.model == group.node(1).autopilot().model);

    let learning =
        async |prefix: &str| Some(group.node(3).autopilot_explanation(prefix).await.ok()?["learning"].take());
    within(PATIENCE, async || {
        let _ = group.node(3).catch_up("people", KEY).await;
        learning("people/ada-lovelace/").await?["last_change"]["measured_saving_ms"].as_f64()
    })
    .await;

    // One region's writes win no placement, so the next pilot can know this bucket only from a lesson.
    create_bucket(group.node(1), "logs").await;
    let keys: Vec<String> = (0..150).map(|number| number.to_string()).collect();
    futures::future::join_all(keys.iter().map(|key| put(group.node(1), "logs", key, b"line"))).await;
    let observed_s = async || learning("logs/").await?["observed_s"].as_u64();
    // The first lesson is due after ten rounds.
    let taught_s = within(PATIENCE, &observed_s).await.max(10) + 5;
    within(PATIENCE, async || observed_s().await.filter(|observed_s| *observed_s > taught_s)).await;
    group.stop_node(1).await;
    within(PATIENCE, async || {
        group.node(2).autopilot().piloting?;
        group.node(2).autopilot_explanation("logs/").await.ok()?["learning"]["observed_s"].as_u64()
    })
    .await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_stops_keeps_voting_until_its_grants_have_expired() {
    let mut group = group().await;
    read_until_leased(group.node(3)).await;
    let holder = group.nodes[2].take().unwrap();
    let began = std::time::Instant::now();
    holder.shutdown().await;
    // The shortest term. Only a lower bound holds on a busy machine.
    assert!(began.elapsed() >= Duration::from_millis(600) && holder.autopilot().leases_held == 0);
    put(group.node(1), "people", KEY, b"new").await;
    until_unplaced(group.node(2)).await;
    assert_eq!(group.node(1).autopilot_history().await.unwrap().last().unwrap().reason, "unavailable");
    group.stop().await;
}
