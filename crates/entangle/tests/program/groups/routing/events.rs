//! Notifications, listening, watches and websites of buckets in other groups.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use client::{Heard, Response, Watching};
use serde_json::{Value, json};
use testkit::wait::LIMIT;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;

use super::{GROUPS, call, call_with, cluster, key_in, limited, put_policy, request, shard_of};
use crate::gateways::raw;
use crate::groups::refusal;

/// Starts a webhook that confirms every event. Returns its URL and the events.
pub(crate) fn webhook() -> (String, UnboundedReceiver<Value>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, (sender, events)) = (format!("http://{}/", listener.local_addr().unwrap()), unbounded_channel());
    std::thread::spawn(move || {
        listener.incoming().flatten().filter_map(confirm).try_for_each(|event| sender.send(event)).ok()
    });
    (url, events)
}

pub(crate) fn confirm(stream: TcpStream) -> Option<Value> {
    let mut stream = BufReader::new(stream);
    let head: Vec<String> = (&mut stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let len = head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok())?;
    let mut body = vec![0; len];
    stream.read_exact(&mut body).ok()?;
    stream.get_mut().write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").ok()?;
    serde_json::from_slice(&body).ok()
}

/// `bucket/key` of an S3 event.
pub(crate) fn object_of(event: &Value) -> String {
    let s3 = &event["Records"][0]["s3"];
    format!("{}/{}", s3["bucket"]["name"].as_str().unwrap(), s3["object"]["key"].as_str().unwrap())
}

/// Reads `count` events of MinIO's listening call.
async fn listen(mut response: Response, count: usize) -> BTreeSet<String> {
    let mut text = String::new();
    let read = |text: &str| -> BTreeSet<String> {
        let events = text.split_inclusive('\n').filter(|line| line.ends_with('\n') && line.contains("\"s3\""));
        events.map(|line| object_of(&serde_json::from_str(line).unwrap())).collect()
    };
    while read(&text).len() < count {
        let piece = timeout(LIMIT, response.chunk()).await.unwrap().unwrap().expect("the stream stays open");
        text.push_str(str::from_utf8(&piece).unwrap());
    }
    read(&text)
}

/// Reads `count` changes, each with its key and its position.
async fn watch(mut watching: Watching, count: usize) -> Vec<(String, String)> {
    let mut changes = Vec::new();
    let read = async {
        while changes.len() < count {
            for heard in watching.next().await.unwrap().expect("the watch stays open") {
                if let Heard::Change { data, position } = heard {
                    let change: Value = serde_json::from_str(&data).unwrap();
                    changes.push((change["key"].as_str().unwrap().to_owned(), position));
                }
            }
        }
    };
    timeout(LIMIT, read).await.unwrap();
    changes
}

#[tokio::test]
async fn every_group_reports_the_events_of_its_objects() {
    let cluster = cluster().await;
    let client = cluster.client("us-1");
    let (url, mut delivered) = webhook();
    cluster.json("eu-1", &["target", "add", "hook", &url]);
    client.put_object("paris", "before-the-rule", "x").await.unwrap();
    let rules = "<NotificationConfiguration><QueueConfiguration><Queue>arn:aws:sqs:::hook</Queue>\
                 <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";
    for bucket in ["paris", "wide"] {
        call_with(&client, &format!("PUT /{bucket}?notification"), rules).await.ok();
        assert_eq!(call(&client, &format!("GET /{bucket}?notification")).await.element("Queue"), "arn:aws:sqs:::hook");
    }
    let open = async |client: &client::Client, bucket: &str| {
        client.send_ok(request(&format!("GET /{bucket}?events=s3:ObjectCreated:*&prefix=new"), &[])).await.unwrap()
    };
    let reader = limited(&cluster, "eu-1", "reader", &["read:s3://wide"]);
    let (of_paris, of_wide) = (open(&client, "paris").await, open(&client, "wide").await);
    let (of_all, of_readable) = (open(&client, "").await, open(&reader, "").await);
    call(&reader, "GET /texas?events=s3:ObjectCreated:*").await.fails(403, "AccessDenied");

    let sharded = GROUPS.map(|group| format!("wide/{}", key_in(group, "new")));
    let objects = [&["texas/new".to_owned(), "paris/new".to_owned()][..], &sharded].concat();
    for object in &objects {
        call_with(&client, &format!("PUT /{object}"), "x").await.ok();
    }
    let set = |objects: &[String]| objects.iter().cloned().collect::<BTreeSet<_>>();
    assert_eq!(listen(of_paris, 1).await, set(&objects[1..2]));
    assert_eq!(listen(of_wide, 3).await, set(&sharded));
    assert_eq!(listen(of_all, 5).await, set(&objects));
    assert_eq!(listen(of_readable, 3).await, set(&sharded));
    let mut received = BTreeSet::new();
    while received.len() < 4 {
        received.insert(object_of(&timeout(LIMIT, delivered.recv()).await.unwrap().unwrap()));
    }
    assert_eq!(received, set(&objects[1..]));
}

