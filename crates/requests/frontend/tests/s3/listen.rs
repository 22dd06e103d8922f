//! MinIO's listening call.

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::TcpStream;

use crate::client::Client;
use crate::principals::{add_key, allow, iam, session, sts};
use crate::server::{ACCESS_KEY, Server};

const CHANGES: &str = "events=s3:ObjectCreated:*&events=s3:ObjectRemoved:*&events=s3:ObjectAccessed:*";
const OF_MIRROR: &str =
    "events=s3:ObjectCreated:*&events=s3:ObjectRemoved:*&events=s3:BucketCreated:*&events=s3:BucketRemoved:*";

struct Listener(Lines<BufReader<TcpStream>>);

impl Listener {
    async fn open(server: &Server, client: &Client, target: &str) -> Self {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(&client.get(target).into_wire()).await.unwrap();
        let mut lines = BufReader::new(stream).lines();
        assert_eq!(lines.next_line().await.unwrap().unwrap(), "HTTP/1.1 200 OK");
        Self(lines)
    }

    /// The next message; `None` after the last chunk.
    async fn message(&mut self) -> Option<Value> {
        loop {
            let line = self.0.next_line().await.unwrap().filter(|line| line != "0")?;
            if line.starts_with('{') {
                return Some(serde_json::from_str(&line).unwrap());
            }
        }
    }

