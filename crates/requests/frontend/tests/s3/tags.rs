//! Tags of objects, set by themselves, with a write, with a copy, with an upload; and tags of buckets.

use crate::client::{Answer, Client};
use crate::server::Server;

fn tagging(pairs: &[(&str, &str)]) -> String {
    let tags: String =
        pairs.iter().map(|(key, value)| format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>")).collect();
    format!("<Tagging><TagSet>{tags}</TagSet></Tagging>")
}

async fn tags(client: &Client, target: &str) -> Vec<(String, String)> {
    let got = client.get(target).query("tagging", "").send().await.expect_status(200);
    got.elements("Key").into_iter().zip(got.elements("Value")).collect()
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tags_are_put_got_and_deleted() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k?tagging").body(tagging(&[])).send().await.expect_error(404, "NoSuchKey");
    client.get("/bkt/k?tagging").send().await.expect_error(404, "NoSuchKey");
    let etag = client.put("/bkt/k").body("x").send().await.expect_status(200).header("etag").to_owned();
    let modified = client.head("/bkt/k").send().await.header("last-modified").to_owned();
    assert_eq!(tags(&client, "/bkt/k").await, []);
    assert_eq!(client.head("/bkt/k").send().await.header("x-amz-tagging-count"), "");
    let put = |body: String| client.put("/bkt/k?tagging").body(body).send();
    let answer = put(tagging(&[("b", ""), ("a b", "1 + 1 = 2")])).await.expect_status(200);
    assert!(!answer.header("x-entangle-receipt").is_empty());
    assert_eq!(answer.header("x-amz-version-id"), "", "the bucket never was versioned");
    assert_eq!(tags(&client, "/bkt/k").await, pairs(&[("a b", "1 + 1 = 2"), ("b", "")]));
    for answer in [client.get("/bkt/k").send().await, client.head("/bkt/k").send().await] {
        assert_eq!((answer.header("x-amz-tagging-count"), answer.header("etag")), ("2", etag.as_str()));
        assert_eq!(answer.header("last-modified"), modified, "tags do not write the object anew");
    }
    put("<Tagging>".to_owned()).await.expect_error(400, "MalformedXML");
    put(tagging(&[("a", ""), ("a", "")])).await.expect_error(400, "InvalidTag");
    put(tagging(&[("a", "&lt;")])).await.expect_error(400, "InvalidTag");
    let many: Vec<String> = (0..11).map(|n| n.to_string()).collect();
    let many: Vec<(&str, &str)> = many.iter().map(|key| (key.as_str(), "")).collect();
    put(tagging(&many)).await.expect_error(400, "BadRequest");
    put(tagging(&many[..10])).await.expect_status(200);
    client.delete("/bkt/k?tagging").send().await.expect_status(204);
    assert_eq!(tags(&client, "/bkt/k").await, []);
    assert_eq!(client.get("/bkt/k").send().await.text(), "x", "the object is not what was deleted");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn versions_have_tags_of_their_own() {
    let (server, client) = Server::with_bucket().await;
    client.put("/bkt/k").body("null").send().await.expect_status(200);
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    client.put("/bkt?versioning").body(enabled).send().await.expect_status(200);
    let version = |answer: Answer| answer.header("x-amz-version-id").to_owned();
    let one = version(client.put("/bkt/k").header("x-amz-tagging", "v=one").body("1").send().await.expect_status(200));
    let two = version(client.put("/bkt/k").header("x-amz-tagging", "v=two").body("2").send().await.expect_status(200));
    let of = |version: &str| format!("/bkt/k?versionId={version}");
    let put = |version: &str, value: &str| {
        client.put(&of(version)).query("tagging", "").body(tagging(&[("v", value)])).send()
    };
    assert_eq!(version(put("null", "nothing").await.expect_status(200)), "null");
    assert_eq!(version(put(&one, "first").await.expect_status(200)), one);
    assert_eq!(version(client.get("/bkt/k?tagging").send().await.expect_status(200)), two);
    for (version, value) in [("null", "nothing"), (&one, "first"), (&two, "two")] {
        assert_eq!(tags(&client, &of(version)).await, pairs(&[("v", value)]));
    }
    let marker = version(client.delete("/bkt/k").send().await.expect_status(204));
    client.get("/bkt/k?tagging").send().await.expect_error(404, "NoSuchKey");
    client.get(&of(&marker)).query("tagging", "").send().await.expect_error(405, "MethodNotAllowed");
    put(&marker, "x").await.expect_error(405, "MethodNotAllowed");
    put(&"0".repeat(56), "x").await.expect_error(404, "NoSuchVersion");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_and_copies_and_uploads_bring_tags() {
    let (server, client) = Server::with_bucket().await;
    let put = |header: &str| client.put("/bkt/k").header("x-amz-tagging", header).body("x").send();
    put("a=1&a=2").await.expect_error(400, "InvalidArgument");
    put("a=%26").await.expect_error(400, "InvalidTag");
    client.get("/bkt/k").send().await.expect_error(404, "NoSuchKey");
    put("b=%C3%BC+2&a").await.expect_status(200);
    assert_eq!(tags(&client, "/bkt/k").await, pairs(&[("a", ""), ("b", "ü 2")]));

    let copy = |to: &str| client.put(to).header("x-amz-copy-source", "bkt/k");
    copy("/bkt/same").send().await.expect_status(200);
    copy("/bkt/ignored").header("x-amz-tagging", "c=3").send().await.expect_status(200);
    for same in ["/bkt/same", "/bkt/ignored"] {
        assert_eq!(tags(&client, same).await, pairs(&[("a", ""), ("b", "ü 2")]));
    }
    let replace = |to: &str| copy(to).header("x-amz-tagging-directive", "REPLACE");
    replace("/bkt/other").header("x-amz-tagging", "c=3").send().await.expect_status(200);
    assert_eq!(tags(&client, "/bkt/other").await, pairs(&[("c", "3")]));
    replace("/bkt/none").send().await.expect_status(200);
    assert_eq!(tags(&client, "/bkt/none").await, []);
    copy("/bkt/x").header("x-amz-tagging-directive", "SOME").send().await.expect_error(400, "InvalidArgument");

    let started = client.post("/bkt/parts?uploads").header("x-amz-tagging", "u=1").send().await.expect_status(200);
    let upload = started.element("UploadId");
    let part = client.put("/bkt/parts?partNumber=1").query("uploadId", &upload).body("x").send().await;
    let list = format!(
        "<CompleteMultipartUpload><Part><ETag>{}</ETag><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>",
        part.expect_status(200).header("etag")
    );
    client.post("/bkt/parts").query("uploadId", &upload).body(list).send().await.expect_status(200);
    assert_eq!(tags(&client, "/bkt/parts").await, pairs(&[("u", "1")]));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn buckets_have_tags_of_their_own() {
    let (server, client) = Server::with_bucket().await;
    let put = |body: String| client.put("/bkt?tagging").body(body).send();
    client.put("/none?tagging").body(tagging(&[("a", "1")])).send().await.expect_error(404, "NoSuchBucket");
    let answer = put(tagging(&[("team", "maps & routes"), ("cost", "7")])).await;
    answer.expect_error(400, "MalformedXML");
    let answer = put(tagging(&[("team", "maps + routes"), ("cost", "")])).await.expect_status(200);
    assert!(!answer.header("x-entangle-receipt").is_empty());
    assert_eq!(tags(&client, "/bkt").await, pairs(&[("cost", ""), ("team", "maps + routes")]));
    client.put("/bkt/k").body("x").send().await.expect_status(200);
    assert_eq!(tags(&client, "/bkt/k").await, [], "its objects do not get them");

    let many: Vec<String> = (0..51).map(|n| n.to_string()).collect();
    let many: Vec<(&str, &str)> = many.iter().map(|key| (key.as_str(), "")).collect();
    put(tagging(&many)).await.expect_error(400, "BadRequest");
    put(tagging(&[("a", "1"), ("a", "2")])).await.expect_error(400, "InvalidTag");
    assert_eq!(tags(&client, "/bkt").await.len(), 2, "what is refused changes nothing");
    put(tagging(&many[..50])).await.expect_status(200);
    assert_eq!(tags(&client, "/bkt").await.len(), 50);
    let none = client.put("/bkt?tagging").body(tagging(&[]));
    for (clear, status) in [(client.delete("/bkt?tagging"), 204), (none, 200)] {
        put(tagging(&[("a", "1")])).await.expect_status(200);
        clear.send().await.expect_status(status);
        client.get("/bkt?tagging").send().await.expect_error(404, "NoSuchTagSet");
    }
    client.delete("/bkt?tagging").send().await.expect_status(204);
    client.head("/bkt").send().await.expect_status(200);
    server.stop().await;
}
