//! S3 requests, repeated at one node after the other until the response is definite.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write as _;
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use client::xml::Element;
use client::{Client, Credentials, Cursor, List, ListedObject, Options, Request};
use http::header::USER_AGENT;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use md5::{Digest as _, Md5};
use serde_json::Value as Json;

use super::Deployment;
use super::key_service::{OBJECT_KEY, Outage};
use crate::product::model::access::{ADMIN, ANONYMOUS};
use crate::product::model::bucket::Versioning;
use crate::product::model::object::{Encryption, Listed, Lock, NULL, Read, Retention};
use crate::product::model::verdict::{Check, Checked};

pub(crate) const FIRST_SECRET: &str = "product-test-secret";
/// The key of all SSE-C objects.
pub(crate) const CUSTOMER_KEY: &str = "a customer's key, of 32 letters.";
const ENCRYPTION: &str = "x-amz-server-side-encryption";
const CUSTOMER_ALGORITHM: &str = "x-amz-server-side-encryption-customer-algorithm";
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);
/// Short enough for listings to need several pages.
const PAGE_LEN: usize = 7;

/// The connections and secrets of the actors.
#[derive(Default)]
pub(crate) struct Clients {
    credentials: BTreeMap<String, Credentials>,
    open: BTreeMap<(String, String), Client>,
}

#[derive(Clone)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) body: Bytes,
    headers: HeaderMap,
}

impl Deployment {
    /// Fails if no node gives a definite response in time. A request that needs the key service ends its outage.
    pub(crate) fn send(&mut self, actor: &str, request: &Request) -> Result<Reply> {
        self.send_to(None, actor, request)
    }

    /// An administrator's request that the run cannot do without.
    pub(crate) fn must(&mut self, request: &Request) -> Result<Reply> {
        let reply = self.send(ADMIN, request)?;
        Check::Outcome.that(reply.is_ok(), "an administrator's request is refused", (describe(request), &reply))?;
        Ok(reply)
    }

    /// Reads a JSON route. That shows the same as the CLI, without the cost of a process.
    pub(crate) fn document(&mut self, route: &str) -> Result<Json> {
        Ok(serde_json::from_slice(&self.must(&get(&format!("_entangle/v1/{route}")))?.body)?)
    }

    pub(crate) fn document_at(&mut self, member: usize, route: &str) -> Result<Json> {
        Ok(serde_json::from_slice(&self.route_at(member, route)?)?)
    }

    pub(crate) fn route_at(&mut self, member: usize, route: &str) -> Result<Bytes> {
        let reply = self.send_to(Some(member), ADMIN, &get(&format!("_entangle/v1/{route}")))?;
        Check::Outcome.that(reply.is_ok(), "an administrator's request is refused", (route, &reply))?;
        Ok(reply.body)
    }

    /// Sends the head and `len` bytes of the body, and closes the connection without reading the response.
    pub(crate) fn abandon(&mut self, actor: &str, request: &Request, len: usize) -> Result<()> {
        let endpoint = self.next_endpoint();
        let _stream = self.begin(&endpoint, actor, request, len)?;
        std::thread::sleep(Duration::from_micros(self.turn as u64 % 8 * 300));
        self.trace(&format!("  {actor} abandons {} after {len} bytes", describe(request)));
        Ok(())
    }

    /// Sends the head and `len` bytes of the body, and leaves the response unread. Unlike `send`, it keeps a `User-Agent`.
    pub(crate) fn begin(&mut self, endpoint: &str, actor: &str, request: &Request, len: usize) -> Result<TcpStream> {
        let mut unsigned = request.clone();
        let agent = unsigned.headers.remove(USER_AGENT);
        let mut head = self.clients.get(endpoint, actor)?.sign(unsigned)?;
        if let Some(agent) = agent {
            head.headers.insert(USER_AGENT, agent);
        }
        let mut text = format!("{} {} HTTP/1.1\r\n", head.method, head.uri);
        for (name, value) in &head.headers {
            text += &format!("{name}: {}\r\n", value.to_str()?);
        }
        let mut stream = TcpStream::connect(endpoint.trim_start_matches("http://"))?;
        stream.set_write_timeout(Some(ATTEMPT_TIMEOUT))?;
        // The node may refuse the request and close the connection first.
        let _ = stream.write_all(&[text.as_bytes(), b"\r\n", &request.body[..len]].concat());
        Ok(stream)
    }

