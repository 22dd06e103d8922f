//! `entangle autopilot`, in a new cluster whose first node is given a model file of an earlier release.

use std::time::Duration;

use testkit::wait::blocking;

use crate::cluster::token_of;
use crate::support::{Ended, Place};

fn assert_says(ended: &Ended, parts: &[&str]) {
    let said = format!("{} {}", ended.out, ended.err).split_whitespace().collect::<Vec<_>>().join(" ");
    parts.iter().for_each(|part| assert!(said.contains(part), "no {part:?} in {ended:?}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_has_it_on_and_shows_records_and_replays_what_it_sees() {
    let place = Place::new();
    let made = place.run(&["cluster", "init", "--data", "data", "--name", "first", "--region", "us-east4"]);
    assert_says(&made, &["autopilot", "--leases-hold=false"]);
    std::fs::write(place.path("model"), b"not a model").unwrap();
    let first = place.serve(&["--mesh", "127.0.0.1:0", "--autopilot-model", "model"]);
    let token = token_of(&place, "data");
    let join =
        ["--data", "second", "--mesh", "127.0.0.1:0", "--join", &token, "--name", "second", "--leases-hold=false"];
    let second = place.serve(&join);
    let at = |endpoint: &str, command: &[&str]| {
        place.run(&[command, &["--endpoint", endpoint, "--keys", "data-keys"]].concat())
    };
    let run = |command: &[&str]| at(second.endpoint(), command);
    blocking(|| at(first.endpoint(), &["cluster", "add", "second"]).succeeded());

    let shown = blocking(|| run(&["autopilot", "status"]).provided(|ended| ended.out.contains("predicted")));
    let mode = format!("mode {}", autopilot::DEFAULT_MODE.name());
    assert_says(&shown, &[&mode, "this node may hold none", "with it"]);
    assert!(first.log().contains("--autopilot-model is ignored"), "{}", first.log());
    let status = blocking(|| at(first.endpoint(), &["status"]).succeeded());
    assert!(!status.out.contains("clock keeps running") && !status.out.contains("flushes"), "{status:?}");
    assert_says(&at(first.endpoint(), &["autopilot", "status"]), &["clock keeps running"]);

    let client = second.client_with(&place, "data-keys");
    let reader = tokio::spawn(async move {
        while client.create_bucket("app").await.is_err_and(|error| error.is_retryable()) {}
        // A directory without objects would not be tracked.
        while client.put_object("app", "private-name/flags", "on").await.is_err_and(|error| error.is_retryable()) {}
        loop {
            let _ = client.read_object("app", "private-name/flags", 100).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    let explain = || run(&["autopilot", "explain", "s3://app/private-name/flags"]);
    let explained = blocking(|| explain().provided(|ended| ended.out.contains("app/ is decided as one")));
    assert_says(
        &explained,
        &[
            "reads/s",
            "choice no lease",
            "without autopilot",
            "; forecast",
            "follows the best fixed choice",
            "since the last change",
        ],
    );
    blocking(|| run(&["autopilot", "status"]).provided(|ended| ended.out.contains("measured")));
    blocking(|| explain().provided(|ended| ended.out.contains("second holds no lease")));
    blocking(|| run(&["autopilot", "status"]).provided(|ended| ended.out.contains("second holds no lease")));
    let recorded = run(&["autopilot", "record", "trace", "--seconds", "3"]);
    reader.abort();
    assert_eq!(recorded.code, 0, "{recorded:?}");
    let trace = std::fs::read_to_string(place.path("trace")).unwrap();
    assert!(!trace.contains("private-name"), "{trace}");
    std::fs::write(place.path("trace"), format!("\u{feff}{}", trace.replace('\n', "\r\n"))).unwrap();
    let replayed = place.run(&["--json", "autopilot", "replay", "trace"]).json();
    assert_eq!(replayed["rounds"], trace.lines().count());
    assert_eq!(replayed["policies"][1]["policy"], "optimizer");
    assert_says(&place.run(&["autopilot", "replay", "model"]), &["model, line 1: not a round"]);
    assert_says(&place.run(&["autopilot", "replay", "trace", "--model", "model"]), &["--model is ignored", "learned"]);
    assert_says(&run(&["autopilot", "history"]), &["no decision"]);
    blocking(|| run(&["autopilot", "explain", "s3://unseen"]).provided(|ended| ended.code == 4));
    assert_eq!(run(&["autopilot", "mode", "fast"]).code, 2);

    blocking(|| run(&["autopilot", "mode", "off"]).succeeded());
    let off = blocking(|| explain().provided(|ended| ended.code == 1));
    assert_says(&off, &["when its mode is not off"]);
}
