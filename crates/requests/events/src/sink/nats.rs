//! NATS JetStream. A message is published with a reply subject, on which the stream confirms that it has stored the message.
//!
//! The connection is read only while messages are in flight. The server closes one that stays idle, and the next attempt connects again.

use std::sync::Arc;

use api::targets::TargetSettings;
use reqwest::Url;
use rustls_pki_types::ServerName;
use serde_json::{Value, json};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::error::{SendError, SettingsError, ensure};
use super::nkey::Credentials;
use super::{Message, TIMEOUT, certificates, parse_url};

const DEFAULT_PORT: u16 = 4222;
const SERVERS_MAX: usize = 8;
const SUBJECT_LEN_MAX: usize = 255;
/// Bytes of a line or a message from the server.
const RECEIVED_LEN_MAX: usize = 64 * 1024;

trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Stream for T {}

pub(crate) struct Nats {
    /// The first is tried next.
    servers: Vec<Url>,
    subject: String,
    /// The options of `CONNECT`, without a signature.
    options: Value,
    credentials: Option<Credentials>,
    tls: TlsConnector,
    /// A CA was given, so a server that does not ask for TLS must not get credentials without it.
    requires_tls: bool,
    connection: Option<Connection>,
}

struct Connection {
    stream: BufReader<Box<dyn Stream>>,
    /// Reply subjects are this prefix and the number of the message.
    inbox: String,
    sent: usize,
}

impl Nats {
    pub(super) fn new(settings: &TargetSettings) -> Result<Self, SettingsError> {
        ensure(settings.signing_secret.is_none(), "a signing secret is for webhooks")?;
        let servers: Vec<Url> = settings.url.0.split(',').map(parse_url).collect::<Result<_, _>>()?;
        ensure(servers.len() <= SERVERS_MAX, "name at most 8 NATS servers")?;
        let is_server = |url: &Url| matches!(url.scheme(), "nats" | "tls") && matches!(url.path(), "" | "/");
        ensure(servers.iter().all(is_server), "write each NATS server as nats://HOST:PORT or tls://HOST:PORT")?;
        let subject = settings.subject.clone().ok_or(SettingsError("a NATS target needs a subject"))?;
        let is_token =
            |token: &str| !matches!(token, "" | "*" | ">") && token.bytes().all(|byte| byte.is_ascii_graphic());
        let is_subject = subject.len() <= SUBJECT_LEN_MAX && subject.split('.').all(is_token);
        ensure(is_subject, "the subject must be words with dots between them, without wildcards")?;
        let options = json!({
            "name": "entangle", "lang": "rust", "version": env!("CARGO_PKG_VERSION"), "protocol": 1,
            "verbose": false, "headers": true, "no_responders": true,
            "auth_token": settings.token, "user": settings.user, "pass": settings.password,
        });
        let credentials = settings.credentials.as_ref().map(|text| Credentials::parse(&text.0)).transpose()?;
        let (tls, requires_tls) = (connector(settings.ca.as_deref())?, settings.ca.is_some());
        Ok(Self { servers, subject, options, credentials, tls, requires_tls, connection: None })
    }

    pub(super) fn address(&self) -> String {
        let address = |url: &Url| format!("{}://{}", url.scheme(), url.authority());
        self.servers.iter().map(address).collect::<Vec<_>>().join(",")
    }

    pub(super) async fn send(&mut self, messages: &[Message], confirmed: &mut [bool]) -> Result<(), SendError> {
        let result = self.try_send(messages, confirmed).await;
        if result.is_err() {
            self.servers.rotate_left(1);
        }
        result
    }

