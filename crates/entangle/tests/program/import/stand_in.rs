//! A read-only S3 store on loopback with the bucket `data`, whose responses a test can replace.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

/// Every object has the body `x`, and this ETag.
const ETAG: &str = "9dd4e461268c8034f5c8564e155c67a6";

pub(super) struct StandIn {
    pub(super) endpoint: String,
    state: Arc<Mutex<State>>,
}

/// Gets the head of a request and the regular response, and returns the response to send.
type Hook = Box<dyn FnMut(&str, Reply) -> Reply + Send>;

#[derive(Default)]
pub(super) struct State {
    /// Keys and version IDs, in the order of the listing. The bucket has versioning unless the first ID is `null`.
    pub(super) versions: Vec<(&'static str, &'static str)>,
    /// The last digit of the year of all versions.
    pub(super) year: u8,
    hook: Option<Hook>,
}

pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) headers: String,
    pub(super) body: String,
}

impl Reply {
    pub(super) fn new(status: u16, body: &str) -> Self {
        Self { status, headers: String::new(), body: body.to_owned() }
    }

    pub(super) fn error(status: u16, code: &str) -> Self {
        Self::new(status, &format!("<Error><Code>{code}</Code><Message>no</Message></Error>"))
    }

    pub(super) fn with(self, header: &str) -> Self {
        Self { headers: format!("{}{header}\r\n", self.headers), ..self }
    }

    pub(super) fn replace(self, from: &str, to: &str) -> Self {
        Self { body: self.body.replace(from, to), ..self }
    }

    pub(super) fn is_object(&self) -> bool {
        self.body == "x"
    }
}

impl StandIn {
    /// Its threads end with the test program.
    pub(super) fn new(versions: &[(&'static str, &'static str)]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let state = Arc::new(Mutex::new(State { versions: versions.to_vec(), ..State::default() }));
        let store = Self { endpoint: format!("http://{}", listener.local_addr().unwrap()), state: state.clone() };
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let state = state.clone();
                std::thread::spawn(move || serve(&client, &state));
            }
        });
        store
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn hook(&self, hook: impl FnMut(&str, Reply) -> Reply + Send + 'static) {
        self.state().hook = Some(Box::new(hook));
    }
}

fn serve(mut client: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(client), String::new());
    while reader.read_line(&mut head)? > 0 {
        if !head.ends_with("\r\n\r\n") {
            continue;
        }
        let Reply { status, headers, body } = state.lock().unwrap().respond(&head);
        let sent = if head.starts_with("HEAD") { "" } else { &body };
        client.write_all(
            format!("HTTP/1.1 {status} -\r\ncontent-length: {}\r\n{headers}\r\n{sent}", body.len()).as_bytes(),
        )?;
        head.clear();
    }
    Ok(())
}

impl State {
    fn respond(&mut self, head: &str) -> Reply {
        let reply = self.regular(head.split(' ').nth(1).unwrap());
        match &mut self.hook {
            Some(hook) => hook(head, reply),
            None => reply,
        }
    }

    fn regular(&self, target: &str) -> Reply {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let value = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        let has = |names: &[&str]| names.iter().any(|name| value(name).is_some());
        let exists = |key: &str| {
            self.versions.iter().any(|each| each.0 == key && each.1 == value("versionId").unwrap_or("null"))
        };
        match path.strip_prefix("/data/") {
            Some(key) if !exists(key) => Reply::error(404, "NoSuchKey"),
            Some(_) if has(&["tagging"]) => Reply::new(200, "<Tagging><TagSet/></Tagging>"),
            Some(_) if has(&["acl"]) => Reply::new(200, "<AccessControlPolicy/>"),
            Some(_) if has(&["retention", "legal-hold"]) => Reply::error(404, "NoSuchObjectLockConfiguration"),
            Some(_) => Reply::new(200, "x").with(&format!("etag: \"{ETAG}\"")),
            None if path == "/" => Reply::new(
                200,
                "<ListAllMyBucketsResult><Buckets><Bucket><Name>data</Name></Bucket></Buckets></ListAllMyBucketsResult>",
            ),
            None if has(&["versioning"]) && self.versions[0].1 != "null" => {
                Reply::new(200, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
            }
            None if query.is_empty() || has(&["versions", "list-type", "max-keys"]) => {
                self.listing(value("prefix").unwrap_or(""))
            }
            None => Reply::error(501, "NotImplemented"),
        }
    }

    fn listing(&self, prefix: &str) -> Reply {
        let mut body = "<ListBucketResult><IsTruncated>false</IsTruncated>".to_owned();
        for (key, id) in self.versions.iter().filter(|(key, _)| key.starts_with(prefix)) {
            body += &format!(
                "<Version><Key>{key}</Key><VersionId>{id}</VersionId><Size>1</Size><ETag>{ETAG}</ETag>\
                 <LastModified>202{}-01-01T00:00:00Z</LastModified></Version>",
                self.year
            );
        }
        Reply::new(200, &(body + "</ListBucketResult>"))
    }
}
