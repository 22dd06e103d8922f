//! An S3 bucket on loopback that counts its requests, and that tests can slow down or hang. `tests/vaults` runs the same
//! client against real servers.
#![allow(unreachable_pub)]

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use node::Node;
use parking_lot::{Mutex, MutexGuard};
use testkit::wait::within;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, sleep_until};
use types::storage::VaultSpec;

use crate::storage::{CLOUDS, TIMEOUT, rule};

const PAGE_KEYS: usize = 1000;
const MODIFIED: &str = "Thu, 01 Jan 2026 00:00:00 GMT";

#[derive(Clone, Default)]
pub struct Cloud(Arc<Mutex<State>>);

#[derive(Default)]
pub struct State {
    pub objects: BTreeMap<String, Vec<u8>>,
    /// These keys are listed, but cannot be read until they are written again.
    pub archived: Vec<String>,
    /// The same, with an error that names no cause.
    pub unreadable: Vec<String>,
    /// Requests of this kind are denied.
    pub denies: Option<&'static str>,
    /// Requests of this kind wait.
    pub holds: Option<&'static str>,
    pub requests: Vec<Seen>,
    /// It accepts connections, reads no body and sends nothing.
    pub is_hung: bool,
    /// Bytes per second that all uploads share.
    pub rate: Option<u32>,
    /// Requests with any other access key are delayed.
    pub near: Option<String>,
    /// The marker is stored late, and the response that it is missing arrives later still.
    pub delays_marker: bool,
    link_free_at: Option<Instant>,
}

#[derive(Clone, Debug)]
pub struct Seen {
    /// An HTTP method, or `LIST`.
    pub kind: String,
    /// The key, or the prefix of a listing.
    pub key: String,
    pub access_key: String,
}

/// Adds three clouds as vaults, with a 2+1 code for the bucket `photos`. The access key of a member is the name of its keys
/// directory.
pub async fn code_over_three(node: &Node, keys: &[&Path]) -> [Cloud; 3] {
    code_over(node, keys, Default::default()).await
}

pub async fn code_over(node: &Node, keys: &[&Path], clouds: [Cloud; 3]) -> [Cloud; 3] {
    for (name, cloud) in CLOUDS.into_iter().zip(&clouds) {
        for directory in keys {
            let access_key = directory.file_name().unwrap().display();
            let text = format!("AWS_ACCESS_KEY_ID={access_key}\nAWS_SECRET_ACCESS_KEY=test-secret\n");
            std::fs::create_dir_all(directory.join("vaults")).unwrap();
            std::fs::write(directory.join(format!("vaults/{name}.env")), text).unwrap();
        }
        let endpoint = Some(cloud.listen().await);
        let spec =
            VaultSpec { name: name.to_owned(), url: "s3://bucket".to_owned(), region: name.to_owned(), endpoint };
        within(TIMEOUT, async || node.add_vault("", spec.clone()).await.ok()).await;
    }
    let place = async || node.set_placement("", Some("photos".to_owned()), rule(&CLOUDS, 2, 1), false).await.ok();
    within(TIMEOUT, place).await;
    clouds
}

impl Cloud {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub fn pieces(&self) -> Vec<String> {
        self.state().objects.keys().filter(|key| key.ends_with(".v1")).cloned().collect()
    }

    /// The requests of a kind whose key ends so.
    pub fn seen(&self, kind: &str, end: &str) -> Vec<Seen> {
        self.state().requests.iter().filter(|seen| seen.kind == kind && seen.key.ends_with(end)).cloned().collect()
    }

