//! Copies in groups whose members are in several regions, with and without an arbiter.

use std::time::{Duration, Instant};

use node::{Change, ChangeError, MemberRole, OperateError, StorageConfig, StorageError};
use testkit::cluster::Group;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::within;
use types::command::PutNode;
use types::storage::Rule;
use types::{Op, ReplicaId};

use crate::storage::{LEN, TIMEOUT, change, chunks, eager, has_copies, reads_all};

/// One node for each letter, which is its region. The first `members` are members, and a capital letter is an arbiter.
async fn start(regions: &str, members: u32, storage: StorageConfig) -> Group {
    let nodes = regions.len() as u32;
    let mut group = Group::found(nodes, members / 2, Duration::ZERO);
    group.founded_by(members);
    group.storage = storage;
    (1..=nodes).for_each(|node| group.start_node(node));
    create_bucket(group.node(1), "photos").await;
    for (node, region) in (1..).zip(regions.chars()) {
        set_region(&group, node, region).await;
    }
    change(&group, Change::Upgrade).await;
    if let Some(at) = regions.find(char::is_uppercase) {
        demote(&group, at as u32 + 1).await;
    }
    group
}

async fn set_region(group: &Group, node: u32, region: char) {
    requests::write(group.node(1), Op::PutNode(PutNode { region: region.to_string(), ..group.entry_of(node) })).await;
}

async fn demote(group: &Group, node: u32) {
    within(TIMEOUT, async || group.node(1).change(Change::SetRole(ReplicaId(node), MemberRole::Arbiter)).await.ok())
        .await;
    within(TIMEOUT, async || group.node(node).membership().is_arbiter(ReplicaId(node)).then_some(())).await;
}

async fn set_default(group: &Group, rule: Rule) {
    within(TIMEOUT, async || group.node(1).set_placement("", None, Some(rule.clone()), false).await.ok()).await;
    within(TIMEOUT, async || group.node(1).placements().await.ok()).await;
}

