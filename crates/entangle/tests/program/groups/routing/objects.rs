//! Requests whose keys are in their bodies or in several groups: bulk deletions, forms, transactions and quotas.

use client::Client;
use http::Method;
use serde_json::{Value, json};
use testkit::wait::eventually;

use super::{
    GROUPS, NODES, Reply, call, call_with, cluster, elements, key_in, keys_in, limited, pattern, put_policy, request,
    send, shard_of,
};
use crate::gateways::raw;
use crate::groups::refusal;
use crate::support::client;

async fn delete_all(client: &Client, bucket: &str, keys: &[String]) -> Reply {
    let objects: Vec<String> = keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>")).collect();
    call_with(client, &format!("POST /{bucket}?delete"), format!("<Delete>{}</Delete>", objects.concat())).await
}

/// The keys of a bulk deletion's response in elements of this name, with their error codes.
fn results(reply: &Reply, name: &str) -> Vec<String> {
    let describe = |entry: &str| [elements(entry, "Key"), elements(entry, "Code")].concat().join(" ");
    elements(reply.text(), name).into_iter().map(describe).collect()
}

#[tokio::test]
async fn a_bulk_deletion_is_authorized_and_reported_for_each_key() {
    let mut cluster = cluster().await;
    let admin = cluster.client("root-1");
    let [mine, other] = ["mine/", "other/"].map(|prefix| ["us", "root", "eu"].map(|group| key_in(group, prefix)));
    let keys = [mine.clone(), other.clone()].concat();
    for key in &keys {
        admin.put_object("wide", key, "x").await.unwrap();
        admin.put_object("texas", key, "x").await.unwrap();
    }
    let app = limited(&cluster, "eu-1", "app", &["write:s3://wide/mine/", "write:s3://texas/mine/"]);
    for bucket in ["wide", "texas"] {
        let reply = delete_all(&app, bucket, &keys).await.ok();
        assert_eq!(results(&reply, "Deleted"), mine);
        assert_eq!(results(&reply, "Error"), other.clone().map(|key| format!("{key} AccessDenied")));
        let mut left = other.to_vec();
        left.sort();
        assert_eq!(elements(call(&admin, &format!("GET /{bucket}")).await.ok().text(), "Key"), left);
    }

    // Without one group, the keys of the others still work, and a listing fails instead of leaving keys out.
    cluster.stop("us-1");
    let (deletion, listing, read) =
        tokio::join!(delete_all(&admin, "wide", &other), call(&admin, "GET /wide"), call(&app, "GET /texas/mine/key"));
    assert_eq!(results(&deletion, "Deleted"), other[1..]);
    assert_eq!(results(&deletion, "Error"), [format!("{} ServiceUnavailable", other[0])]);
    for reply in [listing, read] {
        assert!(reply.fails(503, "ServiceUnavailable").contains("group us "), "{reply:?}");
    }
    call_with(&admin, &format!("PUT /wide/{}", mine[2]), "x").await.ok();
    cluster.restart("us-1", &[]).await;
    let listed = eventually(async || {
        let listed = call(&admin, "GET /wide").await;
        if listed.status == 200 { Ok(listed) } else { Err(listed) }
    });
    assert_eq!(elements(listed.await.text(), "Key"), [&mine[2], &other[0]]);
}

