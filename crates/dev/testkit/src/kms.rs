//! A stand-in for a key service, which speaks the transit API on a loopback port.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use tempfile::NamedTempFile;

const TOKEN: &str = "token-of-the-stand-in";

/// Has every key whose name does not begin with `missing`. Serves until it is dropped.
pub struct KeyServer {
    address: SocketAddr,
    token: NamedTempFile,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_stopped: bool,
    is_dropped: bool,
    disabled: BTreeSet<String>,
    forbids_encryption: bool,
    /// How often all keys were rotated.
    rotations: u32,
    refuses_old_versions: bool,
    calls: u64,
    /// The plain text by key and ciphertext. A ciphertext is only a name, so no other server can open it.
    secrets: BTreeMap<(String, String), String>,
}

impl KeyServer {
    /// Needs no runtime.
    #[must_use]
    pub fn start() -> Self {
        let (listener, token) = (TcpListener::bind("127.0.0.1:0").unwrap(), NamedTempFile::new().unwrap());
        std::fs::write(token.path(), TOKEN).unwrap();
        let server = Self { address: listener.local_addr().unwrap(), token, state: Arc::default() };
        let state = server.state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten().take_while(|_| !state.lock().unwrap().is_dropped) {
                let state = state.clone();
                std::thread::spawn(move || serve(&stream, &state));
            }
        });
        server
    }

    /// The variables that make a node or a command use this service.
    #[must_use]
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        vec![
            ("ENTANGLE_KMS_SERVICE", "transit".to_owned()),
            ("ENTANGLE_KMS_URL", self.url()),
            ("ENTANGLE_KMS_CREDENTIALS", self.token.path().display().to_string()),
        ]
    }

    /// A client, for a node inside the test's process.
    #[cfg(feature = "nodes")]
    #[must_use]
    pub fn service(&self) -> node::kms::KeyService {
        let config = node::kms::Config::Transit { url: self.url(), ca: None, credentials: self.token.path().into() };
        node::kms::KeyService::new(config).unwrap()
    }

    /// Begins an outage, in which connections close without a response.
    pub fn stop(&self) {
        self.state.lock().unwrap().is_stopped = true;
    }

    /// Ends the outage.
    pub fn resume(&self) {
        self.state.lock().unwrap().is_stopped = false;
    }

    /// Refuses all use of a key.
    pub fn disable(&self, key: &str) {
        self.state.lock().unwrap().disabled.insert(key.to_owned());
    }

    /// Allows it again.
    pub fn enable(&self, key: &str) {
        self.state.lock().unwrap().disabled.remove(key);
    }

    /// Gives every key a new version.
    pub fn rotate(&self) {
        self.state.lock().unwrap().rotations += 1;
    }

    /// Refuses what any but the newest version has encrypted, as `min_decryption_version` does.
    pub fn retire_old_versions(&self) {
        self.state.lock().unwrap().refuses_old_versions = true;
    }

    /// Deletes a key, and creates another of the same name.
    pub fn recreate(&self, key: &str) {
        self.state.lock().unwrap().secrets.retain(|(name, _), _| name != key);
    }

    /// Allows only decryption from now on.
    pub fn forbid_encryption(&self) {
        self.state.lock().unwrap().forbids_encryption = true;
    }

    /// The requests so far, including those that failed.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.state.lock().unwrap().calls
    }

    fn url(&self) -> String {
        format!("http://{}/v1/transit", self.address)
    }
}

impl Drop for KeyServer {
    fn drop(&mut self) {
        self.state.lock().unwrap().is_dropped = true;
        // Wakes the thread that accepts.
        let _ = TcpStream::connect(self.address);
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
    let body = std::io::read_to_string(reader.take(header("content-length: ")?.parse().ok()?)).ok()?;
    let (route, key) = header("POST /v1/transit/")?.split(' ').next()?.split_once('/')?;
    let has_token = header("x-vault-token: ") == Some(TOKEN);
    // The body has one field, whose value needs no escapes.
    let (status, body) = state.lock().unwrap().respond(has_token, route, key, body.split('"').nth(3)?)?;
    let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).ok()
}

impl State {
    fn respond(&mut self, has_token: bool, route: &str, key: &str, input: &str) -> Option<(u16, String)> {
        let refusal = |status, text: &str| Some((status, format!(r#"{{"errors":["{text}"]}}"#)));
        let data = |name: &str, text: &str| Some((200, format!(r#"{{"data":{{"{name}":"{text}"}}}}"#)));
        self.calls += 1;
        let version = format!("vault:v{}:", self.rotations + 1);
        match route {
            _ if self.is_stopped => None,
            _ if !has_token => refusal(403, "permission denied"),
            _ if key.starts_with("missing") => refusal(400, "encryption key not found"),
            _ if self.disabled.contains(key) => refusal(400, "refusing to use soft-deleted key"),
            "encrypt" if self.forbids_encryption => refusal(403, "permission denied"),
            "encrypt" => {
                let name = blake3::hash(format!("{} {input}", self.calls).as_bytes()).to_hex();
                let wrapped = format!("{version}{}", name.repeat(input.len() / 64 + 1));
                self.secrets.insert((key.to_owned(), wrapped.clone()), input.to_owned());
                data("ciphertext", &wrapped)
            }
            _ if self.refuses_old_versions && !input.starts_with(&version) => refusal(400, "disallowed by policy"),
            _ => match self.secrets.get(&(key.to_owned(), input.to_owned())) {
                Some(plain) => data("plaintext", plain),
                None => refusal(400, "cipher: message authentication failed"),
            },
        }
    }
}
