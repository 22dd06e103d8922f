//! S3 and native requests that reach a node of another group than the one that holds their objects.

mod copies;
mod delays;
mod endpoint;
mod erasure;
pub(crate) mod events;
mod kms;
mod listings;
mod locations;
mod moves;
mod objects;
mod parity;
mod removals;
mod snapshots;
mod stored_names;

use bytes::Bytes;
use client::{Client, Request};
use http::{HeaderMap, HeaderName, HeaderValue};
use serde_json::{Value, json};
use types::groups::{Location, Route};
use types::{GroupId, OrderKey};

use super::Groups;

const GROUPS: [&str; 3] = ["root", "eu", "us"];
const NODES: [&str; 3] = ["root-1", "eu-1", "us-1"];
const RESPONSE_LEN_MAX: usize = 16 << 20;

/// Three groups of one node. The bucket `plain` is in the root, `paris` in `eu` and `texas` in `us`, and `wide` has a shard in each.
async fn cluster() -> Groups {
    let cluster = Groups::start(&GROUPS.map(|group| (group, 1))).await;
    cluster.client("root-1").create_bucket("plain").await.unwrap();
    for (bucket, location, groups) in
        [("paris", "europe", &["eu"][..]), ("texas", "america", &["us"][..]), ("wide", "world", &GROUPS[..])]
    {
        cluster.location(location, groups, groups.len());
        cluster.bucket(bucket, location).await;
    }
    cluster
}

/// The group that holds a key of `wide`.
fn shard_of(key: &str) -> &'static str {
    let route = Route::over(&Location::default(), &[0, 1, 2].map(GroupId));
    GROUPS[route.owner(key).0 as usize]
}

/// The keys of `wide` in one group that consist of `prefix` and a number.
fn keys_in<'a>(group: &'a str, prefix: &'a str) -> impl Iterator<Item = String> + 'a {
    (0_u32..).map(move |number| format!("{prefix}{number}")).filter(move |key| shard_of(key) == group)
}

fn key_in(group: &str, prefix: &str) -> String {
    keys_in(group, prefix).next().unwrap()
}

/// A body whose parts differ, so that a misplaced part shows.
fn pattern(len: usize) -> Bytes {
    (0..len).map(|index| (index % 251) as u8).collect()
}

/// A request from a method and a target that is not encoded, as in `GET /bucket?prefix=a b&versions`.
fn request(line: &str, headers: &[(&'static str, &str)]) -> Request {
    let (method, target) = line.split_once(' ').unwrap();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut request = Request::new(method.parse().unwrap(), path);
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        request = request.query(name, value);
    }
    for (name, value) in headers {
        request = request.header(HeaderName::from_static(name), HeaderValue::from_str(value).unwrap());
    }
    request
}

async fn send(client: &Client, request: Request) -> Reply {
    let response = client.send(request).await.unwrap();
    let (status, headers) = (response.status.as_u16(), response.headers.clone());
    Reply { status, headers, body: response.bytes(RESPONSE_LEN_MAX).await.unwrap() }
}

async fn call(client: &Client, line: &str) -> Reply {
    send(client, request(line, &[])).await
}

async fn call_with(client: &Client, line: &str, body: impl Into<Bytes>) -> Reply {
    send(client, request(line, &[]).body(body)).await
}

async fn enable_versioning(client: &Client, bucket: &str) {
    let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    call_with(client, &format!("PUT /{bucket}?versioning"), document).await.ok();
}

async fn put_policy(client: &Client, bucket: &str, statements: Value) {
    let policy = json!({ "Version": "2012-10-17", "Statement": statements });
    call_with(client, &format!("PUT /{bucket}?policy"), policy.to_string()).await.ok();
}

/// A client at `node` with a new key that has only these grants.
fn limited(cluster: &Groups, node: &str, id: &str, grants: &[&str]) -> Client {
    let grants = grants.iter().flat_map(|grant| ["--allow", *grant]);
    let added = cluster.json("root-1", &["keys", "add", id].into_iter().chain(grants).collect::<Vec<_>>());
    cluster.client_with(node, client::Credentials::new(id, added["secret_key"].as_str().unwrap()))
}

/// The contents of the XML elements of one name.
fn elements<'a>(document: &'a str, name: &str) -> Vec<&'a str> {
    let (start, end) = (format!("<{name}>"), format!("</{name}>"));
    document.split(start.as_str()).skip(1).map(|rest| rest.split_once(end.as_str()).unwrap().0).collect()
}

/// A whole response.
struct Reply {
    status: u16,
    headers: HeaderMap,
    body: Bytes,
}

impl Reply {
    #[track_caller]
    fn ok(self) -> Self {
        assert!((200..300).contains(&self.status), "{self:?}");
        self
    }

    /// Returns the message.
    #[track_caller]
    fn fails(&self, status: u16, code: &str) -> &str {
        assert_eq!((self.status, self.element("Code")), (status, code), "{self:?}");
        self.element("Message")
    }

    fn text(&self) -> &str {
        str::from_utf8(&self.body).unwrap_or("(binary)")
    }

    /// The first element of this name, or nothing.
    fn element(&self, name: &str) -> &str {
        elements(self.text(), name).first().copied().unwrap_or_default()
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// The number of the group that has executed the write.
    #[track_caller]
    fn group(&self) -> u32 {
        let order = OrderKey::from_hex(self.header("x-entangle-order"));
        order.and_then(OrderKey::group).unwrap_or_else(|| panic!("no order key: {self:?}")).0
    }
}

impl std::fmt::Debug for Reply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {:?} {:.2000}", self.status, self.headers, self.text())
    }
}
