//! The memory of a member under writes.
#![cfg(target_os = "linux")]

use std::fs;

use futures::future::join_all;

use super::Groups;

/// The heap and stacks of a process, in MiB. The pages of the program's file are left out, because this build is large.
fn anonymous_mib(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.split_whitespace().next().unwrap().parse::<u64>().unwrap() >> 10
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_small_budget_keeps_to_it_beside_one_with_a_large_budget() {
    let mut cluster = Groups::start(&[("root", 2)]).await;
    for (name, budget) in [("root-1", "16GiB"), ("root-2", "256MiB")] {
        cluster.stop(name);
        cluster.restart(name, &["--memory", budget]).await;
    }
    cluster.ready("root-1").await;
    let (client, pid) = (cluster.client("root-1"), cluster.node("root-2").pid());
    client.create_bucket("docs").await.unwrap();
    // The journal alone causes a checkpoint only every 256 MiB.
    for round in 0..500 {
        let keys: Vec<_> = (0..8).map(|writer| format!("{round}-{writer}")).collect();
        for put in join_all(keys.iter().map(|key| client.put_object("docs", key, vec![7; 100 << 10]))).await {
            put.unwrap();
        }
        let used = anonymous_mib(pid);
        assert!(used < 170, "{used} MiB after round {round}");
    }
}
