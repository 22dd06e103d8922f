//! A member recovers by itself from a certificate that it issued while its clock was wrong.

use mesh::links::Config;
use mesh::links::identity::{Authority, Identity};
use testkit::wait::until;
use types::ReplicaId;

use crate::support::{Cluster, DAY_S, Hands, Node, START_S};

#[tokio::test]
async fn a_member_links_again_once_its_clock_is_right_with_or_without_a_restart() {
    for wrong_s in [START_S + 100 * DAY_S, START_S - 100 * DAY_S, 0] {
        for restarts in [false, true] {
            let (cluster, keys, hands) = (Cluster::new(1), tempfile::tempdir().unwrap(), Hands::new());
            cluster.identity(2).save(keys.path()).unwrap();
            let start = || {
                let config =
                    Config { clock: hands.clock(), authority: Some(cluster.authority.clone()), ..cluster.config() };
                Node::bind(config, Identity::open(keys.path()).unwrap())
            };
            let stored_expiry_s = || Identity::open(keys.path()).unwrap().expires_s();
            hands.set(wrong_s);
            let mut two = start();
            until(async || two.endpoint.identity().expires_s() == wrong_s + 90 * DAY_S).await;
            assert_eq!(stored_expiry_s(), wrong_s + 90 * DAY_S);
            if restarts {
                two.endpoint.close().await;
            }
            hands.set(START_S);
            if restarts {
                two = start();
            }
            let mut one = cluster.node(1);
            one.expect(&[2]);
            two.dial(&[(1, one.address())]);
            assert_eq!(one.up(2).await.observation().certificate_days_left, 90);
            assert_eq!(stored_expiry_s(), START_S + 90 * DAY_S);
        }
    }
}

#[tokio::test]
async fn a_member_without_the_ca_takes_no_certificate_from_a_peer_whose_clock_is_ahead() {
    let (cluster, ahead) = (Cluster::new(1), Hands::new());
    let short = Authority::open(cluster.folder.path()).unwrap().with_lifetime(30 * DAY_S);
    let identity = short.issue_identity(ReplicaId(2), "node-2", &cluster.hands.clock()).unwrap();
    cluster.hands.forward(25 * DAY_S);
    ahead.set(START_S + 29 * DAY_S);
    let config = Config { clock: ahead.clock(), authority: Some(cluster.authority.clone()), ..cluster.config() };
    let (one, mut two) = (Node::bind(config, cluster.identity(1)), Node::bind(cluster.config(), identity));
    one.expect(&[2]);
    two.dial(&[(1, one.address())]);
    let link = two.up(1).await;
    // Twenty probes take longer than several attempts to renew.
    until(async || link.observation().round_trip.is_some_and(|trip| trip.samples >= 20)).await;
    assert_eq!(two.endpoint.identity().expires_s(), START_S + 30 * DAY_S);
    ahead.set(START_S + 25 * DAY_S);
    until(async || two.endpoint.identity().expires_s() == START_S + 115 * DAY_S).await;
}
