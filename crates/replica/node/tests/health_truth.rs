//! Checks the figures of health against the truth. A seed chooses a layout and a history of changes and faults. After each
//! step, the files of every set of holders that may fail are taken away, and every object is read. The same is done
//! for each region whose loss the data should survive. Histories with sites end with the destruction of a region.

use std::time::Duration;

use node::{Change, ChangeError, HealthState, MemberRole, RegionLoss, StopRefusal, Tolerance};
use testkit::requests::{bytes, put};
use testkit::wait::{ensure, eventually, within};
use types::ReplicaId;
use types::storage::Rule;

use crate::health::{has_problem, may_stop};
use crate::health_world::{Step, World, code, draw};
use crate::storage::{LEN, TIMEOUT, scrub};

/// See [`RegionLoss::answers`].
const HARMLESS: [Option<bool>; 3] = [Some(true); 3];
const OUTAGE: [Option<bool>; 3] = [Some(false), Some(true), Some(true)];

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_with_a_code_and_vaults_survives_what_it_claims() {
    let mut world = World::start(1, (1, 0), 4, (2, 2), true).await;
    world.expect(Tolerance { members: 0, regions: 0, disks: Some(2), vaults: Some(2) }).await;
    world.run(&[Step::LoseDisk, Step::LoseVault]).await;
    world.expect(Tolerance { members: 0, regions: 0, disks: Some(1), vaults: Some(1) }).await;
    assert!(world.finish().await >= 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_grows_survives_what_it_claims() {
    let mut world = World::start(1, (3, 1), 0, (2, 1), false).await;
    world.expect(Tolerance { members: 1, regions: 1, disks: None, vaults: None }).await;
    world.run(&[Step::Grow]).await;
    world.expect(Tolerance { members: 1, regions: 0, disks: None, vaults: None }).await;
    assert!(world.finish().await >= 10);
}

/// Each of two members has two shards of a chunk on its only disk. One member is then left with four disks.
#[tokio::test(flavor = "multi_thread")]
async fn shards_that_share_a_disk_after_a_shrink_count_once() {
    let mut world = World::start(1, (2, 0), 1, (2, 2), false).await;
    world.run(&[Step::AddDisks, Step::Shrink]).await;
    world.finish().await;
}

/// Nothing is checked before the shards are spread: the pass that moves them would miss the files that a check takes away.
#[tokio::test(flavor = "multi_thread")]
async fn shards_that_share_a_disk_after_a_shrink_are_spread() {
    let mut world = World::start(1, (2, 0), 1, (2, 2), false).await;
    for step in [Step::AddDisks, Step::Shrink] {
        let figures = world.figures().await;
        Box::pin(world.apply(step, figures)).await.unwrap();
    }
    world.expect(Tolerance { members: 0, regions: 0, disks: Some(2), vaults: None }).await;
    world.check().await;
    assert!(world.finish().await >= 4);
}

/// Nodes 1 and 4 are in region 1, nodes 2 and 5 in region 2, and node 3 becomes the arbiter in region 0.
#[tokio::test(flavor = "multi_thread")]
async fn two_centres_and_an_arbiter_survive_the_destruction_of_a_centre() {
    let mut world = World::start(1, (5, 0), 0, (1, 0), false).await;
    world.set_role(3, MemberRole::Arbiter).await.unwrap();
    world.expect(Tolerance { members: 2, regions: 1, disks: None, vaults: None }).await;
    assert!(may_stop(world.node(), 2, false).await && may_stop(world.node(), 3, false).await);

    // Two copies survive only one member, and still a centre with two.
    world.place("photos", &[], (1, 1)).await;
    world.expect(Tolerance { members: 1, regions: 1, disks: None, vaults: None }).await;
    world.write().await;
    let claims = world.expect_regions(&[HARMLESS; 3]).await;
    world.destroy(&claims[1]).await;
    world.expect_loss(2).await;
    assert!(world.unreadable_without(&world.by_region()[2]).await > 0);
    world.group.stop().await;
}

/// Node 2 reaches node 3 only through node 1, which is in region 1.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_relays_between_others_may_not_fail_or_stop() {
    let world = World::start(1, (3, 0), 0, (1, 0), false).await;
    let intact = Tolerance { members: 1, regions: 1, disks: None, vaults: None };
    world.expect(intact).await;

    // A new detour protects the relay, and does not change health.
    world.group.net.set_detour(2, 3, Some((ReplicaId(1), Duration::from_secs(1))));
    world.expect_refusal(1, |refusal| matches!(refusal, StopRefusal::Relay(_))).await;
    world.expect(intact).await;

    world.group.net.set_detour(2, 3, Some((ReplicaId(1), Duration::from_secs(60))));
    has_problem(world.node(), "only through").await;
    world.expect(Tolerance { members: 0, regions: 0, ..intact }).await;
    eventually(async || {
        scrub(world.node()).await;
        let health = world.node().health().cluster;
        let answers: Vec<_> = health.region_losses().iter().map(RegionLoss::answers).collect();
        let is_expected = answers == [HARMLESS, [None, Some(true), Some(true)], HARMLESS];
        ensure(is_expected && health.state == HealthState::Degraded, health)
    })
    .await;
    eventually(async || match world.group.node(2).change(Change::Remove(ReplicaId(1))).await.unwrap_err() {
        ChangeError::Redundancy(reason) if reason.contains("only through") => Ok(()),
        other => Err(other),
    })
    .await;
    assert!(may_stop(world.node(), 2, false).await && may_stop(world.node(), 1, true).await);

    world.group.net.set_detour(2, 3, None);
    world.expect(intact).await;
    assert!(may_stop(world.node(), 1, false).await);
    world.group.stop().await;
}

/// Node 1, in region 1, reaches both other members, and so finds nothing wrong by itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_may_not_fail_or_stop_while_the_others_have_no_link() {
    let world = World::start(1, (3, 0), 0, (1, 0), false).await;
    let intact = Tolerance { members: 1, regions: 1, disks: None, vaults: None };
    world.expect(intact).await;

    world.group.net.cut(2, 3);
    world.group.net.cut(3, 2);
    has_problem(world.node(), "cannot reach each other").await;
    world.expect(Tolerance { members: 0, regions: 0, ..intact }).await;
    assert_ne!(world.claim(1).serves, Some(true));
    world.expect_refusal(1, |refusal| matches!(refusal, StopRefusal::Relay(_))).await;
    assert!(may_stop(world.node(), 2, false).await);

    world.group.net.mend(2, 3);
    world.group.net.mend(3, 2);
    world.expect(intact).await;
    assert!(may_stop(world.node(), 1, false).await);
    world.group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_region_may_fail_while_that_of_a_member_is_in_doubt() {
    let world = World::start(1, (3, 0), 0, (1, 0), false).await;
    world.group.node(2).report_region_conflict();
    has_problem(world.node(), "runs with the region").await;
    world.expect(Tolerance { members: 1, regions: 0, disks: None, vaults: None }).await;
    assert!(world.node().health().cluster.region_losses().iter().all(|loss| !loss.answers().contains(&Some(true))));
    // A rolling upgrade must not stop at such a member.
    assert!(may_stop(world.node(), 2, false).await);
    world.group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_full_members_and_an_arbiter_choose_between_an_outage_and_a_single_copy() {
    let mut world = World::start(1, (3, 0), 0, (1, 0), false).await;
    world.set_role(3, MemberRole::Arbiter).await.unwrap();
    world.expect_regions(&[HARMLESS, OUTAGE, OUTAGE]).await;
    world.expect(Tolerance { members: 0, regions: 0, disks: None, vaults: None }).await;
    world.expect_refusal(2, |refusal| matches!(refusal, StopRefusal::TooFewHolders(_, 1))).await;
    assert!(may_stop(world.node(), 2, true).await && may_stop(world.node(), 3, false).await);
    world.group.stop_node(2).await;
    assert!(world.store_body("photos").await.is_none());

    world.set_min_copies(1).await;
    world.write().await;
    world.expect_loss(1).await;

    // The first claim that the centre can be lost again must already cover the writes with one copy.
    world.group.start_node(2);
    let claim = eventually(async || {
        let claim = world.claim(1);
        if claim.answers() == HARMLESS {
            return Ok(claim);
        }
        scrub(world.node()).await;
        Err(claim)
    })
    .await;
    world.destroy(&claim).await;
    world.group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_centre_that_fails_with_unreported_single_copies_is_not_called_harmless() {
    let mut world = World::start(1, (3, 0), 0, (1, 0), false).await;
    world.set_role(3, MemberRole::Arbiter).await.unwrap();
    world.set_min_copies(1).await;
    world.expect(Tolerance { members: 1, regions: 1, disks: None, vaults: None }).await;
    assert!(may_stop(world.node(), 2, false).await);

    let links = [(1, 2), (2, 1), (1, 3), (3, 1)];
    links.into_iter().for_each(|(from, to)| world.group.net.cut(from, to));
    has_problem(world.node(), "too few members are reachable").await;
    has_problem(world.group.node(2), "is unreachable").await;
    eventually(async || world.group.node(2).placements().await).await;
    put(world.group.node(2), "photos", "single", &bytes(99, LEN)).await;
    world.group.stop_node(2).await;
    links.into_iter().for_each(|(from, to)| world.group.net.mend(from, to));
    within(TIMEOUT, async || {
        assert_ne!(world.claim(2).keeps_writes, Some(true));
        world.node().placements().await.ok()
    })
    .await;
    assert_ne!(world.claim(2).keeps_writes, Some(true));
    world.group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_the_permit_count_the_full_members_that_a_placement_needs() {
    let mut world = World::start(1, (5, 0), 0, (1, 0), false).await;
    world.set_role(3, MemberRole::Arbiter).await.unwrap();
    world.place("photos", &[], (1, 4)).await;
    has_problem(world.node(), "more copies than there are full members").await;
    let warning = |fewest| world.node().placement_warning(&Rule { min_copies: Some(fewest), ..Rule::MEMBERS });
    assert!(warning(3).is_none() && warning(4).is_some());

    world.set_min_copies(3).await;
    world.expect(Tolerance { members: 1, regions: 0, disks: None, vaults: None }).await;
    world.group.stop_node(5).await;
    has_problem(world.node(), "is unreachable").await;
    world.expect_refusal(2, |refusal| matches!(refusal, StopRefusal::Quorum(_))).await;
    assert!(may_stop(world.node(), 3, false).await, "the arbiter stores no copy");
    world.group.stop().await;
}

/// Nodes 1 and 3 are in region 1, and node 2 is in region 0.
#[tokio::test(flavor = "multi_thread")]
async fn a_region_with_a_quorum_risks_only_the_writes_that_it_acknowledges_alone() {
    let mut world = World::start(0, (3, 0), 0, (1, 0), false).await;
    let claims = world.expect_regions(&[HARMLESS, [Some(false), Some(false), Some(true)]]).await;
    world.check_regions(&claims).await;
    world.destroy(&claims[0]).await;
    world.expect_loss(1).await;
    world.group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts twelve clusters; .ci/long runs it"]
async fn random_layouts_and_histories_survive_what_they_claim_of_regions() {
    use Step::{Demote, Grow, LoseDisk, LoseVault, Promote, Recode, Shrink, StopMember};
    let only = std::env::var("HEALTH_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    let mut destroyed = 0;
    for seed in only.map_or(0..12, |seed| seed..seed + 1) {
        let members = [3, 5, 5][(seed % 3) as usize];
        let code = [(1, 0), (1, 0), (1, 1), (1, 2), (2, 1), (2, 2)][draw(seed, 101, 6)];
        let mut world = World::start(seed, (members, 1), draw(seed, 100, 2), code, draw(seed, 102, 3) == 0).await;
        let change = [Grow, Shrink, Recode, Demote, Promote][world.draw(5)];
        let fault = [LoseDisk, LoseVault, StopMember][world.draw(3)];
        world.run(&[Demote, change, fault]).await;
        scrub(world.node()).await;
        world.figures().await;
        let mut claims = world.node().health().cluster.region_losses();
        claims.retain(|claim| claim.keeps_writes == Some(true));
        if let Some(claim) = claims.get(world.draw(claims.len().max(1))) {
            world.destroy(claim).await;
            destroyed += 1;
        }
        world.group.stop().await;
    }
    assert!(only.is_some() || destroyed >= 4, "the answers allowed the destruction of only {destroyed} regions");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts twenty clusters; .ci/long runs it"]
async fn random_layouts_and_histories_survive_what_they_claim() {
    use Step::{AddDisks, Grow, LoseDisk, LoseVault, Recode, Shrink, StopMember};
    let only = std::env::var("HEALTH_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    let mut trials = 0;
    for seed in only.map_or(0..20, |seed| seed..seed + 1) {
        let members = 1 + (seed % 5) as u32;
        let disks = if members == 1 { 3 + draw(seed, 100, 3) } else { draw(seed, 100, 3) };
        let mut world =
            World::start(seed, (members, 2), disks, code(draw(seed, 101, 6)), draw(seed, 102, 2) == 0).await;
        let mut steps: Vec<Step> =
            (0..3).map(|_| [Grow, Grow, Shrink, Shrink, Recode, AddDisks][world.draw(6)]).collect();
        steps.extend((0..2).map(|_| [LoseDisk, LoseVault, StopMember][world.draw(3)]));
        world.run(&steps).await;
        trials += world.finish().await;
    }
    assert!(only.is_some() || trials >= 500, "the figures allowed only {trials} sets of failures");
}
