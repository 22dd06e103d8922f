//! Brings a small network up and checks delays, faults, uplinks and clean-up.
//!
//! Needs root, TUN and iproute2: `cargo test -- --ignored`.

use std::path::Path;
use std::process::{Command, Output};

const NAME: &str = "wantest";

fn wan(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_wan"))
        .args(["--name", NAME, "--state-dir"])
        .arg(std::env::temp_dir().join("wantest-state"))
        .args(args)
        .output()
        .expect("wan runs")
}

fn ok(args: &[&str]) -> String {
    let out = wan(args);
    assert!(out.status.success(), "{args:?}: {}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8(out.stdout).expect("plain text")
}

/// Median, sent and lost of the pair in the output of `wan check`.
fn pair(csv: &str, from: &str, to: &str) -> (f64, u32, u32) {
    let line = csv.lines().find(|l| l.starts_with(&format!("{from},{to},"))).expect("the pair was measured");
    let f: Vec<&str> = line.split(',').collect();
    (f[4].parse().expect("a number"), f[7].parse().expect("sent"), f[8].parse().expect("lost"))
}

struct Down;

impl Drop for Down {
    fn drop(&mut self) {
        wan(&["down", "--kill"]);
    }
}

#[test]
#[ignore = "needs root, TUN and iproute2"]
fn delays_faults_and_clean_up() {
    let matrix = std::env::temp_dir().join("wantest.csv");
    std::fs::write(&matrix, "r,a,b,c\na,0,20,40\nb,20,0,30\nc,40,30,0\n").expect("written");
    let matrix = matrix.to_str().expect("plain path");
    let down = Down;
    ok(&["up", "--matrix", matrix, "--daemon"]);
    assert!(!wan(&["up", "--matrix", matrix, "--daemon"]).status.success(), "up twice");
    assert_eq!(ok(&["hosts"]), "10.77.1.1 a\n10.77.2.1 b\n10.77.3.1 c\n");
    assert_eq!(ok(&["exec", "b", "--", "sh", "-c", "echo $WAN_REGION $WAN_ADDR"]), "b 10.77.2.1\n");

    let csv = ok(&["check", "--count", "20", "--interval-ms", "5"]);
    for (from, to, rtt) in [("a", "b", 20.0), ("c", "a", 40.0), ("b", "c", 30.0)] {
        let (p50, _, lost) = pair(&csv, from, to);
        assert_eq!(lost, 0);
        assert!(p50 >= rtt && p50 < rtt + 5.0, "{from} {to}: {p50}");
    }

    // Faults: extra delay, a one-way cut, loss.
    ok(&["ctl", "degrade", "a", "b", "--add-ms", "50", "--one-way"]);
    ok(&["ctl", "cut", "b", "c", "--one-way"]);
    ok(&["ctl", "degrade", "a", "c", "--loss", "50"]);
    let csv = ok(&["check", "--count", "60", "--interval-ms", "2"]);
    let (p50, _, lost) = pair(&csv, "a", "b");
    assert!(lost == 0 && (70.0..75.0).contains(&p50), "{p50} {lost}");
    let (_, sent, lost) = pair(&csv, "c", "b");
    assert_eq!(sent, lost);
    // Half of the packets lost on each of two ways.
    let (_, _, lost) = pair(&csv, "a", "c");
    assert!((30..60).contains(&lost), "{lost}");

    ok(&["ctl", "heal"]);
    ok(&["ctl", "isolate", "b"]);
    let csv = ok(&["check", "--count", "5"]);
    assert_eq!(pair(&csv, "a", "b").2, 5);
    assert_eq!(pair(&csv, "a", "c").2, 0);
    ok(&["ctl", "heal"]);
    assert_eq!(pair(&ok(&["check", "--count", "5"]), "a", "b").2, 0);
    assert!(!wan(&["ctl", "cut", "a", "nowhere"]).status.success());

    drop(down);
    for r in ["a", "b", "c"] {
        assert!(!Path::new(&format!("/run/netns/{NAME}-{r}")).exists());
    }
    assert!(!wan(&["hosts"]).status.success());

    uplinks_are_shared_by_destinations_but_not_by_regions(matrix);
}

/// Not a test of its own, because it uses the same network name.
fn uplinks_are_shared_by_destinations_but_not_by_regions(matrix: &str) {
    assert!(!wan(&["up", "--matrix", matrix, "--uplink-mbit=-1", "--daemon"]).status.success());
    let _down = Down;
    // At one bit a second and without a queue, the first packet occupies an uplink for minutes.
    ok(&["up", "--matrix", matrix, "--uplink-mbit", "0.000001", "--queue-ms", "0", "--daemon"]);
    // Region b sends first, because its ICMP response to region a would take its uplink.
    for (from, to) in [("b", 3), ("a", 2), ("a", 3)] {
        ok(&["exec", from, "--", "bash", "-c", &format!("echo > /dev/udp/10.77.{to}.1/9")]);
    }
    let passed_and_dropped = |from: &str, to: &str| {
        let links: Vec<serde_json::Value> = serde_json::from_str(&ok(&["show", "--json"])).expect("JSON");
        let link = links.iter().find(|link| link["from"] == from && link["to"] == to).expect("the link exists");
        ["packets", "dropped_queue"].map(|counter| link["stats"][counter].as_u64().expect("a counter"))
    };
    let last = (0..1000).map(|_| passed_and_dropped("a", "c")).find(|counts| *counts != [0, 0]);
    assert_eq!(last, Some([0, 1]));
    assert_eq!(passed_and_dropped("a", "b"), [1, 0]);
    assert_eq!(passed_and_dropped("b", "c"), [1, 0]);
}
