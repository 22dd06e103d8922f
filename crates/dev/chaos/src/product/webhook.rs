//! A receiver of bucket notifications.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value as Json;

use super::model::events::Event;
use super::model::object::NULL;

type Received = Mutex<BTreeMap<String, BTreeSet<Event>>>;

/// Its threads end with the process.
pub(super) struct Webhook {
    pub(super) url: String,
    received: Arc<Received>,
}

impl Webhook {
    pub(super) fn start() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let webhook = Self { url: format!("http://{}", listener.local_addr()?), received: Arc::default() };
        let received = webhook.received.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let received = received.clone();
                std::thread::spawn(move || serve(&stream, &received));
            }
        });
        Ok(webhook)
    }

    pub(super) fn events(&self, bucket: &str) -> BTreeSet<Event> {
        self.received.lock().get(bucket).cloned().unwrap_or_default()
    }
}

/// Ends with an error when the sender closes the connection.
fn serve(mut stream: &TcpStream, received: &Received) -> anyhow::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let mut len = 0;
        for line in reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()) {
            if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
                len = value.trim().parse()?;
            }
        }
        let document: Json = serde_json::from_reader(reader.by_ref().take(len))?;
        for record in document["Records"].as_array().into_iter().flatten() {
            let (object, text) = (&record["s3"]["object"], |value: &Json| value.as_str().unwrap_or(NULL).to_owned());
            received.lock().entry(text(&record["s3"]["bucket"]["name"])).or_default().insert(Event {
                sequencer: text(&object["sequencer"]),
                key: text(&object["key"]).replace("%2F", "/"),
                name: text(&record["eventName"]),
                version_id: text(&object["versionId"]),
                size: object["size"].as_u64(),
            });
        }
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?;
    }
}