    /// Checks that the present outage of the key service makes an administrator's request fail as the manual says.
    pub(crate) fn check_key_refused(&mut self, request: &Request) -> Result<Checked> {
        let (began, mut served) = (Instant::now(), None);
        let is_definite = self.wait(|this| {
            this.unblock_writes(began)?;
            let endpoint = this.next_endpoint();
            let attempted = this.attempt(&endpoint, ADMIN, request, ATTEMPT_TIMEOUT).map(|reply| served = Some(reply));
            let other = attempted.err().filter(|error| error.downcast_ref::<Outage>().copied() != this.outage());
            let other = other.map(|error| error.to_string());
            Ok(Check::Outcome.that(other.is_none(), "an unusable KMS key gives another error", other))
        })?;
        Ok(is_definite.and(Check::Access.that(served.is_none(), "an unusable KMS key is not refused", served)))
    }

    /// One attempt. The error says why the outcome is unknown, or is an [`Outage`]. A GET shows the customer's key only if asked to.
    pub(crate) fn attempt(&mut self, endpoint: &str, actor: &str, request: &Request, limit: Duration) -> Result<Reply> {
        let client = self.clients.get(endpoint, actor)?;
        let exchange = async {
            let response = client.send(request.clone()).await?;
            let (status, headers) = (response.status.as_u16(), response.headers.clone());
            anyhow::Ok(Reply { status, headers, body: response.bytes(usize::MAX).await? })
        };
        let reply = self.host.runtime.block_on(async { tokio::time::timeout(limit, exchange).await })??;
        if !reply.is_ok() || request.method != Method::GET {
            let (code, message) = (reply.value("Code").unwrap_or_default(), reply.value("Message").unwrap_or_default());
            match code.as_str() {
                "InvalidRequest"
                    if request.method == Method::GET && !request.headers.contains_key(CUSTOMER_ALGORITHM) =>
                {
                    return self.attempt(endpoint, actor, &request.clone().encrypted(Encryption::Customer), limit);
                }
                "ServiceUnavailable" if message.contains("key service") => return Err(Outage::Stopped.into()),
                "KMS.DisabledException" => return Err(Outage::Disabled.into()),
                _ => {}
            }
        }
        // A slow copy or completion reports its failure after the status. A node may pass a request to a member whose clock is wrong.
        let is_late_error = reply.is_ok() && request.method != Method::GET && reply.value("Code").is_some();
        let is_skewed = reply.status == 403 && reply.value("Code").as_deref() == Some("RequestTimeTooSkewed");
        anyhow::ensure!((reply.status < 500 || reply.status == 501) && !is_late_error && !is_skewed, "{reply:?}");
        Ok(reply)
    }

    /// The size of each current object.
    pub(crate) fn objects(&mut self, bucket: &str) -> Result<BTreeMap<String, u64>> {
        Ok(self.list(&List::objects(bucket))?.into_iter().map(|entry| (entry.key, entry.size)).collect())
    }

    /// The versions of each key, oldest first.
    pub(crate) fn versions(&mut self, bucket: &str, prefix: &str) -> Result<BTreeMap<String, Vec<Listed>>> {
        let mut keys = BTreeMap::<_, Vec<_>>::new();
        for entry in self.list(&List::versions(bucket).prefix(prefix))?.into_iter().rev() {
            let (id, size) = (entry.version_id.unwrap_or(NULL.into()), (!entry.is_delete_marker).then_some(entry.size));
            keys.entry(entry.key).or_default().push(Listed { id, size, is_latest: entry.is_latest });
        }
        Ok(keys)
    }

    pub(crate) fn versioning(&mut self, bucket: &str) -> Result<Versioning> {
        Ok(match self.must(&get(bucket).query("versioning", ""))?.value("Status").as_deref() {
            Some("Enabled") => Versioning::Enabled,
            Some(_) => Versioning::Suspended,
            None => Versioning::Off,
        })
    }