    /// The name, bucket and key of each event, up to the one whose key ends with `last`.
    async fn until(&mut self, last: &str) -> Vec<String> {
        let mut events: Vec<String> = Vec::new();
        while !events.last().is_some_and(|event| event.ends_with(last)) {
            let record = &self.message().await.unwrap()["Records"][0];
            let fields = [&record["eventName"], &record["s3"]["bucket"]["name"], &record["s3"]["object"]["key"]];
            events.push(fields.map(|field| field.as_str().unwrap()).join(" "));
        }
        events
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listener_gets_the_selected_changes_in_order() {
    let (server, client) = Server::with_bucket().await;
    let mut listener = Listener::open(&server, &client, &format!("/bkt?{CHANGES}&prefix=in/&suffix=.txt")).await;
    let put = client.put("/bkt/in/a ü.txt").body("hello").send().await.expect_status(200);
    let record = &listener.message().await.unwrap()["Records"][0];
    let (etag, sequencer) = (put.header("etag").trim_matches('"'), put.header("x-entangle-order").to_uppercase());
    let object = json!({
        "key": "in/a ü.txt", "size": 5, "eTag": etag, "sequencer": sequencer,
        "contentType": "binary/octet-stream", "userMetadata": { "content-type": "binary/octet-stream" },
    });
    assert_eq!(record["s3"]["object"], object);
    assert_eq!(record["userIdentity"]["principalId"], ACCESS_KEY);
    for other in ["/bkt/out/a.txt", "/bkt/in/a.bin"] {
        client.put(other).send().await.expect_status(200);
    }
    client.put("/bkt/in/b.txt").header("x-amz-copy-source", "/bkt/in/a.bin").send().await.expect_status(200);
    client.delete("/bkt/in/b.txt?tagging").send().await.expect_status(204);
    client.put("/bkt/in/b.txt").header("if-none-match", "*").send().await.expect_status(412);
    client.delete("/bkt/in/b.txt").send().await.expect_status(204);
    client.put("/bkt/in/last.txt").send().await.expect_status(200);
    assert_eq!(
        listener.until("last.txt").await,
        [
            "s3:ObjectCreated:Copy bkt in/b.txt",
            "s3:ObjectCreated:DeleteTagging bkt in/b.txt",
            "s3:ObjectRemoved:Delete bkt in/b.txt",
            "s3:ObjectCreated:Put bkt in/last.txt"
        ]
    );
    let mut idle = Listener::open(&server, &client, &format!("/bkt?{CHANGES}&ping=1")).await;
    assert_eq!(idle.message().await, Some(json!({ "Records": null })));
    server.stop().await;
    assert_eq!(listener.message().await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_can_recognize_the_writes_of_its_counterpart() {
    const AGENT: &str = "MinIO (linux; amd64) minio-go/v7.0.90 mc-mirror:old/RELEASE.2025-08-13T08-35-41Z";
    let (server, admin) = Server::with_bucket().await;
    // Naming the mirror must not need the right to read, as a condition on an ETag does.
    let rights = iam(&[("Allow", "s3:DeleteObject", "bkt/*")]);
    let mirror = add_key(&admin, "mirror", json!({ "policy": rights })).await;
    let mut listener = Listener::open(&server, &admin, &format!("/bkt?{OF_MIRROR}")).await;
    let (several, time) = ("<Delete><Object><Key>k</Key></Object></Delete>", "2025-01-01T00:00:00.5Z");
    for (deletion, agent) in [
        (mirror.delete("/bkt/k").header("user-agent", AGENT), json!("mc-mirror:old")),
        (mirror.post("/bkt?delete").body(several).header("user-agent", AGENT), json!("mc-mirror:old")),
        (mirror.delete("/bkt/k"), Value::Null),
    ] {
        admin.put("/bkt/k").header("x-amz-meta-mm-source-mtime", time).send().await.expect_status(200);
        let record = &listener.message().await.unwrap()["Records"][0];
        assert_eq!(record["s3"]["object"]["userMetadata"], json!({ "X-Amz-Meta-Mm-Source-Mtime": time }));
        deletion.send().await;
        admin.get("/bkt/k").send().await.expect_error(404, "NoSuchKey");
        let record = &listener.message().await.unwrap()["Records"][0];
        assert_eq!((&record["eventName"], &record["source"]["userAgent"]), (&json!("s3:ObjectRemoved:Delete"), &agent));
    }
    // These are replaced faster than their events are sent, but none may appear without its mark.
    for _ in 0..20 {
        admin.put("/bkt/k").header("x-amz-meta-mm-source-mtime", time).send().await.expect_status(200);
    }
    admin.put("/bkt/last").send().await.expect_status(200);
    loop {
        let object = &listener.message().await.unwrap()["Records"][0]["s3"]["object"];
        assert_eq!(object["userMetadata"].is_null(), object["key"] == "last", "{object}");
        if object["key"] == "last" {
            break;
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_gets_only_events_of_the_current_version_and_each_with_its_size() {
    let server = Server::start().await;
    let client = server.client();
    client.put("/bkt").header("x-amz-bucket-object-lock-enabled", "true").send().await.expect_status(200);
    let old = client.put("/bkt/k").body("old").send().await.expect_status(200);
    let new = client.put("/bkt/k").body("longer").send().await.expect_status(200);
    let mut mirror = Listener::open(&server, &client, &format!("/bkt?{OF_MIRROR}")).await;
    let mut other = Listener::open(&server, &client, &format!("/bkt?{CHANGES}")).await;
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
    let retention =
        "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2999-01-01T00:00:00Z</RetainUntilDate></Retention>";
    let of_old = format!("/bkt/k?versionId={}", old.header("x-amz-version-id"));
    client.put(&format!("{of_old}&tagging")).body(tags).send().await.expect_status(200);
    assert_eq!(other.message().await.unwrap()["Records"][0]["s3"]["object"]["size"], 3);
    let etag = new.header("etag").trim_matches('"');
    for (request, name) in [
        (client.put("/bkt/k?tagging").body(tags), "PutTagging"),
        (client.delete("/bkt/k?tagging"), "DeleteTagging"),
        (client.put("/bkt/k?retention").body(retention), "PutRetention"),
        (client.put("/bkt/k?legal-hold").body("<LegalHold><Status>ON</Status></LegalHold>"), "PutLegalHold"),
    ] {
        let response = request.send().await;
        assert!(response.status < 300, "{}", response.text());
        for listener in [&mut mirror, &mut other] {
            let record = &listener.message().await.unwrap()["Records"][0];
            assert_eq!(record["eventName"], format!("s3:ObjectCreated:{name}"));
            assert_eq!((&record["s3"]["object"]["size"], &record["s3"]["object"]["eTag"]), (&json!(6), &json!(etag)));
        }
    }
    client.delete(&of_old).send().await.expect_status(204);
    let last = client.put("/bkt/last").send().await.expect_status(200);
    assert_eq!(mirror.until("last").await, ["s3:ObjectCreated:Put bkt last"]);
    assert_eq!(other.until("bkt k").await, ["s3:ObjectRemoved:Delete bkt k"]);
    client.delete(&format!("/bkt/last?versionId={}", last.header("x-amz-version-id"))).send().await.expect_status(204);
    assert_eq!(mirror.until("last").await, ["s3:ObjectRemoved:Delete bkt last"]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listener_sees_only_what_it_may_read_and_only_while_it_may() {
    let (server, admin) = Server::with_bucket().await;
    admin.put("/other").send().await.expect_status(200);
    let rights = iam(&[("Allow", "s3:*", "bkt*"), ("Deny", "s3:GetObject", "bkt/secret*")]);
    let mut policy: Value = serde_json::from_str(&rights).unwrap();
    let condition = json!({ "StringEquals": { "s3:ExistingObjectTag/secret": "yes" } });
    let by_tag = json!({ "Effect": "Deny", "Action": "s3:GetObject", "Resource": "*", "Condition": condition });
    policy["Statement"].as_array_mut().unwrap().push(by_tag);
    let reader = add_key(&admin, "reader", json!({ "policy": policy.to_string() })).await;
    let mut of_bucket = Listener::open(&server, &reader, &format!("/bkt?{CHANGES}")).await;
    let mut of_all = Listener::open(&server, &reader, &format!("/?{CHANGES}")).await;
    admin.put("/bkt/tagged").header("x-amz-tagging", "secret=yes").send().await.expect_status(200);
    for path in ["/bkt/secret", "/other/k", "/bkt/open"] {
        admin.put(path).send().await.expect_status(200);
    }
    for listener in [&mut of_bucket, &mut of_all] {
        assert_eq!(listener.until("open").await, ["s3:ObjectCreated:Put bkt open"]);
    }
    admin.delete("/_entangle/v1/keys/reader").send().await;
    admin.put("/bkt/later").send().await.expect_status(200);
    assert_eq!((of_bucket.message().await, of_all.message().await), (None, None));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_cannot_be_served_is_refused() {
    let (server, admin) = Server::with_bucket().await;
    let target = format!("/bkt?{CHANGES}");
    admin.get(&target).anonymous().send().await.expect_error(403, "AccessDenied");
    let denied = iam(&[("Allow", "s3:*", "bkt*"), ("Deny", "s3:ListenBucketNotification", "bkt")]);
    let denied = add_key(&admin, "denied", json!({ "policy": denied })).await;
    let of_prefix = add_key(&admin, "prefix", allow("read:s3://bkt/in/")).await;
    for client in [&denied, &of_prefix] {
        client.get(&target).send().await.expect_error(403, "AccessDenied");
    }
    Listener::open(&server, &of_prefix, &format!("{target}&prefix=in/")).await;
    admin.get(&format!("/none?{CHANGES}")).send().await.expect_error(404, "NoSuchBucket");
    admin.get("/bkt?events=s3:ObjectAccessed:*").send().await.expect_error(501, "NotImplemented");
    for query in ["events=s3:Typo", "events", "events=s3:ObjectCreated:*&ping=0"] {
        admin.get(&format!("/bkt?{query}")).send().await.expect_error(400, "InvalidArgument");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_key_takes_all_watchers_and_watchers_do_not_take_all_connections() {
    // 24 watchers, of which one is reserved.
    let server = Server::start_with(|config| config.connections_max = 32).await;
    let (admin, all, mut open) = (server.client(), format!("/?{CHANGES}"), Vec::new());
    admin.put("/bkt").send().await.expect_status(200);
    let targets = [all.as_str(), "/_entangle/v1/watch?bucket=bkt"];
    for (number, share) in [12, 6, 3, 1, 1, 0].into_iter().enumerate() {
        let key = add_key(&admin, &format!("key-{number}"), allow("owner:s3://bkt")).await;
        for target in targets.iter().cycle().take(share) {
            open.push(Listener::open(&server, &key, target).await);
        }
        let of_session = session(&key, sts(&key, "AssumeRole", &[]).send().await);
        for (client, target) in [(&key, targets[0]), (&key, targets[1]), (&of_session, targets[0])] {
            client.get(target).send().await.expect_error(503, "SlowDown");
        }
    }
    let mut listener = Listener::open(&server, &admin, &all).await;
    admin.get(&all).send().await.expect_error(503, "SlowDown");
    admin.put("/bkt/key").send().await.expect_status(200);
    listener.until("key").await;

    // The revocation ends the streams of the first key, which frees their share.
    admin.delete("/_entangle/v1/keys/key-0").send().await.expect_status(204);
    admin.put("/bkt/key").send().await.expect_status(200);
    for ended in &mut open[..12] {
        while ended.message().await.is_some() {}
    }
    Listener::open(&server, &add_key(&admin, "later", allow("read:s3://bkt")).await, &all).await;
    server.stop().await;
}
