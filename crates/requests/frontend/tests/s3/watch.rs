//! Changes as server-sent events.

use std::time::Duration;

use client::{Credentials, Error, Heard, Options, Watching};
use node::Secret;
use serde_json::Value;

use crate::access::{policy, statement};
use crate::server::{ACCESS_KEY, SECRET_KEY, Server};

pub(crate) fn watcher(server: &Server) -> client::Client {
    let mut options = Options::new(format!("http://{}", server.address).parse().unwrap());
    options.credentials = Some(Credentials::new(ACCESS_KEY, SECRET_KEY));
    options.timeout = Duration::from_secs(30);
    client::Client::new(options).unwrap()
}

/// The next changes, up to a given number, and the position after the last.
async fn next(watching: &mut Watching, count: usize) -> (Vec<Value>, String) {
    let (mut changes, mut last) = (Vec::new(), String::new());
    while changes.len() < count {
        for heard in watching.next().await.unwrap().expect("the watch goes on") {
            if let Heard::Change { data, position } = heard {
                changes.push(serde_json::from_str(&data).unwrap());
                last = position;
            }
        }
    }
    assert_eq!(changes.len(), count);
    (changes, last)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_come_as_events_and_go_on_from_any_of_them() {
    let server = Server::start_with(|config| config.drain_timeout = Duration::from_secs(3600)).await;
    let client = server.client();
    client.put("/bkt").send().await.expect_status(200);
    let watcher = watcher(&server);
    let mut watching = watcher.watch("bkt", "a b/", None).await.unwrap();
    let put = client.put("/bkt/a b/line\nend").body("hello").send().await.expect_status(200);
    client.put("/bkt/other").body("x").send().await.expect_status(200);
    client.delete("/bkt/a b/line\nend").send().await.expect_status(204);
    let (changes, last) = next(&mut watching, 2).await;
    let created = &changes[0];
    assert_eq!(created["order"], put.header("x-entangle-order"));
    assert_eq!(created["etag"], put.header("etag").trim_matches('"'));
    for (name, value) in [
        ("kind", "create"),
        ("bucket", "bkt"),
        ("key", "a b/line\nend"),
        ("version_id", "null"),
        ("principal", ACCESS_KEY),
    ] {
        assert_eq!(created[name], value, "{created}");
    }
    assert_eq!((created["length"].as_u64(), created.get("predecessor")), (Some(5), None));
    assert!(created["time_ms"].as_u64().is_some_and(|time| time > 1_600_000_000_000));
    assert_eq!((&changes[1]["kind"], &changes[1]["predecessor"]), (&"delete".into(), &created["order"]));
    drop(watching);

    // `Last-Event-ID` resumes the stream, and takes precedence over the URL.
    client.put("/bkt/a b/2").body("x").send().await.expect_status(200);
    let mut watching = watcher.watch("bkt", "", Some(&last)).await.unwrap();
    let (changes, _) = next(&mut watching, 1).await;
    assert_eq!(changes[0]["key"], "a b/2");
    let again = client.get("/_entangle/v1/watch?bucket=bkt&after=beginning").unsigned_header("last-event-id", &last);
    let text = tokio::spawn(again.send());
    let mut watching = watcher.watch("bkt", "", Some("beginning")).await.unwrap();
    assert_eq!(next(&mut watching, 4).await.0[1]["key"], "other");
    // Both streams are open.

    while server.node.status().watchers < 2 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    // Shutdown ends the streams instead of waiting for them.
    tokio::time::timeout(Duration::from_secs(120), server.stop()).await.expect("the gateway waits for its watchers");
    assert_eq!(watching.next().await.unwrap(), None);
    let text = text.await.unwrap().expect_status(200);
    assert_eq!((text.header("content-type"), text.header("cache-control")), ("text/event-stream", "no-store"));
    assert!(text.text().starts_with(&format!("retry: 1000\nid: {last}\n\n")), "{}", text.text());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_cannot_be_watched_is_refused() {
    let (server, client) = Server::with_bucket().await;
    let watch = |query: &str| client.get(&format!("/_entangle/v1/watch?{query}"));
    watch("").send().await.expect_error(400, "InvalidArgument");
    watch("bucket=none").send().await.expect_error(404, "NoSuchBucket");
    watch("bucket=none&after=beginning").send().await.expect_error(404, "NoSuchBucket");
    watch("bucket=bkt&after=nonsense").send().await.expect_error(400, "InvalidArgument");
    watch("bucket=bkt").anonymous().send().await.expect_error(403, "AccessDenied");
    client.post("/_entangle/v1/watch?bucket=bkt").send().await.expect_error(405, "MethodNotAllowed");

    let other = Server::with_bucket().await.0;
    let mut watching = watcher(&other).watch("bkt", "", None).await.unwrap();
    let heard = watching.next().await.unwrap().unwrap();
    let Heard::Position(position) = &heard[0] else { panic!("{heard:?}") };
    let refused = watcher(&server).watch("bkt", "", Some(position)).await.err();
    let Some(Error::Refused(refused)) = refused else { panic!("{refused:?}") };
    assert!(refused.status == 400 && refused.message.contains("another cluster"), "{refused}");
    other.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_that_is_closed_is_watched_no_more() {
    let (server, client) = Server::with_bucket().await;
    let mut watching = watcher(&server).watch("bkt", "open/", None).await.unwrap();
    client.put("/bkt/open/a").body("x").send().await.expect_status(200);
    next(&mut watching, 1).await;
    let closed = policy(&[statement("Deny", r#""s3:ListBucketVersions""#, "")]);
    client.put("/bkt?policy").body(closed).send().await.expect_status(204);
    client.put("/bkt/open/b").body("x").send().await.expect_status(200);
    while let Some(heard) = watching.next().await.unwrap() {
        assert!(!heard.iter().any(|heard| matches!(heard, Heard::Change { .. })), "{heard:?}");
    }
    let refused = watcher(&server).watch("bkt", "open/", None).await.err();
    assert!(matches!(&refused, Some(Error::Refused(refused)) if refused.status == 403), "{refused:?}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whose_access_key_is_removed_or_gets_another_secret_watches_no_more() {
    let (server, client) = Server::with_bucket().await;
    let secret = || Secret::new("another-secret-of-the-tests".to_owned());
    server.node.put_access_key("", "AKOTHER", &secret(), "tests").await.unwrap();
    let other = client.with_credentials("AKOTHER", secret().expose());
    for is_removed in [false, true] {
        let mut watching = watcher(&server).watch("bkt", "", None).await.unwrap();
        other.put("/bkt/a").body("x").send().await.expect_status(200);
        next(&mut watching, 1).await;
        if is_removed {
            server.node.delete_access_key("", ACCESS_KEY).await.unwrap();
        } else {
            server.node.put_access_key("", ACCESS_KEY, &secret(), "tests").await.unwrap();
        }
        other.put("/bkt/b").body("x").send().await.expect_status(200);
        while let Some(heard) = watching.next().await.unwrap() {
            assert!(!heard.iter().any(|heard| matches!(heard, Heard::Change { .. })), "{heard:?}");
        }
        server.node.put_access_key("", ACCESS_KEY, &Secret::new(SECRET_KEY.to_owned()), "tests").await.unwrap();
    }
    server.stop().await;
}
