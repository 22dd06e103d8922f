//! etcd by its own protocol: gRPC over HTTP/2, as its clients speak it. No user and no TLS.
//!
//! Clients of etcd share connections. The figures that its project publishes were measured with ten clients to each, and so it is
//! done here.

use std::io;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use h2::client::SendRequest;
use http::{HeaderMap, Request, Version};
use prost::Message;
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use super::body::mark_of;
use super::session::{Fault, Read};

const CLIENTS_PER_CONNECTION: usize = 10;
/// A window that no answer fills: flow control is not what is measured.
const WINDOW_LEN: u32 = 64 << 20;
/// Before each message: not compressed, and its length.
const PREFIX_LEN: usize = 5;

/// The status of gRPC for what may pass, such as an election.
const UNAVAILABLE: &str = "14";

/// `etcdserverpb.RangeRequest`
#[derive(Clone, PartialEq, Message)]
struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    range_end: Bytes,
    #[prost(bool, tag = "8")]
    keys_only: bool,
}

/// `etcdserverpb.RangeResponse`
#[derive(Clone, PartialEq, Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

/// `mvccpb.KeyValue`
#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

/// `etcdserverpb.PutRequest`
#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

/// A connection that clients share; opened when it is needed, opened anew when it ended.
struct Connection {
    address: String,
    sender: Mutex<Option<SendRequest<Bytes>>>,
}

impl Connection {
    async fn sender(&self) -> io::Result<SendRequest<Bytes>> {
        let mut kept = self.sender.lock().await;
        if let Some(sender) = kept.as_ref()
            && let Ok(ready) = sender.clone().ready().await
        {
            return Ok(ready);
        }
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW_LEN).initial_connection_window_size(WINDOW_LEN).enable_push(false);
        let (sender, driver) = builder.handshake(stream).await.map_err(|error| {
            let said = error.to_string();
            error.into_io().unwrap_or_else(|| io::Error::other(said))
        })?;
        // It ends with the connection; what went wrong is told to the requests that it hit.
        tokio::spawn(async move { drop(driver.await) });
        Ok(kept.insert(sender).clone())
    }
}

/// One client.
pub(super) struct Session {
    connection: Arc<Connection>,
}

impl Session {
    pub(super) fn several(address: &str, count: usize) -> Vec<Self> {
        let connection = || Arc::new(Connection { address: address.to_owned(), sender: Mutex::default() });
        let connections: Vec<_> = (0..count.div_ceil(CLIENTS_PER_CONNECTION)).map(|_| connection()).collect();
        (0..count).map(|at| Self { connection: connections[at % connections.len()].clone() }).collect()
    }

    pub(super) async fn connect(&self) -> io::Result<()> {
        self.connection.sender().await.map(drop)
    }

    pub(super) async fn get(&self, name: &str) -> Result<Read, Fault> {
        let key = Bytes::copy_from_slice(name.as_bytes());
        let found = self.range(&RangeRequest { key, ..RangeRequest::default() }).await?;
        let Some(KeyValue { value }) = found.kvs.first() else {
            return Err(Fault { status: 404, name: "no such key".to_owned() });
        };
        Ok(Read { len: value.len(), mark: mark_of(value) })
    }

    pub(super) async fn put(&self, name: &str, body: &[u8]) -> Result<(), Fault> {
        let (key, value) = (Bytes::copy_from_slice(name.as_bytes()), Bytes::copy_from_slice(body));
        self.call("/etcdserverpb.KV/Put", &PutRequest { key, value }).await.map(drop)
    }

    pub(super) async fn list(&self, start: &str) -> Result<u64, Fault> {
        // The end of the range that has all keys with this beginning: names are ASCII.
        let mut end = start.as_bytes().to_vec();
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        let key = Bytes::copy_from_slice(start.as_bytes());
        let found = self.range(&RangeRequest { key, range_end: end.into(), keys_only: true }).await?;
        Ok(found.kvs.len() as u64)
    }

    async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Fault> {
        let answer = self.call("/etcdserverpb.KV/Range", request).await?;
        RangeResponse::decode(answer).map_err(|_| Fault::wrong("a malformed message"))
    }

    /// Sends a message and gives the one that it is answered with.
    async fn call(&self, path: &str, message: &impl Message) -> Result<Bytes, Fault> {
        let mut sender = self.connection.sender().await?;
        let request = Request::post(format!("http://{}{path}", self.connection.address))
            .version(Version::HTTP_2)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .map_err(|_| Fault::silence("an invalid address"))?;
        let (answer, mut body) = sender.send_request(request, false)?;
        body.send_data(framed(message), true)?;
        let answer = answer.await?;
        if let Some(fault) = refusal(answer.headers()) {
            return Err(fault);
        }
        let mut stream = answer.into_body();
        let mut whole = BytesMut::new();
        while let Some(piece) = stream.data().await {
            let piece = piece?;
            // Room for what comes next: the connection is shared.
            stream.flow_control().release_capacity(piece.len())?;
            whole.extend_from_slice(&piece);
        }
        let trailers = stream.trailers().await?;
        if let Some(fault) = trailers.as_ref().and_then(refusal) {
            return Err(fault);
        }
        if whole.len() < PREFIX_LEN {
            return Err(Fault::wrong("no message"));
        }
        Ok(whole.freeze().slice(PREFIX_LEN..))
    }
}