#[tokio::test]
async fn a_transaction_stays_in_one_group() {
    let cluster = cluster().await;
    cluster.bucket("lyon", "europe").await;
    let put = |bucket: &str, key: &str| json!({ "put": { "bucket": bucket, "key": key, "text": "x" } });
    let (near, far): (Vec<String>, String) = (keys_in("us", "t").take(2).collect(), key_in("eu", "t"));
    for node in NODES {
        let client = cluster.client(node);
        let transact = async |name: &str, document: Value| client.transact(&format!("{node}-{name}"), &document).await;
        transact("buckets", json!({ "operations": [put("paris", node), put("lyon", node)] })).await.unwrap();
        transact("shard", json!({ "operations": [put("wide", &near[0]), put("wide", &near[1])] })).await.unwrap();
        let compare = json!([{ "bucket": "texas", "key": "never", "exists": false }]);
        let copy =
            json!({ "copy": { "source": { "bucket": "paris", "key": node }, "bucket": "plain", "key": "never" } });
        for (document, groups) in [
            (json!({ "operations": [put("paris", "never"), put("texas", "never")] }), ["eu", "us"]),
            (json!({ "operations": [put("wide", &near[0]), put("wide", &far)] }), ["eu", "us"]),
            (json!({ "compare": compare, "operations": [put("paris", "never")] }), ["eu", "us"]),
            (json!({ "operations": [copy] }), ["eu", "root"]),
        ] {
            let refused = refusal(transact("refused", document).await);
            assert_eq!((refused.status, refused.code.as_str()), (400, "CrossGroupTransaction"), "{refused}");
            assert!(groups.iter().all(|group| refused.message.contains(&format!("group {group}"))), "{refused}");
        }
        let missing = refusal(transact("missing", json!({ "operations": [put("missing", "key")] })).await);
        assert_eq!(missing.code, "NoSuchBucket");
        let mixed = json!({ "operations": [put("paris", "never"), put("missing", "key")] });
        assert_eq!(refusal(transact("mixed", mixed).await).code, "NoSuchBucket");
        let outcome = client.api().outcome("paris", node, &format!("{node}-buckets")).await.unwrap();
        assert_eq!(outcome.into_json()["state"], "done");
    }
    let client = cluster.client("root-1");
    for (bucket, count) in [("paris", 3), ("lyon", 3), ("wide", 2), ("texas", 0), ("plain", 0)] {
        assert_eq!(
            elements(call(&client, &format!("GET /{bucket}")).await.ok().text(), "Key").len(),
            count,
            "{bucket}"
        );
    }
}

#[tokio::test]
async fn forms_and_plus_signs_reach_the_shard_of_their_key() {
    let cluster = cluster().await;
    let admin = cluster.client("root-1");
    let open =
        json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::wide/*" });
    put_policy(&admin, "wide", json!([open])).await;
    let anonymous = client(&cluster.endpoint("eu-1"), None);
    for (group, len) in GROUPS.into_iter().flat_map(|group| [(group, 10), (group, 400_000)]) {
        let key = key_in(group, "form/");
        let start = format!(
            "--b0undary\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\nform/${{filename}}\r\n\
             --b0undary\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{}\"\r\n\r\n",
            key.trim_start_matches("form/")
        );
        let form = [start.as_bytes(), &pattern(len), b"\r\n--b0undary--\r\n"].concat();
        let post = request("POST /wide", &[("content-type", "multipart/form-data; boundary=b0undary")]);
        send(&anonymous, post.body(form)).await.ok();
        assert!(call(&admin, &format!("GET /wide/{key}")).await.ok().body == pattern(len), "{key}");
    }

    // Some clients sign a space and send a plus. The two spellings hash to different shards.
    let key = keys_in("us", "a b").find(|key| shard_of(&key.replace(' ', "+")) != "us").unwrap();
    admin.put_object("wide", &key, "spaced").await.unwrap();
    for node in NODES {
        let url = cluster.client(node).presign(&Method::GET, &format!("/wide/{key}"), &[], 600).unwrap();
        let host = cluster.node(node).text("s3");
        let target = url.split_once(host).unwrap().1.replacen("%20", "+", 1);
        let response = raw(host, &format!("GET {target} HTTP/1.0\r\nhost: {host}\r\n\r\n"));
        assert!(response.ends_with("\r\n\r\nspaced"), "{response}");
    }
}

#[tokio::test]
async fn a_quota_holds_in_another_group_and_counts_all_shards() {
    let cluster = cluster().await;
    let client = cluster.client("us-1");
    cluster.json("us-1", &["bucket", "quota", "paris", "--size", "1000B"]);
    cluster.json("eu-1", &["bucket", "quota", "wide", "--size", "1000B"]);
    // A probe of 600 bytes fits into an empty shard, but not beside an object of that size.
    let until = async |bucket: &str, key: &str, status: u16| {
        let probe = async || {
            let reply = call_with(&client, &format!("PUT /{bucket}/{key}"), pattern(600)).await;
            if reply.status == 200 {
                client.delete_object(bucket, key).await.unwrap();
            } else {
                reply.fails(403, "QuotaExceeded");
            }
            if reply.status == status { Ok(()) } else { Err(reply) }
        };
        eventually(probe).await;
    };
    let (held, probed) = (key_in("eu", "k"), key_in("us", "k"));
    for bucket in ["paris", "wide"] {
        client.put_object(bucket, &held, pattern(600)).await.unwrap();
        until(bucket, &probed, 403).await;
        client.delete_object(bucket, &held).await.unwrap();
        until(bucket, &probed, 200).await;
    }
}
