//! `entangle jobs`, and what an operator sees of a job that keeps failing.

use std::fs;

use serde_json::Value;
use testkit::wait::{blocking, ensure};

use crate::cluster::{change, founded, join, token_of};
use crate::support::{Ended, Place, Serving};

fn job(listed: &Ended, name: &str) -> Value {
    listed.json()["jobs"].as_array().unwrap().iter().find(|job| job["name"] == name).unwrap().clone()
}

#[tokio::test]
async fn a_failing_job_degrades_the_cluster_until_its_cause_ends_and_does_not_block_the_permit() {
    let place = Place::new();
    let first = founded(&place);
    let _second = join(&place, "second", "data");
    change(&place, &first, &["add", "second"]);
    let arguments = ["--data", "third", "--name", "third", "--mesh", "127.0.0.1:0", "--scrub-period", "60s"];
    let token = token_of(&place, "data");
    let third = Serving::start(&place, &arguments, &[("ENTANGLE_JOIN", &token), ("ENTANGLE_TEST_JOB_SPEED", "60")]);
    change(&place, &first, &["add", "third"]);
    let ends_with = |code: i32, command: &str| {
        let words: Vec<_> = command.split(' ').chain(["--endpoint", first.endpoint(), "--keys", "data-keys"]).collect();
        blocking(|| place.run(&words).provided(|ended| ended.code == code))
    };
    ends_with(0, "status --check");
    blocking(|| {
        let listed = ends_with(0, "jobs --json --node third");
        // At normal speed, the first collection of key usage runs after ten minutes.
        let has_run = job(&listed, "key-usage-collect")["last_success_ms"].is_u64();
        ensure(has_run && job(&listed, "lifecycle")["state"] == "off_duty", listed)
    });

    // The scrub cannot replace a directory with its file.
    let obstacle = place.path("third/scrub");
    blocking(|| fs::remove_file(&obstacle).and_then(|()| fs::create_dir(&obstacle)));
    let failing = ends_with(1, "jobs --node third");
    assert!(failing.out.contains("`scrub` could not be saved") && failing.out.contains("failing"), "{failing:?}");
    blocking(|| {
        ends_with(1, "status --check --json").provided(|it| it.out.contains("job scrub of third keeps failing"))
    });
    let admin = crate::support::client(&format!("http://{}", third.text("admin")), None);
    testkit::wait::eventually(async || {
        let metrics = admin.send_ok(client::Request::new(http::Method::GET, "/metrics")).await.unwrap();
        let metrics = String::from_utf8(metrics.bytes(1 << 20).await.unwrap().to_vec()).unwrap();
        ensure(metrics.contains("entangle_job_faulty{name=\"scrub\"} 1"), metrics)
    })
    .await;
    ends_with(0, "cluster maintenance begin third");

    fs::remove_dir(&obstacle).unwrap();
    ends_with(0, "status --check");
    let recovered = job(&ends_with(0, "jobs --json --node third"), "scrub");
    assert!(recovered["failures"].as_u64() >= Some(3) && recovered["last_error"].is_string(), "{recovered}");
}

#[tokio::test]
async fn files_that_cannot_be_saved_after_a_join_are_reported_and_saved_later() {
    let place = Place::new();
    let first = founded(&place);
    let _second = join(&place, "second", "data");
    // Directories take the names of the temporary files.
    let obstacles = ["data/handovers/2.new", "second-keys/credentials.partial"].map(|path| place.path(path));
    for obstacle in &obstacles {
        fs::create_dir_all(obstacle).unwrap();
    }
    change(&place, &first, &["add", "second"]);
    for (node, error) in [("first", "the handover of epoch 2"), ("second", "the first access key was not saved")] {
        let words = ["jobs", "--json", "--node", node, "--endpoint", first.endpoint(), "--keys", "data-keys"];
        blocking(|| place.run(&words).provided(|listed| listed.out.contains(error)));
    }
    for obstacle in &obstacles {
        fs::remove_dir(obstacle).unwrap();
        blocking(|| fs::metadata(obstacle.with_extension("")));
    }
}

#[tokio::test]
async fn a_node_that_is_no_member_is_to_be_asked_at_its_own_address() {
    let place = Place::new();
    let first = founded(&place);
    let _second = join(&place, "second", "data");
    let words = ["jobs", "--node", "second", "--endpoint", first.endpoint(), "--keys", "data-keys"];
    let refused = blocking(|| place.run(&words).provided(|ended| ended.err.contains("cannot forward")));
    assert!(refused.code == 5 && refused.err.trim_end().ends_with("in --endpoint (NotForwarded)"), "{refused:?}");
}

#[tokio::test]
async fn the_timeline_survives_a_restart() {
    let place = Place::new();
    let node = place.serve(&[]);
    node.client().create_bucket("photos").await.unwrap();
    node.client().put_object("photos", "cat", "a cat").await.unwrap();
    node.stop();
    let node = place.serve(&[]);
    let intervals = node.client().api().timeline().await.unwrap().into_inner().intervals;
    let written: Vec<_> = intervals.iter().filter(|interval| interval.writes > 0).collect();
    assert!(matches!(written[..], [only] if only.write_p50_us.is_some() && only.disk_free > 0), "{intervals:?}");
}