    pub(crate) fn exists(&mut self, bucket: &str) -> Result<bool> {
        Ok(self.send(ADMIN, &get(bucket).query("location", ""))?.status != 404)
    }

    pub(crate) fn list<T: Clone>(&mut self, list: &List<T>) -> Result<Vec<T>> {
        let (mut entries, mut next) = (Vec::new(), Some(Cursor::default()));
        while let Some(cursor) = next {
            let list = list.clone().page_len(PAGE_LEN).after(cursor);
            let page = list.parse(&self.must(&list.request())?.body)?;
            entries.extend(page.entries);
            next = page.next;
        }
        Ok(entries)
    }

    /// Deletes all versions below a prefix, in a bucket that the model does not hold.
    pub(crate) fn purge(&mut self, bucket: &str, prefix: &str) -> Result<()> {
        for ListedObject { key, version_id, .. } in self.list(&List::versions(bucket).prefix(prefix))? {
            self.must(&delete(&format!("{bucket}/{key}")).query("versionId", version_id.unwrap_or(NULL.into())))?;
        }
        Ok(())
    }

    pub(crate) fn is_ready(&mut self, endpoint: &str) -> bool {
        self.attempt(endpoint, ANONYMOUS, &get("minio/health/ready"), ATTEMPT_TIMEOUT).is_ok_and(|reply| reply.is_ok())
    }

    /// To one member, or else to each node in turn.
    pub(crate) fn send_to(&mut self, member: Option<usize>, actor: &str, request: &Request) -> Result<Reply> {
        let (began, is_read) = (Instant::now(), request.method == Method::GET);
        loop {
            let endpoint = match member {
                Some(member) => self.members[member].node.endpoint(),
                None => self.next_endpoint(),
            };
            let result = self.attempt(&endpoint, actor, request, ATTEMPT_TIMEOUT);
            if result.as_ref().is_err_and(|error| error.is::<Outage>()) {
                self.end_outage();
            }
            let result = result.map_err(|error| error.to_string());
            if !is_read || result.is_err() {
                self.trace(&format!("  {actor} at {endpoint}: {}: {result:?}", describe(request)));
            }
            let error = match result {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            let what = if is_read { "a read keeps failing" } else { "a write keeps failing" };
            Check::Durability.that(
                began.elapsed() < self.host.timeout,
                what,
                (describe(request), error, &self.faults),
            )?;
            if !is_read {
                self.unblock_writes(began)?;
            }
            self.pause(began)?;
        }
    }

    pub(crate) fn next_endpoint(&mut self) -> String {
        let mut endpoints = self.endpoints();
        self.turn += 1;
        endpoints.swap_remove(self.turn % endpoints.len())
    }
}

impl Clients {
    pub(crate) fn set_secret(&mut self, actor: &str, secret: &str) {
        self.set_credentials(actor, Credentials::new(actor, secret));
    }

    /// For an actor that is not named after its access key, such as a session.
    pub(crate) fn set_credentials(&mut self, actor: &str, credentials: Credentials) {
        self.credentials.insert(actor.to_owned(), credentials);
        self.open.retain(|(_, other), _| other != actor);
    }