async fn fill(group: &Group, writer: u32, seeds: std::ops::Range<u64>) {
    for seed in seeds {
        put(group.node(writer), "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_follows_a_new_region_a_number_of_copies_and_a_new_role() {
    let group = start("aaa", 3, eager()).await;
    fill(&group, 1, 0..8).await;
    let is_spread = || has_copies(&group, &[1, 2], 8, 1).and(has_copies(&group, &[3], 8, 1));
    set_region(&group, 3, 'b').await;
    within(TIMEOUT, async || is_spread()).await;
    let code = group.node(1).set_placement("", None, Some(Rule { data: 2, parity: 1, ..Rule::MEMBERS }), false).await;
    assert!(matches!(&code, Err(StorageError::Invalid(reason)) if reason.contains("region")), "{code:?}");

    set_default(&group, Rule { parity: 2, ..Rule::MEMBERS }).await;
    within(TIMEOUT, async || has_copies(&group, &[1, 2, 3], 8, 3)).await;
    set_default(&group, Rule::MEMBERS).await;
    within(TIMEOUT, async || is_spread()).await;

    demote(&group, 2).await;
    assert!(has_copies(&group, &[1, 3], 8, 2).is_some());
    within(TIMEOUT, async || chunks(&group, 2).is_empty().then_some(())).await;
    reads_all(group.node(2), 8).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_copy_needs_consent_and_gets_its_second_when_the_centre_returns() {
    let mut group = start("abC", 3, StorageConfig::default()).await;
    fill(&group, 3, 0..2).await;
    assert!(has_copies(&group, &[1, 2], 2, 2).is_some());
    within(TIMEOUT, async || group.node(1).set_default_inline_limit("", Some(0)).await.ok()).await;
    within(TIMEOUT, async || (group.node(1).inline_len_max("photos").ok()? == 0).then_some(())).await;

    group.stop_node(2).await;
    let mut writer = group.node(1).place_encrypted().unwrap();
    writer.write(vec![7; 10].into()).await.unwrap();
    let Err(refused) = writer.finish().await else { panic!("a small body was accepted") };
    assert!(refused.to_string().contains("--min-copies 1"), "{refused}");
    assert_eq!(chunks(&group, 1).len(), 2, "the refused body has left a copy");
    set_default(&group, Rule { min_copies: Some(1), ..Rule::MEMBERS }).await;
    fill(&group, 1, 2..4).await;

    group.start_node(2);
    within(TIMEOUT, async || has_copies(&group, &[1, 2], 4, 2)).await;
    assert!(chunks(&group, 3).is_empty());
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_gives_up_a_region_only_after_a_second_of_silence() {
    let group = start("aab", 3, StorageConfig::default()).await;
    fill(&group, 1, 0..2).await;
    let is_heard = || group.node(1).status().peers.iter().all(|peer| !peer.suspected);
    let heard_at = within(TIMEOUT, async || {
        let asked_at = Instant::now();
        is_heard().then_some(asked_at)
    })
    .await;
    group.net.cut(1, 3);
    group.net.cut(3, 1);
    let mut writer = group.node(1).place_encrypted().unwrap();
    writer.write(bytes(2, LEN).into()).await.unwrap();
    assert!(writer.finish().await.is_ok());
    assert!(heard_at.elapsed() >= Duration::from_secs(1), "{:?}", heard_at.elapsed());
    group.net.mend(1, 3);
    group.net.mend(3, 1);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_keep_the_second_region_and_respect_the_permit() {
    let group = start("aaaaba", 5, eager()).await;
    let (node, last) = (group.node(5), ReplicaId(5));
    within(TIMEOUT, async || (node.membership().epoch == group.node(1).membership().epoch).then_some(())).await;
    within(TIMEOUT, async || node.catch_up_shared().await.ok()).await;
    for change in [Change::Remove(last), Change::Replace(last, ReplicaId(6))] {
        let refused = node.change(change).await;
        assert!(
            matches!(&refused, Err(ChangeError::Redundancy(reason)) if reason.contains("one region")),
            "{refused:?}"
        );
    }

    within(TIMEOUT, async || node.begin_maintenance("", ReplicaId(2), true).await.ok()).await;
    for change in [Change::SetRole(ReplicaId(3), MemberRole::Arbiter), Change::Faults(1)] {
        within(TIMEOUT, async || match node.force_change(change).await {
            Err(ChangeError::InMaintenance(ReplicaId(2))) => Some(()),
            Err(ChangeError::Refused(_) | ChangeError::Absent(_) | ChangeError::Consensus(_)) => None,
            other => panic!("{change:?}: {other:?}"),
        })
        .await;
    }
    // The holder itself may become an arbiter.
    demote(&group, 2).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_that_another_has_overtaken_still_keeps_the_second_region() {
    let group = start("aaabbaa", 5, eager()).await;
    // The first replacement passes its guard, and then waits for its new node.
    group.net.cut(1, 7);
    let overtake = async {
        change(&group, Change::Replace(ReplicaId(4), ReplicaId(6))).await;
        group.net.mend(1, 7);
    };
    let (overtaken, ()) = tokio::join!(group.node(1).change(Change::Replace(ReplicaId(5), ReplicaId(7))), overtake);
    assert!(overtaken.is_err() && group.node(1).membership().has(ReplicaId(5)), "{overtaken:?}");
    group.stop().await;
}

/// Whichever comes first rules out the other. Each round delays the winner, so that the two requests meet.
#[tokio::test(flavor = "multi_thread")]
async fn a_permit_and_a_demotion_never_both_succeed() {
    let group = start("abc", 3, eager()).await;
    let (node, mut lead_ms) = (group.node(1), 0_i64);
    let pause = |ms: i64| tokio::time::sleep(Duration::from_millis(ms.try_into().unwrap_or(0)));
    for step_ms in [64, 32, 32, 16, 16, 8, 8, 8, 4, 4, 4, 4] {
        let begin = async {
            pause(lead_ms).await;
            node.begin_maintenance("", ReplicaId(1), false).await
        };
        let demote = async {
            pause(-lead_ms).await;
            group.node(2).change(Change::SetRole(ReplicaId(3), MemberRole::Arbiter)).await
        };
        let (permit, demotion) = tokio::join!(begin, demote);
        assert!(permit.is_err() || demotion.is_err(), "both succeeded with a lead of {lead_ms} ms");
        if matches!(permit, Err(OperateError::Degraded(_))) {
            assert_eq!(node.maintenance().unwrap(), None);
        }
        lead_ms += if permit.is_ok() { step_ms } else { -step_ms };
        within(TIMEOUT, async || node.end_maintenance("", ReplicaId(1)).await.ok()).await;
        within(TIMEOUT, async || group.node(2).change(Change::SetRole(ReplicaId(3), MemberRole::Full)).await.ok())
            .await;
        within(TIMEOUT, async || node.membership().arbiters.is_empty().then_some(())).await;
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_destroyed_centre_is_replaced_one_member_at_a_time() {
    let mut group = start("aabbCbb", 5, eager()).await;
    fill(&group, 3, 0..3).await;
    within(TIMEOUT, async || has_copies(&group, &[1, 2, 3, 4], 3, 3)).await;
    group.stop_node(3).await;
    group.stop_node(4).await;
    fill(&group, 1, 3..6).await;
    reads_all(group.node(2), 6).await;
    for (old, new) in [(3, 6), (4, 7)] {
        change(&group, Change::Replace(ReplicaId(old), ReplicaId(new))).await;
        group.is_ready(new).await;
    }
    within(TIMEOUT, async || has_copies(&group, &[1, 2, 6, 7], 6, 3)).await;
    assert!(chunks(&group, 5).is_empty());
    group.stop().await;
}