    pub async fn listen(&self) -> String {
        let (listener, cloud) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), self.clone());
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (cloud, mut stream) = (cloud.clone(), BufReader::new(stream));
                tokio::spawn(async move { while cloud.serve(&mut stream).await.is_some() {} });
            }
        });
        endpoint
    }

    async fn serve(&self, stream: &mut BufReader<TcpStream>) -> Option<()> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            stream.read_line(&mut head).await.ok().filter(|len| *len > 0)?;
        }
        if self.state().is_hung {
            while self.state().is_hung {
                sleep(Duration::from_millis(10)).await;
            }
            return None;
        }
        let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        let (method, target) =
            head.split_once(' ').and_then(|(method, rest)| Some((method, rest.split(' ').next()?)))?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let parameter = |name: &str| {
            let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
            value.unwrap_or_default().replace("%2F", "/")
        };
        let (kind, key) = match path.strip_prefix("/bucket")?.trim_start_matches('/') {
            "" if method == "GET" => ("LIST", parameter("prefix")),
            key => (method, key.to_owned()),
        };
        let access_key = header("authorization")?.split_once("Credential=")?.1.split('/').next()?.to_owned();
        let is_far = self.state().near.as_ref().is_some_and(|near| *near != access_key);
        self.state().requests.push(Seen { kind: kind.to_owned(), key: key.clone(), access_key });
        let mut body = vec![0; header("content-length").map_or(0, |len| len.parse().unwrap())];
        for slice in body.chunks_mut(8192) {
            stream.read_exact(slice).await.ok()?;
            let passed_at = self.state().pass(slice.len());
            if let Some(at) = passed_at {
                sleep_until(at).await;
            }
        }
        while self.state().holds == Some(kind) {
            sleep(Duration::from_millis(10)).await;
        }
        if is_far {
            sleep(Duration::from_secs(1)).await;
        }
        let is_delayed = self.state().delays_marker && key.ends_with("/marker");
        if is_delayed && kind == "PUT" {
            sleep(Duration::from_millis(400)).await;
        }
        let (status, content) = self.state().respond(kind, key, body, &parameter("continuation-token"));
        if is_delayed && status == 404 {
            sleep(Duration::from_millis(800)).await;
        }
        let len = content.len();
        let head =
            format!("HTTP/1.1 {status} -\r\ncontent-length: {len}\r\netag: \"0\"\r\nlast-modified: {MODIFIED}\r\n\r\n");
        stream.write_all(&[head.as_bytes(), if kind == "HEAD" { &[] } else { &content[..] }].concat()).await.ok()
    }
}

impl State {
    /// When so many more bytes have passed the link.
    fn pass(&mut self, len: usize) -> Option<Instant> {
        let took = Duration::from_secs(len as u64) / self.rate?;
        self.link_free_at = self.link_free_at.max(Some(Instant::now())).map(|free_at| free_at + took);
        self.link_free_at
    }

    fn respond(&mut self, kind: &str, key: String, body: Vec<u8>, after: &str) -> (u16, Vec<u8>) {
        if self.denies == Some(kind) || (kind == "GET" && self.unreadable.contains(&key)) {
            return (403, "<Error><Code>AccessDenied</Code></Error>".into());
        }
        match kind {
            "PUT" => {
                self.unreadable.retain(|unreadable| *unreadable != key);
                self.archived.retain(|archived| *archived != key);
                self.objects.insert(key, body);
            }
            "GET" if self.archived.contains(&key) => {
                return (403, "<Error><Code>InvalidObjectState</Code></Error>".into());
            }
            "DELETE" => drop(self.objects.remove(&key)),
            "LIST" => return (200, self.list(&key, after).into()),
            "POST" => {
                let (text, mut deleted) = (String::from_utf8(body).unwrap(), String::new());
                for (key, _) in text.split("<Key>").filter_map(|rest| rest.split_once("</Key>")) {
                    self.objects.remove(key);
                    write!(deleted, "<Deleted><Key>{key}</Key></Deleted>").unwrap();
                }
                return (200, format!("<DeleteResult>{deleted}</DeleteResult>").into());
            }
            _ => return self.objects.get(&key).map_or((404, Vec::new()), |object| (200, object.clone())),
        }
        (200, Vec::new())
    }

    fn list(&self, prefix: &str, after: &str) -> String {
        let keys = self.objects.range::<str, _>((Bound::Excluded(prefix.max(after)), Bound::Unbounded));
        let page: Vec<_> = keys.take_while(|(key, _)| key.starts_with(prefix)).take(PAGE_KEYS).collect();
        let mut text = String::new();
        for (key, object) in &page {
            let (len, modified) = (object.len(), "<LastModified>2026-01-01T00:00:00Z</LastModified>");
            write!(text, "<Contents><Key>{key}</Key><Size>{len}</Size>{modified}</Contents>").unwrap();
        }
        if let Some((last, _)) = page.get(PAGE_KEYS - 1) {
            write!(text, "<NextContinuationToken>{last}</NextContinuationToken>").unwrap();
        }
        format!("<ListBucketResult>{text}</ListBucketResult>")
    }
}