    pub(crate) fn get(&mut self, endpoint: &str, actor: &str) -> Result<Client> {
        let name = (endpoint.to_owned(), actor.to_owned());
        if !self.open.contains_key(&name) {
            let first = || (actor != ANONYMOUS).then(|| Credentials::new(actor, FIRST_SECRET));
            let credentials = self.credentials.get(actor).cloned().or_else(first);
            self.open.insert(name.clone(), Client::new(Options { credentials, ..Options::new(endpoint.parse()?) })?);
        }
        Ok(self.open[&name].clone())
    }
}

impl Reply {
    pub(crate) fn is_ok(&self) -> bool {
        self.status < 300
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The text of a child of the XML document's root.
    pub(crate) fn value(&self, name: &str) -> Option<String> {
        Element::parse(&self.body).ok()?.value(name).map(str::to_owned)
    }

    /// The object in the response to a GET.
    pub(crate) fn read(&self) -> Option<Read> {
        let until =
            self.header("x-amz-object-lock-retain-until-date").and_then(|date| humantime::parse_rfc3339(date).ok());
        let retention = self.header("x-amz-object-lock-mode").filter(|_| until > Some(SystemTime::now()));
        let retention =
            retention.map(|mode| if mode == "COMPLIANCE" { Retention::Compliance } else { Retention::Governance });
        let size = self.body.len() as u64;
        self.is_ok().then(|| Read {
            size,
            is_damaged: self.body != content(size),
            is_tagged: self.header("x-amz-tagging-count").is_some_and(|count| count != "0"),
            encryption: match self.header(ENCRYPTION) {
                _ if self.header(CUSTOMER_ALGORITHM).is_some() => Encryption::Customer,
                Some("aws:kms") => Encryption::Kms,
                Some(_) => Encryption::S3,
                None => Encryption::Off,
            },
            lock: Lock { is_held: self.header("x-amz-object-lock-legal-hold") == Some("ON"), retention },
        })
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.status)?;
        let version = self.header("x-amz-version-id").map(str::to_owned);
        [version, self.value("Code"), self.value("Message")].iter().flatten().try_for_each(|text| write!(f, " {text}"))
    }
}

/// The bytes of the body with this size.
pub(crate) fn content(size: u64) -> Bytes {
    let mut bytes = vec![0; size as usize];
    blake3::Hasher::new().update(&size.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes.into()
}

pub(crate) fn get(path: &str) -> Request {
    Request::new(Method::GET, format!("/{path}"))
}

pub(crate) fn delete(path: &str) -> Request {
    Request::new(Method::DELETE, format!("/{path}"))
}

/// With `Content-MD5`, unless the body is empty.
pub(crate) fn put(path: &str, body: impl Into<Bytes>) -> Request {
    let request = Request::new(Method::PUT, format!("/{path}")).body(body);
    let (digest, has_body) = (BASE64.encode(Md5::digest(&request.body)), !request.body.is_empty());
    request.with_if(has_body, "content-md5", &digest)
}

/// With a new request ID, so that all attempts are one write.
pub(crate) fn once(request: Request) -> Request {
    static SENT: AtomicU64 = AtomicU64::new(0);
    request.with("x-entangle-request-id", &format!("once-{}", SENT.fetch_add(1, Ordering::Relaxed)))
}

/// Sets headers from text.
pub(crate) trait Headers: Sized {
    fn with(self, name: &str, value: &str) -> Self;

    fn with_if(self, condition: bool, name: &str, value: &str) -> Self {
        if condition { self.with(name, value) } else { self }
    }

    fn encrypted(self, encryption: Encryption) -> Self {
        match encryption {
            Encryption::Off => self,
            Encryption::S3 => self.with(ENCRYPTION, "AES256"),
            Encryption::Kms => {
                self.with(ENCRYPTION, "aws:kms").with("x-amz-server-side-encryption-aws-kms-key-id", OBJECT_KEY)
            }
            Encryption::Customer => self.with_customer_key("x-amz"),
        }
    }

    /// The nodes take the test for a proxy that has received the request over HTTPS.
    fn with_customer_key(self, prefix: &str) -> Self {
        let name = |suffix: &str| format!("{prefix}-server-side-encryption-customer-{suffix}");
        self.with("x-forwarded-proto", "https")
            .with(&name("algorithm"), "AES256")
            .with(&name("key"), &BASE64.encode(CUSTOMER_KEY))
            .with(&name("key-md5"), &BASE64.encode(Md5::digest(CUSTOMER_KEY)))
    }
}

impl Headers for Request {
    fn with(mut self, name: &str, value: &str) -> Self {
        let name = HeaderName::try_from(name).expect("the steps use only valid names");
        self.headers.insert(name, HeaderValue::from_str(value).expect("the steps use only ASCII"));
        self
    }
}

pub(crate) fn describe(request: &Request) -> String {
    let query: Vec<String> = request.query.iter().map(|(name, value)| format!(" {name}={value}")).collect();
    format!("{} {}{} ({} bytes)", request.method, request.path, query.concat(), request.body.len())
}
