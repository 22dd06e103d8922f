//! Bucket notifications to a webhook. `tests/events` has those with a cluster and a real NATS server.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::{Value, json};
use testkit::wait::until;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::client::{Answer, Client};
use crate::principals::{add_key, allow, native, parse};
use crate::server::Server;

/// A webhook that responds with `status`, and keeps the requests that it confirms.
struct Receiver {
    url: String,
    status: Arc<AtomicU16>,
    confirmed: mpsc::UnboundedReceiver<(HeaderMap, Value)>,
}

impl Receiver {
    async fn start(status: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/secret-path", listener.local_addr().unwrap());
        let (status, (sender, confirmed)) = (Arc::new(AtomicU16::new(status)), mpsc::unbounded_channel());
        let shared = Arc::clone(&status);
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let (status, sender) = (shared.load(Ordering::SeqCst), sender.clone());
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect().await.unwrap().to_bytes();
                if status == 200 {
                    let _ = sender.send((head.headers, serde_json::from_slice(&body).unwrap()));
                }
                let response = Response::builder().status(status).header("location", "/elsewhere");
                Ok::<_, Infallible>(response.body(String::new()).unwrap())
            }
        });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let stream = hyper_util::rt::TokioIo::new(stream);
                tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(stream, service.clone()));
            }
        });
        Self { url, status, confirmed }
    }

    /// The rule, name and key of the next events.
    async fn events(&mut self, count: usize) -> Vec<String> {
        let mut events = Vec::new();
        for _ in 0..count {
            let record = &self.confirmed.recv().await.unwrap().1["Records"][0];
            let fields = [&record["s3"]["configurationId"], &record["eventName"], &record["s3"]["object"]["key"]];
            events.push(fields.map(|field| field.as_str().unwrap()).join(" "));
        }
        events
    }
}

async fn change(client: &Client, change: Value) -> Answer {
    native(client, "POST", "targets", &change).send().await
}

async fn add(client: &Client, settings: Value) -> Answer {
    change(client, json!({ "add": { "name": "hook", "settings": settings, "replace": true } })).await
}

fn rule(id: &str, arn: &str, event: &str, prefix: &str, suffix: &str) -> String {
    let part = |name, value| format!("<FilterRule><Name>{name}</Name><Value>{value}</Value></FilterRule>");
    let filter = format!("<Filter><S3Key>{}{}</S3Key></Filter>", part("prefix", prefix), part("Suffix", suffix));
    format!(
        "<QueueConfiguration><Id>{id}</Id><Queue>{arn}</Queue><Event>s3:{event}</Event>{filter}</QueueConfiguration>"
    )
}

fn all(id: &str) -> String {
    let of = |id: &str, event| rule(id, "arn:aws:sqs:::hook", event, "", "");
    of(id, "ObjectCreated:*") + &of("removed", "ObjectRemoved:*")
}

async fn set_rules(client: &Client, rules: &str) -> Answer {
    let document = format!("<NotificationConfiguration>{rules}</NotificationConfiguration>");
    client.put("/bkt?notification").body(document).send().await
}

