//! `entangle snapshot`

mod proof;
mod undo;

use std::collections::BTreeMap;
use std::fs;

use client::{Client, Credentials, Error, Options, Request};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use serde_json::Value;
use testkit::wait::blocking;

use crate::support::{Ended, Place, Serving};

type Headers<'a> = &'a [(&'a str, &'a str)];

/// One access key at one node, for requests and for commands.
struct User<'a> {
    place: &'a Place,
    client: Client,
    credentials: Credentials,
}

impl<'a> User<'a> {
    /// The administrator of the first node.
    fn at(place: &'a Place, node: &Serving, first: &Serving) -> Self {
        Self::new(place, node.endpoint(), first.credentials())
    }

    fn new(place: &'a Place, endpoint: &str, credentials: Credentials) -> Self {
        let ca = endpoint.starts_with("https").then(|| place.path("cert.pem"));
        let options = Options { credentials: Some(credentials.clone()), ca, ..Options::new(endpoint.parse().unwrap()) };
        Self { place, client: Client::new(options).unwrap(), credentials }
    }

    /// Adds a key with one grant.
    fn add(&self, grant: &str) -> Self {
        let added = self.json(0, &format!("keys add --allow {grant}"));
        let credentials =
            Credentials::new(added["access_key"].as_str().unwrap(), added["secret_key"].as_str().unwrap());
        Self::new(self.place, &self.client.endpoint().to_string(), credentials)
    }

    fn run(&self, arguments: &str) -> Ended {
        let mut command = self.place.command(&arguments.split(' ').collect::<Vec<_>>());
        command.env("ENTANGLE_ENDPOINT", self.client.endpoint().to_string());
        command.env("ENTANGLE_ACCESS_KEY", self.credentials.access_key());
        command.env("ENTANGLE_SECRET_KEY", self.credentials.secret_key());
        if self.client.endpoint().is_https() {
            command.env("ENTANGLE_CA", "cert.pem");
        }
        Ended::of(command)
    }

    /// Runs a command that must exit with this code.
    #[track_caller]
    fn json(&self, code: i32, arguments: &str) -> Value {
        let ended = self.run(&format!("--json {arguments}"));
        assert_eq!(ended.code, code, "{arguments}: {ended:?}");
        ended.json()
    }

    /// Runs a command that must exit with this code, and print this text.
    #[track_caller]
    fn says(&self, code: i32, arguments: &str, text: &str) {
        let ended = self.run(arguments);
        assert!(ended.code == code && (ended.out.contains(text) || ended.err.contains(text)), "{arguments}: {ended:?}");
    }

    /// `target` is a path and an optional query, both unencoded.
    async fn try_send(
        &self,
        method: Method,
        target: &str,
        headers: Headers<'_>,
        body: &[u8],
    ) -> Result<(HeaderMap, Vec<u8>), Error> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut request = Request::new(method, path).body(body.to_vec());
        for pair in query.split_terminator('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            request = request.query(name, value);
        }
        for (name, value) in headers {
            request = request.header(HeaderName::try_from(*name).unwrap(), HeaderValue::try_from(*value).unwrap());
        }
        let response = self.client.send_ok(request).await?;
        Ok((response.headers.clone(), response.bytes(32 << 20).await?.to_vec()))
    }

    async fn send(&self, method: Method, target: &str, headers: Headers<'_>, body: &[u8]) -> (HeaderMap, Vec<u8>) {
        self.try_send(method, target, headers, body).await.unwrap_or_else(|error| panic!("{target}: {error}"))
    }

    async fn put(&self, target: &str, body: impl AsRef<[u8]>) {
        self.send(Method::PUT, target, &[], body.as_ref()).await;
    }

    async fn delete(&self, target: &str) {
        self.send(Method::DELETE, target, &[], b"").await;
    }

    async fn text(&self, method: Method, target: &str, headers: Headers<'_>) -> String {
        String::from_utf8(self.send(method, target, headers, b"").await.1).unwrap()
    }

    /// The objects of a bucket or an alias, as `key=body`.
    async fn contents(&self, bucket: &str) -> Vec<String> {
        let listing = self.text(Method::GET, &format!("/{bucket}?list-type=2"), &[]).await;
        let mut objects = BTreeMap::new();
        for key in elements(&listing, "Key") {
            objects.insert(key, self.text(Method::GET, &format!("/{bucket}/{key}"), &[]).await);
        }
        objects.into_iter().map(|(key, body)| format!("{key}={body}")).collect()
    }

    /// Repeats a command until its JSON satisfies a condition.
    fn until(&self, arguments: &str, condition: impl Fn(&Value) -> bool) -> Value {
        blocking(|| self.run(&format!("--json {arguments}")).succeeded()?.provided(|ended| condition(&ended.json())))
            .json()
    }
}

/// A node that serves HTTPS, which SSE-C needs.
fn serve_with_tls(place: &Place) -> Serving {
    let certified = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    fs::write(place.path("cert.pem"), certified.cert.pem()).unwrap();
    fs::write(place.path("key.pem"), certified.signing_key.serialize_pem()).unwrap();
    place.serve(&["--s3-tls-cert", "cert.pem", "--s3-tls-key", "key.pem"])
}

fn elements<'a>(document: &'a str, name: &str) -> Vec<&'a str> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    document.split(&open).skip(1).map(|rest| rest.split_once(&close).unwrap().0).collect()
}