#[tokio::test]
async fn a_watch_of_a_sharded_bucket_resumes_at_any_node() {
    let cluster = cluster().await;
    let [root, eu, us] = GROUPS.map(|group| cluster.client(&format!("{group}-1")));
    let keys: Vec<String> = ["a", "b"].iter().flat_map(|prefix| GROUPS.map(|group| key_in(group, prefix))).collect();
    let watching = eu.watch("wide", "", None).await.unwrap();
    for key in &keys {
        root.put_object("wide", key, "x").await.unwrap();
    }
    let sorted = |changes: &[(String, String)]| {
        let mut keys: Vec<String> = changes.iter().map(|(key, _)| key.clone()).collect();
        keys.sort();
        keys
    };
    let changes = watch(watching, keys.len()).await;
    assert_eq!(BTreeSet::from_iter(sorted(&changes)), BTreeSet::from_iter(keys.clone()));
    let replayed = watch(root.watch("wide", "", Some("beginning")).await.unwrap(), keys.len()).await;
    assert_eq!(sorted(&replayed), sorted(&changes));
    for done in 1..keys.len() {
        let resumed = us.watch("wide", "", Some(changes[done - 1].1.as_str())).await.unwrap();
        assert_eq!(sorted(&watch(resumed, keys.len() - done).await), sorted(&changes[done..]));
    }

    root.put_object("paris", "key", "x").await.unwrap();
    let (key, position) = watch(us.watch("paris", "", Some("beginning")).await.unwrap(), 1).await.remove(0);
    assert_eq!(key, "key");
    assert_eq!(refusal(us.watch("wide", "", Some(position.as_str())).await).code, "InvalidArgument");
}

#[tokio::test]
async fn a_website_is_served_from_other_groups_and_shards() {
    let mut cluster = cluster().await;
    cluster.stop("us-1");
    cluster.restart("us-1", &["--website", "127.0.0.1:0"]).await;
    let client = cluster.client("us-1");
    // The path, its index document and the error document are in three different shards.
    let is_split = |name: &String| shard_of(name) == "eu" && shard_of(&format!("{name}/index.html")) == "root";
    let directory = (0..1000).map(|number| format!("d{number}")).find(is_split).unwrap();
    let (index, error) = (format!("{directory}/index.html"), key_in("us", "error"));
    let site = format!(
        "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument>\
         <ErrorDocument><Key>{error}</Key></ErrorDocument></WebsiteConfiguration>"
    );
    let visit = |bucket: &str, path: &str| {
        let request = format!("GET /{path} HTTP/1.0\r\nhost: {bucket}.localhost\r\n\r\n");
        let response = raw(cluster.node("us-1").text("website"), &request);
        format!("{} {}", response.split(' ').nth(1).unwrap(), response.split_once("\r\n\r\n").unwrap().1)
    };
    for bucket in ["plain", "paris", "wide"] {
        call_with(&client, &format!("PUT /{bucket}?website"), site.clone()).await.ok();
        for (key, text) in [("index.html", "home"), (&index, "guide"), (&error, "sorry"), ("private", "secret")] {
            client.put_object(bucket, key, text).await.unwrap();
        }
        assert!(visit(bucket, "").starts_with("403 "), "{bucket} is not public yet");
        let statement = |effect: &str, key: &str| {
            let resource = format!("arn:aws:s3:::{bucket}/{key}");
            json!({ "Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": resource })
        };
        put_policy(&client, bucket, json!([statement("Allow", "*"), statement("Deny", "private")])).await;
        assert_eq!(visit(bucket, ""), "200 home");
        assert_eq!(visit(bucket, &format!("{directory}/")), "200 guide");
        assert!(visit(bucket, &directory).starts_with("302 "), "{bucket}");
        assert_eq!(visit(bucket, "private"), "403 sorry");
        for group in GROUPS {
            assert_eq!(visit(bucket, &key_in(group, "missing")), "404 sorry");
            assert_eq!(visit(bucket, &format!("{}/", key_in(group, "missing"))), "404 sorry");
        }
        call(&client, &format!("DELETE /{bucket}?website")).await.ok();
        assert_eq!(visit(bucket, ""), visit("missing", ""));
    }
}