async fn status(client: &Client) -> Value {
    parse(&client.get("/_entangle/v1/status").send().await)["targets"][0].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_gets_what_the_rules_select() {
    let ((server, client), mut receiver) = (Server::with_bucket().await, Receiver::start(200).await);
    let sending = tokio::spawn(events::dispatch(server.node.clone()));
    add(&client, json!({ "url": receiver.url, "token": "hush" })).await.expect_status(200);
    client.put("/bkt/in/early.jpg").send().await.expect_status(200);
    let photos = rule("", "arn:minio:sqs::hook:webhook", "ObjectCreated:*", "in/", ".jpg");
    let overlapping = rule("puts", "arn:aws:sqs:::hook", "ObjectCreated:Put", "in/a", "jpg");
    set_rules(&client, &(photos + &overlapping)).await.expect_status(200);
    let stored = client.get("/bkt?notification").send().await.expect_status(200);
    assert_eq!(stored.elements("Id"), ["rule-1", "puts"]);
    assert_eq!(stored.elements("Queue")[0], "arn:minio:sqs::hook:webhook");
    assert_eq!(stored.elements("Value"), ["in/", ".jpg", "in/a", "jpg"]);
    for path in ["/bkt/out/a.jpg", "/bkt/in/a.png", "/other", "/other/in/a.jpg"] {
        client.put(path).send().await.expect_status(200);
    }
    client.delete("/bkt/in/early.jpg").send().await.expect_status(204);
    client.put("/bkt/in/a b+ü.jpg").body("hello").send().await.expect_status(200);
    let (headers, message) = receiver.confirmed.recv().await.unwrap();
    assert_eq!(headers["authorization"], "Bearer hush");
    let record = &message["Records"][0];
    assert_eq!((&record["eventName"], &record["eventSource"]), (&json!("ObjectCreated:Put"), &json!("aws:s3")));
    assert_eq!(record["s3"]["object"]["key"], "in/a+b%2B%C3%BC.jpg");
    until(async || status(&client).await["delivered"] == 1).await;

    // A replaced target continues at its cursor, so the event above does not come again.
    sending.abort();
    add(&client, json!({ "url": receiver.url, "format": "minio" })).await.expect_status(200);
    let put = client.put("/bkt/in/b.jpg").header("content-type", "image/jpeg").header("x-amz-meta-job-id", "7");
    put.body("hello").send().await.expect_status(200);
    let sending = tokio::spawn(events::dispatch(server.node.clone()));
    let (_, message) = receiver.confirmed.recv().await.unwrap();
    assert_eq!((&message["EventName"], &message["Key"]), (&json!("s3:ObjectCreated:Put"), &json!("bkt/in/b.jpg")));
    client.delete("/bkt/in/b.jpg?tagging").send().await.expect_status(204);
    let (_, untagged) = receiver.confirmed.recv().await.unwrap();
    assert_eq!(untagged["EventName"], "s3:ObjectCreated:DeleteTagging");
    let [written, untagged] = [&message, &untagged].map(|message| &message["Records"][0]["s3"]["object"]);
    assert_eq!((&untagged["size"], &untagged["eTag"]), (&json!(5), &written["eTag"]));
    for object in [written, untagged] {
        assert_eq!(object["contentType"], "image/jpeg");
        assert_eq!(object["userMetadata"], json!({ "content-type": "image/jpeg", "X-Amz-Meta-Job-Id": "7" }));
    }
    assert!(!client.get("/_entangle/v1/targets").send().await.text().contains("secret-path"));
    sending.abort();
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_events_follow_the_rules_of_their_time_even_after_the_bucket_is_deleted() {
    let ((server, client), mut receiver) = (Server::with_bucket().await, Receiver::start(307).await);
    let sending = tokio::spawn(events::dispatch(server.node.clone()));
    add(&client, json!({ "url": receiver.url })).await.expect_status(200);
    for rules in [all("first"), String::new(), all("second")] {
        set_rules(&client, &rules).await.expect_status(200);
        client.put("/bkt/k").send().await.expect_status(200);
    }
    client.delete("/bkt/k").send().await.expect_status(204);
    client.delete("/bkt").send().await.expect_status(204);
    until(async || status(&client).await["trouble"] == "the webhook responded with status 307").await;
    assert!(status(&client).await["lag_ms"].as_u64() > Some(0));
    change(&client, json!({ "test": { "name": "hook" } })).await.expect_error(409, "TargetUnusable");
    change(&client, json!({ "remove": { "name": "hook" } })).await.expect_error(409, "TargetInUse");

    receiver.status.store(200, Ordering::SeqCst);
    let expected = ["first ObjectCreated:Put k", "second ObjectCreated:Put k", "removed ObjectRemoved:Delete k"];
    assert_eq!(receiver.events(3).await, expected);
    until(async || catalog::notify::rules(&server.node.read(), "bkt").unwrap().0.is_empty()).await;
    until(async || status(&client).await["lag_ms"] == 0).await;
    assert_eq!((&status(&client).await["trouble"], &status(&client).await["delivered"]), (&Value::Null, &json!(3)));
    change(&client, json!({ "remove": { "name": "hook" } })).await.expect_status(200);
    sending.abort();
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_events_can_be_skipped() {
    let ((server, client), mut receiver) = (Server::with_bucket().await, Receiver::start(500).await);
    let sending = tokio::spawn(events::dispatch(server.node.clone()));
    add(&client, json!({ "url": receiver.url })).await.expect_status(200);
    set_rules(&client, &all("all")).await.expect_status(200);
    client.put("/bkt/skipped").send().await.expect_status(200);
    until(async || status(&client).await["trouble"].is_string()).await;
    change(&client, json!({ "skip": { "name": "hook" } })).await.expect_status(200);
    client.put("/bkt/kept").send().await.expect_status(200);
    // Only a sender that has restarted at the new cursor can record a failure there.
    until(async || status(&client).await["trouble"].is_string()).await;
    receiver.status.store(200, Ordering::SeqCst);
    assert_eq!(receiver.events(1).await, ["all ObjectCreated:Put kept"]);
    sending.abort();
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_administrator_chooses_addresses_and_bad_input_is_refused() {
    let ((server, admin), receiver) = (Server::with_bucket().await, Receiver::start(200).await);
    let (owner, url) = (add_key(&admin, "owner", allow("owner:s3://bkt")).await, &receiver.url);
    add(&owner, json!({ "url": url })).await.expect_error(403, "AccessDenied");
    let limited = json!({ "add": { "name": "hook", "settings": { "url": url }, "buckets": ["other"] } });
    change(&admin, limited.clone()).await.expect_status(200);
    change(&admin, limited).await.expect_error(400, "InvalidTarget");
    set_rules(&owner, &all("a")).await.expect_error(400, "InvalidArgument");
    add(&admin, json!({ "url": url })).await.expect_status(200);
    set_rules(&owner, &all("a")).await.expect_status(200);
    change(&admin, json!({ "remove": { "name": "hook" } })).await.expect_error(409, "TargetInUse");
    for (arn, event, status) in [
        (url.as_str(), "ObjectCreated:*", 400),
        ("arn:aws:sqs:::unknown", "ObjectCreated:*", 400),
        ("arn:aws:sqs:::hook", "ObjectMade:*", 400),
        ("arn:aws:sqs:::hook", "ObjectAccessed:*", 501),
    ] {
        set_rules(&owner, &rule("a", arn, event, "", "")).await.expect_status(status);
    }
    set_rules(&owner, &all("removed")).await.expect_error(400, "InvalidArgument");
    let nats = url.replace("http", "nats").replace("/secret-path", "");
    for settings in [
        json!({ "url": "ftp://127.0.0.1" }),
        json!({ "url": url.replace("//", "//user:password@") }),
        json!({ "url": url, "signing_secret": "short" }),
        json!({ "url": url, "token": "a\nb" }),
        json!({ "url": url, "user": "a" }),
        json!({ "url": url.replace("http", "https"), "ca": "none" }),
        json!({ "url": nats }),
        json!({ "url": nats, "subject": "a b\r\nPUB" }),
        json!({ "url": nats, "subject": "a.*" }),
        json!({ "url": nats, "subject": "a", "credentials": "SUAAAA" }),
    ] {
        add(&admin, settings).await.expect_error(400, "InvalidTarget");
    }
    change(&admin, json!({ "skip": { "name": "none" } })).await.expect_error(404, "NoSuchTarget");
    server.stop().await;
}