    /// Keeps the connection only after a success, so that no late confirmation is taken for that of another message.
    async fn try_send(&mut self, messages: &[Message], confirmed: &mut [bool]) -> Result<(), SendError> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => timeout(TIMEOUT, self.connect()).await.map_err(|_| SendError::TimedOut)??,
        };
        let published = timeout(TIMEOUT, connection.publish(&self.subject, messages, confirmed)).await;
        published.map_err(|_| SendError::TimedOut)??;
        self.connection = Some(connection);
        Ok(())
    }

    async fn connect(&self) -> Result<Connection, SendError> {
        let url = &self.servers[0];
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let mut plain = BufReader::new(TcpStream::connect((host, url.port().unwrap_or(DEFAULT_PORT))).await?);
        plain.get_ref().set_nodelay(true)?;
        let greeting = read_line(&mut plain).await?;
        let info = greeting.strip_prefix("INFO ").and_then(|info| serde_json::from_str::<Value>(info).ok());
        let info = info.ok_or(SendError::Protocol("is not a NATS server"))?;
        let stream: Box<dyn Stream> = if self.requires_tls || url.scheme() == "tls" || info["tls_required"] == true {
            let name = ServerName::try_from(host.to_owned()).map_err(|_| SendError::Protocol("has an invalid name"))?;
            Box::new(self.tls.connect(name, plain.into_inner()).await?)
        } else {
            Box::new(plain)
        };
        let mut options = self.options.clone();
        if let Some(credentials) = &self.credentials {
            credentials.sign(info["nonce"].as_str().unwrap_or_default(), &mut options);
        }
        let inbox = format!("_INBOX.{:032x}.", rand::random::<u128>());
        let mut connection = Connection { stream: BufReader::new(stream), inbox, sent: 0 };
        connection.write(format!("CONNECT {options}\r\nSUB {}* 1\r\nPING\r\n", connection.inbox).as_bytes()).await?;
        // The server reports wrong credentials before it responds to the ping.
        while connection.next_line().await? != "PONG" {}
        Ok(connection)
    }
}

impl Connection {
    async fn publish(&mut self, subject: &str, messages: &[Message], confirmed: &mut [bool]) -> Result<(), SendError> {
        let (first, mut wire) = (self.sent, Vec::new());
        for Message { id, body } in messages {
            let headers = format!("NATS/1.0\r\nNats-Msg-Id: {id}\r\n\r\n");
            let (reply, len) = (format!("{}{}", self.inbox, self.sent), headers.len() + body.len());
            wire.extend(format!("HPUB {subject} {reply} {} {len}\r\n{headers}", headers.len()).bytes());
            wire.extend(body.iter().chain(b"\r\n"));
            self.sent += 1;
        }
        self.write(&wire).await?;
        while confirmed.contains(&false) {
            let line = self.next_line().await?;
            if let Some(number) = self.read_confirmation(&line).await?
                && let Some(is_confirmed) = number.checked_sub(first).and_then(|at| confirmed.get_mut(at))
            {
                *is_confirmed = true;
            }
        }
        Ok(())
    }

    /// Reads the message that `line` announces. Returns the number of the published message if this is its stream's confirmation.
    async fn read_confirmation(&mut self, line: &str) -> Result<Option<usize>, SendError> {
        let number = |text: &str| text.parse::<usize>().ok().filter(|len| *len <= RECEIVED_LEN_MAX);
        let (subject, lengths) = match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["MSG", subject, .., len] => (subject, Some(0).zip(number(len))),
            ["HMSG", subject, .., headers_len, len] => (subject, number(headers_len).zip(number(len))),
            _ => return Ok(None),
        };
        let lengths = lengths.filter(|(headers_len, len)| headers_len <= len);
        let (headers_len, len) = lengths.ok_or(SendError::Protocol("sent a malformed message"))?;
        let mut received = vec![0; len + 2];
        self.stream.read_exact(&mut received).await?;
        if received[..headers_len].starts_with(b"NATS/1.0 503") {
            return Err(SendError::NoStream);
        }
        // An ordinary subscriber of the subject may also reply, and that confirms nothing.
        let reply: Value = serde_json::from_slice(&received[headers_len..len]).unwrap_or_default();
        if let Some(reason) = reply["error"]["description"].as_str() {
            return Err(SendError::Refused(reason.to_owned()));
        }
        let number = subject.strip_prefix(&self.inbox).and_then(|number| number.parse().ok());
        Ok(number.filter(|_| reply["stream"].is_string() && reply["seq"].is_u64()))
    }

    /// The next line that is neither a ping nor an error.
    async fn next_line(&mut self) -> Result<String, SendError> {
        loop {
            let line = read_line(&mut self.stream).await?;
            if let Some(reason) = line.strip_prefix("-ERR") {
                return Err(SendError::Refused(reason.trim_matches([' ', '\'']).to_owned()));
            }
            if line != "PING" {
                return Ok(line);
            }
            self.write(b"PONG\r\n").await?;
        }
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), SendError> {
        self.stream.write_all(bytes).await?;
        Ok(self.stream.flush().await?)
    }
}

