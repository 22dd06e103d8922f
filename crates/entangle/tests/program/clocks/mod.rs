//! Wall clocks that step while nodes run, and the view of every member's health.
#![cfg(all(target_os = "linux", target_env = "gnu"))]

mod collection;
mod retention;
mod snapshots;

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::time::SystemTime;

use client::{Client, Request};
use http::Method;
use serde_json::{Value, json};
use testkit::ports::free_address;
use testkit::wait::eventually;

use crate::cluster::{change, token_of};
use crate::support::{Ended, Place, Serving, client};

const HOUR: i64 = 3_600;
const NAMES: [&str; 3] = ["data", "second", "third"];
/// Too large to travel inside a command.
const LARGE_LEN: usize = 200_000;

/// Nodes that each have a wall clock of their own, and a bucket that needs no signatures, which would carry the test's time.
struct Cluster {
    nodes: Vec<Serving>,
    meshes: Vec<String>,
    place: Place,
}

impl Cluster {
    async fn start(size: usize) -> Self {
        let place = Place::new();
        std::fs::write(place.path("offset.c"), include_str!("offset.c")).unwrap();
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o", "offset.so", "offset.c"]).current_dir(place.path(""));
        let compiled = Ended::of(compiler);
        assert_eq!(compiled.code, 0, "{compiled:?}");

        let mut cluster = Self { nodes: Vec::new(), meshes: Vec::new(), place };
        for (at, name) in NAMES.into_iter().enumerate().take(size) {
            cluster.set_clock(at, 0);
            cluster.meshes.push(free_address());
            if at == 0 {
                cluster.nodes.push(cluster.serve(at, &["--name", name, "--bootstrap"]));
            } else {
                let token = token_of(&cluster.place, "data");
                cluster.nodes.push(cluster.serve(at, &["--name", name, "--join", &token]));
                change(&cluster.place, &cluster.nodes[0], &["add", name]);
            }
        }
        let admin = cluster.nodes[0].client();
        eventually(async || admin.create_bucket("open").await).await;
        let statement =
            json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::open/*" });
        let policy = json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string();
        let request = Request::new(Method::PUT, "/open").query("policy", "").body(policy);
        eventually(async || admin.send_ok(request.clone()).await).await;
        cluster
    }

    fn set_clock(&self, at: usize, offset_s: i64) {
        self.set_clock_ms(at, offset_s * 1000);
    }

    fn set_clock_ms(&self, at: usize, offset_ms: i64) {
        let mut options = File::options();
        let file = options.create(true).write(true).truncate(false).open(self.place.path(&format!("clock-{at}")));
        file.unwrap().write_all_at(&offset_ms.to_ne_bytes(), 0).unwrap();
    }

    /// The program, with the clock of a node.
    fn command(&self, at: usize, arguments: &[&str]) -> Command {
        let mut command = self.place.command(arguments);
        command.env("LD_PRELOAD", self.place.path("offset.so"));
        command.env("WALL_CLOCK_OFFSET", self.place.path(&format!("clock-{at}")));
        command
    }

    fn serve(&self, at: usize, arguments: &[&str]) -> Serving {
        let mut command = self.command(at, &["--json", "serve", "--s3", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
        command.args(["--data", NAMES[at], "--mesh", &self.meshes[at]]).args(arguments);
        Serving::spawn(command, self.place.path(&format!("log-{at}")))
    }

    fn restart_all(&mut self) {
        self.nodes.drain(..).for_each(Serving::kill);
        // A node reports that it has started only once it has a quorum.
        self.nodes = std::thread::scope(|scope| {
            let cluster = &*self;
            let started: Vec<_> =
                (0..self.meshes.len()).map(|at| scope.spawn(move || cluster.serve(at, &[]))).collect();
            started.into_iter().map(|node| node.join().unwrap()).collect()
        });
    }

    fn anonymous(&self, at: usize) -> Client {
        client(self.nodes[at].endpoint(), None)
    }

    /// Waits until every node is ready, and stores a large object whose `Last-Modified` is `offset_s` from the true time.
    async fn serves_at(&self, offset_s: i64) {
        for at in 0..self.nodes.len() {
            let client = self.anonymous(at);
            eventually(async || {
                let began = SystemTime::now();
                client.put_object("open", "large", vec![7; LARGE_LEN]).await.map_err(|error| error.to_string())?;
                let object = client.open_object("open", "large").await.map_err(|error| error.to_string())?;
                let modified = httpdate::parse_http_date(object.header("last-modified")).unwrap();
                let found_s = unix_s(modified) - unix_s(began);
                // After a backward step, timestamps fall behind by an eighth of the time that passes.
                if (found_s - offset_s).abs() < 120 {
                    Ok(())
                } else {
                    Err(format!("Last-Modified is off by {found_s} s"))
                }
            })
            .await;
            eventually(async || self.readiness(at).await).await;
        }
    }

    async fn readiness(&self, at: usize) -> Result<(), String> {
        let admin = client(&format!("http://{}", self.nodes[at].text("admin")), None);
        let response = admin.send(Request::new(Method::GET, "/readyz")).await.unwrap();
        let (status, text) = (response.status, response.bytes(1_000).await.unwrap());
        if status == 200 { Ok(()) } else { Err(format!("{status}: {}", String::from_utf8_lossy(&text))) }
    }

    fn status(&self, at: usize, arguments: &[&str]) -> Ended {
        let mut command = self.command(at, arguments);
        command.args(["status", "--endpoint", self.nodes[at].endpoint(), "--keys", "data-keys"]);
        Ended::of(command)
    }

    /// Waits until the first node reports this of the third member.
    async fn third_member(&self, holds: impl Fn(&Value) -> bool) -> Value {
        let member = || self.status(0, &["--json"]).json()["status"]["member_health"][2].clone();
        eventually(async || Some(member()).filter(&holds).ok_or_else(member)).await
    }
}

fn unix_s(time: SystemTime) -> i64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs().cast_signed()
}

async fn steps_are_survived(size: usize) {
    let mut cluster = Cluster::start(size).await;
    cluster.serves_at(0).await;
    (0..size).for_each(|at| cluster.set_clock(at, 2 * HOUR));
    cluster.serves_at(2 * HOUR).await;

    // Timestamps never go back, not even across a restart.
    (0..size).for_each(|at| cluster.set_clock(at, 0));
    cluster.serves_at(2 * HOUR).await;
    cluster.restart_all();
    cluster.serves_at(2 * HOUR).await;
    let admin = cluster.nodes[0].client();
    eventually(async || admin.receipt("open", "large", None).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_serves_large_objects_after_all_clocks_step_either_way() {
    steps_are_survived(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_serves_large_objects_after_its_clock_steps_either_way() {
    steps_are_survived(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_clock_fails_readiness_and_every_member_shows_it() {
    let mut cluster = Cluster::start(3).await;
    let healthy = cluster.third_member(|member| member["ready"] == true && member["clock_offset_ms"].is_i64()).await;
    assert_eq!(healthy["version"], env!("CARGO_PKG_VERSION"));
    assert!(healthy["disk_free"].as_u64().unwrap() > 0, "{healthy}");

    for (offset_s, shown) in [(8 * HOUR, "ahead of"), (-8 * HOUR, "behind")] {
        cluster.set_clock(2, offset_s);
        let is_measured = |ms: i64| (ms / 1000 - offset_s).abs() < 60;
        cluster
            .third_member(|it| it["ready"] == false && it["clock_offset_ms"].as_i64().is_some_and(is_measured))
            .await;
        let reason = eventually(async || cluster.readiness(2).await.err().ok_or("it is ready")).await;
        assert!(reason.starts_with("503"), "{reason}");
        let has_reason = |status: &Ended| status.out.contains(&format!("{shown} the other members' clocks"));
        eventually(async || Some(cluster.status(1, &[])).filter(has_reason).ok_or("the reason is not shown")).await;
    }
    cluster.set_clock(2, 0);
    cluster.serves_at(0).await;

    cluster.nodes.pop().unwrap().kill();
    let dead = cluster.third_member(|member| member["responding"] == false).await;
    assert_eq!((&dead["replica"], &dead["ready"]), (&json!(3), &Value::Null));
    assert!(cluster.status(0, &[]).out.contains("not responding"));
}