fn framed(message: &impl Message) -> Bytes {
    let len = message.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX_LEN + len);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(len).unwrap_or(u32::MAX));
    message.encode(&mut frame).expect("there is room for it");
    frame.freeze()
}

/// The status of gRPC, where it is one of failure.
fn refusal(headers: &HeaderMap) -> Option<Fault> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let code = text("grpc-status").filter(|code| *code != "0")?;
    let said = text("grpc-message").unwrap_or_default();
    let status = if code == UNAVAILABLE { 503 } else { 500 };
    Some(Fault { status, name: format!("gRPC {code} {said}").trim_end().to_owned() })
}

impl From<h2::Error> for Fault {
    fn from(error: h2::Error) -> Self {
        let kind = error.get_io().map(|error| error.kind().to_string());
        Self::silence(
            kind.or_else(|| error.reason().map(|reason| reason.to_string())).unwrap_or_else(|| error.to_string()),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    type Keys = Arc<parking_lot::Mutex<BTreeMap<Bytes, Bytes>>>;

    /// Serves the few calls that are used; a key that begins with `full` is refused.
    async fn serve() -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let keys = Keys::default();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let keys = keys.clone();
                tokio::spawn(async move {
                    let mut connection = h2::server::handshake(stream).await.expect("HTTP/2");
                    while let Some(Ok((request, mut respond))) = connection.accept().await {
                        let keys = keys.clone();
                        tokio::spawn(async move {
                            let (path, mut stream) = (request.uri().path().to_owned(), request.into_body());
                            let mut body = BytesMut::new();
                            while let Some(piece) = stream.data().await {
                                let piece = piece.expect("a whole request");
                                stream.flow_control().release_capacity(piece.len()).expect("it was received");
                                body.extend_from_slice(&piece);
                            }
                            let (answer, status) = execute(&keys, &path, body.freeze().slice(PREFIX_LEN..));
                            let head = http::Response::builder().header("content-type", "application/grpc");
                            let mut out = respond.send_response(head.body(()).expect("a head"), false).expect("open");
                            out.send_data(answer, false).expect("open");
                            let mut trailers = HeaderMap::new();
                            trailers.insert("grpc-status", status.parse().expect("a number"));
                            out.send_trailers(trailers).expect("open");
                        });
                    }
                });
            }
        });
        address
    }

    fn execute(keys: &Keys, path: &str, body: Bytes) -> (Bytes, &'static str) {
        let mut keys = keys.lock();
        if path == "/etcdserverpb.KV/Put" {
            let PutRequest { key, value } = PutRequest::decode(body).expect("a message");
            if key.starts_with(b"full") {
                return (Bytes::new(), "8");
            }
            keys.insert(key, value);
            return (framed(&RangeResponse::default()), "0");
        }
        let RangeRequest { key, range_end, .. } = RangeRequest::decode(body).expect("a message");
        let end = if range_end.is_empty() { [&key[..], b"\0"].concat().into() } else { range_end };
        let kvs = keys.range(key..end).map(|(_, value)| KeyValue { value: value.clone() }).collect();
        (framed(&RangeResponse { kvs }), "0")
    }

    #[tokio::test]
    async fn puts_gets_and_lists() {
        let sessions = Session::several(&serve().await, 11);
        assert!(Arc::ptr_eq(&sessions[0].connection, &sessions[2].connection), "eleven clients have two connections");
        let value = [&7_u64.to_le_bytes()[..], &[1; 100_000]].concat();
        for (at, session) in sessions.iter().enumerate() {
            session.put(&format!("b/{at}"), &value).await.expect("it is taken");
        }
        assert_eq!(sessions[1].get("b/10").await, Ok(Read { len: value.len(), mark: 7 }));
        assert_eq!(sessions[0].list("b/").await, Ok(11));
        assert!(sessions[0].get("b/x").await.expect_err("nothing there").is_missing());
        assert_eq!(sessions[0].put("full", b"").await.expect_err("refused").name, "gRPC 8");
    }

    /// By the encoding of Protocol Buffers and `rpc.proto` of etcd 3.5.
    #[test]
    fn messages_are_those_of_etcd() {
        let put = PutRequest { key: Bytes::from_static(b"a"), value: Bytes::from_static(b"bc") };
        assert_eq!(framed(&put)[..], *b"\0\0\0\0\x07\x0a\x01a\x12\x02bc");
        let range = RangeRequest { key: "a".into(), range_end: "b".into(), keys_only: true };
        assert_eq!(range.encode_to_vec(), b"\x0a\x01a\x12\x01b\x40\x01");
        // With a header, which is not read, and all fields of a key.
        let found =
            RangeResponse::decode(&b"\x0a\x02\x18\x05\x12\x0d\x0a\x01a\x10\x01\x18\x02\x20\x01*\x02bc\x20\x01"[..])
                .expect("a message");
        assert_eq!(found.kvs, [KeyValue { value: "bc".into() }]);
    }
}