async fn read_line(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<String, SendError> {
    let mut line = Vec::new();
    stream.take(RECEIVED_LEN_MAX as u64).read_until(b'\n', &mut line).await?;
    match line.strip_suffix(b"\r\n") {
        Some(line) => Ok(String::from_utf8_lossy(line).into_owned()),
        None if line.is_empty() => Err(SendError::Protocol("closed the connection")),
        None => Err(SendError::Protocol("sent a malformed line")),
    }
}

fn connector(ca: Option<&str>) -> Result<TlsConnector, SettingsError> {
    let mut roots = RootCertStore::empty();
    let given = ca.map(certificates).transpose()?;
    roots.add_parsable_certificates(given.unwrap_or_else(|| rustls_native_certs::load_native_certs().certs));
    let builder =
        ClientConfig::builder_with_provider(Arc::new(default_provider())).with_safe_default_protocol_versions();
    let builder = builder.map_err(|_| SettingsError("TLS is not available"))?;
    Ok(TlsConnector::from(Arc::new(builder.with_root_certificates(roots).with_no_client_auth())))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// Publishes two messages to a server that has already sent `replies`, and then nothing more.
    async fn publish(replies: &str) -> (String, [bool; 2]) {
        let (client, mut server) = tokio::io::duplex(1 << 20);
        server.write_all(replies.as_bytes()).await.unwrap();
        server.shutdown().await.unwrap();
        let mut connection = Connection { stream: BufReader::new(Box::new(client)), inbox: "in.".to_owned(), sent: 5 };
        let (message, mut confirmed) = (Message { id: "id".to_owned(), body: "{}".into() }, [false; 2]);
        let result = connection.publish("s", &[message.clone(), message], &mut confirmed).await;
        (result.err().map(|error| error.to_string()).unwrap_or_default(), confirmed)
    }

    fn reply(number: usize, body: &str) -> String {
        format!("MSG in.{number} 1 {}\r\n{body}\r\n", body.len())
    }

    #[tokio::test]
    async fn only_the_reply_of_a_stream_confirms_a_message() {
        let stored = r#"{"stream":"S","seq":1}"#;
        let full = r#"{"error":{"description":"full"},"stream":"S","seq":0}"#;
        for (replies, error, confirmed) in [
            (reply(6, stored) + "PING\r\n" + &reply(5, stored), "", [true, true]),
            (reply(5, "thanks") + &reply(4, stored) + &reply(7, stored), "closed", [false, false]),
            (reply(5, stored) + &reply(6, full), "refused: full", [true, false]),
            ("HMSG in.5 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n".to_owned(), "no JetStream stream", [false, false]),
            ("HMSG in.5 1 9 2\r\n{}\r\n".to_owned(), "malformed message", [false, false]),
            ("MSG in.5 1 99999999999\r\n".to_owned(), "malformed message", [false, false]),
            ("x".repeat(RECEIVED_LEN_MAX + 1), "malformed line", [false, false]),
        ] {
            let found = publish(&replies).await;
            assert!(found.0.contains(error) && found.0.is_empty() == error.is_empty(), "{replies:.80}: {}", found.0);
            assert_eq!(found.1, confirmed, "{replies:.80}");
        }
    }
}
