//! The listing and multipart calls of the crate `client`, against a real node.

use client::{Client, Error, List, Request};
use http::header::{CONTENT_TYPE, IF_NONE_MATCH};
use http::{HeaderMap, Method};

use crate::support::Place;

/// In byte order.
const KEYS: [&str; 4] = [" a+b %41 ", "c\u{1}\r\n<&=>", "d +/../e", "ü"];

/// Reads pages of one entry, so that every entry becomes a cursor.
async fn all<T>(client: &Client, list: List<T>) -> Vec<T> {
    let (mut list, mut entries) = (list.page_len(1), Vec::new());
    loop {
        let page = client.list(&list).await.unwrap();
        assert!(page.entries.len() <= 1);
        entries.extend(page.entries);
        let Some(next) = page.next else { return entries };
        list = list.after(next);
    }
}

fn assert_refused<T: std::fmt::Debug>(result: &Result<T, Error>, code: &str) {
    assert!(matches!(result, Err(Error::Refused(refused)) if refused.code == code), "{result:?}");
}

#[tokio::test]
async fn objects_and_versions_with_odd_keys_are_listed_in_pages() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let client = serving.client();
    assert_refused(&client.list(&List::objects("box")).await, "NoSuchBucket");
    client.create_bucket("box").await.unwrap();
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    client.send_ok(Request::new(Method::PUT, "/box").query("versioning", "").body(versioning)).await.unwrap();
    let mut puts = Vec::new();
    for key in KEYS {
        puts.push(client.put_object("box", key, key).await.unwrap());
    }
    client.delete_object("box", KEYS[0]).await.unwrap();

    let objects = all(&client, List::objects("box")).await;
    assert_eq!(objects.iter().map(|object| object.key.as_str()).collect::<Vec<_>>(), KEYS[1..]);
    let folders = client.list(&List::objects("box").prefix("d ").delimiter("/")).await.unwrap();
    assert_eq!((folders.entries.len(), folders.prefixes), (0, vec!["d +/".to_owned()]));

    let mut versions = all(&client, List::versions("box")).await;
    let marker = versions.remove(0);
    assert!(marker.is_delete_marker && marker.is_latest && marker.etag.is_none(), "{marker:?}");
    assert_eq!(versions.len(), KEYS.len());
    for ((version, put), key) in versions.into_iter().zip(puts).zip(KEYS) {
        assert_eq!((version.key.as_str(), version.size, version.is_latest), (key, key.len() as u64, key != KEYS[0]));
        assert_eq!((version.version_id, version.etag), (Some(put.version_id), Some(put.etag)));
    }
}

#[tokio::test]
async fn uploads_are_listed_completed_and_aborted() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let client = serving.client();
    client.create_bucket("box").await.unwrap();
    let headers = |name, value: &str| HeaderMap::from_iter([(name, value.parse().unwrap())]);
    let mut uploads = Vec::new();
    for key in [KEYS[1], KEYS[1], KEYS[2]] {
        uploads.push(client.create_multipart_upload("box", key, headers(CONTENT_TYPE, "text/csv")).await.unwrap());
    }
    let listed = all(&client, List::uploads("box")).await;
    assert_eq!(listed.into_iter().map(|listed| listed.upload).collect::<Vec<_>>(), uploads);

    let (winner, loser, bodies) = (&uploads[0], &uploads[1], [vec![1; 5 << 20], vec![2; 3]]);
    let mut parts = Vec::new();
    for (number, body) in [1, 10_000].into_iter().zip(bodies.clone()) {
        parts.push(client.upload_part(winner, number, body.into()).await.unwrap());
    }
    let listed = all(&client, List::parts(winner)).await;
    assert_eq!(listed.into_iter().map(|listed| listed.part).collect::<Vec<_>>(), parts);
    let put = client.complete_multipart_upload(winner, &parts, headers(IF_NONE_MATCH, "*")).await.unwrap();
    let object = client.open_object("box", KEYS[1]).await.unwrap();
    assert_eq!((object.header("etag"), object.header("content-type")), (put.etag.as_str(), "text/csv"));
    assert!(object.bytes(6 << 20).await.unwrap() == bodies.concat());

    let part = client.upload_part(loser, 1, "late".into()).await.unwrap();
    let refused = client.complete_multipart_upload(loser, &[part], headers(IF_NONE_MATCH, "*")).await;
    assert_refused(&refused, "PreconditionFailed");
    client.abort_multipart_upload(&uploads[2]).await.unwrap();
    assert_refused(&client.list(&List::parts(&uploads[2])).await, "NoSuchUpload");
}
