//! Listings of a sharded bucket, page by page, against a model.

use client::Client;
use futures::future::try_join_all;

use super::{NODES, call, call_with, cluster, elements, enable_versioning, key_in, keys_in, request, send};
use crate::groups::Groups;

/// A key and the ID of its version or upload, or a common prefix without an ID.
type Entry = (String, String);

/// One of the listing operations.
struct Listing {
    query: &'static str,
    max: &'static str,
    /// The elements of the entries.
    entries: &'static [&'static str],
    /// The element of an entry's ID.
    id: &'static str,
    /// The elements that say where a page ends, each with the parameter that continues there.
    markers: &'static [(&'static str, &'static str)],
}

const OBJECTS: Listing =
    Listing { query: "", max: "max-keys", entries: &["Contents"], id: "Size", markers: &[("NextMarker", "marker")] };
const OBJECTS_V2: Listing =
    Listing { query: "list-type=2", markers: &[("NextContinuationToken", "continuation-token")], ..OBJECTS };
const VERSIONS: Listing = Listing {
    query: "versions",
    max: "max-keys",
    entries: &["Version", "DeleteMarker"],
    id: "VersionId",
    markers: &[("NextKeyMarker", "key-marker"), ("NextVersionIdMarker", "version-id-marker")],
};
const UPLOADS: Listing = Listing {
    query: "uploads",
    max: "max-uploads",
    entries: &["Upload"],
    id: "UploadId",
    markers: &[("NextKeyMarker", "key-marker"), ("NextUploadIdMarker", "upload-id-marker")],
};

impl Listing {
    /// Reads all pages, each at another node, and compares them with `all`, which is in the order of the listing.
    async fn check(&self, cluster: &Groups, all: &[Entry], (prefix, delimiter, max): (&str, &str, usize)) {
        let expected = rolled_up(all, prefix, delimiter);
        let line = format!("GET /wide?{}&prefix={prefix}&delimiter={delimiter}&{}={max}", self.query, self.max);
        let (mut listed, mut markers) = (Vec::new(), Vec::new());
        for (number, client) in NODES.map(|node| cluster.client(node)).iter().cycle().enumerate() {
            assert!(number <= expected.len(), "{line} does not end");
            let mut next = request(&line, &[]);
            next.query.append(&mut markers);
            let page = send(client, next).await.ok();
            let mut entries = self.entries_of(page.text());
            assert!(entries.len() <= max, "{line}: {page:?}");
            // A document has the common prefixes in order, and apart from them the other entries.
            let rank = |entry: &Entry| expected.iter().position(|known| known == entry);
            assert!(entries.iter().all(|(_, entry)| rank(entry).is_some()), "{line}: {page:?}");
            let is_in_order = |a: &(usize, Entry), b: &(usize, Entry)| a.0 != b.0 || rank(&a.1) < rank(&b.1);
            assert!(entries.is_sorted_by(is_in_order), "{line}: {page:?}");
            entries.sort_by_key(|(_, entry)| rank(entry));
            listed.extend(entries.into_iter().map(|(_, entry)| entry));
            if page.element("IsTruncated") != "true" {
                break;
            }
            let found = self.markers.iter().filter(|(element, _)| !page.element(element).is_empty());
            markers.extend(found.map(|(element, name)| ((*name).to_owned(), page.element(element).to_owned())));
        }
        assert_eq!(listed, expected, "{line}");
    }

    /// The entries of a page, each with 0 for a common prefix and 1 otherwise.
    fn entries_of(&self, page: &str) -> Vec<(usize, Entry)> {
        let field = |entry: &str, name: &str| elements(entry, name)[0].to_owned();
        let prefixes = elements(page, "CommonPrefixes").into_iter();
        let mut entries: Vec<_> = prefixes.map(|entry| (0, (field(entry, "Prefix"), String::new()))).collect();
        let mut found: Vec<&str> = self.entries.iter().flat_map(|name| elements(page, name)).collect();
        // They are slices of the page, so this is the order of the document.
        found.sort_by_key(|entry| entry.as_ptr());
        entries.extend(found.into_iter().map(|entry| (1, (field(entry, "Key"), field(entry, self.id)))));
        entries
    }
}

fn rolled_up(all: &[Entry], prefix: &str, delimiter: &str) -> Vec<Entry> {
    let mut entries = Vec::new();
    for (key, id) in all {
        let Some(rest) = key.strip_prefix(prefix) else { continue };
        entries.push(match rest.split_once(delimiter).filter(|_| !delimiter.is_empty()) {
            Some((name, _)) => (format!("{prefix}{name}{delimiter}"), String::new()),
            None => (key.clone(), id.clone()),
        });
    }
    entries.dedup();
    entries
}

/// Directories that span the shards, names that sort beside a delimiter, and a directory in one shard.
fn tree() -> Vec<String> {
    let mut keys = ["a", "a!", "a/", "a0", "b/c/", "é/x", "~"].map(str::to_owned).to_vec();
    keys.extend((0..21).map(|number| format!("{}{number}", ["a/", "b/c/", "b/d-", "top-"][number % 4])));
    keys.push(key_in("us", "lonely/"));
    keys.sort();
    keys
}

