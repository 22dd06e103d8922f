//! When another member takes over the jobs of the member on duty.

use std::time::{Duration, Instant};

use testkit::cluster::Group;
use testkit::wait::until;
use types::ReplicaId;

const FIRST: ReplicaId = ReplicaId(1);

/// The time has only a lower bound, so a busy machine cannot fail the test.
#[tokio::test(flavor = "multi_thread")]
async fn a_silent_member_keeps_its_jobs_for_five_seconds() {
    let group = Group::start(3, 1, Duration::from_millis(1)).await;
    let (second, began) = (group.node(2), Instant::now());
    until(async || second.is_present(FIRST) && second.member_on_duty() == Some(FIRST)).await;

    group.net.cut(1, 2);
    group.net.cut(1, 3);
    until(async || second.member_on_duty() == Some(ReplicaId(2))).await;
    assert!(began.elapsed() >= Duration::from_secs(5), "the jobs moved after {:?}", began.elapsed());

    group.net.mend(1, 2);
    group.net.mend(1, 3);
    until(async || second.member_on_duty() == Some(FIRST)).await;
    group.stop().await;
}
