//! One sequence of requests gives the same responses for a bucket in the root, in another group and in both, at a node of either group.
//! The sequence is in `parity.txt`. It leaves out what `docs/groups.md#sharded-buckets` lists as different.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::Client;
use futures::future::join_all;
use md5::{Digest as _, Md5};
use types::groups::{Location, Route};
use types::{GroupId, OrderKey};

use super::{Reply, call, call_with, elements, limited, pattern, request, send};
use crate::groups::Groups;
use crate::support::client;

/// Headers and elements whose values differ between two runs. Their presence must not.
const VARYING_HEADERS: [&str; 5] = ["date", "last-modified", "x-amz-bucket-region", "x-amz-id-2", "x-amz-request-id"];
const VARYING_ELEMENTS: [&str; 5] = ["HostId", "Initiated", "LastModified", "Location", "RequestId"];
/// These depend on the connection, or on how far the ledger is.
const IGNORED_HEADERS: [&str; 3] = ["connection", "transfer-encoding", "x-entangle-receipt"];

/// The sequence for one bucket.
struct Run {
    bucket: String,
    clients: BTreeMap<&'static str, Client>,
    variables: BTreeMap<&'static str, String>,
    /// The order keys in the order of their first appearance. A retry must repeat one, and a new write must not.
    orders: Vec<String>,
}

impl Run {
    /// Sends the request of one line, and returns the response without the values that may differ.
    async fn step(&mut self, line: &'static str) -> String {
        let mut fields = line.split(" | ");
        let target = self.expand(fields.next().unwrap().split_once(' ').unwrap().1);
        let (mut caller, mut headers, mut body, mut captures) = ("admin", Vec::new(), String::new(), Vec::new());
        for field in fields {
            match field.split_once(' ').unwrap() {
                ("as", name) => caller = name,
                ("body", text) => body = self.expand(text),
                (name, source) if name.starts_with('$') => captures.push((name, source)),
                (name, value) => headers.push((name.trim_end_matches(':'), self.expand(value))),
            }
        }
        if body.starts_with('<') {
            headers.push(("content-md5", BASE64.encode(Md5::digest(&body))));
        }
        let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let reply = send(&self.clients[caller], request(&target, &headers).body(body)).await;
        for (name, source) in captures {
            self.variables.insert(name, [reply.header(source), reply.element(source)].concat());
        }
        self.describe(&reply)
    }

    fn expand(&self, text: &str) -> String {
        self.variables.iter().fold(text.replace("$B", &self.bucket), |text, (name, value)| text.replace(name, value))
    }

    fn describe(&mut self, reply: &Reply) -> String {
        let mut text = reply.status.to_string();
        let mut names: Vec<&str> = reply.headers.keys().map(http::HeaderName::as_str).collect();
        names.sort_unstable();
        for name in names.into_iter().filter(|name| !IGNORED_HEADERS.contains(name)) {
            write!(text, " [{name}: {}]", if VARYING_HEADERS.contains(&name) { "" } else { reply.header(name) })
                .unwrap();
        }
        text.push_str(reply.text());
        for value in VARYING_ELEMENTS.iter().flat_map(|name| elements(reply.text(), name)) {
            text = text.replace(value, "");
        }
        for word in
            text.clone().split(|c: char| !c.is_ascii_hexdigit()).filter(|word| OrderKey::from_hex(word).is_some())
        {
            let number = self.orders.iter().position(|known| known == word).unwrap_or_else(|| {
                self.orders.push(word.to_owned());
                self.orders.len() - 1
            });
            text = text.replace(word, &format!("#{number}"));
        }
        text.replace(&self.bucket, "$B")
    }
}

/// A key in the first or the second of two shards.
fn key_in_shard(shard: u32, prefix: &str) -> String {
    let route = Route::over(&Location::default(), &[0, 1].map(GroupId));
    (0..100).map(|number| format!("{prefix}{number}")).find(|key| route.owner(key).0 == shard).unwrap()
}

async fn two_groups() -> Groups {
    let cluster = Groups::start(&[("root", 1), ("eu", 1)]).await;
    cluster.location("europe", &["eu"], 1);
    cluster.location("both", &["root", "eu"], 2);
    cluster
}

#[tokio::test]
async fn a_bucket_responds_the_same_in_any_group_and_at_any_node() {
    let cluster = two_groups().await;
    let keys = [
        ("$a", 0, "a"),
        ("$b", 1, "b"),
        ("$c", 0, "dir/c"),
        ("$d", 1, "dir/d +ü"),
        ("$e", 1, "dir/e"),
        ("$none", 0, "none"),
    ];
    let mut variables = BTreeMap::from(keys.map(|(name, shard, prefix)| (name, key_in_shard(shard, prefix))));
    variables.extend([
        ("$large", "0123456789".repeat(14_000)),
        ("$long", "k".repeat(1025)),
        ("$unknown", "0".repeat(56)),
    ]);
    let mut runs = Vec::new();
    // The names have one length, and so have the documents that contain them.
    for (home, location) in [("root", ""), ("away", "europe"), ("wide", "both")] {
        for node in ["root-1", "eu-1"] {
            let bucket = format!("{home}-at-{node:.2}");
            let grants = ["read", "write"].map(|right| format!("{right}:s3://{bucket}/dir/"));
            let app = limited(&cluster, node, &bucket, &[&grants[0], &grants[1]]);
            cluster.client(node).create_bucket_in(&bucket, location).await.unwrap();
            let clients =
                [("admin", cluster.client(node)), ("app", app), ("nobody", client(&cluster.endpoint(node), None))];
            runs.push(Run { bucket, clients: clients.into(), variables: variables.clone(), orders: Vec::new() });
        }
    }
    let mut differences = String::new();
    for line in include_str!("parity.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let responses = join_all(runs.iter_mut().map(|run| run.step(line))).await;
        let others: Vec<_> = runs.iter().zip(&responses).filter(|(_, response)| **response != responses[0]).collect();
        if !others.is_empty() || responses[0][..3] != line[..3] {
            writeln!(differences, "{line}\n  {}: {:.1500}", runs[0].bucket, responses[0]).unwrap();
        }
        for (run, response) in others {
            writeln!(differences, "  {}: {response:.1500}", run.bucket).unwrap();
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

#[tokio::test]
async fn a_retried_copy_needs_neither_the_bucket_nor_the_group_of_its_source() {
    let mut cluster = two_groups().await;
    let root = cluster.client("root-1");
    cluster.bucket("copies", "").await;
    for (source, location) in [("near", ""), ("far", "europe")] {
        cluster.bucket(source, location).await;
        call_with(&root, &format!("PUT /{source}/key"), pattern(200_000)).await.ok();
        let from = format!("{source}/key");
        let copy = || request("PUT /copies/key", &[("x-amz-copy-source", &from), ("x-entangle-request-id", source)]);
        let first = send(&root, copy()).await.ok();
        if location.is_empty() {
            call(&root, "DELETE /near/key").await.ok();
            call(&root, "DELETE /near").await.ok();
        } else {
            cluster.stop("eu-1");
        }
        let second = send(&root, copy()).await.ok();
        assert_eq!(elements(second.text(), "LastModified"), [first.element("LastModified")], "{second:?}");
    }
}