const VIEWS: [(&str, &str, usize); 8] = [
    ("", "", 1000),
    ("", "", 7),
    ("", "/", 1000),
    ("", "/", 1),
    ("a", "/", 2),
    ("b/", "/", 3),
    ("", "-", 4),
    ("none", "", 5),
];

async fn put_all(client: &Client, keys: &[String]) {
    for batch in keys.chunks(16) {
        try_join_all(batch.iter().map(|key| client.put_object("wide", key, key.clone()))).await.unwrap();
    }
}

#[tokio::test]
async fn objects_are_listed_once_and_in_order() {
    let cluster = cluster().await;
    let mut keys = tree();
    put_all(&cluster.client("eu-1"), &keys).await;
    let sized = |keys: &[String]| keys.iter().map(|key| (key.clone(), key.len().to_string())).collect::<Vec<_>>();
    for view in VIEWS {
        OBJECTS_V2.check(&cluster, &sized(&keys), view).await;
    }
    OBJECTS.check(&cluster, &sized(&keys), ("", "/", 2)).await;
    let client = cluster.client("us-1");
    let after = call(&client, "GET /wide?list-type=2&start-after=top-7").await.ok();
    assert_eq!(elements(after.text(), "Key"), ["~", "é/x"]);
    assert_eq!(call(&client, "GET /wide?list-type=2&max-keys=0").await.ok().element("KeyCount"), "0");

    // One group has more of a page than it is asked for, so the merged page must end early.
    let crowded: Vec<String> = keys_in("eu", "b/crowded-").take(140).collect();
    put_all(&client, &crowded).await;
    keys.extend(crowded);
    keys.sort();
    let short = call(&client, "GET /wide?list-type=2&max-keys=160").await.ok();
    assert!(elements(short.text(), "Key").len() < 160 && short.element("IsTruncated") == "true", "{short:?}");
    OBJECTS_V2.check(&cluster, &sized(&keys), ("", "", 160)).await;

    // A listing has every write that was acknowledged before it.
    for (writer, reader) in [("root-1", "eu-1"), ("eu-1", "us-1"), ("us-1", "root-1")] {
        let (writer, reader) = (cluster.client(writer), cluster.client(reader));
        for group in super::GROUPS {
            let key = key_in(group, "new/");
            let put = request(&format!("PUT /wide/{key}"), &[("x-amz-meta-colour", "teal")]);
            let at = format!("at={}", send(&writer, put).await.ok().header("x-entangle-order"));
            for read in ["linearizable", &at] {
                let list = request("GET /wide?list-type=2&prefix=new/&metadata=true", &[("x-entangle-read", read)]);
                let page = send(&reader, list).await.ok();
                assert!(elements(page.text(), "Key") == [&key] && page.text().contains("teal"), "{page:?}");
            }
            writer.delete_object("wide", &key).await.unwrap();
        }
    }
    let by_size = send(&client, request("GET /wide", &[("x-entangle-read", "at=1")])).await;
    assert!(by_size.fails(400, "InvalidArgument").contains("sharded"));
    let stranger = super::limited(&cluster, "eu-1", "stranger", &["read:s3://wide/a/"]);
    assert_eq!(elements(call(&stranger, "GET /wide?prefix=a/").await.ok().text(), "Key").len(), 7);
    call(&stranger, "GET /wide").await.fails(403, "AccessDenied");
}

#[tokio::test]
async fn versions_and_uploads_are_listed_once_and_in_order() {
    let cluster = cluster().await;
    let client = cluster.client("us-1");
    let (mut versions, mut current, mut uploads) = (Vec::new(), Vec::new(), Vec::new());
    let keys = tree();
    put_all(&client, &keys[..4]).await;
    enable_versioning(&client, "wide").await;
    for (index, key) in keys.iter().enumerate() {
        let mut ids = Vec::from_iter((index < 4).then(|| "null".to_owned()));
        for _ in 0..=index % 3 {
            ids.push(client.put_object("wide", key, "x").await.unwrap().version_id);
            let started = call_with(&client, &format!("POST /wide/{key}?uploads"), "").await.ok();
            uploads.push((key.clone(), started.element("UploadId").to_owned()));
        }
        if index % 4 == 1 || key.starts_with("lonely/") {
            ids.push(call(&client, &format!("DELETE /wide/{key}")).await.ok().header("x-amz-version-id").to_owned());
        } else {
            current.push((key.clone(), "1".to_owned()));
        }
        versions.extend(ids.into_iter().rev().map(|id| (key.clone(), id)));
    }
    for view in VIEWS.into_iter().chain([("a", "", 1)]) {
        VERSIONS.check(&cluster, &versions, view).await;
        UPLOADS.check(&cluster, &uploads, view).await;
    }
    OBJECTS_V2.check(&cluster, &current, ("", "/", 2)).await;
    let all = call(&client, "GET /wide?versions").await.ok();
    assert_eq!(elements(all.text(), "IsLatest").iter().filter(|is_latest| **is_latest == "true").count(), keys.len());
}
